"""DeleteRecords in a topic that is also compacted: deleted records do not return."""

from __future__ import annotations

from contextlib import suppress

from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient

from harness.clients import admin, consumer
from harness.loads import TIMEOUT_S
from harness.waiting import wait_until

from ..load import COMPACTED, Load, Sent, show


class DeleteRecords(Load):
    """Deletes a part of the records from time to time, and watches the log start."""

    name = "trimmed"

    def start(self) -> None:
        self.create(self.name, {**COMPACTED, "cleanup.policy": "compact,delete"})
        self.sent: list[Sent] = []
        self.deleted_to = 0
        # The highest offset of a request that was not confirmed, unless a later one has covered it.
        self.unconfirmed_to = 0
        p = self.producer()
        self.go(self.repeat, p, lambda: self.sent.append(self.send(p, self.name, "x" * 200, key=str(self.rng.randrange(20)))), 0.05)
        self.go(self.delete)

    def delete(self) -> None:
        """A request that fails may have deleted records on some replicas. It is repeated at the end, before the replicas are compared."""
        a, c = admin(self.bootstrap), consumer(self.bootstrap)
        while not self.stop.wait(0.5):
            try:
                self.check(c.get_watermark_offsets(TopicPartition(self.name, 0), timeout=2)[0], "a leader")
                before = self.rng.choice(self.sent[-100:]).offset if self.sent else None
                if before and self.rng.random() < 0.2:
                    self.delete_before(a, before)
            except KafkaException as error:
                self.counts[f"({error.args[0].name()})"] += 1
        c.close()
        wait_until("the last deletion is confirmed", lambda: self.is_confirmed(a), TIMEOUT_S, 0.5)

    def is_confirmed(self, a: AdminClient) -> bool:
        """Repeats the request that was not confirmed, if there is one."""
        if self.unconfirmed_to:
            self.counts["repeated"] += 1
            with suppress(KafkaException):
                self.delete_before(a, self.unconfirmed_to)
        return not self.unconfirmed_to

    def delete_before(self, a: AdminClient, offset: int) -> None:
        """Sends one request."""
        # librdkafka would keep sending to a former leader.
        a.list_topics(self.name, timeout=2)
        self.unconfirmed_to = max(self.unconfirmed_to, offset)
        (deleted,) = a.delete_records([TopicPartition(self.name, 0, offset)], request_timeout=5, operation_timeout=4).values()
        self.deleted_to = max(self.deleted_to, deleted.result().low_watermark)
        self.deleted_before[self.name] = max(self.deleted_before.get(self.name, 0), offset)
        self.counts["deletions"] += 1
        if offset == self.unconfirmed_to:
            self.unconfirmed_to = 0

    def check(self, log_start: int, who: str) -> None:
        """Compares a log start with the deletions that were confirmed."""
        if log_start < self.deleted_to and self.counts["returned"] < 3:
            self.counts["returned"] += 1
            self.wrong(f"{who} has the log start {log_start}, though the records before {self.deleted_to} were deleted")

    def probe(self, leader: int) -> None:
        self.check(show(self.bootstrap, self.name).log_start, f"node {leader}")
