"""The steps that the tests of share groups have in common."""

from __future__ import annotations

from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic

from harness.clients import CONNECT_AT_ONCE, send_all
from harness.cluster import Cluster
from harness.waiting import WAIT_S, wait_until
from share_groups.worker import ACCEPT, Worker

STATE = "__share_group_state"
SETTINGS = ["share.coordinator.state.topic.num.partitions=1", "group.share.min.record.lock.duration.ms=1000"]


def produce(worker: Worker, count: int, **headers: str) -> list[int]:
    """Appends records, and returns their offsets."""
    named = [(f"chronos-{name.replace('_', '-')}", value) for name, value in headers.items()]
    return list(send_all(worker.cluster.bootstrap, worker.name, ["v"] * count, timeout_s=WAIT_S, headers=named, **CONNECT_AT_ONCE))


def trim(worker: Worker, offset: int) -> None:
    """Deletes the records below an offset."""
    for deleted in worker.cluster.admin.delete_records([TopicPartition(worker.name, 0, offset)]).values():
        deleted.result(WAIT_S)


def in_sync(cluster: Cluster, new_topic: str = "") -> None:
    """Waits until all replicas are in sync. Some partitions have only two. A node that does not know `new_topic` has outdated metadata."""
    def is_complete() -> bool:
        metadata = cluster.metadata()
        if new_topic and new_topic not in metadata.topics:
            return False
        return len(metadata.brokers) == len(cluster.nodes) and all(len(p.isrs) == len(p.replicas) for topic in metadata.topics.values() for p in topic.partitions.values())
    wait_until("all replicas are in sync", is_complete, WAIT_S, 0.1)


def begin(cluster: Cluster, name: str, **config: str) -> Worker:
    """Returns a member of a new group. Its topic has four records, on the two nodes that do not lead the group's state."""
    worker = Worker(cluster, name).configure(auto_offset_reset="earliest", record_lock_duration_ms=60_000)
    worker.ask_all("FindCoordinator", 3, {"Key": name})
    worker.heartbeat(0)
    replicas = [node.number for node in cluster.others(cluster.leader(STATE))]
    cluster.admin.create_topics([NewTopic(name, 1, replica_assignment=[replicas], config=config)])[name].result(WAIT_S)
    in_sync(cluster, name)
    produce(worker, 4)
    return worker.join()


def answer(worker: Worker, offsets: list[int], ack: int, count: int = 1) -> None:
    """Expects these offsets with a delivery count, and acknowledges them."""
    found: dict[int, int] = {}
    while len(found) < len(offsets):
        found |= worker.take()
    assert found == dict.fromkeys(offsets, count), found
    worker.acknowledge(dict.fromkeys(offsets, ack))


def accept(worker: Worker, offsets: list[int]) -> None:
    """Expects the first deliveries of these offsets, and accepts them."""
    answer(worker, offsets, ACCEPT)
