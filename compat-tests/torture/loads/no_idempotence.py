"""Producers without idempotence. Only an unplanned fault may double their records, or lose those with acks=1."""

from __future__ import annotations

import contextlib
from collections import Counter

from cluster.loads import PATIENT
from harness.waiting import wait_until

from ..load import Load, Sent, show

COMMIT_S = 10


def has_timed_out(sent: Sent) -> bool:
    """Returns whether the producer may have given up a request, and sent the record again."""
    return not sent.acked_at or sent.acked_at - sent.sent_at >= PATIENT["request.timeout.ms"] / 1000


class WithoutIdempotence(Load):
    """A producer that sends a record again after each error."""

    ACKS = ""

    def start(self) -> None:
        self.create(self.name, {})
        self.sent: list[Sent] = []
        p = self.producer(**{"enable.idempotence": False, "acks": self.ACKS, "linger.ms": 0})
        self.go(self.repeat, p, lambda: self.sent.append(self.send(p, self.name, str(len(self.sent)))), 0.025)

    def halt(self) -> None:
        super().halt()
        unplanned = self.world.unplanned_times()

        def is_excused(sent: Sent) -> bool:
            return any(sent.sent_at <= ended and began <= (sent.acked_at or ended) for began, ended in unplanned)

        # With acks=1, the last records are acked before they are committed. If they never are, they count as lost below.
        acked = [sent.value for sent in self.sent if sent.acked_at]
        with contextlib.suppress(TimeoutError):
            wait_until("the last record is visible", lambda: any(value in acked[-1:] for _, _, value in show(self.bootstrap, self.name).records), COMMIT_S, 0.2)
        times = Counter(value for _, _, value in show(self.bootstrap, self.name).records)
        lost = [sent for sent in self.sent if sent.acked_at and not times[sent.value] and not (self.ACKS == "1" and is_excused(sent))]
        # If one request reaches the timeout of the socket, librdkafka closes the connection, and resends the younger ones, too.
        closes = [at for sent in self.sent if (at := sent.sent_at + PATIENT["socket.timeout.ms"] / 1000) <= (sent.acked_at or 0) and times[sent.value] > 1]
        doubled = [sent for sent in self.sent if times[sent.value] > 1 and not is_excused(sent) and not has_timed_out(sent)]
        doubled = [sent for sent in doubled if not any(sent.sent_at <= at <= (sent.acked_at or at) for at in closes)]
        for what, records in [("lost", lost), ("doubled", doubled)]:
            if records:
                self.wrong(f"{len(records)} records are {what}: {records[:3]}")


class AcksOne(WithoutIdempotence):
    """The leader alone acks."""

    name, ACKS = "acks-1", "1"


class AcksAll(WithoutIdempotence):
    """All replicas in sync have each record that is acked."""

    name, ACKS = "acks-all", "all"
