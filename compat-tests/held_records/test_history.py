"""The schedule key is the name of a timer: each command takes it, and the history says what has happened to it."""

from __future__ import annotations

from harness.clients import ANY_PARTITIONER, create_topic
from harness.cluster import Cluster
from harness.commands import records, refusal, rows
from harness.waiting import WAIT_S, now_ms, wait_until

from .test_cancels import AT, CANCEL, offsets
from .test_copied_headers import AFTER, KEY, fail_over, held

PARTITIONS = 3
FATES = {
    "delivered": ["held", "moved", "delivered"],
    "replaced": ["held", "replaced", "held", "moved"],
    "cancelled": ["held", "cancelled"],
    "undone": ["held", "cancelled", "held"],
    "expired": ["held", "expired"],
    "overdue": ["delivered"],
    "invalid": ["set_aside"],
    "paused": ["held", "paused"],
    "ended": ["held", "moved", "delivered", "ended"],
}


def test_each_fate_of_a_key_is_known_after_a_failover(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name, PARTITIONS, {"chronos.invalid.headers": "set-aside", **ANY_PARTITIONER})

    def run(command: str, key: str, *words: str) -> list[dict[str, object]]:
        return rows(cluster, "schedule", command, "-t", name, "-s", key, *words)

    later = {AFTER: "1h"}
    headers = dict.fromkeys(("delivered", "replaced", "cancelled", "undone"), later)
    headers |= {"expired": {"chronos-deliver-by": str(now_ms() - 1)}, "overdue": {AT: str(now_ms() - 1)}, "invalid": {AFTER: "soon"}}
    for partition in range(PARTITIONS):
        batch = [(key, {KEY: key, **own}) for key, own in list(headers.items())[partition::PARTITIONS]]
        offsets(cluster.bootstrap, name, *batch, partition=partition)
    offsets(cluster.bootstrap, name, ("new", {KEY: "replaced", **later}), partition=1)
    offsets(cluster.bootstrap, name, ("", {KEY: "undone", CANCEL: "key"}), partition=0)
    run("upsert", "paused", "--repeat", "@every 1d", "-v", "v")
    run("upsert", "ended", "--repeat", "@every 1d", "--count", "1", "-v", "v")
    for command, key, *words in [("fire", "delivered"), ("reschedule", "replaced", "+2h"), ("cancel", "cancelled"), ("copy", "undone"), ("pause", "paused"), ("fire", "ended")]:
        run(command, key, *words)
    wait_until("the deliveries", lambda: len(records(cluster, name, PARTITIONS)) == 3, WAIT_S)
    fail_over(cluster, name)

    assert {key: [row["event"] for row in run("history", key)] for key in FATES} == FATES
    assert {row.get("schedule_key") for row in held(cluster, name)} == {"replaced", "undone", "paused", None}
    *_, delivery = run("history", "delivered")
    (record,) = (record for record in records(cluster, name, PARTITIONS) if record.value() == b"delivered")
    assert (delivery["partition"], delivery["offset"]) == (record.partition(), record.offset())
    by_id = rows(cluster, "schedule", "history", "-t", name, "-p", delivery["partition"], delivery["schedule_id"], "-n", 1)
    assert by_id == [delivery]
    assert "no event" in refusal(cluster, "schedule", "history", "-t", name, "-s", "unknown")
    assert "'delivered'" in refusal(cluster, "schedule", "copy", "-t", name, "-s", "delivered")
    assert "schedule history" in refusal(cluster, "schedule", "fire", "-t", name, "-s", "cancelled")
    offsets(cluster.bootstrap, name, ("twice", {KEY: "replaced", **later}), partition=2)
    assert "partitions [1, 2]" in refusal(cluster, "schedule", "fire", "-t", name, "-s", "replaced")
