"""Recurring schedules and limits of deliveries on three nodes."""

from __future__ import annotations

import itertools
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from importlib import resources
from typing import Any

import pytest
from confluent_kafka import KafkaError
from confluent_kafka.admin import NewTopic

from harness.clients import ANY_PARTITIONER, CONNECT_AT_ONCE, create_topic, header, producer
from harness.cluster import Cluster, Links
from harness.commands import records, refusal, rows
from harness.waiting import WAIT_S, now_ms, wait_until

LIMIT = "chronos.schedule.max.deliveries.per.second"
ZONES = resources.files("tzdata") / "zoneinfo"

pytestmark = pytest.mark.cluster(cuttable=True)


@pytest.mark.slow
def test_upserts_and_a_kill_neither_double_nor_lose_an_occurrence(cluster: Cluster, name: str) -> None:
    """Three clients upsert a schedule until after its end."""
    create_topic(cluster.bootstrap, name)
    clients, ended = [producer(cluster.bootstrap, **CONNECT_AT_ONCE) for _ in range(3)], threading.Event()
    first = (now_ms() // 1000 + 4) * 1000
    until = first + 11_000
    headers = {"chronos-repeat": "* * * * * *", "chronos-schedule-key": "tick", "chronos-deliver-at": str(first), "chronos-repeat-until": str(until)}
    errors: list[KafkaError | None] = []

    def upsert(client: Any) -> None:
        while not ended.wait(0.02):
            client.produce(name, "v", headers=headers, on_delivery=lambda error, _: errors.append(error))
            client.flush(WAIT_S)

    with ThreadPoolExecutor() as pool:
        try:
            threads = [pool.submit(upsert, client) for client in clients]
            wait_until("four occurrences", lambda: len(records(cluster, name)) >= 4, WAIT_S)
            cluster.leader(name).kill()
            wait_until("the end", lambda: now_ms() > until + 500, WAIT_S)
            before = len(errors)
            wait_until("upserts after the end are acked", lambda: len(errors) > before + 2 * len(clients), WAIT_S)
        finally:
            ended.set()
    assert [thread.result() for thread in threads] and not any(errors)
    wait_until("the last occurrence", lambda: int(header(records(cluster, name)[-1], "chronos-occurrence-at")) == until, WAIT_S)
    cluster.start_all()
    assert [int(header(message, "chronos-occurrence-at")) for message in records(cluster, name)] == list(range(first, until + 1, 1000))
    assert not rows(cluster, "schedule", "list", "-t", name, "--recurring")


def test_each_leader_remembers_an_ended_schedule(cluster: Cluster, name: str) -> None:
    """The schedule is sent again to the next leader, and starts again only after a cancel."""
    create_topic(cluster.bootstrap, name)
    key = ("-t", name, "--schedule-key", "k")

    def run(value: str) -> list[bytes]:
        rows(cluster, "schedule", "upsert", *key, "--repeat", "@every 1s", "--count", 2, "--value", value)
        wait_until("the end", lambda: [row["state"] for row in rows(cluster, "schedule", "get", *key)] == ["ended"], WAIT_S, 0.3)
        wait_until("nothing is held", lambda: not rows(cluster, "schedule", "list", "-t", name), WAIT_S, 0.3)
        return [message.value() for message in records(cluster, name)]

    run("first")
    wait_until("both are committed", lambda: len(records(cluster, name)) == 2, WAIT_S)
    leader = cluster.leader(name)
    leader.kill()
    cluster.new_leader(name, 0, leader)
    assert run("again") == [b"first"] * 2
    cluster.start_all()
    assert [row["state"] for row in rows(cluster, "schedule", "cancel", *key)] == ["cancelled"]
    run("anew")
    wait_until("the new ones are committed", lambda: [message.value() for message in records(cluster, name)] == [b"first"] * 2 + [b"anew"] * 2, WAIT_S)


def test_upserts_that_are_faster_than_commits_let_occurrences_fire(cluster: Cluster, links: Links, name: str) -> None:
    """The held record is replaced before each of its commits."""
    create_topic(cluster.bootstrap, name)
    clients, ended = [producer(cluster.bootstrap, **CONNECT_AT_ONCE) for _ in range(3)], threading.Event()

    def upsert() -> None:
        for client in itertools.cycle(clients):
            if ended.wait(0.01):
                return
            client.produce(name, "v", headers={"chronos-repeat": "@every 1s", "chronos-schedule-key": "tick"})

    links.delay(100)
    with ThreadPoolExecutor() as pool:
        try:
            pool.submit(upsert)
            wait_until("five occurrences", lambda: len(records(cluster, name)) >= 5, WAIT_S, 1)
        finally:
            ended.set()
            links.delay(0)
    assert not any(client.flush(WAIT_S) for client in clients)
    rows(cluster, "schedule", "cancel", "-t", name, "-s", "tick")


@pytest.mark.slow
def test_partitions_without_replicas_leave_the_limit_to_others(cluster: Cluster, name: str) -> None:
    """Twelve partitions have the earliest records and cannot deliver them. A topic without a leader may have schedules, and cannot grow."""
    topic = NewTopic(name, 13, replica_assignment=[[1, 2]] + [[1, 3]] * 12, config={LIMIT: "100", "min.insync.replicas": "2"})
    alone = NewTopic(f"{name}-alone", 1, replica_assignment=[[3]])
    for created in cluster.admin.create_topics([topic, alone]).values():
        created.result(WAIT_S)
    client, due = producer(cluster.bootstrap, **CONNECT_AT_ONCE), now_ms() + 8000
    for partition in range(1, 13):
        client.produce(name, "v", partition=partition, headers={"chronos-deliver-at": str(due + partition * 83)})
    for _ in range(200):
        client.produce(name, "v", partition=0, headers={"chronos-deliver-at": str(due + 2000)})
    assert not client.flush(WAIT_S)
    cluster.node(3).kill()
    assert "Cannot find out whether the topic has schedule keys" in refusal(cluster, "topic", "grow", alone.topic, "2")
    wait_until("the healthy partition delivers", lambda: len(records(cluster, name)) == 200, WAIT_S, 0.5)
    cluster.start_all()


def test_any_node_changes_a_schedule_by_its_key(cluster: Cluster, name: str) -> None:
    """The pause and the count outlast an upsert and the leader."""
    create_topic(cluster.bootstrap, name, 3)
    key, rule = ("-t", name, "--schedule-key", "report"), ("--repeat", "0 9 1 1 *", "--zone", "Asia/Tokyo")
    [stored] = rows(cluster, "schedule", "upsert", *key, *rule, "--value", "old")
    assert [row["due_ms"] for row in rows(cluster, "schedule", "next", *key)] == [row["due_ms"] for row in rows(cluster, "schedule", "next", *rule)]
    for node, command, state in zip(cluster.nodes, ("pause", "resume", "pause"), ("paused", "active", "paused"), strict=True):
        assert [row["state"] for row in node.rows("schedule", command, *key)] == [state]
    rows(cluster, "produce", name, "--schedule-key", "report", *rule, "--value", "new")
    leader = cluster.leader(name, stored["partition"])
    leader.kill()
    cluster.new_leader(name, stored["partition"], leader)
    cluster.start_all()
    cluster.in_sync()
    # Otherwise the node leads again within 30 s, and a command that meets this change fails.
    rows(cluster, "cluster", "drain", leader.number)
    assert [(row["state"], row["value"]) for row in rows(cluster, "schedule", "get", *key)] == [("paused", "new")]
    rows(cluster, "schedule", "trigger", *key)
    [copy] = wait_until("the copy is delivered", lambda: records(cluster, name, 3), WAIT_S)
    assert (copy.key(), copy.value(), header(copy, "chronos-occurrence-of"), header(copy, "chronos-repeat")) == (b"report", b"new", "report", None)
    assert [row["next_ms"] for row in rows(cluster, "schedule", "resume", *key)] == [stored["next_ms"]]
    assert [row["cancelled"] for row in rows(cluster, "schedule", "cancel", "-t", name, "--all")] == [0]
    assert [row["state"] for row in rows(cluster, "schedule", "cancel", *key)] == ["cancelled"]
    assert "holds no record" in refusal(cluster, "schedule", "pause", *key)


@pytest.mark.slow
def test_a_schedule_stays_in_one_partition(cluster: Cluster, name: str) -> None:
    """Even with any partitioner, other partitions and more partitions are refused. One-time keys that are held twice are found."""
    create_topic(cluster.bootstrap, name, 3, ANY_PARTITIONER)
    keys = [f"key-{number:04}" for number in range(2500)]
    client = producer(cluster.bootstrap, partitioner="murmur2_random", **CONNECT_AT_ONCE)
    for key in keys:
        client.produce(name, "v", key=key, headers={"chronos-repeat": "@yearly", "chronos-schedule-key": key})
    assert not client.flush(WAIT_S)
    listed = rows(cluster, "schedule", "list", "-t", name, "--recurring", "-n", 9999)
    assert [row["schedule_key"] for row in listed] == keys
    other = str((listed[0]["partition"] + 1) % 3)
    assert "partitioner=murmur2_random" in refusal(cluster, "produce", name, "-p", other, "-s", keys[0], "--repeat", "@yearly", "--value", "v")
    assert "leave out the key" in refusal(cluster, "schedule", "upsert", "-t", name, "-s", keys[0], "-k", "other", "--repeat", "@yearly", "--value", "v")
    grow = ("topic", "grow", name, "4")
    assert "has held records with schedule keys" in refusal(cluster, *grow)

    def reasons() -> set[str]:
        return {problem["reason"] for problem in cluster.nodes[0].rows("cluster", "health")[0]["problems"]}

    assert "HELD_TWICE" not in reasons()
    rows(cluster, "produce", name, "-p", other, "-s", keys[0], "-k", keys[0], "--deliver-after", "1h", "--value", "v")
    assert "HELD_TWICE" in reasons()
    assert sorted((row["schedule_key"], row["state"]) for row in rows(cluster, "schedule", "list", "-t", name, "--held-twice")) == [(keys[0], "active"), (keys[0], "one-time")]
    assert [row["cancelled"] for row in rows(cluster, "schedule", "cancel", "-t", name, "--all", "--recurring")] == [len(keys)]
    rows(cluster, "schedule", "cancel", "-t", name, "--all")
    rows(cluster, *grow)


def test_an_upsert_without_a_record_key_finds_its_schedule(cluster: Cluster, name: str) -> None:
    """Each node replaces the schedules of a Kafka client, whose record keys differ from their schedule keys."""
    create_topic(cluster.bootstrap, name, 8)
    client = producer(cluster.bootstrap, partitioner="murmur2_random", **CONNECT_AT_ONCE)
    for number in range(6):
        client.produce(name, "old", key=f"user-{number}", headers={"chronos-repeat": "@yearly", "chronos-schedule-key": f"digest-{number}"})
    assert not client.flush(WAIT_S)
    for number, node in zip(range(6), itertools.cycle(cluster.nodes)):
        key = ("-t", name, "-s", f"digest-{number}")
        node.rows("schedule", "upsert", *key, "--repeat", "@yearly", "--value", "new")
        assert [(row["key"], row["value"]) for row in node.rows("schedule", "get", *key)] == [(f"user-{number}", "new")]


def test_the_leaders_share_the_limit_of_a_topic(cluster: Cluster, name: str) -> None:
    """A burst waits during a pause. A record that misses its deadline meanwhile is dropped."""
    create_topic(cluster.bootstrap, name, 3, {LIMIT: "0", "message.timestamp.type": "LogAppendTime"})
    client, due, rate, count = producer(cluster.bootstrap, **CONNECT_AT_ONCE), now_ms() + 3000, 200, 1200
    for number in range(count):
        client.produce(name, str(number), partition=number % 3, headers={"chronos-deliver-after": "1"})
    assert not client.flush(WAIT_S)
    [late] = rows(cluster, "produce", name, "-p", 0, "--deliver-after", 500, "--deliver-by", due, "--value", "late")
    wait_until("the deadline", lambda: now_ms() > due)
    assert not records(cluster, name, 3) and not any(node.metric("chronos_schedule_overdue_messages") for node in cluster.nodes)
    assert f"overdue 0\n{count + 1} due records wait" in cluster.nodes[0].ctl("schedule", "stats", "-t", name).stdout
    rows(cluster, "topic", "alter", name, "-c", f"{LIMIT}={rate}")
    wait_until("nothing is held", lambda: not rows(cluster, "schedule", "list", "-t", name, "-n", 1), WAIT_S, 0.5)
    delivered = wait_until("all are committed", lambda: len(found := records(cluster, name, 3)) >= count and found, WAIT_S)
    assert Counter(message.value().decode() for message in delivered) == Counter(map(str, range(count)))
    times = [message.timestamp()[1] for message in delivered]
    # A slow machine can only make this longer. Three nodes with the whole limit each would take a third.
    assert max(times) - min(times) > 0.8 * 1000 * count / rate
    assert "was dropped" in refusal(cluster, "schedule", "get", "-t", name, "-p", "0", str(late["offset"]))


@pytest.mark.slow
def test_new_zone_data_moves_a_held_occurrence(cluster: Cluster, name: str) -> None:
    """The occurrence is earlier by the new data, so its timer alone would be too late."""
    create_topic(cluster.bootstrap, name)

    def restart(node: Any, release: str, zone: str) -> None:
        folder = cluster.scratch / release
        (folder / "America").mkdir(parents=True, exist_ok=True)
        (folder / "+VERSION").write_text(release)
        (folder / "America/Vancouver").write_bytes((ZONES / zone).read_bytes())
        node.stop()
        node.settings = [*(setting for setting in node.settings if "zoneinfo" not in setting), f"schedule.zoneinfo.dir={folder}"]
        node.start()
        cluster.in_sync()

    key = ("-t", name, "--schedule-key", "k")
    for node in cluster.nodes:
        restart(node, "2025b", "Etc/GMT+8")
    [old] = rows(cluster, "schedule", "upsert", *key, "--repeat", "0 9 * * *", "--zone", "America/Vancouver", "--start", "+2d", "--value", "v")
    assert old["next_ms"] % 86_400_000 == 17 * 3_600_000
    restart(cluster.nodes[0], "2026f", "Etc/GMT+7")
    assert "time zone data" in cluster.nodes[0].ctl("cluster", "health").stdout
    for node in cluster.nodes[1:]:
        restart(node, "2026f", "Etc/GMT+7")
    wait_until("the occurrence is at 16:00", lambda: [row["next_ms"] for row in cluster.nodes[0].rows("schedule", "get", *key)] == [old["next_ms"] - 3_600_000], WAIT_S, 0.3)
