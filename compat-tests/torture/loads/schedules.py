"""Recurring schedules that are upserted all the time, and bursts in a topic that limits its deliveries."""

from __future__ import annotations

import threading
from bisect import bisect
from collections import Counter, defaultdict
from contextlib import suppress

from confluent_kafka import Message, Producer

from harness.clients import header
from harness.waiting import now_ms, wait_until

from ..load import COMPACTED, SHORT_SEGMENTS, Load

# A consumer has this long to read a delivered record.
KEPT_MS = 10_000
DELIVERED_S = 60
# The rule and the interval of each key.
RULES = {"a": ("@every 1s", 1_000), "b": ("* * * * * *", 1_000), "c": ("*/3 * * * * *", 3_000), "d": ("@every 7s", 7_000)}
PAUSED, RESTARTED, READY = "paused", "restarted", "ready"


class Schedules(Load):
    """Each occurrence is delivered once, in order, and not early. A paused schedule stays paused, and a cancel ends a schedule."""

    CONFIG: dict[str, str] = {}

    def start(self) -> None:
        self.create(self.name, self.CONFIG)
        self.planned: defaultdict[str, list[int]] = defaultdict(list)
        self.has_read_all = threading.Event()
        self.is_reading = threading.Event()
        p = self.producer()
        self.go(self.follow, self.name, self.has_read_all, self.on_record)
        # Compaction would remove the first occurrences unseen if the consumer started late.
        wait_until("the consumer reads", lambda: self.reaches_consumer(p), DELIVERED_S)
        self.begins_ms = now_ms() + 3_000
        for key in RULES:
            self.upsert(p, key)
        self.upsert(p, PAUSED, start_ms=self.begins_ms + 3_600_000)
        self.flush(p)
        self.stored_ms = now_ms()
        self.world.ctl("schedule", "pause", "-t", self.name, "--schedule-key", PAUSED)
        self.go(self.repeat, p, lambda: self.change(p), 0.1)

    def reaches_consumer(self, p: Producer) -> bool:
        """Sends an ordinary record. Returns whether the consumer has got one."""
        self.send(p, self.name, READY, key=READY)
        self.flush(p)
        return self.is_reading.wait(1)

    def upsert(self, p: Producer, key: str, start_ms: int | None = None) -> None:
        """Sends a schedule."""
        headers = {"chronos-repeat": RULES.get(key, RULES["a"])[0], "chronos-schedule-key": key, "chronos-repeat-missed": "all", "chronos-repeat-jitter": "900"}
        self.send(p, self.name, key + " " * 500, key=key, headers={**headers, "chronos-deliver-at": str(start_ms or self.begins_ms)})

    def cancel(self, p: Producer, key: str) -> None:
        """Cancels a schedule by its key."""
        self.send(p, self.name, "", key=key, headers={"chronos-cancel": "key", "chronos-schedule-key": key})

    def change(self, p: Producer) -> None:
        """Upserts a schedule, or cancels the one that begins again and again."""
        key = self.rng.choice([*RULES, PAUSED, RESTARTED])
        if key == RESTARTED and self.rng.random() < 0.3:
            self.cancel(p, key)
        else:
            self.upsert(p, key)

    def on_record(self, message: Message) -> None:
        if message.key() == READY.encode():
            self.is_reading.set()
            return
        key, planned = header(message, "chronos-occurrence-of"), int(header(message, "chronos-occurrence-at"))
        if key == PAUSED or not planned <= int(header(message, "chronos-due-at")) <= now_ms():
            self.wrong(f"occurrence {planned} of {key} is delivered early, at offset {message.offset()}")
        if self.planned[key][-1:] >= [planned]:
            self.wrong(f"occurrence {planned} of {key} is delivered after {self.planned[key][-1]}, at offset {message.offset()}")
        self.planned[key].append(planned)

    def halt(self) -> None:
        self.stop.set()
        self.threads[1].join()
        ends_ms, p = now_ms(), self.producer()
        with suppress(TimeoutError):
            wait_until("the schedules continue", lambda: all(self.planned[key][-1:] > [ends_ms - ms] for key, (_, ms) in RULES.items()), DELIVERED_S, 0.5)
        for key in [*RULES, RESTARTED]:
            self.cancel(p, key)
        self.flush(p)
        held = [(row["schedule_key"], row["state"]) for row in self.world.ctl("schedule", "list", "-t", self.name, "--recurring")]
        if held != [(PAUSED, "paused")] or len(self.world.ctl("schedule", "list", "-t", self.name)) > 1:
            self.wrong(f"after the cancels, these schedules are held: {held}, or records without their keys")
        self.has_read_all.set()
        super().halt()
        for key, (rule, ms) in RULES.items():
            origin = self.begins_ms if rule.startswith("@") else 0
            expected = {at for at in range(origin + (self.begins_ms - origin) // ms * ms, ends_ms, ms) if at >= max(self.begins_ms, self.stored_ms + 300)}
            if lost := sorted(at for at in expected - set(self.planned[key]) if not self.was_overtaken(at + KEPT_MS)):
                self.wrong(f"{len(lost)} occurrences of {key} are not delivered: {lost[:3]}")
            self.counts["occurrences"] += len(self.planned[key])


class ExpiringSchedules(Schedules):
    """Retention removes the segments, and copies the paused schedule forward."""

    name, CONFIG = "expiring-schedules", {**SHORT_SEGMENTS, "retention.ms": str(KEPT_MS)}


class CompactedSchedules(Schedules):
    """Compaction removes the HOLD and the FIRE of each occurrence."""

    name, CONFIG = "compacted-schedules", {**COMPACTED, "min.compaction.lag.ms": str(KEPT_MS)}


class Limited(Load):
    """Each record of a burst is delivered once, and no second has much more than the limit."""

    name = "limited"
    RATE, BURST, PARTITIONS = 50, 240, 3
    # After a change of leaders, the old shares of the nodes count for up to a second.
    MOST_IN_A_SECOND = 3 * RATE

    def start(self) -> None:
        self.create(self.name, {"chronos.schedule.max.deliveries.per.second": str(self.RATE), "message.timestamp.type": "LogAppendTime"}, self.PARTITIONS)
        self.sent = 0
        self.delivered: Counter[int] = Counter()
        self.times: list[int] = []
        self.has_read_all = threading.Event()
        p = self.producer()
        self.go(self.repeat, p, lambda: self.burst(p), 12)
        self.go(self.follow, self.name, self.has_read_all, self.on_record, self.PARTITIONS)

    def burst(self, p: Producer) -> None:
        """Holds records that are due at once, in some of the partitions."""
        partitions = self.rng.sample(range(self.PARTITIONS), self.rng.randint(1, self.PARTITIONS))
        for number in range(self.sent, self.sent + self.BURST):
            self.send(p, self.name, str(number), partition=self.rng.choice(partitions), headers={"chronos-deliver-after": "1s"})
        self.sent += self.BURST

    def on_record(self, message: Message) -> None:
        self.delivered[int(message.value())] += 1
        self.times.append(message.timestamp()[1])
        if now_ms() < int(header(message, "chronos-due-at")):
            self.wrong(f"record {message.value()} is delivered early")

    def halt(self) -> None:
        self.stop.set()
        self.threads[0].join()
        with suppress(TimeoutError):
            wait_until("all records are delivered", lambda: len(self.delivered) == self.sent, DELIVERED_S, 0.5)
        self.has_read_all.set()
        super().halt()
        if wrong := {number: self.delivered[number] for number in range(self.sent) if self.delivered[number] != 1}:
            self.wrong(f"{len(wrong)} records are not delivered once: {list(wrong.items())[:3]}")
        times = sorted(self.times)
        most = max((bisect(times, at + 1_000) - index for index, at in enumerate(times)), default=0)
        if most > self.MOST_IN_A_SECOND:
            self.wrong(f"{most} records are delivered in one second, and the limit is {self.RATE}")
