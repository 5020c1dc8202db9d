"""Moves the coordinator of a group between a consumer's assignment and its request for the committed offsets."""

from __future__ import annotations

import pytest
from confluent_kafka import Consumer, TopicPartition

from harness.clients import QUIET, consumer, create_topic, send_all
from harness.cluster import Cluster
from harness.waiting import wait_until

WAIT_S = 30
OFFSETS = "__consumer_offsets"


@pytest.mark.cluster(["offsets.topic.num.partitions=1"])
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_consumer_continues_at_its_committed_offset(cluster: Cluster, protocol: str) -> None:
    create_topic(cluster.bootstrap, "orders")
    assert send_all(cluster.bootstrap, "orders", [b"processed", b"waiting"], timeout_s=WAIT_S) == [0, 1]
    earlier = consumer(cluster.bootstrap, **{"group.id": "readers"})
    earlier.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
    earlier.close()
    cluster.in_sync()
    old = cluster.leader(OFFSETS)

    def move_coordinator(*_: object) -> None:
        old.ctl("cluster", "drain", str(old.number))
        cluster.new_leader(OFFSETS, 0, old)

    reader = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "readers", "group.protocol": protocol, **QUIET})
    try:
        reader.subscribe(["orders"], on_assign=move_coordinator)
        values = wait_until("a record arrives", lambda: [message.value() for message in reader.consume(10, 0.1) if not message.error()], WAIT_S)
        assert values == [b"waiting"]
    finally:
        reader.close()
