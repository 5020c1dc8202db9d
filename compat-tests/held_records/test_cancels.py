"""A cancel that is acked in time wins, and one that cannot is reported. The load `timers` of the torture checks the same under faults."""

from __future__ import annotations

import urllib.request
from pathlib import Path

import pytest
from confluent_kafka import KafkaError

from backups.steps import ctl, values
from harness.clients import CONNECT_AT_ONCE, create_topic, producer
from harness.cluster import Cluster
from harness.commands import rows
from harness.disks import SmallDisk
from harness.node import Node
from harness.probes import ask
from harness.waiting import WAIT_S, now_ms, wait_until
from harness.wire.batch import Record, batch

from .test_copied_headers import AFTER, ID, KEY, fail_over, held, send

AT, CANCEL = "chronos-deliver-at", "chronos-cancel"


def offsets(kafka: str, topic: str, *records: tuple[str, dict[str, str]], partition: int = 0) -> list[int]:
    """Sends values with headers as one batch. Returns the offsets of their acks."""
    client, acked = producer(kafka, **CONNECT_AT_ONCE, **{"linger.ms": 200}), []
    client.list_topics(topic, WAIT_S)
    for value, headers in records:
        client.produce(topic, value, partition=partition, headers=headers, on_delivery=lambda error, message: acked.append(error or message.offset()))
    assert not client.flush(WAIT_S)
    return acked


def test_with_acks_1_a_held_record_is_acked_only_when_it_is_committed(cluster: Cluster) -> None:
    create_topic(cluster.bootstrap, "t")
    create_topic(cluster.bootstrap, "strict", config={"min.insync.replicas": "3"})
    cluster.in_sync()
    leader = cluster.leader("t")
    rows(cluster, "cluster", "move", "strict-0", "--to", ",".join(str(node.number) for node in [leader, *cluster.others(leader)]))
    plain, later = Record(None, b"v"), Record(None, b"v", ((AFTER.encode(), b"1h"),))

    def produce(topic: str, *records: Record) -> int:
        data = {"Index": 0, "Records": batch(list(records), timestamp=now_ms())}
        body = {"TransactionalId": None, "Acks": 1, "TimeoutMs": 30_000, "TopicData": [{"Name": topic, "PartitionData": [data]}]}
        return ask(leader, "Produce", 7, body, 40)["Responses"][0]["PartitionResponses"][0]["ErrorCode"]

    follower = cluster.others(leader, cluster.controller())[0]
    follower.freeze()
    try:
        # The ordinary record shows the commit of its batch, which waits until the follower has left the in-sync replicas.
        assert produce("t", later, plain) == 0
        latest = {"ReplicaId": -1, "Topics": [{"Name": "t", "Partitions": [{"PartitionIndex": 0, "Timestamp": -1}]}]}
        assert ask(leader, "ListOffsets", 1, latest)["Topics"][0]["Partitions"][0]["Offset"] == 2
        assert [produce("strict", record) for record in (later, plain)] == [KafkaError.NOT_ENOUGH_REPLICAS, 0]
    finally:
        follower.thaw()


def test_the_ack_of_a_resend_names_the_original(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name)
    a, b, c = ((value, {ID: value, AFTER: "1h"}) for value in "abc")
    (original,) = offsets(cluster.bootstrap, name, a)
    _, of_a, _, of_c = offsets(cluster.bootstrap, name, b, a, c, c)
    assert of_a != original and [row["value"] for row in held(cluster, name)] == ["a", "b", "c"]
    fail_over(cluster, name)
    assert rows(cluster, "schedule", "get", "-t", name, of_a)[0]["value"] == "a"
    assert not any(send(cluster, name, ("", {CANCEL: str(of_a)})))
    rows(cluster, "schedule", "cancel", "-t", name, of_c)
    assert [row["value"] for row in held(cluster, name)] == ["b"]


def test_a_cancel_reaches_a_record_before_its_marker(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name)
    client, ids = producer(cluster.bootstrap, **{"transactional.id": name}), []
    client.init_transactions(WAIT_S)
    client.begin_transaction()
    for value in "by header", "by call", "kept":
        client.produce(name, value, headers={AFTER: "1h"}, on_delivery=lambda _, message: ids.append(message.offset()))
    assert not client.flush(WAIT_S)
    assert not held(cluster, name)
    assert "has not ended" in cluster.nodes[0].ctl("schedule", "get", "-t", name, str(ids[0])).stderr
    assert not any(send(cluster, name, ("", {CANCEL: str(ids[0])})))
    rows(cluster, "schedule", "cancel", "-t", name, ids[1])
    fail_over(cluster, name)
    client.commit_transaction(WAIT_S)
    # The list waits for the marker.
    assert [row["value"] for row in held(cluster, name)] == ["kept"]


