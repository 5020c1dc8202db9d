"""Held records that are cancelled, replaced by their schedule key and rescheduled, while retention or compaction removes their frames."""

from __future__ import annotations

import threading
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass

from confluent_kafka import Message, Producer

from harness.waiting import now_ms, wait_until

from ..load import COMPACTED, SHORT_SEGMENTS, Load, Sent

HOUR_MS = 3_600_000
# A consumer has this long to read a delivered record.
KEPT_MS = 10_000
DELIVERED_S = 40
# Makes the hidden frames count when disks are compared.
PADDING = " " + "x" * 1_000


@dataclass
class Held:
    """A held record, and the record that cancels or replaces it."""

    sent: Sent
    due_ms: int
    settled_by: Sent | None = None

    def deliveries(self) -> set[int]:
        """Returns how often the record may have been delivered by now."""
        if self.settled_by and self.settled_by.acked_at and self.settled_by.acked_at < self.due_ms / 1000:
            return {0}
        return {0} if self.is_far() else {0, 1} if self.settled_by else {1}

    def is_far(self) -> bool:
        """Returns whether the record is due after the round."""
        return self.due_ms > self.sent.sent_at * 1000 + HOUR_MS / 2


class HeldRecords(Load):
    """Each record that is not settled is delivered once, and not early. Those that are due in an hour are held at the end."""

    CONFIG: dict[str, str] = {}
    DELAYS_MS = (300, 1_000, 3_000, 8_000, 8_000, HOUR_MS)
    CANCELLED_SHARE = 0.3

    def start(self) -> None:
        self.create(self.name, self.CONFIG)
        self.held: list[Held] = []
        self.by_key: dict[str, Held] = {}
        self.delivered: Counter[str] = Counter()
        self.has_read_all = threading.Event()
        p = self.producer(**{"compression.type": "zstd"})
        self.go(self.repeat, p, lambda: self.change(p), 0.04)
        self.go(self.follow, self.name, self.has_read_all, self.on_record)
        self.go(self.reschedule)

    def hold(self, p: Producer, delay_ms: int, schedule_key: str | None = None) -> Held:
        """Produces a held record."""
        number, due_ms = len(self.held), now_ms() + delay_ms
        headers = {"chronos-deliver-at": str(due_ms), **({"chronos-schedule-key": schedule_key} if schedule_key else {})}
        # On a busy machine, the consumer can have the record before `send` returns.
        self.held.append(held := Held(Sent("", now_ms() / 1000), due_ms))
        held.sent = self.send(p, self.name, f"{number}{PADDING}", key=str(number % 5), headers=headers)
        return held

    def change(self, p: Producer) -> None:
        """Holds a record, and cancels or replaces an earlier one."""
        key = f"key-{self.rng.randrange(40)}" if self.rng.random() < 0.3 else None
        held = self.hold(p, self.rng.choice(self.DELAYS_MS), key)
        if key:
            if (replaced := self.by_key.get(key)) and not replaced.settled_by:
                replaced.settled_by = held.sent
            self.by_key[key] = held
        for held in self.held[-200:]:
            # Few records stay for an hour, so that they are copied forward.
            share = 0.1 if held.is_far() else self.CANCELLED_SHARE / 50
            if held.sent.offset is not None and not held.settled_by and self.rng.random() < share:
                held.settled_by = self.send(p, self.name, "", key="cancel", headers={"chronos-cancel": str(held.sent.offset)})

    def reschedule(self) -> None:
        """Moves records of its own, which stay held, to later times."""
        p = self.producer()
        self.moved: dict[int, int] = {}
        while not self.stop.wait(4):
            sent = self.send(p, self.name, "moved", key="moved", headers={"chronos-deliver-after": str(HOUR_MS)})
            self.flush(p)
            if sent.offset is not None:
                self.moved[sent.offset] = due_ms = now_ms() + 2 * HOUR_MS
                self.world.ctl("schedule", "reschedule", "-t", self.name, sent.offset, due_ms)

    def on_record(self, message: Message) -> None:
        number = message.value().decode().split()[0]
        self.delivered[number] += 1
        if not number.isdigit() or now_ms() < self.held[int(number)].due_ms:
            self.wrong(f"record {number} is delivered early, at offset {message.offset()}")

    def may_be_unread(self, due_ms: int) -> bool:
        """Returns whether the consumer was too late for a record that was due at this time."""
        return self.was_overtaken(due_ms + KEPT_MS)

    def misdelivered(self) -> list[str]:
        """Returns the records that were not delivered as often as they should."""
        found = []
        for number, held in enumerate(self.held):
            count = self.delivered[str(number)]
            if count not in held.deliveries() and (count or not self.may_be_unread(held.due_ms)):
                found.append(f"record {number} with schedule id {held.sent.offset}, due at {held.due_ms}, {count} times")
        return found

    def halt(self) -> None:
        self.stop.set()
        for thread in (self.threads[0], self.threads[2]):
            thread.join()
        last_ms = max((held.due_ms for held in self.held if not held.is_far()), default=0)
        with suppress(TimeoutError):
            wait_until("all records are delivered", lambda: now_ms() > last_ms + 500 and not self.misdelivered(), DELIVERED_S, 0.5)
        listed = {row["schedule_id"]: row for row in self.world.ctl("schedule", "list", "-t", self.name, "-n", 100_000)}
        numbers = sorted(int(row["value"].split()[0]) for row in listed.values() if row["key"] != "moved")
        if numbers != (expected := [number for number, held in enumerate(self.held) if held.is_far() and not held.settled_by]):
            self.wrong(f"still held: {sorted(set(numbers) - set(expected))[:5]}; not held: {sorted(set(expected) - set(numbers))[:5]}")
        if lost := {offset: due_ms for offset, due_ms in self.moved.items() if listed.get(offset, {}).get("due_ms") != due_ms}:
            self.wrong(f"these rescheduled records do not have their times: {lost}")
        self.has_read_all.set()
        super().halt()
        if wrong := self.misdelivered():
            self.wrong(f"{len(wrong)} records are not delivered as they should: {wrong[:3]}; the consumer was overtaken at {self.overtaken}")


