"""Records with invalid headers in a topic that sets them aside, while retention removes their segments."""

from __future__ import annotations

import threading
from collections import Counter
from contextlib import suppress

from confluent_kafka import Message, Producer

from harness.waiting import now_ms, wait_until

from ..load import SHORT_SEGMENTS, Load

# A consumer has this long to read a record.
KEPT_MS = 10_000
READ_S = 40
INVALID = ({"chronos-deliver-at": "tomorrow"}, {"chronos-deliver-after": "1 month"}, {"chronos-cancel": "all"}, {"chronos-message-id": ""})


class SetAside(Load):
    """Each invalid record stays listed with its reason on each leader, and is never delivered. Its neighbors in the batch are stored."""

    name = "set-aside"

    def start(self) -> None:
        self.create(self.name, {**SHORT_SEGMENTS, "retention.ms": str(KEPT_MS), "chronos.invalid.headers": "set-aside"})
        # The time at which each valid record was sent, and the bad header of each other one, by their values.
        self.valid: dict[str, int] = {}
        self.invalid: dict[str, str] = {}
        self.read: Counter[str] = Counter()
        self.has_read_all = threading.Event()
        p = self.producer()
        self.go(self.repeat, p, lambda: self.send_batch(p), 0.5)
        self.go(self.follow, self.name, self.has_read_all, self.on_record)

    def send_batch(self, p: Producer) -> None:
        """Sends three records, of which one is invalid."""
        for headers in self.rng.sample([{}, {}, self.rng.choice(INVALID)], 3):
            value = str(len(self.valid) + len(self.invalid))
            if headers:
                (self.invalid[value],) = headers
            else:
                self.valid[value] = now_ms()
            self.send(p, self.name, value, headers=headers)

    def on_record(self, message: Message) -> None:
        value = message.value().decode()
        self.read[value] += 1
        if value not in self.valid or self.read[value] > 1:
            self.wrong(f"record {value} at offset {message.offset()} is invalid, or is stored twice")

    def unread(self) -> list[str]:
        """Returns the valid records that the consumer should have got."""
        return [value for value, sent_ms in self.valid.items() if not self.read[value] and not self.was_overtaken(sent_ms + KEPT_MS)]

    def halt(self) -> None:
        self.stop.set()
        self.threads[0].join()
        with suppress(TimeoutError):
            wait_until("all valid records are read", lambda: not self.unread(), READ_S, 0.5)
        self.has_read_all.set()
        super().halt()
        if unread := self.unread():
            self.wrong(f"{len(unread)} valid records are lost: {unread[:5]}")

    def probe(self, leader: int) -> None:
        rows = self.world.ctl("schedule", "list", "-t", self.name, "--set-aside", "-n", 100_000)
        listed, expected = Counter(row["value"] for row in rows), Counter(self.invalid.keys())
        if listed != expected:
            self.wrong(f"node {leader} does not list {list(expected - listed)[:5]}, and also lists {list(listed - expected)[:5]}")
        elif unexplained := [row for row in rows if self.invalid[row["value"]] not in row["set_aside"]]:
            self.wrong(f"on node {leader}, the reason does not name the header: {unexplained[0]}")
