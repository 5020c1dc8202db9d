"""A leader pushes batches to its followers in sync. The rules are tested in `replication`; this tests that nodes use them."""

from __future__ import annotations

import time

import pytest

from harness.clients import create_topic, producer, send_all
from harness.cluster import IN_SYNC_S, Cluster, Speed
from harness.commands import records
from harness.node import Node
from harness.waiting import wait_until

COUNT = 40
# These records fill about four segments.
VALUE, SEGMENT_BYTES = "v" * 100_000, 1 << 20


def produce_and_count_pushes(leader: Node, follower: Node) -> int:
    """Produces one batch after the other, and returns how many of them the follower has got without fetching again."""
    assert follower.ctl("debug", "log-level", "broker=debug").returncode == 0
    mark = len(follower.log())
    offsets = send_all(leader.kafka, "t", [VALUE] * COUNT, **{"batch.num.messages": 1, "max.in.flight": 1})
    assert offsets == list(range(offsets[0], offsets[0] + COUNT))

    def responses() -> list[str]:
        lines = follower.log_since(mark, r"fetched from the leader topic=t .* bytes=[1-9]")
        return lines if len(lines) >= COUNT else []

    return sum("is_last=false" in line for line in wait_until("a response for each batch", responses))


def test_a_follower_gets_pushes_across_segments_and_after_a_kill(cluster: Cluster) -> None:
    create_topic(cluster.bootstrap, "t", config={"segment.bytes": str(SEGMENT_BYTES)})
    cluster.in_sync()
    leader = cluster.leader("t")
    follower = cluster.others(leader)[0]
    assert produce_and_count_pushes(leader, follower) > COUNT * 3 // 4
    follower.kill()
    follower.start()
    cluster.in_sync()
    assert produce_and_count_pushes(leader, follower) > COUNT * 3 // 4
    leader.kill()
    cluster.new_leader("t", 0, leader)
    assert len(records(cluster, "t")) == 2 * COUNT


@pytest.mark.long(target="test-cluster")
@pytest.mark.alone
@pytest.mark.cluster(speed=Speed(round_trip_ms=200))
def test_a_follower_catches_up_with_a_producer_that_sends_more_than_one_fetch_in_a_round_trip(cluster: Cluster) -> None:
    create_topic(cluster.bootstrap, "t")
    cluster.in_sync()
    leader = cluster.leader("t")
    follower = cluster.others(leader)[0]
    errors = []
    p = producer(leader.kafka)

    def produce_for(seconds: int) -> None:
        """Sends 9 MB a second. Responses of the usual size would bring half of that."""
        for _ in range(10 * seconds):
            p.produce("t", bytes(900_000), on_delivery=lambda error, _: errors.append(error))
            p.poll(0)
            time.sleep(0.1)

    def has_caught_up() -> bool:
        produce_for(1)
        return follower.number in cluster.metadata().topics["t"].partitions[0].isrs

    follower.kill()
    produce_for(10)
    assert not has_caught_up()
    follower.start()
    wait_until("the follower is in sync", has_caught_up, IN_SYNC_S)
    assert p.flush(IN_SYNC_S) == 0
    assert set(errors) == {None}


@pytest.mark.long(target="test-cluster")
@pytest.mark.alone
@pytest.mark.cluster(["replica.lag.time.max.ms=2000"], speed=Speed(round_trip_ms=200))
def test_followers_stay_in_sync_when_a_record_ends_an_idle_time(cluster: Cluster) -> None:
    partitions = 20
    create_topic(cluster.bootstrap, "t", partitions)
    cluster.in_sync()
    marks = {node: len(node.log()) for node in cluster.nodes}
    p = producer(cluster.bootstrap)
    # A leader looks for lagging followers once a second, and each record lacks its acks for a fifth of that time.
    for number in range(3 * partitions):
        p.produce("t", b"v", partition=number % partitions)
        time.sleep(0.25)
    assert p.flush(IN_SYNC_S) == 0
    assert [line for node, mark in marks.items() for line in node.log_since(mark, "replica left the ISR")] == []
