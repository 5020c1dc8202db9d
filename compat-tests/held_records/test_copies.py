"""`chronosctl schedule copy`: undoes cancels, and copies the held records of another node."""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from harness.clients import ANY_PARTITIONER, create_topic, header, producer, read_all
from harness.cluster import Cluster
from harness.node import Node
from harness.waiting import WAIT_S, now_ms, wait_until

AFTER, KEY, ID = "chronos-deliver-after", "chronos-schedule-key", "chronos-message-id"
LATER, CANCEL = {AFTER: "1d"}, {"chronos-cancel": "key"}
RECENT = ("--cancelled", "-1h..")


def send(node: Node, topic: str, records: dict[str, dict[str, str]]) -> None:
    """Produces values with their headers."""
    client, errors = producer(node.kafka, **{"queue.buffering.max.messages": 0}), set()
    for value, headers in records.items():
        client.produce(topic, value, key=value[:9], partition=0, headers=headers, on_delivery=lambda error, _: errors.add(error))
    assert not client.flush(WAIT_S) and errors == {None}


def run(node: Node, command: str, topic: str, *options: str) -> str:
    done = node.ctl("schedule", command, "-t", topic, *options)
    assert not done.returncode, done.stderr
    return done.stderr


def cancel_as_program(node: Node, topic: str, request_id: str, *ids: int) -> None:
    """Cancels records of partition 0. Unlike after the cancel of an operator, retention does not keep them."""
    request = {"topic": topic, "schedule_ids": ids, "request_id": request_id}
    done = node.ctl("rpc", "ScheduleService/CancelScheduledMessages", json.dumps(request))
    assert not done.returncode, done.stderr


def copy(node: Node, topic: str, *options: str, fails: str = "") -> dict[str, int]:
    """Returns the counts that are not zero."""
    done = node.ctl("schedule", "copy", "-t", topic, *options, "-o", "json")
    assert done.returncode == bool(fails) and fails in done.stderr, done.stdout + done.stderr
    return {result: count for result, count in json.loads(done.stdout or "{}").items() if count}


def held(node: Node, topic: str) -> list[tuple[str, int]]:
    """Returns the value and the due time of each held record; 0 for a paused schedule."""
    return sorted((row["value"], row.get("due_ms", 0)) for row in node.rows("schedule", "list", "-t", topic, "-n", "10000"))


def test_a_request_is_undone_once_through_any_node_and_leader(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name, 2, ANY_PARTITIONER)
    first = cluster.nodes[0]
    send(first, name, {str(number): {**LATER, KEY: str(number), ID: f"id-{number}"} for number in range(600)})
    run(first, "cancel", name, "-p", "0", "5")
    run(first, "reschedule", name, "-p", "0", "6", "+9d")
    before = held(first, name)
    request = ("--request", run(first, "cancel", name, "--all").split()[-1])
    assert copy(first, name, *request, "--dry-run") == {"copied": 599, "dry_run": True} and not held(first, name)
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda node: copy(node, name, *request), cluster.nodes))
    assert held(first, name) == before
    run(first, "fire", name, "-p", "0", str(first.rows("schedule", "list", "-t", name, "-k", "7")[0]["schedule_id"]))
    [record] = wait_until("a copy is delivered", lambda: read_all(cluster.bootstrap, name, seconds=WAIT_S), WAIT_S).values()
    assert (record.value(), header(record, "chronos-copied-id")) == (b"7", "id-7")
    old = cluster.leader(name)
    old.kill()
    leader = cluster.new_leader(name, 0, old)
    assert copy(leader, name, *request) == {"duplicate": 599}
    assert copy(leader, name, "-p", "0", "5", "99999", fails="no matching cancel") == {"copied": 1}


def test_only_the_last_record_of_an_unchanged_key_returns(node: Node, name: str) -> None:
    create_topic(node.kafka, name)
    # The records of each key after its first one.
    cases: dict[str, list[dict[str, str]]] = {
        "cancelled": [CANCEL],
        "cancelled-with-id": [{**CANCEL, ID: "a"}],
        "cancelled-twice": [CANCEL, LATER, CANCEL],
        "cancelled-again": [CANCEL, {**CANCEL, ID: "b"}],
        "held-again": [CANCEL, LATER],
        "delivered-since": [CANCEL, {AFTER: "300"}],
        "sent-since": [CANCEL, {}],
        "replaced": [{AFTER: "300"}],
        "replaced-at-once": [{}],
    }
    for step in range(4):
        send(node, name, {f"{key} {step}": {**headers, KEY: key} for key, later in cases.items() for headers in [LATER, *later][step:step + 1]})
    send(node, name, {"expired": {"chronos-deliver-by": str(now_ms() - 1000)}})
    wait_until("the short delays are over", lambda: len(held(node, name)) == 1, WAIT_S)
    assert copy(node, name, *RECENT) == {"copied": 3, "key_changed": 5}
    send(node, name, {"newer": {**LATER, KEY: "cancelled"}})
    assert [value for value, _ in held(node, name)] == ["cancelled-twice 2", "cancelled-with-id 0", "held-again 2", "newer"]


