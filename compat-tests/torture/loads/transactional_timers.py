"""Timers in transactions that commit, abort or are fenced, beside a producer without transactions. All use the same keys, in a compacted topic.

The promise: a committed record arrives once, unless a later committed command names it. If that command was acked before the due time, the
record never arrives, however late the commit is. Each transaction has a record that consumers get at once, which shows whether it was committed.
"""

from __future__ import annotations

import itertools
import random
import threading
import time
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass

from confluent_kafka import KafkaError, KafkaException, Message, Producer

from harness.clients import header
from harness.loads import retried, transactional
from harness.waiting import now_ms, wait_until

from ..load import COMPACTED, Load, Sent
from .timers import CANCEL, DELAYS_MS, DELIVERED_S, KEY, PARTITIONS, key_in

KEYS, SENDERS, TIMEOUT_MS = 60, 2, 10_000
# These record keys have the same partition with the partitioners of librdkafka and Java. Release 0.4.0 demands the latter for schedules.
SCHEDULES = ("schedule c", "schedule e", "schedule f")
# The weight of each end of a transaction.
ENDS = {"commit": 7, "abort": 2, "fence": 1}


@dataclass
class Command:
    """A record that holds or cancels a timer."""

    sent: Sent
    key: int
    # The record that shows whether its transaction was committed; `None` outside transactions.
    witness: str | None
    # `None` for a cancel.
    due_ms: int | None = None
    # The timer of a cancel by id.
    target: Command | None = None

    def follows(self, timer: Command) -> bool | None:
        """Returns whether this command names a timer of its key; `None` if an ack without an offset leaves their order open."""
        if self.target or self is timer:
            return self.target is timer
        if self.sent.offset is not None and timer.sent.offset is not None:
            return self.sent.offset > timer.sent.offset
        return False if self.sent.acked_at and self.sent.acked_at < timer.sent.sent_at else None


