"""ShareFetch and ShareAcknowledge: sessions, acquired records and acknowledgements."""

from __future__ import annotations

from typing import Any

from oracle.cases import add, case, simple
from oracle.cases.helpers import deleted, some
from oracle.cases.share_helpers import ACCEPT, GAP, REJECT, RELEASE, RENEW, Ack, configured, fetching, worker
from oracle.cases.txn_helpers import Txn
from oracle.talk import Talk

FETCH, ACK = "ShareFetch", "ShareAcknowledge"
V2 = (2, 2)
NO_SIZES = {"MaxWaitMs": 0, "MinBytes": 0, "MaxBytes": 0, "MaxRecords": 0}


def acknowledging(api: str, name: str, *acks: Ack, **more: Any) -> None:
    """Adds a case: a member acquires offsets 0 to 5, sends a request, and fetches again."""
    def run(t: Talk) -> None:
        worker(t).fetch().send(api, *acks, **more).offsets().fetch()
    add(api, name, run, V2 if "IsRenewAck" in more else None)


def first_fetch(name: str, versions: tuple[int, int] | None = None, **more: Any) -> None:
    """Adds a case: a fetch with these fields, and an ordinary one."""
    def run(t: Talk) -> None:
        worker(t).fetch(**more).fetch()
    add(FETCH, name, run, versions)


for api in FETCH, ACK:
    acknowledging(api, "accept", (0, 5, ACCEPT))
    acknowledging(api, "accept-the-middle", (2, 3, ACCEPT))
    acknowledging(api, "reject", (0, 2, REJECT))
    acknowledging(api, "reversed-range", (3, 2, ACCEPT))
    acknowledging(api, "unknown-type", (0, 5, 5))
    acknowledging(api, "renew-unannounced", (0, 5, RENEW))
    acknowledging(api, "renew", (0, 5, RENEW), IsRenewAck=True, **NO_SIZES)
    acknowledging(api, "wrong-epoch", (0, 5, ACCEPT), ShareSessionEpoch=7)
    acknowledging(api, "first-epoch", (0, 5, ACCEPT), ShareSessionEpoch=0)
    acknowledging(api, "closing", (0, 5, ACCEPT), ShareSessionEpoch=-1)
    acknowledging(api, "closing-no-session", MemberId="other", ShareSessionEpoch=-1)
    acknowledging(api, "no-session", MemberId="other")
    acknowledging(api, "no-group", GroupId=None)
    acknowledging(api, "empty-member", MemberId="")
    acknowledging(api, "long-member", MemberId="m" * 37)
    acknowledging(api, "unknown-partition", (0, 5, ACCEPT), partition=7)
    acknowledging(api, "no-topics", Topics=[])
acknowledging(FETCH, "renew-with-sizes", (0, 5, RENEW), IsRenewAck=True)
acknowledging(ACK, "release", (0, 5, RELEASE))
acknowledging(ACK, "gap", (0, 5, GAP))
acknowledging(ACK, "each-its-own", (0, 3, ACCEPT, RELEASE, REJECT, RELEASE))
acknowledging(ACK, "too-few-types", (0, 5, ACCEPT, ACCEPT))
acknowledging(ACK, "no-types", (0, 5))
acknowledging(ACK, "descending-ranges", (3, 5, ACCEPT), (0, 2, ACCEPT))
acknowledging(ACK, "touching-ranges", (0, 3, ACCEPT), (3, 5, ACCEPT))
acknowledging(ACK, "beyond-the-end", (0, 9, ACCEPT))
acknowledging(ACK, "one-range-beyond-the-end", (0, 2, ACCEPT), (8, 9, ACCEPT))
acknowledging(ACK, "nothing")
first_fetch("whole-batches", MaxRecords=2)
first_fetch("record-limit", V2, MaxRecords=2, ShareAcquireMode=1)
first_fetch("unknown-mode", V2, ShareAcquireMode=2)
first_fetch("small-ranges", BatchSize=2)
first_fetch("one-byte", MaxBytes=1)
first_fetch("no-records", MaxRecords=0)
first_fetch("more-bytes-than-there-are", MinBytes=100_000)
simple(FETCH, "unknown-topic", lambda t: fetching(configured(t), t.missing()))
simple(FETCH, "never-joined", lambda t: fetching(configured(t), t.topic(), MaxWaitMs=5000))