def test_a_record_that_its_producer_has_sent_again_stays_single(node: Node, name: str) -> None:
    create_topic(node.kafka, name)
    send(node, name, {"first": {**LATER, ID: "a"}})
    run(node, "cancel", name, "--all")
    assert not node.ctl("dedup", "forget", name, "a").returncode
    send(node, name, {"again": {**LATER, ID: "a"}})
    assert copy(node, name, *RECENT) == {"duplicate": 1}


def test_overdue_records_wait_for_a_decision(node: Node, name: str) -> None:
    create_topic(node.kafka, name)
    assert not node.ctl("cluster", "pause-deliveries").returncode
    send(node, name, {"once": {AFTER: "500"}, "tick": {"chronos-repeat": "@every 1s", "chronos-repeat-count": "2", KEY: "tick"}})
    last_due = max(due for _, due in held(node, name))
    run(node, "cancel", name, "--all")
    run(node, "cancel", name, "--all", "--recurring")
    assert not node.ctl("cluster", "resume-deliveries").returncode
    wait_until("both are overdue", lambda: now_ms() > last_due, WAIT_S)
    assert copy(node, name, *RECENT, fails="--overdue deliver") == {"overdue": 2}
    assert copy(node, name, *RECENT, "--overdue", "drop") == {"copied": 1, "overdue": 1}
    assert copy(node, name, *RECENT, "--overdue", "deliver") == {"copied": 1, "duplicate": 1}
    wait_until("all are delivered", lambda: len(read_all(node.kafka, name)) == 3, WAIT_S)
    times = sorted(int(header(record, "chronos-occurrence-at") or 0) for record in read_all(node.kafka, name).values())
    assert times[0] == 0 and times[1] > last_due and not held(node, name)


def test_a_schedule_that_was_created_again_in_another_partition_stays_single(node: Node, name: str) -> None:
    create_topic(node.kafka, name, 10)
    rule = ("-s", "abc", "--repeat", "@yearly", "--value", "v")
    run(node, "upsert", name, *rule, "--key", "other")
    request = run(node, "cancel", name, "--all", "--recurring").split()[-1]
    run(node, "upsert", name, *rule)
    assert copy(node, name, "--request", request) == {"key_changed": 1}


@pytest.mark.node(["log.retention.check.interval.ms=200"])
def test_a_record_returns_until_retention_has_removed_its_last_hold(node: Node, name: str) -> None:
    create_topic(node.kafka, name, 1, {"segment.bytes": "1048576"})
    send(node, name, {"removed": LATER, "moved": LATER})
    send(node, name, {str(number) * 600_000: {} for number in range(3)})
    cancel_as_program(node, name, "", 0)
    assert not node.ctl("topic", "alter", name, "-c", "retention.bytes=500000").returncode
    wait_until("the first segment is removed", lambda: not list(node.partition_dir(name).glob("segments/*000000.log")), WAIT_S)
    run(node, "cancel", name, "1")
    assert copy(node, name, *RECENT, fails="gone") == {"copied": 1, "gone": 1}
    assert [value for value, _ in held(node, name)] == ["moved"]


@pytest.mark.node(["log.retention.check.interval.ms=200"])
def test_an_undo_says_that_retention_has_removed_its_cancels(node: Node, name: str) -> None:
    create_topic(node.kafka, name, 1, {"segment.bytes": "1048576", "retention.bytes": "500000"})
    send(node, name, {"removed": LATER})
    # A request id of this form says when the cancel began.
    request = f"cancel-{now_ms()}-0"
    cancel_as_program(node, name, request, 0)
    send(node, name, {str(number) * 600_000: {} for number in range(3)})
    wait_until("the first segment is removed", lambda: not list(node.partition_dir(name).glob("segments/*000000.log")), WAIT_S)
    assert not copy(node, name, "--request", request, fails="retention has removed a part")


