"""Moves the coordinator of a group between a consumer's assignment and its request for the committed offsets."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable

import pytest
from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener
from confluent_kafka import Consumer, TopicPartition

from harness.clients import QUIET, consumer, create_topic, send_all
from harness.cluster import Cluster
from harness.waiting import wait_until

WAIT_S = 30
OFFSETS = "__consumer_offsets"


def read_with_librdkafka(protocol: str, bootstrap: str, on_assign: Callable[[], None]) -> list[bytes]:
    reader = Consumer({"bootstrap.servers": bootstrap, "group.id": "readers", "group.protocol": protocol, **QUIET})
    try:
        reader.subscribe(["orders"], on_assign=lambda *_: on_assign())
        return wait_until("a record arrives", lambda: [message.value() for message in reader.consume(10, 0.1) if not message.error()], WAIT_S)
    finally:
        reader.close()


def read_with_aiokafka(bootstrap: str, on_assign: Callable[[], None]) -> list[bytes]:
    class Listener(ConsumerRebalanceListener):
        def on_partitions_revoked(self, revoked: object) -> None:
            pass

        def on_partitions_assigned(self, assigned: object) -> None:
            on_assign()

    async def read() -> list[bytes]:
        # A closing aiokafka 0.14 does not look for a moved coordinator, so it would repeat its last commit forever.
        reader = AIOKafkaConsumer(bootstrap_servers=bootstrap, group_id="readers", enable_auto_commit=False)
        reader.subscribe(["orders"], listener=Listener())
        async with reader:
            return [(await asyncio.wait_for(reader.getone(), WAIT_S)).value]

    return asyncio.run(read())


READERS = {
    "classic": functools.partial(read_with_librdkafka, "classic"),
    "consumer": functools.partial(read_with_librdkafka, "consumer"),
    "aiokafka": read_with_aiokafka,
}


@pytest.mark.cluster(["offsets.topic.num.partitions=1"])
@pytest.mark.parametrize("client", READERS)
def test_a_consumer_continues_at_its_committed_offset(cluster: Cluster, client: str) -> None:
    create_topic(cluster.bootstrap, "orders")
    assert send_all(cluster.bootstrap, "orders", [b"processed", b"waiting"], timeout_s=WAIT_S) == [0, 1]
    earlier = consumer(cluster.bootstrap, **{"group.id": "readers"})
    earlier.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
    earlier.close()
    cluster.in_sync()
    old = cluster.leader(OFFSETS)

    def move_coordinator() -> None:
        old.ctl("cluster", "drain", str(old.number))
        cluster.new_leader(OFFSETS, 0, old)

    assert READERS[client](cluster.bootstrap, move_coordinator) == [b"waiting"]