class Expiring(HeldRecords):
    """Retention removes the segments, and copies held records forward."""

    name, CONFIG = "expiring", {**SHORT_SEGMENTS, "retention.ms": str(KEPT_MS)}


class Compacted(HeldRecords):
    """Compaction removes the HOLD and the FIRE of each delivered record."""

    name, CONFIG = "compacted", {**COMPACTED, "min.compaction.lag.ms": str(KEPT_MS)}

    def start(self) -> None:
        # The latest due time of a record that was read.
        self.read_to_ms = now_ms()
        # The due times of records that compaction was free to remove before the consumer reached them. The consumer gets no error for those.
        self.passed: list[range] = []
        super().start()

    def on_record(self, message: Message) -> None:
        super().on_record(message)
        # A record that was delivered late has the time of its delivery, and the lag of compaction counts from that.
        if now_ms() - message.timestamp()[1] > KEPT_MS / 2 and (passed := range(self.read_to_ms, now_ms() - KEPT_MS)):
            self.passed.append(passed)
        if (number := message.value().decode().split()[0]).isdigit():
            self.read_to_ms = max(self.read_to_ms, self.held[int(number)].due_ms)

    def may_be_unread(self, due_ms: int) -> bool:
        return super().may_be_unread(due_ms) or any(due_ms in passed for passed in self.passed)

    def halt(self) -> None:
        super().halt()
        if unread := sum(held.deliveries() == {1} and not self.delivered[str(number)] for number, held in enumerate(self.held)):
            print(f"{self.name}: {unread} records were not read; {len(self.passed)} times, the consumer was more than {KEPT_MS} ms behind")


class Timeouts(HeldRecords):
    """No record is ever delivered, so the log start stays behind while segments are removed."""

    name, CONFIG = "timeouts", {**SHORT_SEGMENTS, "retention.ms": "2000"}
    DELAYS_MS = (HOUR_MS,)

    def halt(self) -> None:
        super().halt()
        if self.overtaken:
            self.wrong("a consumer that has read everything is out of range")
