"""What a feature needs to join `make torture`: a subclass of Load with a name, in a file of the folder `loads`."""

from __future__ import annotations

import importlib
import pkgutil
import random
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, KafkaError, KafkaException, Message, Producer, TopicPartition

from cluster.loads import OFFSET_ERRORS, PATIENT
from harness.clients import ReadFailed, consumer, create_topic, drain, producer
from harness.loads import TIMEOUT_S, Part

from . import loads
from .world import World

# With this partition, the producer's partitioner chooses one.
BY_KEY = -1
SHORT_SEGMENTS = {"segment.ms": "1000"}
COMPACTED = {**SHORT_SEGMENTS, "cleanup.policy": "compact", "delete.retention.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}


@dataclass
class Sent:
    """A record, and its ack. The times are those of the wall clock."""

    value: str
    sent_at: float
    acked_at: float | None = None
    offset: int | None = None


@dataclass(frozen=True)
class Shown:
    """What a consumer with read_committed gets of a partition."""

    log_start: int
    end: int
    # The offset, key and value of each record.
    records: list[tuple[int, str | None, str | None]]


class Load(Part):
    """Clients of one feature, and the model of what they were told.

    `start` creates topics and threads. `halt` ends the threads when all faults are healed. Then each node leads in turn: it must show the same
    records and held records as the others, and `probe` can ask it more. `finish` is called last. `wrong` reports an anomaly at any time.
    """

    # Whether `probe` writes to the topics, so that they differ between the turns.
    writes_in_turns = False

    def __init__(self, world: World) -> None:
        Part.__init__(self, world.cluster.bootstrap, random.Random(f"{self.name} {world.rng.getstate()}"))
        self.world = world
        # The settings of its topics.
        self.topics: dict[str, dict[str, str]] = {}
        # The highest offset of a confirmed DeleteRecords, by topic.
        self.deleted_before: dict[str, int] = {}
        # The wall times at which retention has overtaken the consumer of `follow`, and at which that consumer has read again.
        self.overtaken: list[float] = []

    @staticmethod
    def settings(scratch: Path) -> list[str]:
        """Returns the settings that it needs on all nodes."""
        return []

    def create(self, topic: str, config: dict[str, str], partitions: int = 1) -> None:
        """Creates a topic, whose replicas are compared at the end."""
        create_topic(self.bootstrap, topic, partitions, config)
        self.topics[topic] = config

    def producer(self, **settings: Any) -> Producer:
        """Returns a producer that never gives up a record. It sends few batches, since all nodes share the cores of one machine."""
        return producer(self.bootstrap, **{**PATIENT, "linger.ms": 100, **settings})

    def send(self, p: Producer, topic: str, value: str, partition: int = 0, *, is_tombstone: bool = False, **fields: Any) -> Sent:
        """Produces a record. The value of a tombstone only names it in reports."""
        sent = Sent(value, time.time())

        def answered(error: KafkaError | None, message: Any) -> None:
            if error:
                self.wrong(f"{value[:40]} is refused for good: {error}")
                return
            # librdkafka has no offset for a record that only the ack of a later batch confirms.
            sent.acked_at, sent.offset = time.time(), message.offset() if (message.offset() or 0) >= 0 else None
            self.counts["records"] += 1

        p.produce(topic, None if is_tombstone else value.encode(), partition=partition, on_delivery=answered, **fields)
        return sent

    def repeat(self, p: Producer, step: Callable[[], None], pause_s: float) -> None:
        """Calls `step` until the load halts, and waits for the acks."""
        due = time.monotonic()
        while not self.stop.is_set():
            if time.monotonic() >= due:
                step()
                due = time.monotonic() + pause_s
            p.poll(max(0, due - time.monotonic()))
        self.flush(p)

    def flush(self, p: Producer) -> None:
        """Waits for all acks."""
        if left := p.flush(TIMEOUT_S):
            self.wrong(f"{left} records are not answered")

    def follow(self, topic: str, until: threading.Event, on_record: Callable[[Message], None], partitions: int = 1) -> None:
        """Reads each record once, as soon as it is delivered, from the node in the consumer's rack if that has a replica."""
        rack = f"rack-{1 + sum(topic.encode()) % 3}"
        c = consumer(self.bootstrap, **{"client.rack": rack, "enable.partition.eof": False, "socket.timeout.ms": 5000, "fetch.wait.max.ms": 200})
        c.assign([TopicPartition(topic, index, 0) for index in range(partitions)])
        positions, is_overtaken = [0] * partitions, False
        while not until.is_set():
            for message in c.consume(500, 0.1):
                if (error := message.error()) is None:
                    # Without a leader it can take long to find the log start. What expires meanwhile causes no second error.
                    if is_overtaken:
                        self.overtaken.append(time.time())
                        is_overtaken = False
                    if message.offset() >= positions[message.partition()]:
                        positions[message.partition()] = message.offset() + 1
                        on_record(message)
                elif error.code() in OFFSET_ERRORS:
                    self.overtaken.append(time.time())
                    self.counts["overtaken"] += 1
                    is_overtaken = True
                    c.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in range(partitions)])
        c.close()

    def was_overtaken(self, after_ms: int) -> bool:
        """Returns whether retention has overtaken the consumer of `follow` after this time."""
        return any(after_ms / 1000 < at for at in self.overtaken)

    def probe(self, leader: int) -> None:
        """Checks a node that leads all partitions of which it has a replica."""


def show(bootstrap: str, topic: str, partition: int = 0) -> Shown:
    """Reads a partition with a new consumer. Begins again if retention overtakes it."""

    def text(data: bytes | None) -> str | None:
        return None if data is None else data.decode()

    deadline = time.monotonic() + TIMEOUT_S
    while True:
        c = consumer(bootstrap, **{"isolation.level": "read_committed"})
        try:
            start, end = c.get_watermark_offsets(TopicPartition(topic, partition), timeout=5)
            found = drain(c, [(topic, partition, start)], TIMEOUT_S) if start < end else {}
            return Shown(start, end, [(offset, text(m.key()), text(m.value())) for (_, offset), m in sorted(found.items())])
        except (KafkaException, ReadFailed) as error:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{topic}-{partition} cannot be read: {error}") from error
            time.sleep(0.1)
        finally:
            c.close()


def last_values(shown: Shown) -> dict[str | None, str]:
    """Returns the keys of a compacted partition that are not deleted, with their values."""
    last = {key: value for _, key, value in shown.records}
    return {key: value for key, value in last.items() if value is not None}


def all_loads(names: str) -> list[type[Load]]:
    """Returns the loads with these names, or all."""
    found = []
    for info in pkgutil.iter_modules(loads.__path__):
        module = importlib.import_module(f"{loads.__name__}.{info.name}")
        own = [value for value in vars(module).values() if isinstance(value, type) and value.__module__ == module.__name__]
        found += [load for load in own if issubclass(load, Load) and vars(load).get("name")]
    return [load for load in found if not names or load.name in names.split(",")]
