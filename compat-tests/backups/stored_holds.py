"""The held records of level 4 in the fixture of a backup: undecided commands of an open transaction, a redirect, compressed records, and the defaults of a topic."""

from __future__ import annotations

from confluent_kafka import Producer

from backups.steps import ctl, values
from harness.clients import create_topic, producer, send_all
from harness.node import Node
from harness.waiting import WAIT_S, now_ms, wait_until
from held_records.test_cancels import CANCEL, offsets
from held_records.test_copies import ID, KEY, held
from held_records.test_transactions import begin, transactional

# A time in the year 2100, and 70 years. The records are held in each run of the test.
FAR = {"chronos-deliver-at": "4102444800000"}
DELAY_MS = 70 * 365 * 24 * 3_600_000
SETTINGS = ["schedule.max.delay.ms=9000000000000"]
# The offset in the ack of the duplicate. Its original has the schedule id 0.
REDIRECT = 2
NAMED = ["by id", "by key", "replaced"]
# These values fill more than one block.
COMPRESSED = [f"{number:02} {'compressed ' * 100}" for number in range(20)]


def write(node: Node) -> Producer:
    """Returns the producer of the open transaction. The caller keeps it until the backup has its point."""
    for topic in "undecided", "resent", "compressed":
        create_topic(node.kafka, topic)
    resent = ("resent", {ID: "resent", **FAR})
    assert offsets(node.kafka, "resent", resent) + offsets(node.kafka, "resent", ("new", FAR), resent) == [0, 1, REDIRECT]

    send_all(node.kafka, "compressed", COMPRESSED, headers=FAR, **{"compression.type": "zstd", "linger.ms": 200})
    [segment] = node.partition_dir("compressed").glob("segments/*.log")
    assert 0 < len(segment.read_bytes().rstrip(b"\0")) < len("".join(COMPRESSED)) / 4

    create_topic(node.kafka, "silent", config={"chronos.deliver.after.ms": str(DELAY_MS), "chronos.key.is.schedule.key": "true"})
    for key in "kept", "replaced":
        ctl(node, "produce", "silent", "-k", key, "-v", key)

    by_id, *_ = offsets(node.kafka, "undecided", *((key, {KEY: key, **FAR}) for key in NAMED))
    client = transactional(node.kafka, "open")
    begin(client, "undecided", ("", {CANCEL: str(by_id)}), ("", {KEY: "by key", CANCEL: "key"}), ("aborted", {KEY: "replaced", **FAR}))
    return client


def check(node: Node) -> None:
    """Checks the content on a restored node that delivers records, and lets it continue."""

    def held_values(topic: str) -> list[str]:
        return [value for value, _ in held(node, topic)]

    # The restore has aborted the transaction, so no record and no schedule key waits for it.
    assert held_values("undecided") == NAMED
    assert [row["event"] for row in ctl(node, "schedule", "history", "-t", "undecided", "-s", "replaced")] == ["held", "held", "aborted"]
    offsets(node.kafka, "undecided", ("", {KEY: "by key", CANCEL: "key"}), ("newer", {KEY: "replaced", **FAR}))
    ctl(node, "schedule", "fire", "-t", "undecided", 0)
    assert wait_until("the record is delivered", lambda: values(node, "undecided"), WAIT_S) == ["by id"]
    assert held_values("undecided") == ["newer"]

    assert held_values("resent") == ["new", "resent"]
    ctl(node, "schedule", "cancel", "-t", "resent", REDIRECT)
    assert held_values("resent") == ["new"]

    assert held_values("compressed") == COMPRESSED
    ctl(node, "schedule", "fire", "-t", "compressed", len(COMPRESSED) - 1)
    assert wait_until("the record is delivered", lambda: values(node, "compressed"), WAIT_S) == COMPRESSED[-1:]

    assert held_values("silent") == ["kept", "replaced"]
    client, before_ms = producer(node.kafka), now_ms()
    client.produce("silent", "newer", "replaced")
    assert not client.flush(WAIT_S)
    due_ms = dict(held(node, "silent"))
    assert list(due_ms) == ["kept", "newer"] and before_ms <= due_ms["newer"] - DELAY_MS <= now_ms()
