"""The promise of cancels: a record that is cancelled or replaced before its due time never arrives; if later, at most once; otherwise exactly once."""

from __future__ import annotations

import itertools
import threading
from collections import Counter, deque
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from confluent_kafka import KafkaException, Message, Producer

from harness.clients import crc, create_topic, producer
from harness.loads import retried, transactional
from harness.node import Node
from harness.waiting import now_ms, wait_until

from ..load import BY_KEY, Load, Sent

PARTITIONS, KEYS = 2, 30
DELAYS_MS = (-500, 300, 1_500, 3_000, 6_000)
DELIVERED_S = 60
ID, KEY, CANCEL = "chronos-message-id", "chronos-schedule-key", "chronos-cancel"


def partition_of(record_key: str) -> int:
    """Returns the partition that librdkafka's default partitioner chooses."""
    return crc(record_key.encode()) % PARTITIONS


def key_in(partition: int, prefix: str) -> str:
    """Returns a record key with this prefix that belongs to a partition."""
    return next(key for number in itertools.count() if partition_of(key := f"{prefix}/{number}") == partition)


@dataclass
class Timer:
    """A record with a due time."""

    due_ms: int
    partition: int
    # The record, and its resends. The offset of each is a schedule id of the record.
    sends: list[Sent] = field(default_factory=list)
    # The cancels and replacements.
    endings: list[Sent] = field(default_factory=list)
    # Whether its transaction may have been aborted.
    is_doubtful: bool = False
    # How long before the due time a cancel may already come too late.
    margin_s: float = 0

    def schedule_ids(self) -> list[int]:
        """Returns the offsets in the acks of the record and its resends."""
        return [sent.offset for sent in self.sends if sent.offset is not None]

    def deliveries(self) -> set[int]:
        """Returns how often the record may arrive."""
        if any(ending.acked_at and ending.acked_at < self.due_ms / 1000 - self.margin_s for ending in self.endings):
            return {0}
        return {0, 1} if self.endings or self.is_doubtful else {1}


@dataclass(frozen=True)
class Command:
    """A record with a message id, which can be resent."""

    value: str
    record_key: str
    headers: dict[str, str]
    timer: Timer | None


class Timers(Load):
    """One producer holds, replaces, cancels, resends and copies at random. A subclass decides where it sends."""

    # The weight of each step.
    STEPS: dict[str, int] = {"hold": 4, "hold_with_key": 6, "cancel_by_key": 3, "resend": 3, "copy": 1}

    def start_model(self, p: Producer) -> None:
        """Starts the producer and the consumer."""
        self.timers: dict[str, Timer] = {}
        self.by_key: dict[int, Timer] = {}
        self.commands: deque[Command] = deque(maxlen=30)
        self.commands_sent = 0
        # The record keys and headers of the last records that have arrived.
        self.originals: deque[Any] = deque(maxlen=10)
        self.arrived: Counter[str] = Counter()
        self.has_read_all = threading.Event()
        self.go(self.follow, self.name, self.has_read_all, self.on_record, PARTITIONS)
        self.go(self.repeat, p, lambda: self.step(p), 0.04)

    def step(self, p: Producer) -> None:
        """Runs a random step."""
        (name,) = self.rng.choices(list(self.STEPS), list(self.STEPS.values()))
        self.counts[name] += 1
        getattr(self, name)(p)

    def command(self, p: Producer, record_key: str, headers: dict[str, str], timer: Timer | None = None) -> Sent:
        """Sends a record with a new message id."""
        self.commands_sent += 1
        value = str(self.commands_sent)
        if timer:
            self.timers[value] = timer
        self.commands.append(command := Command(value, record_key, {ID: value, **headers}, timer))
        return self.send_command(p, command)

    def send_command(self, p: Producer, command: Command) -> Sent:
        """Sends a record for the first time, or again."""
        sent = self.send(p, self.name, command.value, BY_KEY, key=command.record_key, headers=command.headers)
        if command.timer:
            command.timer.sends.append(sent)
        return sent

    def hold(self, p: Producer, key: int | None = None) -> Timer:
        """Sends a timer."""
        record_key = str(self.rng.randrange(KEYS) if key is None else key)
        timer = Timer(now_ms() + self.rng.choice(DELAYS_MS), partition_of(record_key))
        self.command(p, record_key, {"chronos-deliver-at": str(timer.due_ms)} | ({} if key is None else {KEY: str(key)}), timer)
        return timer

    def hold_with_key(self, p: Producer) -> None:
        """Sends a timer that replaces that of its key."""
        timer = self.hold(p, key := self.rng.randrange(KEYS))
        if replaced := self.by_key.get(key):
            replaced.endings.append(timer.sends[0])
        self.by_key[key] = timer

    def cancel_by_key(self, p: Producer) -> None:
        """Cancels a key, which may have no timer."""
        key = self.rng.randrange(KEYS)
        sent = self.command(p, str(key), {CANCEL: "key", KEY: str(key)})
        if cancelled := self.by_key.pop(key, None):
            cancelled.endings.append(sent)

    def resend(self, p: Producer) -> None:
        """Repeats a recent record, which must change nothing."""
        if self.commands:
            self.send_command(p, self.rng.choice(self.commands))

    def copy(self, p: Producer) -> None:
        """Sends the headers of a record that has arrived. The copy must arrive, and change nothing else."""
        if self.originals:
            record_key, headers = self.originals.pop()
            self.timers[value := f"copy {len(self.timers)}"] = Timer(now_ms(), partition_of(record_key))
            self.send(p, self.name, value, BY_KEY, key=record_key, headers=headers)

    def on_record(self, message: Message) -> None:
        value = message.value().decode()
        self.arrived[value] += 1
        if value not in self.timers or now_ms() < self.timers[value].due_ms:
            self.wrong(f"record {value} arrives early or is a cancel, at offset {message.offset()} of partition {message.partition()}")
        if value.isdigit():
            self.originals.append((message.key().decode(), message.headers()))

    def broken_promises(self) -> list[str]:
        """Returns the timers that have not arrived as often as they should."""
        return [f"record {value} has arrived {self.arrived[value]} times: {timer}" for value, timer in self.timers.items() if self.arrived[value] not in timer.deliveries()]

    def halt(self) -> None:
        self.stop.set()
        for thread in self.threads[1:]:
            thread.join()
        # A partition delivers in order, so nothing arrives behind these records.
        p, due_ms = self.new_producer(), max(now_ms(), *(timer.due_ms for timer in self.timers.values())) + 500
        for partition in range(PARTITIONS):
            self.command(p, key_in(partition, "last"), {"chronos-deliver-at": str(due_ms)}, Timer(due_ms, partition))
        self.flush(p)
        with suppress(TimeoutError):
            wait_until("all timers arrive", lambda: not self.broken_promises(), DELIVERED_S, 0.5)
        self.has_read_all.set()
        super().halt()
        self.counts["ended in time"] = sum(timer.deliveries() == {0} for timer in self.timers.values())
        if broken := self.broken_promises():
            self.wrong(f"{len(broken)} of {len(self.timers)} timers break the promise: {broken[:3]}")

    def new_producer(self) -> Producer:
        """Returns a new producer for the topic or the inbox."""
        raise NotImplementedError


