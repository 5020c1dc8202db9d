"""Clients that notice how long a cluster does not serve them."""

from __future__ import annotations

import pathlib
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from bench_brokers import Failed

ROOT = pathlib.Path(__file__).resolve().parent.parent
sys.path.append(str(ROOT / "compat-tests"))
from confluent_kafka import KafkaException, TopicPartition  # noqa: E402
from confluent_kafka.admin import AdminClient  # noqa: E402

from harness import waiting  # noqa: E402 (the path comes first)
from harness.clients import consumer, producer  # noqa: E402
from harness.processes import clean_up_on_sigterm  # noqa: E402

clean_up_on_sigterm()

# How long a client waits for a response. A paused node gives none.
IMPATIENT = {"socket.timeout.ms": 1000, "request.timeout.ms": 1000}
TIMEOUT_S = 120
KEY = b"probe"
# For each partition: when a record was sent, and when it was acked or read.
Events = list[list[tuple[float, float]]]


def wait_until(what: str, condition: Callable[[], Any], pause: float = 0.02) -> Any:
    """Returns the first true result of the condition."""
    try:
        return waiting.wait_until(what, condition, TIMEOUT_S, pause)
    except TimeoutError as error:
        raise Failed(str(error)) from error


class Probe:
    """Produces and reads a record of each partition every few milliseconds."""

    def __init__(self, address: str, topic: str, partitions: int) -> None:
        self.address, self.topic, self.partitions = address, topic, partitions
        self.acks: Events = [[] for _ in range(partitions)]
        self.reads: Events = [[] for _ in range(partitions)]
        self.errors = 0
        self.is_over = threading.Event()
        self.admin = AdminClient({"bootstrap.servers": address, "log_level": 0, "socket.timeout.ms": 2000})
        self.threads = [threading.Thread(target=work, daemon=True) for work in (self.produce, self.read)]

    def __enter__(self) -> Probe:
        for thread in self.threads:
            thread.start()
        self.seconds_without(lambda: None)
        return self

    def __exit__(self, *_: object) -> None:
        self.is_over.set()
        for thread in self.threads:
            thread.join(TIMEOUT_S)

    def produce(self) -> None:
        """Produces until the end."""
        p = producer(self.address, **{"linger.ms": 0, "message.timeout.ms": TIMEOUT_S * 1000, **IMPATIENT})

        def answered(error: Any, message: Any) -> None:
            if error:
                self.errors += 1
            else:
                self.acks[message.partition()].append((float(message.value()), time.monotonic()))

        while not self.is_over.wait(0.005):
            for partition in range(self.partitions):
                p.produce(self.topic, repr(time.monotonic()).encode(), KEY, partition=partition, on_delivery=answered)
            p.poll(0)
        p.flush(10)

    def read(self) -> None:
        """Reads until the end."""
        c = consumer(self.address, **{"enable.partition.eof": False, **IMPATIENT})
        c.assign([TopicPartition(self.topic, partition, 0) for partition in range(self.partitions)])
        while not self.is_over.is_set():
            for message in c.consume(100, 0.005):
                # Other records of the topic have no time in their values.
                if message.error() is None and message.key() == KEY:
                    self.reads[message.partition()].append((float(message.value()), time.monotonic()))
        c.close()

    def seconds_without(self, fault: Callable[[], Any]) -> float:
        """Causes a fault. Returns the time until each partition has acked a record that was sent after it, and somebody has read one."""
        for events in (*self.acks, *self.reads):
            events.clear()
        began = time.monotonic()
        fault()

        def first(events: list[tuple[float, float]]) -> float | None:
            return next((done for sent, done in list(events) if sent >= began), None)

        def served() -> list[float] | None:
            times = [time for events in (*self.acks, *self.reads) if (time := first(events))]
            return times if len(times) == 2 * self.partitions else None

        return max(wait_until("all partitions are served again", served, 0.005)) - began

    def slowest_ack(self) -> float:
        """Returns the longest time that a record waited for its ack since the last fault."""
        return max(done - sent for events in self.acks for sent, done in list(events))

    def metadata(self) -> Any:
        """Returns the partitions of the topic."""

        def ask() -> Any:
            try:
                return self.admin.list_topics(self.topic, timeout=2).topics[self.topic].partitions
            except KafkaException:
                return None

        return wait_until("a node describes the topic", ask)

    def leader(self, partition: int = 0) -> int:
        """Returns the id of the node that leads a partition."""
        return wait_until("the partition has a leader", lambda: max(0, self.metadata()[partition].leader))

    def in_sync(self) -> None:
        """Waits until all replicas are in sync."""
        wait_until("all replicas are in sync", lambda: all(len(p.isrs) == 3 for p in self.metadata().values()), 0.05)
