"""Producers with three partitioners use each other's schedule keys, while an operator adds partitions and resets the learned partitioner.

The promise: a refused command has no effect, and an acked one has its effect. There is one exception. A cancel with another record key than its
timer is acked without effect if the other leaders do not answer within a second, or if a partition has no leader.
"""

from __future__ import annotations

import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass

from confluent_kafka import KafkaError, KafkaException, Message, Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions

from harness.clients import CONNECT_AT_ONCE, admin
from harness.loads import TIMEOUT_S, read_topic
from harness.waiting import now_ms, wait_until

from ..load import Load, Sent
from .timers import CANCEL, DELIVERED_S, KEY, Timer

# The names that librdkafka has for its own partitioner, for Java's and for sarama's.
PARTITIONERS = ("consistent_random", "murmur2_random", "fnv1a_random")
LEARNED = "chronos.schedule.partitioner.learned"
HOUR_MS = 3_600_000
# A leader waits this long for the other leaders before it acks a cancel that has found nothing.
LOOKUP_TIMEOUT_S = 1
CALL_TIMEOUT_S = 5
PARTITIONS_MAX = 12
# librdkafka does not pass on the reason for a refusal. After this many acks in a row, a producer is taken to have the topic's partitioner.
ACKS_IN_A_ROW = 6


@dataclass(frozen=True)
class Name:
    """A schedule key, and the record key of its timers."""

    schedule_key: str
    record_key: str


@dataclass
class Command(Sent):
    """A hold or a cancel, and its answer."""

    partition: int = -1
    error: KafkaError | None = None


class NamedTimers(Load):
    """Producers hold, replace and cancel by name. A name has one unanswered command at most, so the model knows the order of its commands."""

    PARTITIONS = 3
    DELAYS_MS: Sequence[int] = (-500, 300, 1_500, 3_000, 3_000, HOUR_MS)
    PAUSE_S = 0.06
    MARGIN_S = 0

    def start_model(self, producers: Sequence[Producer]) -> None:
        """Creates the topic with default settings, and starts a thread for each producer."""
        self.create(self.name, {}, self.PARTITIONS)
        self.producers, self.numbers = producers, itertools.count()
        self.names = [Name(f"order-{number}", f"order-{number}") for number in range(30)]
        self.timers: dict[str, Timer] = {}
        # The last acked timer of each name, until a command ends it. It may have been delivered.
        self.by_name: dict[Name, Timer] = {}
        self.in_flight: set[Name] = set()
        self.lock = threading.Lock()
        for p in producers:
            self.go(self.work, p, random.Random(self.rng.random()))

    def work(self, p: Producer, rng: random.Random) -> None:
        """Sends commands until the load halts."""
        while not self.stop.wait(rng.uniform(0, 2 * self.PAUSE_S)):
            self.step(p, rng)

    def step(self, p: Producer, rng: random.Random) -> None:
        """Holds or cancels a random name."""
        self.with_free_name(self.names, rng, lambda name: self.hold(p, name, rng.choice(self.DELAYS_MS)) if rng.random() < 0.7 else self.cancel(p, name))

    def with_free_name(self, names: Sequence[Name], rng: random.Random, action: Callable[[Name], None]) -> None:
        """Runs an action for one of the names that have no unanswered command, if there is one."""
        with self.lock:
            if not (free := [name for name in names if name not in self.in_flight]):
                return
            self.in_flight.add(name := rng.choice(free))
        try:
            action(name)
        finally:
            self.in_flight.remove(name)

    def command(self, p: Producer, record_key: str, headers: dict[str, str]) -> Command:
        """Sends a record, and waits for its answer. It is alone in its batch, so a refusal concerns no other record."""
        command = Command(str(next(self.numbers)), time.time())

        def answered(error: KafkaError | None, message: Message) -> None:
            command.error, command.partition = error, message.partition()
            if not error:
                command.acked_at, command.offset = time.time(), message.offset()

        p.produce(self.name, command.value, record_key, headers=headers, on_delivery=answered)
        self.flush(p)
        if command.error:
            self.on_error(command)
        else:
            self.counts["records"] += 1
        return command

    def on_error(self, command: Command) -> None:
        """Handles a command that has failed."""
        self.wrong(f"a command has failed: {command}")

    def hold(self, p: Producer, name: Name, delay_ms: int) -> None:
        """Holds a timer, which replaces that of its name."""
        due_ms = now_ms() + delay_ms
        command = self.command(p, name.record_key, {KEY: name.schedule_key, "chronos-deliver-at": str(due_ms)})
        if command.acked_at:
            self.end_timer(name, command, "replaced")
            self.timers[command.value] = self.by_name[name] = Timer(due_ms, command.partition, [command], margin_s=self.MARGIN_S)

    def cancel(self, p: Producer, name: Name) -> None:
        """Cancels a name, which may have no timer."""
        command = self.command(p, name.record_key, {KEY: name.schedule_key, CANCEL: "key"})
        if command.acked_at:
            self.end_timer(name, command, "cancelled")

    def end_timer(self, name: Name, command: Command, outcome: str) -> None:
        """Notes an acked command that ends the timer of a name."""
        if not (timer := self.by_name.pop(name, None)):
            return
        timer.endings.append(command)
        if timer.deliveries() == {0}:
            self.counts[f"{outcome} in time"] += 1
            if command.partition != timer.partition:
                self.wrong(f"an acked command for {name} has gone to another partition than its timer: {timer}")

    def cancel_all(self) -> bool:
        """Lets each producer try to cancel the remaining timers. Returns whether all are cancelled."""
        for p in self.producers:
            for name in list(self.by_name):
                self.cancel(p, name)
        return not self.by_name

    def partitions(self) -> int:
        """Returns the number of partitions."""
        return len(wait_until("the topic is described", lambda: self.world.cluster.metadata().topics.get(self.name), TIMEOUT_S).partitions)

    def held(self) -> list[dict[str, object]]:
        """Returns the held records."""
        return self.world.ctl("schedule", "list", "-t", self.name)

    def broken_promises(self) -> list[str]:
        """Returns the records that have not arrived as often as they should."""
        arrived = Counter(value for records in read_topic(self.bootstrap, self.name, self.partitions()).values() for _, value in records)
        self.counts["arrived"] = arrived.total()
        broken = [f"record {value} has arrived, but was refused or is a cancel" for value in arrived if value not in self.timers]
        return broken + [f"record {value} has arrived {arrived[value]} times: {timer}" for value, timer in self.timers.items() if arrived[value] not in timer.deliveries()]

    def halt(self) -> None:
        super().halt()
        self.expect("each timer can be cancelled by one of the producers", self.cancel_all)
        with suppress(TimeoutError):
            wait_until("all timers arrive", lambda: not self.held() and not self.broken_promises(), DELIVERED_S, 0.5)
        if held := self.held():
            self.wrong(f"{len(held)} records are held after all names were cancelled: {held[:3]}")
        if broken := self.broken_promises():
            self.wrong(f"{len(broken)} of {len(self.timers)} timers break the promise: {broken[:3]}")


