"""The clock of a node is set back and forward by an hour while records are held.

The node runs with harness/clock.c preloaded, which reads from a file how far its clock is off. The kernel's timer, on which a fire loop sleeps, knows
nothing of it: the node's clock is ahead all the time, so that the timer does not run out, and records that are held wake the loop.

Promises: what was due in a second waits for its hour when the clock is set back; a record held for an hour fires when an hour is skipped; each
is there once, in that order.
"""

import struct

from harness.clients import create_topic, header, producer, read_all
from harness.environment import COMPAT_TESTS
from harness.needs import need_programs
from harness.node import Node
from harness.processes import run
from harness.waiting import now_ms, wait_until

TOPIC, HOUR_MS = "steps", 3_600_000
# Hours that the node's clock is ahead when nobody has set it.
AHEAD = 2
OFFSET = struct.Struct("=q")


class SteppedNode:
    """A broker whose clock the test sets."""

    def __init__(self, scratch):
        library, self.offset = scratch / "clock.so", scratch / "offset"
        run("cc", "-shared", "-fPIC", "-o", library, COMPAT_TESTS / "harness/clock.c")
        self.offset.write_bytes(OFFSET.pack(0))
        self.set_clock(AHEAD)
        environment = [f"LD_PRELOAD={library}", f"CLOCK_OFFSET={self.offset}"]
        self.broker = Node(scratch / "data", scratch / "log", wrapper=["env", *environment]).start()
        self.kafka = self.broker.kafka

    def set_clock(self, hours):
        # In place: the node has the file mapped.
        with open(self.offset, "r+b") as f:
            f.write(OFFSET.pack(hours * 3_600))

    def hold(self, value, after_ms):
        """Held for so long by the node's clock."""
        refused = []
        p = producer(self.kafka)
        headers = [("chronos-deliver-after", str(after_ms).encode())]
        p.produce(TOPIC, value.encode(), partition=0, headers=headers, on_delivery=lambda e, _: e and refused.append(e))
        assert p.flush(10) == 0 and not refused, refused

    def found(self):
        """What can be read, in the log's order."""
        messages = sorted(read_all(self.kafka, TOPIC).items())
        return [(m.value().decode(), int(header(m, "chronos-due-at"))) for _, m in messages]

    def fires(self, *values):
        """Waits until the last of them can be read; nothing else may be."""

        def read():
            self.hold("wakes the loop", 24 * HOUR_MS)
            found = self.found()
            return found if values[-1] in dict(found) else None

        found = wait_until(f"{values[-1]} fired", read, pause=0.1)
        assert [value for value, _ in found] == list(values), (values, found)
        return dict(found)


def test_held_records_follow_the_clock_of_their_node(scratch):
    need_programs("cc")
    node = SteppedNode(scratch)
    create_topic(node.kafka, TOPIC)
    start = now_ms()
    node.hold("an hour", HOUR_MS)
    node.hold("a second", 1_000)
    node.set_clock(AHEAD - 1)
    wait_until("the second is over", lambda: now_ms() > start + 2_000)
    node.hold("set back", 100)
    due = node.fires("set back")
    assert due["set back"] < now_ms() + (AHEAD - 1) * HOUR_MS, "the node's clock was not set"
    wait_until("the step is reported", lambda: "the clock was set back" in node.broker.log())
    node.set_clock(AHEAD)
    node.fires("set back", "a second")
    node.set_clock(AHEAD + 1)
    due = node.fires("set back", "a second", "an hour")
    assert due["an hour"] >= start + (AHEAD + 1) * HOUR_MS
    node.set_clock(AHEAD)
    node.hold("set right", 100)
    node.fires("set back", "a second", "an hour", "set right")


def test_a_clock_that_is_a_year_ahead_for_a_moment_delivers_nothing(scratch):
    need_programs("cc")
    node = SteppedNode(scratch)
    create_topic(node.kafka, TOPIC)
    node.hold("a day", 24 * HOUR_MS)
    node.hold("a second", 1_000)
    node.set_clock(AHEAD + 365 * 24)
    wait_until("the record of a second is delivered", node.found)
    node.broker.kill()
    node.broker.start()
    assert "CLOCK_DIFFERS" in node.broker.ctl("cluster", "health").stdout
    node.set_clock(AHEAD)
    node.hold("set right", 100)
    node.fires("a second", "set right")
