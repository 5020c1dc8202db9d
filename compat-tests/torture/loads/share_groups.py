"""Kafka and gRPC workers of a share group with a back-off. Each record is accepted, or becomes one dead letter. Locks and confirmed acknowledgements are kept."""

from __future__ import annotations

import contextlib
import itertools
import math
import random
from collections import Counter, defaultdict
from dataclasses import dataclass

from harness.clients import create_topic, header, read_all
from harness.probes import KAFKA_PORT
from harness.waiting import WAIT_S, now_ms
from harness.wire.connection import Closed, Connection, Silent
from share_groups.delivery_stream import Delivery, answer, subscribe
from share_groups.worker import ACCEPT, REJECT, RELEASE, TARGET, TARGET_ENABLE, Refused, Worker, backoff

from ..load import Load, show

WORKERS, GRPC_WORKERS = 2, 2
# The checks know only that a record was locked after its stream began, so streams are short.
CREDITS, STREAM_DELIVERIES, STREAM_MS = 4, 10, 5_000
CALL_TIMEOUT_S = 2
TRIES = 10
BACKOFF_MS, LOCK_MS = 500, 15_000
DEAD_LETTERS = "dlq.share-groups"


@dataclass
class Try:
    """One delivery of a record. The times are milliseconds of the wall clock, which the nodes share with the workers."""

    count: int
    requested_at: int
    received_at: int
    # The worker had not acknowledged the record at this time. A Kafka worker still had its connection.
    ended_at: int
    # None if the epoch is unknown, or has changed during the try.
    leader_epoch: int | None
    ack: int | None
    confirmed_at: float
    is_grpc: bool = False


def usual_ack(offset: int) -> int:
    """Returns how all workers acknowledge a record, unless they release it by chance."""
    return random.Random(offset).choices([ACCEPT, REJECT, RELEASE], [88, 10, 2])[0]


def ask_epoch(connection: Connection, name: str) -> int | None:
    """Returns the leader epoch that a node knows."""
    [topic] = connection.ask("Metadata", 7, {"Topics": [{"Name": name}]})["Topics"]
    return next((p["LeaderEpoch"] for p in topic["Partitions"] if not p["ErrorCode"]), None)


def agreed_epoch(connections: list[Connection], name: str) -> int | None:
    """Returns the leader epoch if all nodes know the same one. A stream does not say which node has locked a record."""
    try:
        epochs = {ask_epoch(connection, name) for connection in connections}
    except (Closed, Silent):
        return None
    return epochs.pop() if len(epochs) == 1 else None


def leader_epoch(worker: Worker) -> int | None:
    """Asks for the leader epoch on the connection of the worker's session."""
    if worker.connection:
        try:
            return ask_epoch(worker.connection, worker.name)
        except (Closed, Silent):
            worker.disconnect()
    return None


def conflict(one: Try, other: Try) -> str | None:
    """Returns the promise of one try that another try of the same record breaks."""
    is_later = other.requested_at > one.confirmed_at
    is_final = one.ack != RELEASE or one.count >= TRIES
    if is_final and is_later:
        return "is delivered after it was finished"
    if is_final and one.confirmed_at < other.ended_at and other.confirmed_at < math.inf:
        return "is acknowledged after it was finished"
    has_wait = one.ack == RELEASE and one.confirmed_at < math.inf
    if has_wait and (is_later or other.count > one.count) and other.received_at < one.ended_at + BACKOFF_MS:
        return "is delivered before its wait is over"
    is_locked = one.received_at <= other.received_at < min(one.ended_at, one.requested_at + LOCK_MS, other.requested_at + LOCK_MS)
    if is_locked and one.leader_epoch is not None and one.leader_epoch == other.leader_epoch:
        return "has two locks"
    return None


