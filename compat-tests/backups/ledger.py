"""Clients whose records show whether a point is a consistent cut."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time

from confluent_kafka import KafkaException, TopicPartition

from backups.steps import values
from harness.clients import consumer, create_topic, producer
from harness.loads import SILENT
from harness.node import Node
from harness.waiting import WAIT_S

TRANSFERS, OUTPUTS, PARTITIONS = "ledger-transfers", "ledger-outputs", range(3)
CALL_S = 10


class Ledger:
    """`transfer` writes each number to all partitions in one transaction. `process` writes a number, and then commits it as an offset."""

    def __init__(self, bootstrap: str, stop: threading.Event, pause_s: float = 0) -> None:
        self.bootstrap, self.stop, self.pause_s = bootstrap, stop, pause_s
        # The time of the ack of each number.
        self.acked: dict[str, dict[int, float]] = {TRANSFERS: {}, OUTPUTS: {}}
        self.numbers = itertools.count(1)
        create_topic(bootstrap, TRANSFERS, len(PARTITIONS))
        create_topic(bootstrap, OUTPUTS)

    def transfer(self, name: str) -> None:
        while not self.stop.wait(0.1):
            # The next producer ends the transaction of one that has failed.
            with contextlib.suppress(KafkaException):
                sender = producer(self.bootstrap, **{"transactional.id": name, "logger": SILENT})
                sender.init_transactions(CALL_S)
                while not self.stop.wait(self.pause_s):
                    number = next(self.numbers)
                    sender.begin_transaction()
                    for partition in PARTITIONS:
                        sender.produce(TRANSFERS, str(number), partition=partition)
                    sender.commit_transaction(CALL_S)
                    self.acked[TRANSFERS][number] = time.time()

    def process(self) -> None:
        sender, group = producer(self.bootstrap, **{"message.timeout.ms": 0}), consumer(self.bootstrap, **{"group.id": OUTPUTS})
        while not self.stop.wait(self.pause_s):
            number, errors = next(self.numbers), []
            sender.produce(OUTPUTS, str(number), on_delivery=lambda error, _, errors=errors: errors.append(error))
            sender.flush(CALL_S)
            if errors == [None]:
                with contextlib.suppress(KafkaException):
                    group.commit(offsets=[TopicPartition(OUTPUTS, 0, number)], asynchronous=False)
                    self.acked[OUTPUTS][number] = time.time()
        group.close()

    def check(self, node: Node, asked_at: float) -> None:
        """Checks the restore of a point that was asked for at this time."""
        needed = {topic: {number for number, at in acks.copy().items() if at < asked_at} for topic, acks in self.acked.items()}
        first, *others = (sorted(map(int, values(node, TRANSFERS, partition))) for partition in PARTITIONS)
        assert all(other == first for other in others), f"transactions are torn: {[set(other) ^ set(first) for other in others]}"
        assert len(set(first)) == len(first), "transactions are doubled"
        assert needed[TRANSFERS] <= set(first), f"transactions are lost: {needed[TRANSFERS] - set(first)}"
        with contextlib.closing(consumer(node.kafka, **{"group.id": OUTPUTS})) as group:
            committed = max(group.committed([TopicPartition(OUTPUTS, 0)], WAIT_S)[0].offset, 0)
        assert committed >= max(needed[OUTPUTS], default=0), f"the group is back at {committed}"
        lost = (needed[OUTPUTS] | {committed}) - {0, *map(int, values(node, OUTPUTS))}
        assert not lost, f"the group is at {committed}, and outputs are lost: {lost}"