class DirectTimers(Timers):
    """The producer writes to the cluster, and also cancels by the schedule ids of its acks."""

    name = "timers"
    STEPS = Timers.STEPS | {"cancel_by_id": 3}

    def start(self) -> None:
        self.create(self.name, {"chronos.dedup.window.ms": "3600000"}, PARTITIONS)
        self.start_model(self.new_producer())
        self.go(self.hold_in_transactions)

    def new_producer(self) -> Producer:
        return self.producer()

    def cancel_by_id(self, p: Producer) -> None:
        """Cancels a recent timer by the offset in its last ack. The cancel has the timer's record key, or none."""
        acked = [(timer, command.record_key, ids) for command in self.commands if (timer := command.timer) and (ids := timer.schedule_ids())]
        if acked:
            timer, record_key, ids = self.rng.choice(acked)
            timer.endings.append(self.send(p, self.name, "cancel", timer.partition, key=self.rng.choice([record_key, None]), headers={CANCEL: str(ids[-1])}))

    def hold_in_transactions(self) -> None:
        """Holds pairs of timers in transactions, and cancels one of each before or right after the commit."""
        canceller, holder, number = self.producer(**{"linger.ms": 0}), None, 0
        while not self.stop.wait(0.5):
            number += 1
            pair = {f"transaction {number}{part}": Timer(now_ms() + 3_000, number % PARTITIONS, is_doubtful=True) for part in "ab"}
            self.timers.update(pair)
            try:
                if holder is None:
                    retried((holder := transactional(self.bootstrap, self.name, 10_000)).init_transactions)
                self.commit_pair(holder, canceller, pair, cancels_first=number % 4 < 2)
            except KafkaException:
                self.counts["failed transactions"] += 1
                holder = None
        # This aborts a transaction that is left open.
        retried(transactional(self.bootstrap, self.name, 10_000).init_transactions)

    def commit_pair(self, holder: Producer, canceller: Producer, pair: dict[str, Timer], *, cancels_first: bool) -> None:
        """Runs one transaction."""
        ids: dict[str, int] = {}
        holder.begin_transaction()
        for value, timer in pair.items():
            headers = {"chronos-deliver-at": str(timer.due_ms)}
            holder.produce(self.name, value, partition=timer.partition, headers=headers, on_delivery=lambda error, message: error or ids.update({message.value().decode(): message.offset()}))
        holder.flush(5)
        value, cancelled = next(iter(pair.items()))

        def cancel() -> None:
            if (ids.get(value) or -1) >= 0:
                cancelled.endings.append(self.send(canceller, self.name, "cancel", cancelled.partition, headers={CANCEL: str(ids[value])}))
                self.flush(canceller)

        if cancels_first:
            cancel()
        retried(holder.commit_transaction)
        if not cancels_first:
            cancel()
        for timer in pair.values():
            timer.is_doubtful = False


class PulledTimers(Timers):
    """The producer writes to the inbox of a pull job, on a node that no fault disturbs and that ignores the headers."""

    name = "pulled-timers"

    def start(self) -> None:
        scratch = self.world.cluster.scratch
        self.source = Node(scratch / "timers-source", scratch / "timers-source.log")
        self.world.resources.callback(self.source.kill)
        self.source.start()
        create_topic(self.source.kafka, self.name, PARTITIONS, {"chronos.schedule.enable": "false"})
        self.create(self.name, {"chronos.dedup.window.ms": "3600000"}, PARTITIONS)
        self.world.ctl("pull", "start", self.name, "--from", self.source.kafka)
        self.start_model(self.new_producer())

    def new_producer(self) -> Producer:
        return producer(self.source.kafka, **{"linger.ms": 100})