@pytest.mark.parametrize(("setting", "why"), [("dedup.window.ms=0", "no message ids"), ("dedup.window.ms=1", "older than"), ("schedule.max.pending.records=1", "POLICY_VIOLATION")])
def test_the_settings_of_the_topic_hold(node: Node, name: str, setting: str, why: str) -> None:
    create_topic(node.kafka, name)
    send(node, name, {"a": LATER, "b": LATER})
    run(node, "cancel", name, "--all")
    assert not node.ctl("topic", "alter", name, "-c", f"chronos.{setting}").returncode
    assert "copied" not in copy(node, name, *RECENT, fails=why) and not held(node, name)


def test_held_records_of_another_node_keep_their_times_and_states(node: Node, scratch: Path, name: str) -> None:
    with Node(scratch / "side", scratch / "side.log") as side:
        create_topic(side.kafka, name, 1, {"chronos.invalid.headers": "set-aside"})
        create_topic(node.kafka, name, 1, {"max.message.bytes": "10000"})
        both: dict[str, Any] = {"resent": {**LATER, ID: "resent"}, "keyed": {**LATER, KEY: "keyed"}}
        send(node, name, both)
        send(side, name, {str(number): {**LATER, "trace": "t"} for number in range(1100)} | both | {"x" * 20_000: LATER, "aside": {AFTER: "soon"}})
        run(side, "upsert", name, "-s", "report", "--repeat", "@yearly", "--value", "paused")
        run(side, "pause", name, "-s", "report")
        source = ("--source", side.grpc)
        assert copy(node, name, *source, fails="max.message.bytes") == {"copied": 1102, "duplicate": 1, "key_changed": 1, "invalid": 1}
        node.kill()
        node.start()
        assert "copied" not in copy(node, name, *source, fails="max.message.bytes")
        assert {value[:6] for value, _ in set(held(side, name)) - set(held(node, name))} == {"resent", "keyed", "xxxxxx"}
        assert [row["state"] for row in node.rows("schedule", "resume", "-t", name, "-s", "report")] == ["active"]
        assert not copy(side, name, *source, fails="SAME_TOPIC")


@pytest.mark.parametrize(("count", "size"), [(90, 900_000), pytest.param(1_000_000, 10, marks=pytest.mark.long(target="soak"))])
def test_more_records_than_a_page_are_undone_twice_and_held_once(node: Node, name: str, count: int, size: int) -> None:
    create_topic(node.kafka, name)
    send(node, name, {str(number).ljust(size): {AFTER: str(86_400_000 + number * 7919 % count), KEY: str(number)} for number in range(count)})
    run(node, "cancel", name, "--all")
    for result in "copied", "duplicate":
        began = time.monotonic()
        assert copy(node, name, *RECENT) == {result: count}
        print(f"{count} {result}: {time.monotonic() - began:.1f} s")
    assert node.rows("schedule", "cancel", "-t", name, "--dry-run")[0]["matched"] == count


def test_a_copy_counts_although_its_message_id_is_forgotten(node: Node, name: str) -> None:
    create_topic(node.kafka, name)
    send(node, name, {"once": LATER})
    run(node, "cancel", name, "--all")
    assert copy(node, name, *RECENT) == {"copied": 1}
    run(node, "fire", name, str(node.rows("schedule", "list", "-t", name)[0]["schedule_id"]))
    [record] = wait_until("the copy is delivered", lambda: read_all(node.kafka, name), WAIT_S).values()
    assert not node.ctl("dedup", "forget", name, header(record, ID)).returncode
    assert copy(node, name, *RECENT) == {"duplicate": 1}


def test_dropping_overdue_occurrences_neither_resumes_nor_ends_a_schedule(node: Node, name: str) -> None:
    create_topic(node.kafka, name)
    assert not node.ctl("cluster", "pause-deliveries").returncode
    rule, end = {"chronos-repeat": "@every 1s", "chronos-repeat-missed": "all"}, now_ms() + 4000
    send(node, name, {"paused": {**rule, KEY: "paused"}, "ending": {**rule, KEY: "ending", "chronos-repeat-until": str(end)}})
    run(node, "pause", name, "--schedule-key", "paused")
    [paused] = node.rows("schedule", "list", "-t", name, "-k", "paused")
    run(node, "fire", name, str(paused["schedule_id"]))
    run(node, "cancel", name, "--all", "--recurring")
    wait_until("the end has passed", lambda: now_ms() > end, WAIT_S)
    assert copy(node, name, *RECENT, "--overdue", "drop") == {"copied": 1, "overdue": 1}
    assert held(node, name) == [("paused", 0)]
    assert copy(node, name, *RECENT, "--overdue", "deliver") == {"copied": 1, "duplicate": 1}
