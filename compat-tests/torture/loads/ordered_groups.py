"""A share group with order by key, whose topic grows, and whose dead letters are redriven by commands that are killed and repeated."""

from __future__ import annotations

import contextlib
import itertools
import json
import math
import subprocess
import time
from collections import defaultdict
from dataclasses import dataclass
from typing import Any

from confluent_kafka import KafkaException
from confluent_kafka.admin import NewPartitions

from harness.clients import admin, create_topic
from harness.environment import chronosctl
from share_groups.worker import ACCEPT, REJECT, RELEASE, TARGET, TARGET_ENABLE, Refused, Worker, backoff

from ..load import Load, show

PARTITIONS, KEYS = 2, 5
DEAD_LETTERS = "dlq.ordered-groups"
CALL_TIMEOUT_S = 10


@dataclass
class Try:
    """One delivery of a record, with the times of the monotonic clock."""

    requested_at: float
    received_at: float
    answered_at: float
    ack: int
    is_redriven: bool
    confirmed_at: float = math.inf


class OrderedGroups(Load):
    """Each tenth record is rejected until it has a dead letter."""

    name = "ordered-groups"

    def start(self) -> None:
        # With a retention of minutes, redriven records are stored as copies.
        self.create(self.name, {"retention.ms": "590000"})
        create_topic(self.bootstrap, DEAD_LETTERS, 1, {TARGET_ENABLE: "true"})
        self.tries: dict[tuple[int, int], list[Try]] = defaultdict(list)
        self.with_letter: set[tuple[int, int]] = set()
        self.workers: list[Worker] = []
        first = Worker(self.world.cluster, self.name)
        first.configure({TARGET: DEAD_LETTERS, "chronos.share.key.concurrency": 1, **backoff(100)}, delivery_count_limit=10)
        self.topic_id = first.join().reset(0).topic_id
        for partition in range(PARTITIONS):
            self.go(self.fill, partition)
        self.go(self.operate)

    def fill(self, partition: int) -> None:
        """Produces to a partition, after adding it. The workers begin after its first record."""
        if partition:
            self.stop.wait(self.rng.uniform(2, 40))
            client = admin(self.bootstrap)
            self.expect("a partition is added", lambda: self.grow(client, partition + 1), 1)
        p = self.producer(**{"compression.type": "lz4", "topic.metadata.refresh.interval.ms": 1000})
        self.expect("the producer knows the partition", lambda: self.partitions(p) > partition, 0.5)

        def step() -> None:
            for _ in range(3):
                self.send(p, self.name, "job", partition, key=str(self.rng.randrange(KEYS)))

        step()
        self.flush(p)
        for _ in range(2):
            self.workers.append(worker := Worker(self.world.cluster, self.name, partition=partition))
            worker.topic_id = self.topic_id
            self.go(self.work, worker)
        self.repeat(p, step, 0.5)

    def partitions(self, client: Any) -> int:
        with contextlib.suppress(KafkaException):
            return len(client.list_topics(self.name, CALL_TIMEOUT_S).topics[self.name].partitions)
        return 0

    def grow(self, client: Any, count: int) -> bool:
        with contextlib.suppress(KafkaException):
            client.create_partitions([NewPartitions(self.name, count)], request_timeout=CALL_TIMEOUT_S)[self.name].result()
        return self.partitions(client) >= count

    def work(self, worker: Worker) -> None:
        while not self.stop.is_set():
            self.turn(worker)
        worker.disconnect()

    def turn(self, worker: Worker) -> bool:
        """Fetches once, and acknowledges. Returns whether there were records."""
        requested_at = time.monotonic()
        offsets, received_at, tries = worker.try_fetch(), time.monotonic(), {}
        self.stop.wait(0.1)
        for offset in offsets:
            is_redriven = (worker.partition, offset) in self.with_letter
            ack = RELEASE if self.rng.random() < 0.1 else ACCEPT if is_redriven or offset % 10 else REJECT
            tries[offset] = Try(requested_at, received_at, time.monotonic(), ack, is_redriven)
            self.tries[worker.partition, offset].append(tries[offset])
        with contextlib.suppress(Refused):
            if tries:
                worker.acknowledge({offset: one.ack for offset, one in tries.items()})
            for one in tries.values():
                one.confirmed_at = time.monotonic()
        return bool(tries)

    def dlq(self, command: str, *options: str, seconds: float = CALL_TIMEOUT_S) -> list[Any] | None:
        """Returns the rows of a command; None if it has failed or was killed."""
        node = self.rng.choice(list(self.world.cluster.nodes))
        line = [chronosctl(), "--bootstrap", node.kafka, "--admin", node.grpc, "-o", "json", "dlq", command, DEAD_LETTERS, *options]
        with contextlib.suppress(subprocess.SubprocessError):
            return [json.loads(row) for row in subprocess.run(line, capture_output=True, timeout=seconds, check=True).stdout.splitlines()]
        return None

    def operate(self) -> None:
        while not self.stop.wait(3):
            self.redrive()

    def redrive(self) -> bool:
        """Redrives the open dead letters twice. Returns whether there were none."""
        letters = self.dlq("list", "--open")
        if letters:
            self.with_letter |= {(letter["source_partition"], letter["source_offset"]) for letter in letters}
            for seconds in self.rng.uniform(0.05, 0.5), CALL_TIMEOUT_S:
                self.dlq("redrive", *(letter["position"] for letter in letters), seconds=seconds)
        return letters == []

    def probe(self, leader: int) -> None:
        def is_done() -> bool:
            for worker in {worker.partition: worker for worker in self.workers}.values():
                while self.turn(worker):
                    pass
            rows = self.world.cluster.node(leader).rows("group", "describe", self.name)
            return [row["lag"] for row in rows] == [0] * PARTITIONS and self.redrive()

        self.expect(f"the group has no lag and no open dead letter on node {leader}", is_done, 0)
        for worker in self.workers:
            worker.disconnect()

    def finish(self) -> None:
        print(f"{self.name}: {len(self.tries)} records, {len(self.with_letter)} redriven")
        for partition in range(PARTITIONS):
            by_key = defaultdict(list)
            for offset, key, _ in show(self.bootstrap, self.name, partition).records:
                tries = self.tries[partition, offset]
                accepted = [one.confirmed_at for one in tries if one.ack == ACCEPT]
                if not accepted or any(one.requested_at > min(accepted) for one in tries):
                    self.wrong(f"{partition}:{offset} is lost, or delivered after it was accepted: {tries}")
                by_key[key].append((offset, [one for one in tries if not one.is_redriven]))
            for (_, earlier), (offset, later) in itertools.chain(*map(itertools.pairwise, by_key.values())):
                start = min((one.received_at for one in later), default=math.inf)
                if not any(one.ack != RELEASE and one.answered_at < start for one in earlier) or any(one.requested_at > start for one in earlier):
                    self.wrong(f"{partition}:{offset} starts before its predecessor is finished: {earlier}, {later}")
