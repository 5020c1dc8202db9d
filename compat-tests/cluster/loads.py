"""What clients do while nodes of a cluster are disturbed, and what must be true at the end."""

from __future__ import annotations

import functools
import json
import random
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from confluent_kafka import KafkaError, KafkaException, Producer, TopicPartition

from harness.clients import consumer, create_topic, producer
from harness.loads import READ_COMMITTED, TIMEOUT_S, Groups, Part, Transactions, ends, read_topic, retried, stable, transactional
from harness.waiting import now_ms, wait_until

# Requests to a node that is frozen or cut off are sent again soon.
PATIENT = {"message.timeout.ms": 0, "request.timeout.ms": 4000, "socket.timeout.ms": 5000}
# librdkafka's send_offsets_to_transaction can ignore its timeout when a node leaves; see docs/limits.md. An operator would restart the program.
HANGS_S = 20
OFFSET_ERRORS = {KafkaError._AUTO_OFFSET_RESET, KafkaError.OFFSET_OUT_OF_RANGE}


class FewGroups(Groups):
    """Consumers that come, commit and leave: committed offsets never go back, and each record is processed."""

    GROUPS, MEMBERS = 1, 2


class FewTransactions(Transactions):
    """Producers that commit and abort: transactions are whole, and in order."""

    PRODUCERS = 2


class FlushedTransactions(FewTransactions):
    """Producers that abort only after their records are acked.

    If librdkafka aborts while its first AddPartitionsToTxn has no response, it ends a transaction that the coordinator may not know. By Kafka's
    rules, that is the fatal error INVALID_TXN_STATE, at any change of the coordinator.
    """

    def abort(self, p: Producer) -> None:
        """Waits for the acks, and aborts."""
        p.flush(TIMEOUT_S)
        super().abort(p)