class MixedPartitioners(NamedTimers):
    """The operator works in cycles: it tries a change while keys are held, lets the producers cancel all keys, and lets a change race with new holds."""

    name = "partitioners"
    # A round fails unless it has seen each of these.
    REQUIRED = ("cancelled in time", "replaced in time", "refused commands", "refused cancels with another record key", "accepted growths", "refused growths")

    def start(self) -> None:
        self.phase = self.hold_and_cancel
        # The cancels with another record key that were acked within the timeout, although another partition held their key.
        self.missed: list[Command] = []
        self.acks_in_a_row: Counter[int] = Counter()
        # The longest time after the request for a change at which the holds resume.
        self.head_start_s = 2.0
        self.start_model([self.producer(**CONNECT_AT_ONCE, **{"linger.ms": 0, "partitioner": name, "client.id": name}) for name in PARTITIONERS])
        self.go(self.operate)

    def step(self, p: Producer, rng: random.Random) -> None:
        self.phase(p, rng)

    def hold_and_cancel(self, p: Producer, rng: random.Random) -> None:
        """Sends any command."""
        if rng.random() < 0.15:
            self.with_free_name(list(self.by_name), rng, lambda name: self.cancel_with_other_key(p, name, rng))
        else:
            super().step(p, rng)

    def cancel_remaining(self, p: Producer, rng: random.Random) -> None:
        """Cancels several of the remaining timers."""
        for _ in range(5):
            self.with_free_name(list(self.by_name), rng, lambda name: self.cancel(p, name))

    def command(self, p: Producer, record_key: str, headers: dict[str, str]) -> Command:
        command = super().command(p, record_key, headers)
        self.acks_in_a_row[id(p)] = 0 if command.error else self.acks_in_a_row[id(p)] + 1
        return command

    def on_error(self, command: Command) -> None:
        if command.error and command.error.code() == KafkaError.INVALID_RECORD:
            self.counts["refused commands"] += 1
        else:
            super().on_error(command)

    def cancel_with_other_key(self, p: Producer, name: Name, rng: random.Random) -> None:
        """Cancels a name with another record key than its timer has. The cancel can reach the timer's partition by chance."""
        record_key = f"customer-{rng.randrange(100, 200)}" if name.record_key == name.schedule_key else name.schedule_key
        has_right_partitioner = self.acks_in_a_row[id(p)] >= ACKS_IN_A_ROW
        timer, command = self.by_name.get(name), self.command(p, record_key, {KEY: name.schedule_key, CANCEL: "key"})
        if not timer:
            return
        if not command.acked_at:
            self.counts["refused cancels with another record key"] += has_right_partitioner
        elif command.partition == timer.partition:
            self.end_timer(name, command, "cancelled")
        elif command.acked_at < timer.due_ms / 1000:
            # The timer stays held, so the model keeps it.
            self.counts["cancels acked without an answer"] += 1
            if command.acked_at - command.sent_at < LOOKUP_TIMEOUT_S:
                self.missed.append(command)

    def operate(self) -> None:
        """Runs cycles until the load halts."""
        while not self.stop.wait(self.rng.uniform(1, 3)):
            self.rng.choice([self.grow, self.grow, self.reset])()
            self.phase = self.cancel_remaining
            while self.by_name or self.in_flight:
                if self.stop.wait(0.02):
                    return
            *changes, last = self.rng.choice([[self.grow], [self.grow], [self.reset], [self.reset, self.grow]])
            for change in changes:
                change()
            self.race(last)
            self.counts["cycles"] += 1
            # Once a topic has held such a timer, every cancel that finds nothing asks the other partitions. So the first cycles have none.
            if self.counts["cycles"] == 2:
                self.names = self.names + [Name(f"invoice-{number}", f"customer-{number}") for number in range(10)]

    def race(self, change: Callable[[], bool]) -> None:
        """Resumes the holds during a change. The head start adapts, so that each side wins some races on a fast machine and on a slow one."""
        resume = threading.Timer(self.rng.uniform(0, self.head_start_s), setattr, (self, "phase", self.hold_and_cancel))
        resume.start()
        self.head_start_s = min(CALL_TIMEOUT_S, self.head_start_s * (0.5 if change() else 3))
        resume.cancel()
        resume.join()
        self.phase = self.hold_and_cancel

    def grow(self) -> bool:
        """Tries to add a partition. A topic that has the most partitions is reset instead."""
        if (count := self.partitions() + 1) > PARTITIONS_MAX:
            return self.reset()
        # After all nodes were down, an admin client of librdkafka can wait for the controller for good.
        client = admin(self.bootstrap)
        return self.change("growths", lambda: client.create_partitions([NewPartitions(self.name, count)], request_timeout=CALL_TIMEOUT_S)[self.name])

    def reset(self) -> bool:
        """Tries to let the topic learn its partitioner again."""
        entry = ConfigEntry(LEARNED, None, incremental_operation=AlterConfigOpType.DELETE)
        client, resource = admin(self.bootstrap), ConfigResource(ConfigResource.Type.TOPIC, self.name, incremental_configs=[entry])
        return self.change("resets", lambda: client.incremental_alter_configs([resource], request_timeout=CALL_TIMEOUT_S)[resource])

    def change(self, kind: str, request: Callable[[], Future[None]]) -> bool:
        """Sends a request that must be refused while a key is held, and counts its outcome. Returns whether it was accepted."""
        before = dict(self.by_name)
        try:
            request().result()
        except KafkaException as error:
            self.counts[f"{'refused' if 'schedule key' in error.args[0].str() else 'failed'} {kind}"] += 1
            return False
        self.counts[f"accepted {kind}"] += 1
        # `in_flight` is read first: a name leaves it only after its timer has left `by_name`.
        in_flight, until_ms = set(self.in_flight), now_ms()
        if held := [name for name, timer in before.items() if name not in in_flight and self.by_name.get(name) is timer and timer.due_ms > until_ms]:
            self.wrong(f"one of the {kind} is accepted while these names are held: {held[:3]}")
        return True

    def unseen(self) -> list[str]:
        """Returns the required cases that have not occurred."""
        return [case for case in self.REQUIRED if not self.counts[case]]

    def halt(self) -> None:
        # Faults can stall a short round, so the cycles continue on the healed cluster if necessary.
        with suppress(TimeoutError):
            wait_until("all cases have occurred", lambda: not self.unseen(), TIMEOUT_S, 0.2)
        if unseen := self.unseen():
            self.wrong(f"the round has had no {', no '.join(unseen)}")
        super().halt()
        spans = self.world.unplanned_times()
        if missed := [command for command in self.missed if not any(began <= command.sent_at <= ended for began, ended in spans)]:
            self.wrong(f"{len(missed)} cancels with another record key are acked at once and without effect, while all partitions had leaders: {missed[:3]}")
        print(f"{self.name}: {dict(sorted(self.counts.items()))}")
