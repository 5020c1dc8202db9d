"""Work on many reminders with schedule keys: finding one, cancelling all, and a failover."""

from __future__ import annotations

import random
import subprocess
import time
from collections.abc import Iterable

import pytest

from harness.clients import create_topic, producer, send_all
from harness.cluster import Cluster
from harness.environment import chronosctl
from harness.node import Node
from harness.waiting import WAIT_S, wait_until


def hold(kafka: str, topic: str, numbers: Iterable[int], value: str) -> None:
    client, errors = producer(kafka, **{"queue.buffering.max.messages": 0, "linger.ms": 50}), set()
    for key in map(str, numbers):
        headers = {"chronos-schedule-key": key, "chronos-deliver-after": f"{random.randrange(60, 43_200)}m"}
        client.produce(topic, value, key, partition=0, headers=headers, on_delivery=lambda error, _: errors.add(error))
    assert not client.flush(5 * WAIT_S) and errors == {None}


def test_one_of_many_is_found_and_all_but_schedules_are_cancelled(node: Node, name: str) -> None:
    create_topic(node.kafka, name)
    hold(node.kafka, name, range(15_000), "old")
    hold(node.kafka, name, range(0, 15_000, 2), "new")
    send_all(node.kafka, name, [b"tick"], headers={"chronos-schedule-key": "tick", "chronos-repeat": "@every 1d", "chronos-deliver-after": "20d"})
    for key, values in {"41": ["old"], "42": ["new"], "none": []}.items():
        assert [row["value"] for row in node.rows("schedule", "list", "-t", name, "--key", key)] == values
    assert node.rows("schedule", "cancel", "-t", name, "--all") == [{"matched": 15_000, "cancelled": 15_000, "dry_run": False}]
    node.kill()
    assert [row["value"] for row in node.start().rows("schedule", "list", "-t", name)] == ["tick"]


@pytest.mark.long(target="test-cluster")
def test_an_undo_ends_with_its_client_and_can_be_repeated(node: Node, name: str) -> None:
    def held() -> int:
        return node.rows("schedule", "watch", "-t", name, "-n", "1")[0]["pending"]

    create_topic(node.kafka, name)
    hold(node.kafka, name, range(90_000), "old")
    node.rows("schedule", "cancel", "-t", name, "--all")
    undo = ["schedule", "copy", "-t", name, "--cancelled=-1h.."]
    with subprocess.Popen([chronosctl(), "--admin", node.grpc, *undo]) as client:
        wait_until("the undo begins", held, WAIT_S)
        client.kill()
    wait_until("the undo ends", lambda: len({held() for _ in range(5)}) == 1, WAIT_S)
    assert held() < 90_000
    [counts] = node.rows(*undo)
    assert counts["copied"] > 0 and counts["copied"] + counts["duplicate"] == held() == 90_000


@pytest.mark.cluster(cuttable=True)
@pytest.mark.parametrize("keys", [20_000, pytest.param(1_000_000, marks=pytest.mark.long(target="test-cluster"))])
def test_a_replica_that_has_dropped_records_leads_with_the_older_ones_of_their_keys(cluster: Cluster, name: str, keys: int) -> None:
    create_topic(cluster.bootstrap, name)
    first = cluster.leader(name)
    hold(first.kafka, name, range(keys), "acked")
    wait_until("the timers have a checkpoint", (first.partition_dir(name) / "timers/manifest").exists, WAIT_S)
    cluster.in_sync()
    client = producer(first.kafka, **{"enable.idempotence": False, "acks": 0})
    client.produce(name, "connects", partition=0)
    assert not client.flush(WAIT_S)
    for other in cluster.others(first):
        other.kill()
    for key in ("7", "new"):
        client.produce(name, "never committed", key, partition=0, headers={"chronos-schedule-key": key, "chronos-deliver-after": "1d"})
    assert not client.flush(WAIT_S)
    cluster.isolate(first)
    for other in [other.launch() for other in cluster.others(first)]:
        other.wait_ready()
    second = cluster.new_leader(name, 0, first)
    cluster.heal()
    wait_until("the keys are rolled back", lambda: first.log_since(0, "rolled back the schedule keys.*keys=2"), WAIT_S)
    cluster.in_sync()
    began = time.monotonic()
    second.kill()
    assert cluster.new_leader(name, 0, second) is first
    hold(first.kafka, name, [7], "newest")
    print(f"with {keys} keys, the first ack comes {time.monotonic() - began:.1f} s after the kill")
    assert [row["value"] for row in first.rows("schedule", "list", "-t", name, "--key", "7")] == ["newest"]
    assert first.rows("schedule", "watch", "-t", name, "-n", "1")[0]["pending"] == keys
