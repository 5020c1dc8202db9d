"""Message ids: within its window an id is stored once, and afterwards it is free. That holds on each replica, however it got the records."""

from __future__ import annotations

import time
from collections import defaultdict

from confluent_kafka import Producer

from harness.waiting import now_ms

from ..load import SHORT_SEGMENTS, Load, Sent, show

WINDOW_S = 8
# A replica knows to a second when a record was accepted.
INEXACT_S = 1.2
ID = "chronos-message-id"


class MessageIds(Load):
    """A producer without idempotence sends ids again, before and after the end of their window."""

    name, writes_in_turns = "ids", True

    def start(self) -> None:
        self.create(self.name, {"chronos.dedup.window.ms": str(WINDOW_S * 1000)})
        self.sent: dict[int, list[Sent]] = defaultdict(list)
        self.p = self.producer(**{"enable.idempotence": False, "acks": "all", "linger.ms": 5})
        self.go(self.repeat, self.p, lambda: self.send_some(self.p), 0.1)

    def send_id(self, p: Producer, number: int) -> None:
        """Sends a record with an id. Its timestamp does not always say when."""
        value, timestamp = f"{number} {len(self.sent[number])}", now_ms() - self.rng.choice([0, 0, 60_000, -1_800_000])
        self.sent[number].append(self.send(p, self.name, value, headers={ID: str(number)}, timestamp=timestamp))

    def send_some(self, p: Producer) -> None:
        """Sends a new id, a recent one, and any."""
        new = len(self.sent)
        for number in (new, max(0, new - self.rng.randrange(WINDOW_S * 10)), self.rng.randint(0, new)):
            self.send_id(p, number)

    def probe(self, leader: int) -> None:
        for _ in range(20):
            self.send_some(self.p)
        self.flush(self.p)

    def finish(self) -> None:
        stored: dict[int, list[Sent]] = defaultdict(list)
        for _, _, value in show(self.bootstrap, self.name).records:
            number, attempt = map(int, str(value).split())
            stored[number].append(self.sent[number][attempt])
        doubled, dropped = [], []
        for number, attempts in self.sent.items():
            pairs = zip(stored[number], stored[number][1:])
            doubled += [(first, second) for first, second in pairs if acked(second) - first.sent_at < WINDOW_S - INEXACT_S]
            for sent in attempts:
                if not any(original.sent_at < acked(sent) and sent.sent_at - acked(original) < WINDOW_S + INEXACT_S for original in stored[number]):
                    dropped.append((sent, stored[number]))
        for what, records in [("stored twice within the window", doubled), ("acked and dropped, though their ids were free", dropped)]:
            if records:
                self.wrong(f"{len(records)} records are {what}: {str(records[:2])[:600]}")


def acked(sent: Sent) -> float:
    """Returns the latest time at which a record can have been accepted."""
    return sent.acked_at or time.time()


class OlderThanRetention(Load):
    """The window is longer than retention. Each leader knows the ids of removed records, also if it has never seen them."""

    name, IDS = "old-ids", [f"old-{number}" for number in range(10)]

    def start(self) -> None:
        self.create(self.name, {**SHORT_SEGMENTS, "retention.ms": "2000", "chronos.dedup.window.ms": "3600000"})
        p = self.producer()
        self.world.settle()
        for name in self.IDS:
            self.send(p, self.name, name, headers={ID: name})
        self.flush(p)
        self.go(self.repeat, p, lambda: self.send(p, self.name, "x" * 1_000), 0.1)

    def probe(self, leader: int) -> None:
        node = self.world.cluster.leader(self.name)
        rows = self.world.ctl("dedup", "check", self.name, *self.IDS)
        free = [row["message_id"] for row in rows if row["state"] != "taken"]
        if free:
            self.wrong(f"node {node.number} does not know the ids {free}")
