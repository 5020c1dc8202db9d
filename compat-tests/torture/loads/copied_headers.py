"""A consumer that copies records with all their headers, as frameworks do. A header that has acted does not act again."""

from __future__ import annotations

import threading
from collections import Counter, deque
from contextlib import suppress

from confluent_kafka import Message, Producer

from harness.clients import header
from harness.waiting import now_ms, wait_until

from ..load import Load, show

SOURCE = "copied-from"
ID, KEY, AT, AFTER, BY = (f"chronos-{name}" for name in ("message-id", "schedule-key", "deliver-at", "deliver-after", "deliver-by"))
DEADLINE_MS, HOUR_MS = 4_000, 3_600_000
KEYS = [f"key-{number}" for number in range(5)]
COPIED_S = 60


class CopiedHeaders(Load):
    """The source has each record once, though its producer resends it. The target has each copy, and no copy replaces one of its held records."""

    name = "copied-headers"

    def start(self) -> None:
        for topic in (SOURCE, self.name):
            self.create(topic, {})
        # The headers of each original, by its number.
        self.originals: list[dict[str, str]] = []
        self.read: Counter[int] = Counter()
        self.copies: list[str] = []
        # The records that are copied once more when their deadlines have passed, with that time.
        self.later: deque[tuple[int, Message]] = deque()
        self.has_read_all = threading.Event()
        self.copier = self.producer()
        for key in KEYS:
            self.send(self.copier, self.name, key, headers={KEY: key, AFTER: str(HOUR_MS)})
        self.flush(self.copier)
        # Without idempotence, the client resends records after faults, too.
        p = self.producer(**{"enable.idempotence": False, "acks": "all"})
        self.go(self.repeat, p, lambda: self.produce(p), 0.1)
        self.go(self.repeat, self.copier, self.copy_late, 0.1)
        self.go(self.follow, SOURCE, self.has_read_all, self.on_record)

    def produce(self, p: Producer) -> None:
        """Sends a new record, and resends one without a deadline."""
        number, now = len(self.originals), now_ms()
        timing = self.rng.choice([{}, {AT: str(now - 60_000)}, {AT: str(now + 500)}, {AFTER: "500"}])
        # A timer has a key of its own, so that no other replaces it. While deliveries are paused, an overdue one is held, too.
        key = {KEY: f"timer-{number}" if timing else self.rng.choice(KEYS)} if self.rng.random() < 0.5 else {}
        deadline = {BY: str(now + DEADLINE_MS)} if timing and self.rng.random() < 0.5 else {}
        self.originals.append({ID: str(number), **timing, **key, **deadline})
        resent = self.rng.randint(max(0, number - 100), number)
        for sent in [number] if BY in self.originals[resent] else [number, resent]:
            self.send(p, SOURCE, str(sent), headers={**self.originals[sent], "trace": str(self.rng.random())})

    def copy(self, message: Message, added: dict[str, str] | None = None) -> None:
        """Sends a record to the target with all its headers."""
        value = f"{message.value().decode()} {self.rng.random()}"
        self.copies.append(value)
        self.send(self.copier, self.name, value, headers=[*message.headers(), *(added or {}).items()])

    def on_record(self, message: Message) -> None:
        number = int(message.value())
        if header(message, ID) != str(number):
            self.wrong(f"record {number} has the headers {message.headers()}")
        self.copy(message)
        self.copy(message)
        self.later.append((now_ms() + DEADLINE_MS, message))
        self.read[number] += 1

    def copy_late(self) -> None:
        """Copies the records whose deadlines have passed, also with a new delay, as a retry does."""
        while self.later and self.later[0][0] < now_ms():
            _, message = self.later.popleft()
            self.copy(message)
            self.copy(message, {AFTER: "300"})

    def unread(self) -> list[int]:
        """Returns the originals that the consumer has not got. A fault can let an original miss its deadline."""
        return [number for number, headers in enumerate(self.originals) if BY not in headers and not self.read[number]]

    def stored(self) -> Counter[str | None]:
        """Returns how often the target has each value."""
        return Counter(value for _, _, value in show(self.bootstrap, self.name).records)

    def halt(self) -> None:
        self.stop.set()
        for thread in self.threads[:2]:
            thread.join()

        def has_read_all() -> bool:
            return not self.world.ctl("schedule", "list", "-t", SOURCE) and self.read.total() == len(show(self.bootstrap, SOURCE).records)

        with suppress(TimeoutError):
            wait_until("all originals are read", lambda: has_read_all() and not self.unread(), COPIED_S, 0.5)
        self.has_read_all.set()
        super().halt()
        wait_until("all deadlines have passed", lambda: self.copy_late() or not self.later, COPIED_S, 0.2)
        self.flush(self.copier)
        with suppress(TimeoutError):
            wait_until("all copies are delivered", lambda: len(self.stored()) >= len(self.copies), COPIED_S, 0.5)
        if wrong := self.unread() + [number for number, count in self.read.items() if count > 1]:
            self.wrong(f"{len(wrong)} originals are not stored once: {[(self.read[number], self.originals[number]) for number in wrong[:3]]}")
        stored = self.stored()
        if missing := [value for value in self.copies if stored[value] != 1]:
            shown = [(stored[value], self.originals[int(value.split()[0])]) for value in missing[:3]]
            self.wrong(f"{len(missing)} of {len(self.copies)} copies are not stored once; their counts and originals: {shown}")
        if (held := sorted(row["value"] for row in self.world.ctl("schedule", "list", "-t", self.name))) != KEYS:
            self.wrong(f"the target holds {held}, not {KEYS}")
        with_deadline = sum(BY in self.originals[number] for number in self.read)
        print(f"{self.name}: {len(self.copies)} copies of {len(self.read)} records, of which {with_deadline} have a deadline")


class ResentCancels(Load):
    """A producer replaces held records by a cancel and a new record with the same message id, and resends such pairs. The newest record stays held."""

    name, writes_in_turns = "resent-cancels", True

    def start(self) -> None:
        self.create(self.name, {})
        # The schedule key of each pair, by its message id.
        self.pairs: list[str] = []
        self.p = self.producer()
        self.go(self.repeat, self.p, self.replace, 0.2)

    def send_pair(self, number: int) -> None:
        """Cancels the record of a key, and holds a new one."""
        headers = {ID: str(number), KEY: self.pairs[number]}
        self.send(self.p, self.name, "", headers={**headers, "chronos-cancel": "key"})
        self.send(self.p, self.name, str(number), headers={**headers, AFTER: str(HOUR_MS)})

    def replace(self) -> None:
        """Sends a new pair, and resends it or an earlier one."""
        new = len(self.pairs)
        self.pairs.append(self.rng.choice(KEYS))
        for number in (new, self.rng.choice([new, self.rng.randint(0, new)])):
            self.send_pair(number)

    def probe(self, leader: int) -> None:
        newest = sorted({key: number for number, key in enumerate(self.pairs)}.values())
        for number in [0, *newest]:
            self.send_pair(number)
        self.flush(self.p)
        if (held := sorted(int(row["value"]) for row in self.world.ctl("schedule", "list", "-t", self.name))) != newest:
            self.wrong(f"after resent pairs, node {leader} holds {held}, not {newest}")