def test_produce_does_not_guess_the_partition_of_an_id(node: Node) -> None:
    create_topic(node.kafka, "t", 50)
    assert "its own schedule ids" in node.ctl("produce", "t", "-v", "", "-H", f"{CANCEL}=0").stderr
    create_topic(node.kafka, "any", 50, {"chronos.schedule.partitioner": "any"})
    by_key = ("-k", "k", "-H", f"{CANCEL}=0")
    assert "its own schedule ids" in node.ctl("produce", "any", *by_key).stderr
    assert [ctl(node, "produce", *more, *by_key)[0]["effect"] for more in (["t"], ["any", "--partitioner", "java"])] == ["not_found"] * 2
    # A cancel needs no value.
    assert [ctl(node, "produce", "t", "-s", "k", *more)[0]["effect"] for more in (("-v", "v", "--deliver-after", "1h"), ("-H", f"{CANCEL}=key"))] == ["held", "cancelled"]
    assert [ctl(node, "produce", "t", "-v", "v", "--message-id", "1")[0]["effect"] for _ in range(3)] == ["delivered", "duplicate", "duplicate"]


def test_commands_report_what_has_happened(node: Node) -> None:
    create_topic(node.kafka, "t", config={"chronos.invalid.headers": "set-aside"})
    later, cancel = ("-s", "k", "--message-id", "1", "--deliver-after", "1h"), ("-s", "k", "-H", f"{CANCEL}=key")
    for options, effect in (
        (later, "held"),
        (later, "duplicate"),
        (cancel, "cancelled"),
        (cancel, "not_found"),
        (("--deliver-at", now_ms() - 1000), "delivered"),
        (("-H", f"chronos-deliver-by={now_ms() - 1000}"), "dropped"),
        (("-H", f"{AT}=soon"), "set_aside"),
        (("-s", "once", "--repeat", "@every 1s", "--count", 1), "held"),
    ):
        (row,) = ctl(node, "produce", "t", "-v", effect, *options)
        assert (row["effect"], row["held"]) == (effect, effect == "held")
    wait_until("the schedule ends", lambda: values(node, "t") == ["delivered", "held"], WAIT_S, 0.2)
    upsert = ("schedule", "upsert", "-t", "t", "-s", "once", "-v", "again", "--repeat", "@every 1s", "--count", "1")
    assert "the schedule has ended" in node.ctl(*upsert).stderr
    metrics = urllib.request.urlopen(f"http://{node.http}/metrics", timeout=WAIT_S).read().decode()
    for counter in "cancels_not_found", "ended_upserts":
        assert f'chronos_schedule_{counter}_total{{topic="t"}} 1\n' in metrics
    ctl(node, "topic", "alter", "t", "-c", "chronos.schedule.ended=forget")
    ctl(node, *upsert)
    wait_until("the schedule starts again", lambda: values(node, "t")[2:] == ["again"], WAIT_S, 0.2)


def test_an_overdue_record_does_not_overtake_one_with_its_time(node: Node) -> None:
    create_topic(node.kafka, "t", config={"chronos.schedule.max.deliveries.per.second": "1"})
    due_ms = now_ms() + 1500
    burst = [str(number) for number in range(100)]
    offsets(node.kafka, "t", *((value, {AT: str(due_ms)}) for value in burst))
    wait_until("the time has passed", lambda: now_ms() > due_ms, WAIT_S)
    offsets(node.kafka, "t", ("behind", {AT: str(due_ms)}), ("other", {AT: str(due_ms - 1)}))
    ctl(node, "topic", "alter", "t", "-c", "chronos.schedule.max.pending.records=2")
    assert ctl(node, "produce", "t", "-v", "over the limit", "--deliver-at", due_ms)[0]["effect"] == "delivered"
    ctl(node, "topic", "alter", "t", "-c", "chronos.schedule.max.deliveries.per.second=1000")
    arrived = wait_until("all arrive", lambda: len(found := values(node, "t")) == 103 and found, WAIT_S, 0.2)
    assert [value for value in arrived if value not in ("other", "over the limit")] == [*burst, "behind"] and arrived[-2] == burst[-1]


def test_an_id_of_the_source_of_a_copy_cancels_nothing(node: Node, scratch: Path) -> None:
    with Node(scratch / "source", scratch / "source.log") as source:
        for each in source, node:
            create_topic(each.kafka, "t")
        ids = offsets(source.kafka, "t", *((value, {AFTER: "1h"}) for value in "abc"))
        ctl(node, "schedule", "copy", "-t", "t", "--source", source.grpc)
    # If the source is a copied folder, the original has also used the next ids.
    offsets(node.kafka, "t", *(("", {CANCEL: str(old)}) for old in range(ids[0], ids[-1] + 10)))
    assert [row["value"] for row in ctl(node, "schedule", "list", "-t", "t")] == ["a", "b", "c"]


