"""Share groups whose workers use the share consumers of Java, librdkafka and franz-go.

Each client has a small worker in ../suites. It prints `record VALUE DELIVERY_COUNT`, and reads `ACCEPT` or `RELEASE`; at another word,
it closes its consumer and ends. It prints the result of its acknowledgements as `confirmed` or `refused ERROR`.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from harness.clients import CONNECT_AT_ONCE, create_topic, producer
from harness.environment import COMPAT_TESTS, INSTALLED, chronosctl
from harness.needs import need_clients
from harness.node import Node
from harness.processes import run
from harness.waiting import WAIT_S, wait_until
from share_groups.worker import connect

COMMANDS = {
    "java": ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{INSTALLED}/java/classes:{INSTALLED}/java/deps/*", "ShareWorker"],
    "librdkafka": [sys.executable, "-B", str(COMPAT_TESTS / "suites/python/share_consumer.py")],
    "franz-go": [f"{INSTALLED}/go/suite", "franz", "share-worker"],
}
# The name under which scripts/clients.sh prepares each client.
PREPARED = {"java": "java", "librdkafka": "python", "franz-go": "go"}
SETTINGS = [
    "auto.create.topics.enable=false", "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "share.coordinator.state.topic.num.partitions=1",
    "group.share.min.heartbeat.interval.ms=500", "group.share.heartbeat.interval.ms=500", "group.share.min.record.lock.duration.ms=1000",
    # No lock expires, unless a case sets a shorter duration.
    "group.share.max.record.lock.duration.ms=600000", "group.share.record.lock.duration.ms=600000",
]
STALE_FETCH_S = 2
# The answer to each record, or a function of its value.
Answer = str | Callable[[str], str] | None


@dataclass
class Try:
    """One delivery of a record."""

    value: str
    count: int
    worker: WorkerProcess
    received_at: float


class WorkerProcess:
    """A worker that answers each record. Without an answer, it waits for `accept`."""

    def __init__(self, command: list[str], tries: list[Try], ack: Answer) -> None:
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.results: list[str] = []
        self.reader = threading.Thread(target=self.read, args=(tries, ack), daemon=True)
        self.reader.start()

    def read(self, tries: list[Try], ack: Answer) -> None:
        for line in self.process.stdout:
            match line.decode().split():
                case ["record", value, count]:
                    tries.append(Try(value, int(count), self, time.monotonic()))
                    if ack:
                        self.process.stdin.write(f"{ack(value) if callable(ack) else ack}\n".encode())
                case words:
                    self.results.append(" ".join(words))

    def accept(self) -> str:
        """Accepts the worker's first record, and returns the result."""
        self.process.stdin.write(b"ACCEPT\n")
        return wait_until("the result of the acknowledgement", lambda: self.results, WAIT_S)[0]

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        self.reader.join()


class Group:
    """A share group with workers of one client, and a topic of the same name."""

    def __init__(self, node: Node, client: str, name: str) -> None:
        self.node, self.client, self.name = node, client, name
        self.producer = producer(node.kafka, **CONNECT_AT_ONCE)
        self.workers: list[WorkerProcess] = []
        self.tries: list[Try] = []
        self.sent: list[str] = []

    def ctl(self, command: str, *options: str) -> list[Any]:
        """Runs a command of `chronosctl group`, and returns its rows."""
        output = run(chronosctl(), "--bootstrap", self.node.kafka, "--admin", self.node.grpc, "-o", "json", "group", command, self.name, *options)
        return [json.loads(line) for line in output.splitlines()]

    def start(self, workers: int, ack: Answer, *options: str, partitions: int = 1) -> None:
        """Creates the topic, sets up the group with these options, and waits until each worker has its final partitions."""
        create_topic(self.node.kafka, self.name, partitions)
        self.ctl("setup", "--from", "earliest", *options)
        for _ in range(workers):
            self.add_worker(ack)
        # Java's consumer drops the acknowledgements for a partition that it has lost.
        wait_until("each worker has its final partitions", lambda: self.is_assigned(workers, partitions), WAIT_S, 0.1)
        if partitions > 1:
            # A fetch for a lost partition can still be waiting, and no request shows that.
            time.sleep(STALE_FETCH_S)

    def add_worker(self, ack: Answer) -> WorkerProcess:
        self.workers.append(WorkerProcess([*COMMANDS[self.client], self.node.kafka, self.name], self.tries, ack))
        return self.workers[-1]

    def is_assigned(self, workers: int, partitions: int) -> bool:
        with contextlib.closing(connect(self.node.kafka)) as connection:
            [group] = connection.ask("ShareGroupDescribe", 1, {"GroupIds": [self.name]})["Groups"]
        current = [member for member in group["Members"] if member["MemberEpoch"] == group["GroupEpoch"]]
        counts = [sum(len(topic["Partitions"]) for topic in member["Assignment"]["TopicPartitions"]) for member in current]
        return len(counts) == workers and all(counts) and sum(counts) == max(workers, partitions)

    def send(self, count: int, prefix: str = "v") -> list[str]:
        """Produces records with new values, and returns the values."""
        values = [f"{prefix}-{len(self.sent) + number}" for number in range(count)]
        self.sent += values
        for value in values:
            self.producer.produce(self.name, value, key=value)
        assert not self.producer.flush(WAIT_S)
        return values

    def wait_for_try(self, number: int) -> Try:
        return wait_until(f"{number} deliveries", lambda: self.tries[number - 1:], WAIT_S)[0]

    def wait_for_no_lag(self) -> None:
        wait_until("no lag", lambda: {row["lag"] for row in self.ctl("describe")} == {0}, WAIT_S, 0.2)

    def expect_accepted_once(self, values: list[str]) -> None:
        """Expects that the group finishes with one try of each of these values, and no other."""
        self.wait_for_try(len(values))
        self.wait_for_no_lag()
        assert sorted((one.value, one.count) for one in self.tries) == [(value, 1) for value in sorted(values)]


@contextlib.contextmanager
def group_of(node: Node, client: str, name: str) -> Iterator[Group]:
    """Yields a group without workers. At the end, prints what the workers have done, and kills them."""
    need_clients(PREPARED[client])
    group = Group(node, client, name)
    try:
        yield group
    finally:
        print(f"last tries: {[(one.value, one.count) for one in group.tries[-20:]]}")
        print(f"exit codes and results: {[(worker.process.poll(), set(worker.results)) for worker in group.workers]}")
        for worker in group.workers:
            worker.kill()
