"""DeleteRecords in a topic that is also compacted: deleted records do not return."""

from __future__ import annotations

from common import TopicPartition, admin, consumer
from confluent_kafka import KafkaException

from ..load import COMPACTED, Load, Sent, show


class DeleteRecords(Load):
    """Deletes a part of the records from time to time, and watches the log start."""

    name = "trimmed"

    def start(self) -> None:
        self.create(self.name, {**COMPACTED, "cleanup.policy": "compact,delete"})
        self.sent: list[Sent] = []
        self.deleted_to = 0
        p = self.producer()
        self.go(self.repeat, p, lambda: self.sent.append(self.send(p, self.name, "x" * 200, key=str(self.rng.randrange(20)))), 0.05)
        self.go(self.delete)

    def delete(self) -> None:
        """A request that fails may have deleted records or not."""
        a, c = admin(self.bootstrap), consumer(self.bootstrap)
        while not self.stop.wait(0.5):
            try:
                self.check(c.get_watermark_offsets(TopicPartition(self.name, 0), timeout=2)[0], "a leader")
                before = self.rng.choice(self.sent[-100:]).offset if self.sent else None
                if before and self.rng.random() < 0.2:
                    (deleted,) = a.delete_records([TopicPartition(self.name, 0, before)], request_timeout=5, operation_timeout=4).values()
                    self.deleted_to = max(self.deleted_to, deleted.result().low_watermark)
                    self.counts["deletions"] += 1
            except KafkaException as error:
                self.counts[f"({error.args[0].name()})"] += 1
        c.close()

    def check(self, log_start: int, who: str) -> None:
        """Compares a log start with the deletions that were confirmed."""
        if log_start < self.deleted_to and self.counts["returned"] < 3:
            self.counts["returned"] += 1
            self.wrong(f"{who} has the log start {log_start}, though the records before {self.deleted_to} were deleted")

    def probe(self, leader: int) -> None:
        self.check(show(self.bootstrap, self.name).log_start, f"node {leader}")
