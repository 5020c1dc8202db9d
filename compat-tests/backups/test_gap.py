"""Features work across the billion offsets that a restore leaves unused."""

from __future__ import annotations

import urllib.request
from pathlib import Path

from backups.steps import back_up, ctl, folder_settings, new_node, restored, values
from backups.test_restores import CLEANING
from harness.clients import create_topic
from harness.node import Node
from harness.waiting import WAIT_S, wait_until
from held_records.test_copies import KEY, LATER, RECENT, copy, held, run, send


def reject(node: Node, value: str) -> None:
    """Makes a dead letter."""
    send(node, "jobs", {value: {}})
    ctl(node, "work", "jobs", "-g", "queue", "--count", 1, "--", "sh", "-c", "exit 65")
    wait_until("the dead letter", lambda: value in values(node, "dlq.queue"), WAIT_S)


def check_cancels_from_before_the_gap_are_undone(node: Node) -> None:
    assert copy(node, "held", *RECENT) == {"copied": 2}
    send(node, "held", {"newer": {**LATER, KEY: "r"}})
    [moved] = ctl(node, "schedule", "list", "-t", "held", "-k", "moved")
    run(node, "reschedule", "held", str(moved["schedule_id"]), "+0s")
    wait_until("the delivery", lambda: values(node, "held") == ["moved"], WAIT_S)
    assert [value for value, _ in held(node, "held")] == ["daily", "keyed", "newer"]


def check_redriven_dead_letters_are_purged_and_expire(node: Node) -> None:
    reject(node, "behind")
    for number, left in enumerate([["behind"], []]):
        letter = ctl(node, "dlq", "list", "dlq.queue")[0]
        ctl(node, "dlq", "redrive", "dlq.queue", letter["position"])
        ctl(node, "work", "jobs", "-g", "queue", "--count", 1, "--", "true")
        if not number:
            said = node.ctl("dlq", "purge", "dlq.queue", "--redriven").stdout
            assert f"{ctl(node, 'dlq', 'list', 'dlq.queue')[0]['position']} is not redriven" in said
        else:
            ctl(node, "topic", "alter", "dlq.queue", "-c", "retention.ms=1")
        wait_until("the letter is gone", lambda left=left: values(node, "dlq.queue") == left, WAIT_S)


def check_replays_and_lags_count_records(node: Node) -> None:
    ctl(node, "group", "seek", "reader", "-t", "plain", "--to", 1)
    send(node, "plain", {"c": {}})
    assert [row["value"] for row in ctl(node, "replay", "stream", "plain")] == ["a", "b", "c"]
    assert all(f">0:{offset}<" in urllib.request.urlopen(f"http://{node.http}/ui/topic?topic=plain", timeout=WAIT_S).read().decode() for offset in (0, 1))
    assert ctl(node, "replay", "estimate", "plain")[0]["records"] == 3
    assert [row["records"] for row in ctl(node, "group", "describe", "reader")] == [2]


def test_held_records_queues_and_replays_work_across_the_gap(scratch: Path) -> None:
    with new_node(scratch, settings := [*folder_settings(scratch), *CLEANING]) as original:
        send(original, "held", {"keyed": {**LATER, KEY: "k"}, "daily": {"chronos-repeat": "0 9 1 1 *", KEY: "d"}})
        run(original, "cancel", "held", "--all")
        run(original, "cancel", "held", "--schedule-key", "d")
        send(original, "held", {"moved": LATER, "replaced": {**LATER, KEY: "r"}})
        send(original, "plain", {"a": {}, "b": {}})
        create_topic(original.kafka, "jobs")
        ctl(original, "group", "setup", "queue", "--topic", "jobs", "--dead-letter-topic", "dlq.queue")
        reject(original, "before")
        back_up(original)
    with restored(scratch, settings) as node:
        ctl(node, "cluster", "resume-deliveries")
        check_cancels_from_before_the_gap_are_undone(node)
        check_redriven_dead_letters_are_purged_and_expire(node)
        check_replays_and_lags_count_records(node)
