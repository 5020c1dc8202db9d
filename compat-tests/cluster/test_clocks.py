"""One clock of three is wrong, while each node restarts in turn. Nothing is delivered early or late, and nothing expires."""

from __future__ import annotations

from pathlib import Path

import pytest
from confluent_kafka.admin import NewTopic

from harness.clients import create_topic, read_all, send_all
from harness.cluster import IN_SYNC_S, NODES, Cluster
from harness.commands import records
from harness.node import Node
from harness.probes import health
from harness.waiting import WAIT_S, now_ms, wait_until

HOUR_S, MONTH_S = 3_600, 30 * 86_400
AFTER = "chronos-deliver-after"
# The smallest error is longer than this retention.
EXPIRING = {"retention.ms": "1200000", "segment.ms": "1000"}
CHECK_RETENTION = "log.retention.check.interval.ms=200"
CASES = [
    pytest.param(wrong, ahead_s, marks=pytest.mark.slow if (wrong, ahead_s) in [(2, -HOUR_S), (1, MONTH_S)] else pytest.mark.long(target="test-cluster"))
    for wrong in NODES
    for ahead_s in (-MONTH_S, -HOUR_S, HOUR_S, MONTH_S)
]


def send(cluster: Cluster, topic: str, value: bytes, headers: dict[str, str] | None = None) -> None:
    """Sends a record to each of three partitions."""
    for partition in range(3):
        (offset,) = send_all(cluster.bootstrap, topic, [value], partition, WAIT_S, headers)
        assert isinstance(offset, int), offset


def wrong_clocks(node: Node) -> dict[int, str]:
    """Returns what the health check says about the clocks of nodes."""
    return {problem["node"]: problem["message"] for problem in health(node)[1] if problem["reason"] == "CLOCK_DIFFERS"}


@pytest.mark.parametrize(("wrong", "ahead_s"), CASES)
def test_a_wrong_clock_changes_nothing_while_nodes_restart(scratch: Path, wrong: int, ahead_s: int) -> None:
    with Cluster(scratch, [CHECK_RETENTION], ahead_s=[ahead_s * (number == wrong) for number in NODES]) as cluster:
        cluster.formed()
        create_topic(cluster.bootstrap, "held", 3)
        create_topic(cluster.bootstrap, "stamped", 3, {**EXPIRING, "message.timestamp.type": "LogAppendTime"})
        cluster.admin.create_topics([NewTopic("alone", 3, replica_assignment=[[wrong]] * 3, config=EXPIRING)])["alone"].result(WAIT_S)
        send(cluster, "alone", b"kept")
        send(cluster, "alone", b"soon", {AFTER: "1s"})
        for count, restarted in enumerate(cluster.nodes, 1):
            witness = cluster.others(restarted)[0]
            assert ("the clock of node" in witness.ctl("cluster", "can-stop", str(restarted.number)).stdout) == (restarted.number != wrong)
            assert restarted.stop(WAIT_S) == 0
            send(cluster, "held", b"in half an hour", {AFTER: "30m"})
            send(cluster, "held", b"soon", {AFTER: "1s"})
            send(cluster, "stamped", b"kept")
            wait_until("the due records arrive", lambda count=count: len(records(cluster, "held", 3)) >= 3 * count, WAIT_S, 0.2)
            assert set(wrong_clocks(witness)) == {wrong} - {restarted.number}
            restarted.start()
            wait_until("all replicas are in sync", lambda: all(lacking.startswith("alone") for lacking in cluster.lacking()), IN_SYNC_S, 0.2)
        assert [record.value() for record in records(cluster, "held", 3)] == [b"soon"] * 9
        assert len(cluster.nodes[0].rows("schedule", "list", "-t", "held", "--after", "+20m", "--before", "+31m")) == 9
        assert [abs(record.timestamp()[1] - now_ms()) < 600_000 for record in records(cluster, "stamped", 3)] == [True] * 9
        assert len(records(cluster, "alone", 3)) == 6


@pytest.mark.slow
@pytest.mark.cluster([CHECK_RETENTION], ahead_s=(0, MONTH_S, 0))
def test_two_clocks_that_disagree_refuse_delays_and_delete_nothing(cluster: Cluster) -> None:
    right, wrong, away = cluster.nodes
    cluster.admin.create_topics([NewTopic("t", 1, replica_assignment=[[wrong.number]], config=EXPIRING)])["t"].result(WAIT_S)
    assert send_all(wrong.kafka, "t", [b"old"], timeout_s=WAIT_S) == [0]
    for node in away, wrong:
        assert node.stop(WAIT_S) == 0
    wrong.start()
    assert send_all(wrong.kafka, "t", [b"plain"], timeout_s=WAIT_S) == [1]
    assert send_all(wrong.kafka, "t", [b"later"], headers={AFTER: "1s"}, **{"enable.idempotence": False, "retries": 0}) == ["NOT_ENOUGH_REPLICAS"]
    assert "none has a majority" in wrong_clocks(right)[wrong.number]

    away.launch()
    assert send_all(wrong.kafka, "t", [b"later"], timeout_s=WAIT_S, headers={AFTER: "1s"}) == [2]
    wait_until("all records are there", lambda: [record.value() for record in read_all(wrong.kafka, "t").values()] == [b"old", b"plain", b"later"], WAIT_S, 0.2)