class TransactionalTimers(Load):
    """Compares what arrives with the commands in the order of their offsets."""

    name = "transactional-timers"
    # How long before the due time a command may already come too late.
    MARGIN_S = 0

    def start(self) -> None:
        self.create(self.name, COMPACTED, PARTITIONS)
        self.commands: list[Command] = []
        self.due_ms: dict[str, int] = {}
        self.numbers = itertools.count()
        self.arrived: Counter[str] = Counter()
        # The witnesses of the transactions whose producers were told their end, and whether that was a commit.
        self.ends: dict[str, bool] = {}
        self.has_read_all = threading.Event()
        self.go(self.follow, self.name, self.has_read_all, self.on_record, PARTITIONS)
        plain = self.producer()
        self.go(self.repeat, plain, lambda: self.send_plain(plain), 0.1)
        for sender in range(SENDERS):
            self.go(self.run_transactions, f"{self.name}-{sender}", random.Random(self.rng.random()))

    def produce(self, p: Producer, value: str, record_key: str, headers: dict[str, str]) -> Sent:
        """Sends a record. In a transaction, an error ends the transaction."""
        sent = Sent(value, time.time())

        def answered(error: KafkaError | None, message: Message) -> None:
            if not error:
                sent.acked_at, sent.offset = time.time(), message.offset() if (message.offset() or 0) >= 0 else None
                self.counts["records"] += 1

        p.produce(self.name, value, record_key, headers=headers, on_delivery=answered)
        return sent

    def send_command(self, p: Producer, rng: random.Random, witness: str | None) -> None:
        """Holds a timer, or cancels one by its key or its id."""
        value = str(next(self.numbers))
        choice = rng.random()
        command = Command(Sent(value, time.time()), rng.randrange(KEYS), witness)
        acked = [recent for recent in self.commands[-30:] if recent.due_ms and recent.sent.offset is not None]
        if choice < 0.15 and acked:
            command.target = rng.choice(acked)
            command.key = command.target.key
            headers = {CANCEL: str(command.target.sent.offset)}
        elif choice < 0.35:
            headers = {CANCEL: "key", KEY: str(command.key)}
        else:
            command.due_ms = self.due_ms[value] = now_ms() + rng.choice(DELAYS_MS)
            headers = {"chronos-deliver-at": str(command.due_ms), KEY: str(command.key)}
        # Each timer has a record key of its own, so that compaction keeps it. A cancel by id must have that of its timer.
        record_key = key_in(command.key % PARTITIONS, command.target.sent.value if command.target else value)
        command.sent = self.produce(p, value, record_key, headers)
        self.commands.append(command)

    def send_plain(self, p: Producer) -> None:
        """Sends a command outside transactions. Sometimes it is the upsert of a schedule, which overtakes those of transactions."""
        if self.rng.random() < 0.1:
            self.upsert(p, self.rng)
        else:
            self.send_command(p, self.rng, None)

    def upsert(self, p: Producer, rng: random.Random) -> None:
        """Sends a schedule again."""
        schedule = rng.choice(SCHEDULES)
        self.produce(p, schedule, schedule, {KEY: schedule, "chronos-repeat": "@every 1s"})

    def new_sender(self, transactional_id: str) -> Producer:
        """Returns a producer that has fenced the last one with this id, and aborted its transaction."""
        retried((p := transactional(self.bootstrap, transactional_id, TIMEOUT_MS)).init_transactions)
        return p

    def run_transactions(self, transactional_id: str, rng: random.Random) -> None:
        """Runs transactions until the load halts."""
        p = None
        while not self.stop.wait(rng.uniform(0, 0.3)):
            try:
                p = self.run_transaction(p or self.new_sender(transactional_id), transactional_id, rng)
            except (KafkaException, SystemError) as error:
                # confluent-kafka wraps a fatal error in a SystemError if it calls a delivery callback before it returns.
                if isinstance(error, SystemError) and not isinstance(error.__cause__, KafkaException):
                    raise
                self.counts["failed transactions"] += 1
                p = None
        self.new_sender(transactional_id)

    def run_transaction(self, p: Producer, transactional_id: str, rng: random.Random) -> Producer:
        """Runs one transaction. Returns the producer for the next one."""
        witness = f"witness {next(self.numbers)}"
        p.begin_transaction()
        for _ in range(rng.randint(1, 3)):
            for _ in range(rng.randint(1, 4)):
                self.send_command(p, rng, witness)
            self.upsert(p, rng)
            p.flush(5)
            # Timers become due, and other producers meet the keys, while the transaction is open.
            self.stop.wait(rng.choice([0, 0, 0.1, 1]))
        self.produce(p, witness, witness, {})
        (end,) = rng.choices(list(ENDS), list(ENDS.values()))
        self.counts[end] += 1
        if end == "fence":
            successor = self.new_sender(transactional_id)
            self.ends[witness] = False
            with suppress(KafkaException):
                p.commit_transaction(5)
            return successor
        retried(p.commit_transaction if end == "commit" else p.abort_transaction)
        self.ends[witness] = end == "commit"
        return p

    def on_record(self, message: Message) -> None:
        value = message.value().decode()
        if value in SCHEDULES:
            self.counts["occurrences"] += 1
            value = f"{value} at {header(message, 'chronos-occurrence-at')}"
        self.arrived[value] += 1
        if self.arrived[value] > 1 or value.isdigit() and now_ms() < self.due_ms.get(value, 1 << 62):
            commands = [command for command in self.commands if command.sent.value == value]
            place = f"at {now_ms()}, offset {message.offset()} of partition {message.partition()}"
            self.wrong(f"{value} arrives twice or early, or is a cancel: arrival {self.arrived[value]} {place}, {message.headers()}, {commands}")

    def is_committed(self, command: Command) -> bool:
        """Returns whether a command has taken effect."""
        return command.witness is None or self.arrived[command.witness] > 0

    def deliveries(self, timer: Command, of_key: list[Command]) -> set[int]:
        """Returns how often a timer may arrive. `of_key` are the committed commands of its key."""
        if not self.is_committed(timer):
            return {0}
        naming = [(command, follows) for command in of_key if (follows := command.follows(timer)) is not False]
        due_s = (timer.due_ms or 0) / 1000 - self.MARGIN_S
        # An overdue record is stored at once, which no command can undo.
        was_held = (timer.sent.acked_at or due_s) < due_s
        if was_held and any(follows and (command.sent.acked_at or due_s) < due_s for command, follows in naming):
            return {0}
        return {0, 1} if naming else {1}

    def broken_promises(self) -> list[str]:
        """Returns the transactions and timers that have not arrived as often as they should."""
        by_key = defaultdict(list)
        for command in filter(self.is_committed, self.commands):
            by_key[command.key].append(command)
        broken = [f"{witness} has arrived {self.arrived[witness]} times" for witness, is_commit in self.ends.items() if self.arrived[witness] != is_commit]
        expected = [(timer, self.deliveries(timer, by_key[timer.key])) for timer in self.commands if timer.due_ms]
        self.counts["ended in time"] = sum(counts == {0} and self.is_committed(timer) for timer, counts in expected)
        self.counts["must arrive"] = sum(counts == {1} for _, counts in expected)
        return broken + [f"{timer} has arrived {self.arrived[timer.sent.value]} times" for timer, counts in expected if self.arrived[timer.sent.value] not in counts]

    def halt(self) -> None:
        self.stop.set()
        for thread in self.threads[1:]:
            thread.join()
        p = self.producer()
        for schedule in SCHEDULES:
            self.produce(p, "cancel", schedule, {KEY: schedule, CANCEL: "key"})
        self.flush(p)
        last_ms = max(self.due_ms.values(), default=0)
        with suppress(TimeoutError):
            wait_until("all timers arrive", lambda: now_ms() > last_ms + 500 and not self.broken_promises(), DELIVERED_S, 0.5)
        if left := self.world.ctl("schedule", "list", "-t", self.name):
            self.wrong(f"{len(left)} records are still held: {left[:3]}")
        self.has_read_all.set()
        super().halt()
        if refused := [command for command in self.commands if command.witness is None and not command.sent.acked_at]:
            self.wrong(f"{len(refused)} commands outside transactions are refused: {refused[:3]}")
        if broken := self.broken_promises():
            self.wrong(f"{len(broken)} promises are broken: {broken[:3]}")
        print(f"{self.name}: {dict(self.counts)}")