class Records(Part):
    """Ordinary and held records: each that was acked is there once, ordinary ones in order, held ones not early."""

    name = "records"
    TOPIC, PARTITIONS = "orders", 3
    HELD_MS = (100, 3_000)
    PAUSE_S = 0.01

    def __init__(self, bootstrap: str, rng: random.Random, early_ms: int = 0) -> None:
        """`early_ms` is how early held records may be delivered, because clocks of nodes differ."""
        super().__init__(bootstrap, rng)
        self.early_ms = early_ms
        self.acked: list[dict[str, int | None]] = [{} for _ in range(self.PARTITIONS)]
        self.acked_at = [time.monotonic()] * self.PARTITIONS
        self.followed: dict[tuple[int, int], str] = {}
        self.followed_all = threading.Event()
        self.latest_ms = self.slowest_ms = 0
        # The last statistics of the consumer, as JSON.
        self.statistics = "{}"

    def start(self) -> None:
        """Begins to produce and to read."""
        create_topic(self.bootstrap, self.TOPIC, self.PARTITIONS)
        self.go(self.produce)
        self.go(self.follow)

    def send(self, p: Any, number: str, partition: int, due: int) -> None:
        """Produces one record; it is held if `due` is not 0."""
        value = f"{number} {due}"

        def answered(error: KafkaError | None, message: Any) -> None:
            if error:
                self.wrong(f"{value} in partition {partition} is refused for good: {error}")
                return
            self.acked[partition][value] = message.offset()
            self.acked_at[partition] = time.monotonic()

        headers = [("chronos-deliver-at", str(due).encode())] if due else None
        p.produce(self.TOPIC, value.encode(), partition=partition, headers=headers, on_delivery=answered)

    def produce(self) -> None:
        """Produces to all partitions in turn. Each third record is held."""
        p, number = producer(self.bootstrap, **PATIENT), 0
        while not self.stop.wait(self.PAUSE_S):
            number += 1
            due = now_ms() + self.rng.randint(*self.HELD_MS) if self.rng.random() < 0.33 else 0
            self.send(p, str(number), number % self.PARTITIONS, due)
            p.poll(0)
        if left := p.flush(TIMEOUT_S):
            self.wrong(f"{left} records are not answered")

    def hold(self, count: int, due: int) -> None:
        """Produces many records that are due at the same time, and waits for their acks."""
        p = producer(self.bootstrap, **PATIENT)
        for number in range(count):
            self.send(p, f"due-{due}-{number}", number % self.PARTITIONS, due)
            p.poll(0)
        if left := p.flush(TIMEOUT_S):
            self.wrong(f"{left} held records are not answered")

    def follow(self) -> None:
        """Reads each record as soon as it can be read."""
        # If librdkafka 2.16 bootstraps again during a rolling restart, its consumer can deadlock (its issue 5476).
        settings = {"enable.partition.eof": False, "socket.timeout.ms": 5000, "metadata.recovery.strategy": "none"}
        c = consumer(self.bootstrap, **settings, **{"statistics.interval.ms": 5000}, stats_cb=lambda text: setattr(self, "statistics", text))
        c.assign([TopicPartition(self.TOPIC, p, 0) for p in range(self.PARTITIONS)])
        while not self.followed_all.is_set():
            for message in c.consume(500, 0.05):
                now, error = now_ms(), message.error()
                if error is not None:
                    self.counts[f"({error.name()})"] += 1
                    if error.code() in OFFSET_ERRORS:
                        self.wrong(f"offsets went back in partition {message.partition()}: {error}")
                    continue
                value = message.value().decode()
                self.followed[message.partition(), message.offset()] = value
                if due := int(value.split()[1]):
                    self.latest_ms = max(self.latest_ms, now - due)
                    if now + self.early_ms < due:
                        self.wrong(f"early by {due - now} ms: {value} in partition {message.partition()}")
                else:
                    self.slowest_ms = max(self.slowest_ms, now - message.timestamp()[1])
        c.close()

    def consumer_states(self) -> dict[str, dict[str, Any]]:
        """Returns the consumer's own view of each partition, which shows why it does not read one."""
        partitions = json.loads(self.statistics).get("topics", {}).get(self.TOPIC, {}).get("partitions", {})
        shown = ("fetch_state", "broker", "leader", "leader_epoch", "next_offset", "hi_offset")
        return {index: {name: state.get(name) for name in shown} for index, state in partitions.items() if index != "-1"}

    def resumed(self, seconds: float = TIMEOUT_S) -> float:
        """Waits until records of all partitions are acked after this call. Returns how long that took."""
        began = time.monotonic()
        # Acks from before the fault may still arrive.
        wait_until("records of all partitions are acked", lambda: min(self.acked_at) > began + 0.1, seconds)
        return time.monotonic() - began

    def check(self, partition: int, records: list[tuple[int, str]]) -> None:
        """Compares a partition with what was acked."""
        acked, times = self.acked[partition], Counter(value for _, value in records)
        if lost := [value for value in acked if value not in times]:
            self.wrong(f"{len(lost)} acked records of partition {partition} are lost: {[(v, acked[v]) for v in lost[:5]]}")
        if doubled := [value for value, n in times.items() if n > 1]:
            self.wrong(f"{len(doubled)} records of partition {partition} are doubled: {doubled[:5]}")
        plain = [(offset, value) for offset, value in records if value.endswith(" 0")]
        numbers = [int(value.split()[0]) for _, value in plain]
        if numbers != sorted(numbers):
            first = next(i for i, (a, b) in enumerate(zip(numbers, numbers[1:], strict=False)) if a > b)
            self.wrong(f"partition {partition} is not in order: {plain[first : first + 2]}")
        # librdkafka has no offset for a record that only the ack of a later batch confirms.
        if moved := [(value, offset, acked[value]) for offset, value in plain if acked.get(value, offset) not in (offset, -1, None)]:
            self.wrong(f"{len(moved)} records of partition {partition} are not at the acked offset: {moved[:3]}")
        there = dict(records)
        if gone := [(o, v) for (p, o), v in self.followed.items() if p == partition and there.get(o) != v]:
            self.wrong(f"{len(gone)} records of partition {partition} were read and are gone: {sorted(gone)[:5]}")

    def halt(self) -> None:
        """Checks everything, when all nodes are back."""
        self.stop.set()
        self.threads[0].join(TIMEOUT_S)
        wanted = sum(map(len, self.acked))
        # The last held records are due a moment later.
        try:
            wait_until(f"{wanted} acked records are read", lambda: len(self.followed) >= wanted, 20, 0.1)
        except TimeoutError as error:
            there = Counter(p for p, _ in self.followed)
            self.wrong(f"{error}; by partition, there are {sorted(there.items())} of {[len(acked) for acked in self.acked]}; the consumer has {self.consumer_states()}")
        read = read_topic(self.bootstrap, self.TOPIC, self.PARTITIONS)
        self.followed_all.set()
        super().halt()
        for partition, records in read.items():
            self.check(partition, records)
        self.counts |= {"records": wanted, "held late ms": self.latest_ms, "read late ms": self.slowest_ms}