@pytest.mark.parametrize("waits", [True, False])
def test_a_cancel_in_the_inbox_wins_while_the_job_is_paused(node: Node, scratch: Path, waits: bool) -> None:
    with Node(scratch / "source", scratch / "source.log") as source:
        create_topic(source.kafka, "t", config={"chronos.schedule.enable": "false"})
        ctl(node, "pull", "start", "t", "--from", source.kafka, *([] if waits else ["--wait-for-inbox=false"]))
        offsets(source.kafka, "t", *((key, {KEY: key, AFTER: "1h"}) for key in ("paid", "unpaid")))
        listed = wait_until("both are held", lambda: len(found := node.rows("schedule", "list", "-t", "t")) == 2 and found, WAIT_S, 0.2)
        ctl(node, "pull", "pause", "t")
        wait_until("the job is paused", lambda: "paused" in str(node.rows("pull", "status", "t")), WAIT_S, 0.2)
        versions = ((f"version {number}", {KEY: "draft", AT: str(now_ms() - 1000)}) for number in range(5))
        offsets(source.kafka, "t", ("", {KEY: "paid", CANCEL: "key"}), *versions)
        for row in listed:
            ctl(node, "schedule", "fire", "-t", "t", row["schedule_id"])
        (status,) = ctl(node, "pull", "status", "t")
        assert status["deliveries_wait"] == waits and ("--wait-for-inbox" in str(status)) != waits
        expected = ["version 4", "unpaid"] if waits else ["paid", "unpaid", *(f"version {number}" for number in range(5))]
        ctl(node, "pull", "resume", "t")
        wait_until(f"{expected} arrive", lambda: values(node, "t") == expected, WAIT_S, 0.2)


def test_schedules_that_wait_in_the_inbox_lose_no_occurrence(node: Node, scratch: Path) -> None:
    with Node(scratch / "source", scratch / "source.log") as source:
        create_topic(source.kafka, "t", config={"chronos.schedule.enable": "false"})
        ctl(node, "pull", "start", "t", "--from", source.kafka)
        ctl(node, "produce", "t", "-s", "changed", "-v", "old", "--repeat", "@yearly")
        ctl(node, "pull", "pause", "t")
        due_ms = now_ms() + 2_000
        offsets(source.kafka, "t", *((key, {KEY: key, "chronos-repeat": "@every 24h", AT: str(due_ms)}) for key in ("new", "changed")))
        is_in_time = now_ms() < due_ms - 250
        wait_until("the first time has passed", lambda: now_ms() > due_ms, WAIT_S)
        ctl(node, "pull", "resume", "t")
        wait_until("both arrive", lambda: not is_in_time or sorted(values(node, "t")) == ["changed", "new"], WAIT_S, 0.2)


def test_a_cancel_in_the_inbox_wins_before_records_that_exceed_a_limit(node: Node, scratch: Path) -> None:
    with Node(scratch / "source", scratch / "source.log") as source:
        create_topic(source.kafka, "t", config={"chronos.schedule.enable": "false"})
        create_topic(node.kafka, "t", config={"chronos.schedule.max.pending.records": "5", "chronos.dedup.window.ms": "86400000"})
        ctl(node, "pull", "start", "t", "--from", source.kafka)
        ctl(node, "pull", "pause", "t")
        wait_until("the job is paused", lambda: "paused" in str(node.rows("pull", "status", "t")), WAIT_S, 0.2)
        for key in "paid", "unpaid":
            assert ctl(node, "produce", "t", "-s", key, "-v", key, "--deliver-at", now_ms())[0]["effect"] == "held"
        offsets(source.kafka, "t", ("", {KEY: "paid", CANCEL: "key"}), *[("later", {AFTER: "1h"})] * 20)
        ctl(node, "pull", "resume", "t")
        assert wait_until("a record arrives", lambda: values(node, "t"), WAIT_S, 0.2) == ["unpaid"]


def test_a_cancel_in_the_inbox_wins_while_the_disk_is_full(scratch: Path) -> None:
    with SmallDisk(scratch / "disk") as disk, Node(disk.path / "data", scratch / "node.log") as node, Node(scratch / "source", scratch / "source.log") as source:
        create_topic(source.kafka, "t", config={"chronos.schedule.enable": "false"})
        ctl(node, "pull", "start", "t", "--from", source.kafka)
        due_ms = now_ms() + 6_000
        offsets(source.kafka, "t", *((key, {KEY: key, AT: str(due_ms)}) for key in ("paid", "unpaid")))
        wait_until("both are held", lambda: len(node.rows("schedule", "list", "-t", "t")) == 2, WAIT_S, 0.2)
        # The worker must have saved its progress: on a full disk, that fails and ends its session.
        wait_until("they are almost due", lambda: now_ms() > due_ms - 1_500, WAIT_S)
        disk.leave(32)
        offsets(source.kafka, "t", ("x" * 500_000, {AFTER: "1h"}), ("", {KEY: "paid", CANCEL: "key"}))
        is_in_time = now_ms() < due_ms
        wait_until("the job is refused", lambda: "the disk of the leader is full" in node.log(), WAIT_S, 0.2)
        wait_until("both are overdue", lambda: now_ms() > due_ms + 1_500, WAIT_S)
        disk.resize(disk.size)
        arrived = wait_until("the records arrive", lambda: "unpaid" in (found := values(node, "t")) and found, WAIT_S, 0.2)
        assert arrived == ["unpaid"] or not is_in_time
