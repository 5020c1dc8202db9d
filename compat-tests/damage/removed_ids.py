"""A topic whose records are removed, so that only the indexes have their message ids."""

from __future__ import annotations

from collections.abc import Iterable

from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic

from harness.clients import admin, producer
from harness.cluster import Cluster
from harness.waiting import wait_until

from .cells import segments
from .content import WAIT_S

TOPIC = "removed"
QUICK_RETENTION = "log.retention.check.interval.ms=200"


class RemovedIds:
    """The topic, and the offset at which each of its ids was first stored."""

    def __init__(self, cluster: Cluster, replicas: list[int], config: dict[str, str] | None = None) -> None:
        self.cluster, self.replicas, self.offsets = cluster, replicas, dict[str, int]()
        cluster.admin.create_topics([NewTopic(TOPIC, 1, replica_assignment=[replicas], config=config or {})])[TOPIC].result(WAIT_S)

    def send(self, names: Iterable[str]) -> dict[str, int]:
        """Sends a record for each id, and returns their offsets. Each has a batch of its own, so a duplicate gets the offset of its original."""
        sender, offsets = producer(self.cluster.bootstrap, **{"batch.num.messages": 1}), dict[str, int]()
        for name in names:
            sender.produce(TOPIC, name, "key", headers={"chronos-message-id": name}, on_delivery=lambda error, sent, name=name: offsets.update({name: error or sent.offset()}))
        assert sender.flush(WAIT_S) == 0
        return offsets

    def add(self, count: int = 5) -> None:
        """Stores new ids, and waits until the running replicas have removed their records."""
        self.offsets |= self.send(f"id-{len(self.offsets) + number}" for number in range(count))
        end = max(self.offsets.values()) + 1
        # An older client could wait for a leader that has ended.
        client = admin(self.cluster.leader(TOPIC).kafka)
        for deleted in client.delete_records([TopicPartition(TOPIC, 0, end)], request_timeout=WAIT_S).values():
            deleted.result(WAIT_S)
        folders = [node.partition_dir(TOPIC) for node in map(self.cluster.node, self.replicas) if node.running()]
        wait_until("the records are removed", lambda: all(int(segment.stem) >= end for folder in folders for segment in segments(folder)), WAIT_S, 0.1)

    def verify(self) -> None:
        """Sends all ids again."""
        assert self.send(self.offsets) == self.offsets, "the ids of removed records are stored again"