class ShareGroups(Load):
    """Half of the records are held for a second. The workers release and reject some records, lose their connections, and let locks expire."""

    name = "share-groups"

    def start(self) -> None:
        self.create(self.name, {})
        # This topic still grows in the first probe, so the probes check its replicas.
        create_topic(self.bootstrap, DEAD_LETTERS, 1, {TARGET_ENABLE: "true"})
        self.tries: dict[int, list[Try]] = defaultdict(list)
        self.workers = [Worker(self.world.cluster, self.name) for _ in range(WORKERS)]
        self.workers[0].configure({TARGET: DEAD_LETTERS, **backoff(BACKOFF_MS)}, auto_offset_reset="earliest", delivery_count_limit=TRIES, record_lock_duration_ms=LOCK_MS)
        for worker in self.workers:
            self.go(self.work, worker.join())
        for _ in range(GRPC_WORKERS):
            self.go(self.work_by_grpc)
        p = self.producer()

        def step() -> None:
            self.send(p, self.name, "now")
            self.send(p, self.name, "held", headers=[("chronos-deliver-after", "1s")])

        self.go(self.repeat, p, step, 0.1)
        self.expect("a gRPC worker answers a record", lambda: self.counts["gRPC answers"])

    def choose_ack(self, offset: int) -> int:
        return RELEASE if self.rng.random() < 0.1 else usual_ack(offset)

    def work(self, worker: Worker) -> None:
        while not self.stop.is_set():
            self.turn(worker)
        worker.disconnect()

    def turn(self, worker: Worker) -> None:
        """Fetches once, keeps the locks while another worker fetches, and acknowledges."""
        epoch, requested_at = leader_epoch(worker), now_ms()
        records, received_at = worker.try_fetch(), now_ms()
        self.stop.wait(0.2)
        ended_at, confirmed_at, acks = now_ms(), math.inf, {}
        epoch = epoch if epoch == leader_epoch(worker) else None
        if records and self.rng.random() < 0.05:
            worker.disconnect()
        elif records:
            acks = {offset: self.choose_ack(offset) for offset in records}
            with contextlib.suppress(Refused):
                worker.acknowledge(acks)
                confirmed_at = now_ms()
        for offset, count in records.items():
            self.tries[offset].append(Try(count, requested_at, received_at, ended_at, epoch, acks.get(offset), confirmed_at))

    def work_by_grpc(self) -> None:
        while not self.stop.wait(0.1):
            with contextlib.ExitStack() as stack:
                self.read_stream(stack)

    def read_stream(self, stack: contextlib.ExitStack) -> None:
        """Subscribes on any node, keeps the locks while other workers fetch, and answers."""
        nodes, connections = list(self.world.cluster.nodes), []
        with contextlib.suppress(OSError):
            connections = [stack.enter_context(contextlib.closing(Connection(node.host, KAFKA_PORT, CALL_TIMEOUT_S))) for node in nodes]
        epoch, requested_at = agreed_epoch(connections, self.name), now_ms()
        stream = subscribe(self.rng.choice(nodes), self.name, CREDITS, STREAM_DELIVERIES, CALL_TIMEOUT_S)
        for deliveries in stack.enter_context(contextlib.closing(stream)):
            received_at = now_ms()
            self.stop.wait(0.2)
            ended_at = now_ms()
            if epoch is not None and epoch != agreed_epoch(connections, self.name):
                epoch = None
            for delivery in deliveries:
                ack, confirmed_at = self.answer_by_grpc(delivery)
                self.tries[delivery.offset].append(Try(delivery.count, requested_at, received_at, ended_at, epoch, ack, confirmed_at, is_grpc=True))
            if now_ms() > requested_at + STREAM_MS:
                return

    def answer_by_grpc(self, delivery: Delivery) -> tuple[int | None, float]:
        """Answers on any node, or lets the lock expire. Returns the answer, and when it was confirmed."""
        if self.rng.random() < 0.02:
            return None, math.inf
        ack = self.choose_ack(delivery.offset)
        if not answer(self.rng.choice(list(self.world.cluster.nodes)), delivery, ack, CALL_TIMEOUT_S):
            return ack, math.inf
        self.counts["gRPC answers"] += 1
        return ack, now_ms()

    def halt(self) -> None:
        super().halt()
        self.expect("all held records are delivered", lambda: len(show(self.bootstrap, self.name).records) == self.counts["records"])

    def allowed_letters(self, offset: int) -> set[int]:
        """Returns how many dead letters a finished record may have. The set is empty if the group should not have finished the record."""
        if usual_ack(offset) != ACCEPT:
            return {1}
        tries = self.tries[offset]
        if any(one.ack == ACCEPT and one.confirmed_at < math.inf for one in tries):
            return {0}
        return {0 for one in tries if one.ack == ACCEPT} | {1 for one in tries if one.count >= TRIES}

    def probe(self, leader: int) -> None:
        shown, worker = show(self.bootstrap, self.name), self.workers[0]

        def is_done() -> bool:
            self.turn(worker)
            return worker.progress() == (shown.end, 0)

        self.expect(f"the group has no lag on node {leader}", is_done, 0)
        worker.disconnect()
        letters = Counter(int(header(letter, "__dlq.errors.offset")) for letter in read_all(self.bootstrap, DEAD_LETTERS, seconds=WAIT_S).values())
        offsets = {offset for offset, _, _ in shown.records}
        if differing := (offsets ^ self.tries.keys()) | (letters.keys() - offsets):
            self.wrong(f"{len(differing)} records are lost or made up: {sorted(differing)[:5]}")
        for offset in [offset for offset in self.tries if letters[offset] not in self.allowed_letters(offset)][:5]:
            self.wrong(f"offset {offset} is finished with {letters[offset]} dead letters on node {leader}, after {self.tries[offset]}")

    def finish(self) -> None:
        by_grpc = [one for tries in self.tries.values() for one in tries if one.is_grpc]
        with_epoch = sum(one.leader_epoch is not None for one in by_grpc)
        print(f"{self.name}: {sum(map(len, self.tries.values()))} tries; by gRPC {len(by_grpc)}, {self.counts['gRPC answers']} confirmed, {with_epoch} with a known epoch")
        for offset, tries in self.tries.items():
            for one, other in itertools.permutations(tries, 2):
                if broken := conflict(one, other):
                    self.wrong(f"offset {offset} {broken}: {one}, {other}")