@case(FETCH)
def from_the_latest(t: Talk) -> None:
    """The default: older records are skipped."""
    w = worker(t, auto_offset_reset="latest").fetch()
    t.produce(w.topic, some(t))
    w.fetch().ack((6, 6, ACCEPT)).offsets()


@case(FETCH)
def by_duration(t: Talk) -> None:
    """All records are younger."""
    worker(t, auto_offset_reset="by_duration:P1DT1H").fetch()


@case(FETCH)
def until_the_limit(t: Talk) -> None:
    """A record is archived after its last try."""
    w = worker(t, [1])
    for _ in range(5):
        w.fetch().ack((0, 0, RELEASE))
    w.fetch().offsets()


@case(FETCH)
def suspects(t: Talk) -> None:
    """Records that have failed often come in smaller portions."""
    w = worker(t, [8])
    for _ in range(3):
        w.fetch().ack((0, 7, RELEASE))
    w.fetch().fetch().ack((0, 1, RELEASE)).fetch()


@case(FETCH)
def full_window(t: Talk) -> None:
    """The first record keeps the window from moving."""
    worker(t, [50] * 3, partition_max_record_locks="100").fetch().ack((1, 99, ACCEPT)).fetch().ack((0, 0, ACCEPT)).fetch()


@case(FETCH)
def closed_session(t: Talk) -> None:
    """The records of a member that leaves are released."""
    worker(t).fetch().leave().colleague().fetch()


@case(FETCH)
def lost_connection(t: Talk) -> None:
    """The session ends with its connection."""
    w = worker(t).fetch()
    w.t.reconnect()
    w.colleague().fetch(MaxWaitMs=5000)
    w.fetch()


@case(FETCH)
def new_session(t: Talk) -> None:
    """A member opens a session while it has one."""
    worker(t).fetch().fetch(ShareSessionEpoch=0).ack((0, 5, ACCEPT))


@case(FETCH)
def forgotten(t: Talk) -> None:
    """The session keeps a partition until it is forgotten."""
    w = worker(t).fetch(MaxRecords=1).fetch(Topics=[], MaxRecords=1)
    w.fetch(Topics=[], ForgottenTopicsData=[{"TopicId": w.topic.id, "Partitions": [0]}]).ack((0, 2, ACCEPT))


@case(FETCH)
def deleted_topic(t: Talk) -> None:
    """The topic is deleted while the member has records."""
    w = worker(t).fetch()
    deleted(t, w.topic)
    w.fetch((0, 5, ACCEPT)).ack((0, 5, ACCEPT))


@case(FETCH)
def read_committed(t: Talk) -> None:
    """Aborted records are skipped."""
    w = worker(t, [1], isolation_level="read_committed")
    Txn(t).init().add(w.topic, 0).write(w.topic).end(False)
    t.produce(w.topic, some(t))
    w.fetch()


@case(ACK)
def of_another_member(t: Talk) -> None:
    """Only the owner can acknowledge."""
    worker(t).fetch().colleague().fetch().ack((0, 5, ACCEPT)).offsets()


@case(ACK)
def twice(t: Talk) -> None:
    """Kafka ignores offsets below the start offset, and refuses others."""
    worker(t).fetch().ack((0, 0, ACCEPT), (3, 3, ACCEPT)).ack((0, 0, ACCEPT)).ack((3, 3, ACCEPT)).ack((0, 1, ACCEPT)).offsets()


@case(ACK)
def before_any_record(t: Talk) -> None:
    """The topic is empty."""
    worker(t, []).fetch().ack((0, 0, ACCEPT))


@case(ACK, V2)
def renew_switched_off(t: Talk) -> None:
    """The group forbids renewals."""
    worker(t, renew_acknowledge_enable="false").fetch().ack((0, 5, RENEW), IsRenewAck=True)
