"""`schedule export`, `import` and `apply`. The load `imports` of the torture repeats imports under faults."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from harness.clients import ANY_PARTITIONER, create_topic
from harness.cluster import Cluster
from harness.commands import records, refusal, rows
from harness.waiting import WAIT_S, now_ms, wait_until

from .test_cancels import offsets
from .test_copied_headers import AFTER, KEY, fail_over, held

HOUR_MS = 3_600_000
PLACE = ("topic_id", "partition_count", "partition", "schedule_id")


def write(file: Path, *lines: dict[str, Any]) -> str:
    """Writes JSON lines, and returns the name of their file."""
    file.write_text("".join(json.dumps(line) + "\n" for line in lines))
    return str(file)


def without_place(lines: list[dict[str, Any]]) -> list[str]:
    """Returns the lines of an export without their places, and without the message ids that an import has added."""
    for line in lines:
        if line["headers"][-1][0] == "chronos-message-id" and line["headers"][-1][1].startswith("copy/"):
            for name in line.keys() & {"headers", "headers_base64"}:
                line[name].pop()
    return sorted(json.dumps({name: value for name, value in line.items() if name not in PLACE}) for line in lines)


def test_an_export_is_imported_whole_into_another_number_of_partitions(cluster: Cluster, name: str, scratch: Path) -> None:
    copy = f"{name}-copy"
    create_topic(cluster.bootstrap, name, 1, {"chronos.invalid.headers": "set-aside"})
    create_topic(cluster.bootstrap, copy, 3)
    offsets(
        cluster.bootstrap,
        name,
        (b"\xff\0", {AFTER: "1h", "tag": b"\x80", "chronos-deliver-by": (now_ms() + 9 * HOUR_MS).to_bytes(8, "big")}),
        (None, {AFTER: "1h", KEY: "moved", "chronos-message-id": "own"}),
        ("invalid", {AFTER: "soon"}),
    )
    for key, count in ("paused", 5), ("ended", 1):
        rows(cluster, "schedule", "upsert", "-t", name, "-s", key, "--repeat", "@every 1d", "--count", count, "-v", key)
        rows(cluster, "schedule", "fire", "-t", name, "-s", key)
    wait_until("the deliveries", lambda: len(records(cluster, name)) == 2, WAIT_S)
    rows(cluster, "schedule", "pause", "-t", name, "-s", "paused")
    rows(cluster, "schedule", "reschedule", "-t", name, "-s", "moved", "+2h")
    exported = rows(cluster, "schedule", "export", "-t", name)
    assert [(line.get("schedule_key"), line.get("delivered")) for line in exported] == [("ended", 1), (None, None), ("moved", None), ("paused", 1), (None, None)]
    assert "due" not in exported[3] and rows(cluster, "schedule", "export", "-t", name, "--paused") == [exported[3]]
    by_time = cluster.nodes[0].ctl("schedule", "export", "-t", name, "--after", "+1d")
    assert "they have no due time: 1" in by_time.stderr and '"paused"' not in by_time.stdout
    assert [row.get("due_ms") for row in held(cluster, name) if row["due"] == "paused"] == [None]
    file = write(scratch / "export.jsonl", *exported)
    assert "this very topic" in refusal(cluster, "schedule", "import", "-t", name, "-f", file)
    assert rows(cluster, "schedule", "import", "-t", copy, "-f", file)[0]["copied"] == 5
    wait_until("the end is remembered", lambda: len(held(cluster, copy)) == 4, WAIT_S)
    assert without_place(rows(cluster, "schedule", "export", "-t", copy)) == without_place(exported)
    rows(cluster, "schedule", "upsert", "-t", copy, "-s", "ended", "--repeat", "@every 1d", "--count", 1, "-v", "again")
    assert len(held(cluster, copy)) == 4 and not records(cluster, copy, 3)


def test_a_second_import_doubles_revives_and_replaces_nothing_on_the_next_leader(cluster: Cluster, name: str, scratch: Path) -> None:
    create_topic(cluster.bootstrap, name)
    due = now_ms() + HOUR_MS
    good = [{"schedule_key": key, "due": due, "value": key} for key in ("cancelled", "replaced", "taken")]
    good += [{"due": due, "value": "twin"}] * 2 + [{"due": now_ms() - 1, "value": "overdue"}]
    bad = write(scratch / "bad.jsonl", *good, good[0], {"schedule_key": "k", "repeat": "daily"}, {"due": due + 100_000 * HOUR_MS})
    said = refusal(cluster, "schedule", "import", "-t", name, "-f", bad)
    assert [line.split(":")[1] for line in said.splitlines() if line.startswith(bad)] == ["7", "8", "9"] and not held(cluster, name)
    offsets(cluster.bootstrap, name, ("newer", {KEY: "taken", AFTER: "1h"}))
    command = "schedule", "import", "-t", name, "-f", write(scratch / "good.jsonl", *good)
    assert "--skip-held" in refusal(cluster, *command, "--overdue", "deliver")
    assert "--overdue" in refusal(cluster, *command, "--skip-held", "--dry-run") and len(held(cluster, name)) == 1
    (counts,) = rows(cluster, *command, "--skip-held", "--overdue", "deliver")
    assert (counts["copied"], counts["key_changed"]) == (5, 1)
    for key in "cancelled", "taken":
        rows(cluster, "schedule", "cancel", "-t", name, "-s", key)
    offsets(cluster.bootstrap, name, ("replacing", {KEY: "replaced", AFTER: "1h"}))
    fail_over(cluster, name)
    assert rows(cluster, *command, "--overdue", "deliver")[0]["duplicate"] == 6
    assert sorted(row["value"] for row in held(cluster, name)) == ["replacing", "twin", "twin"]
    assert [record.value() for record in records(cluster, name)] == [b"overdue"]


def test_a_timer_is_known_in_each_partition_and_can_be_imported_as_new(cluster: Cluster, name: str, scratch: Path) -> None:
    create_topic(cluster.bootstrap, name, 4, ANY_PARTITIONER)
    offsets(cluster.bootstrap, name, *((key, {KEY: key, AFTER: "1h"}) for key in "abcd"))
    lines = [{"schedule_key": key, "due": now_ms() + HOUR_MS} for key in "abcdefghijkl"]

    def imported(*options: str) -> tuple[int, int, int]:
        (counts,) = rows(cluster, "schedule", "import", "-t", name, "-f", write(scratch / "file", *lines), *options)
        return counts["copied"], counts["key_changed"], counts["duplicate"]

    assert imported("--skip-held") == (8, 4, 0)
    rows(cluster, "schedule", "cancel", "-t", name, "--all")
    assert imported("--partitioner", "librdkafka") == (0, 0, 12)
    assert [imported("--as-new", "second") for _ in range(2)] == [(12, 0, 0), (0, 0, 12)]
    lines[:] = [{"schedule_key": "late", "repeat": "@every 1d", "due": now_ms() - HOUR_MS, "value": "missed"}]
    assert "--overdue" in refusal(cluster, "schedule", "import", "-t", name, "-f", write(scratch / "file", *lines))
    assert imported("--overdue", "deliver") == (1, 0, 0)
    assert [record.value() for record in wait_until("the delivery", lambda: records(cluster, name, 4), WAIT_S)] == [b"missed"]


def test_apply_keeps_pauses_and_ends_and_prunes_only_schedules_with_its_prefix(cluster: Cluster, name: str, scratch: Path) -> None:
    create_topic(cluster.bootstrap, name, 3)
    lines = [{"schedule_key": f"git/{key}", "repeat": "@every 1d", "count": 1, "jitter": "1m", "headers": {"a": "b"}} for key in ("ended", "paused", "same", "removed")]
    command = "schedule", "apply", "-t", name, "--prefix", "git/", "--prune", "-f", str(scratch / "git.jsonl")

    def apply(*options: str) -> list[str]:
        write(scratch / "git.jsonl", *lines)
        return [row["result"] for row in rows(cluster, *command, *options)]

    assert apply() == ["created"] * 4
    rows(cluster, "schedule", "upsert", "-t", name, "-s", "other", "--repeat", "@daily", "-v", "v")
    rows(cluster, "produce", name, "-s", "git/once", "-v", "once", "--deliver-after", "1h")
    rows(cluster, "schedule", "pause", "-t", name, "-s", "git/paused")
    rows(cluster, "schedule", "fire", "-t", name, "-s", "git/ended")
    wait_until("the delivery", lambda: records(cluster, name, 3), WAIT_S)
    lines = [line | {"repeat": "@every 2d"} for line in lines[:2]] + [lines[2]]
    assert apply("--dry-run") == ["ended", "changed", "unchanged", "cancelled"]
    undo = cluster.nodes[0].ctl(*command).stderr.split("chronosctl")[-1].split()
    assert apply() == ["ended", "unchanged", "unchanged"]
    assert sorted(row["schedule_key"] for row in held(cluster, name)) == ["git/once", "git/paused", "git/same", "other"]
    assert rows(cluster, "schedule", "get", "-t", name, "-s", "git/paused")[0]["state"] == "paused"
    assert rows(cluster, *undo)[0]["copied"] == 1
    write(scratch / "git.jsonl")
    assert "no schedules" in refusal(cluster, *command) and len(held(cluster, name)) == 5