def returns(call: Callable[[], object]) -> bool:
    """Returns whether a call returns within HANGS_S, and raises its exception. Otherwise its thread is left behind."""
    result: Future[object] = Future()

    def run() -> None:
        try:
            result.set_result(call())
        except Exception as error:
            result.set_exception(error)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    thread.join(HANGS_S)
    if result.done():
        result.result()
    return result.done()


class Copier(Part):
    """A program that reads, writes and commits in transactions: the output is the input, once and in order."""

    name = "copier"
    INPUT, OUTPUT, GROUP = "copied", "copies", "copier"
    PAUSE_S = 0.02

    def start(self) -> None:
        """Begins to feed the input, and to copy it."""
        for topic in (self.INPUT, self.OUTPUT):
            create_topic(self.bootstrap, topic)
        self.sent: list[str] = []
        self.end: int | None = None
        self.go(self.feed)
        self.go(self.copy)

    def acked(self, error: KafkaError | None, message: Any) -> None:
        """Notes a record of the input."""
        if not error:
            self.sent.append(message.value().decode())

    def feed(self) -> None:
        """Fills the input."""
        p, number = producer(self.bootstrap, **PATIENT), 0
        while not self.stop.wait(self.PAUSE_S):
            p.produce(self.INPUT, str(number).encode(), partition=0, on_delivery=self.acked)
            number += 1
            p.poll(0)
        if p.flush(TIMEOUT_S) or len(self.sent) != number:
            self.wrong(f"{number} records were sent, {len(self.sent)} acked")
        self.end = ends(self.bootstrap, self.INPUT, 1)[0]

    def copy(self) -> None:
        """Copies until the end of the input. After each error and each abort, a new process would begin like this."""
        deadline = None
        while True:
            try:
                if self.copy_some():
                    return
            except KafkaException as error:
                self.counts[f"({error.args[0].name()})"] += 1
            if self.end is not None:
                deadline = deadline or time.monotonic() + TIMEOUT_S
                if time.monotonic() > deadline:
                    raise TimeoutError("the copier does not come to the end")

    def copy_some(self) -> bool:
        """Copies until an abort. Returns whether this is the end."""
        # With the default strategy, librdkafka hangs in send_offsets_to_transaction after all nodes were down; see docs/limits.md.
        p = transactional(self.bootstrap, self.GROUP, 10_000, **{"metadata.recovery.strategy": "none"})
        c = consumer(self.bootstrap, **READ_COMMITTED, **{"group.id": self.GROUP, "enable.partition.eof": False, "socket.timeout.ms": 5000})
        try:
            # This ends what the last producer has left open.
            retried(p.init_transactions)
            place = TopicPartition(self.INPUT, 0)
            position = max(0, retried(lambda seconds: c.committed([place], timeout=seconds))[0].offset)
            c.assign([TopicPartition(self.INPUT, 0, position)])
            while position != self.end:
                found = [m for m in c.consume(500, 0.1) if m.error() is None]
                if not found:
                    continue
                p.begin_transaction()
                for message in found:
                    p.produce(self.OUTPUT, message.value(), partition=0)
                position = found[-1].offset() + 1
                place = TopicPartition(self.INPUT, 0, position)
                metadata = c.consumer_group_metadata()
                aborts = self.rng.random() < 0.05
                steps = (functools.partial(p.send_offsets_to_transaction, [place], metadata), p.abort_transaction if aborts else p.commit_transaction)
                if not all(returns(functools.partial(retried, step)) for step in steps):
                    self.counts["producers that hang"] += 1
                    return False
                if aborts:
                    self.counts["aborted"] += 1
                    return False
                self.counts["committed"] += 1
            return True
        finally:
            c.close()

    def halt(self) -> None:
        """Compares the output with the input."""
        super().halt()
        self.expect("no transaction is open", lambda: stable(self.bootstrap, self.OUTPUT))
        given, copied = ([v for _, v in read_topic(self.bootstrap, t, 1, **READ_COMMITTED)[0]] for t in (self.INPUT, self.OUTPUT))
        if given != self.sent:
            self.wrong(f"the input has {len(given)} records, {len(self.sent)} were acked")
        if copied != given:
            more, less = Counter(copied) - Counter(given), Counter(given) - Counter(copied)
            self.wrong(f"{len(copied)} copies of {len(given)}: doubled {list(more)[:5]}, lost {list(less)[:5]}")
        self.counts["copies"] = len(copied)
