#!/usr/bin/env python3
"""The share consumers of Java, librdkafka and franz-go on one node: share_clients.py [CLIENT]... [CASE]...

Each client has a small worker in ../suites. It prints `record VALUE DELIVERY_COUNT`, and reads `ACCEPT` or `RELEASE`. It prints the result of its
acknowledgements as `confirmed` or `refused ERROR`.
"""

from __future__ import annotations

import contextlib
import json
import re
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from common import Broker, admin, binary, create_topic, free_port, producer, run, wait_until
from share_groups import CONNECT_AT_ONCE
from share_worker import WAIT_S, connect

# This program runs in the Python environment of scripts/clients.sh.
CLIENTS = Path(sys.prefix).parent
COMMANDS = {
    "java": ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{CLIENTS}/java/classes:{CLIENTS}/java/deps/*", "ShareWorker"],
    "librdkafka": [sys.executable, "-B", str(Path(__file__).resolve().parents[1] / "suites/python/share_consumer.py")],
    "franz-go": [f"{CLIENTS}/go/suite", "franz", "share-worker"],
}
SETTINGS = [
    "auto.create.topics.enable=false", "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "share.coordinator.state.topic.num.partitions=1",
    "group.share.min.heartbeat.interval.ms=500", "group.share.heartbeat.interval.ms=500", "group.share.min.record.lock.duration.ms=1000",
    # No lock expires, unless a case sets a shorter duration.
    "group.share.max.record.lock.duration.ms=600000", "group.share.record.lock.duration.ms=600000",
]
SHORT_LOCK_S = 4
STALE_FETCH_S = 2


@dataclass
class Try:
    """One delivery of a record."""

    value: str
    count: int
    worker: WorkerProcess
    received_at: float


class WorkerProcess:
    """A worker that gives each record the same answer. Without one, it waits for `accept`."""

    def __init__(self, command: list[str], tries: list[Try], ack: str | None) -> None:
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.results: list[str] = []
        self.reader = threading.Thread(target=self.read, args=(tries, ack), daemon=True)
        self.reader.start()

    def read(self, tries: list[Try], ack: str | None) -> None:
        for line in self.process.stdout:
            match line.decode().split():
                case ["record", value, count]:
                    tries.append(Try(value, int(count), self, time.monotonic()))
                    if ack:
                        self.process.stdin.write(f"{ack}\n".encode())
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

    def __init__(self, node: Broker, client: str, name: str) -> None:
        self.node, self.client, self.name = node, client, name
        self.producer = producer(node.kafka, **CONNECT_AT_ONCE)
        self.workers: list[WorkerProcess] = []
        self.tries: list[Try] = []
        self.sent: list[str] = []

    def ctl(self, command: str, *options: str) -> list[Any]:
        """Runs a command of `chronosctl group`, and returns its rows."""
        output = run(Path(binary()).with_name("chronosctl"), "--bootstrap", self.node.kafka, "--admin", self.node.grpc, "-o", "json", "group", command, self.name, *options)
        return [json.loads(line) for line in output.splitlines()]

    def start(self, workers: int, ack: str | None, *options: str, partitions: int = 1) -> None:
        """Creates the topic, sets up the group with these options, and waits until each worker has its final partitions."""
        create_topic(self.node.kafka, self.name, partitions)
        self.ctl("setup", "--from", "earliest", *options)
        self.workers += (WorkerProcess([*COMMANDS[self.client], self.node.kafka, self.name], self.tries, ack) for _ in range(workers))
        # Java's consumer drops the acknowledgements for a partition that it has lost.
        wait_until("each worker has its final partitions", lambda: self.is_assigned(workers, partitions), WAIT_S, 0.1)
        if partitions > 1:
            # A fetch for a lost partition can still be waiting, and no request shows that.
            time.sleep(STALE_FETCH_S)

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


def many_workers_accept_each_record_once(group: Group) -> None:
    group.start(5, "ACCEPT", partitions=2)

    def all_have_worked() -> bool:
        group.send(20)
        return len(group.sent) >= 1000 and all(worker.results for worker in group.workers)

    wait_until("each worker has accepted records", all_have_worked, WAIT_S)
    group.expect_accepted_once(group.sent)
    assert {result for worker in group.workers for result in worker.results} == {"confirmed"}


def the_record_of_a_crashed_worker_goes_to_another(group: Group) -> None:
    group.start(2, None)
    [value] = group.send(1)
    crashing, killed_at = group.wait_for_try(1).worker, time.monotonic()
    crashing.kill()
    second = group.wait_for_try(2)
    # The lost connection ends the lock, long before the member's session of 45 s ends.
    assert killed_at < second.received_at < killed_at + 30
    assert second.worker.accept() == "confirmed"
    group.wait_for_no_lag()
    assert [(one.value, one.count) for one in group.tries] == [(value, 1), (value, 2)]


def a_lock_expires_and_the_late_accept_is_refused(group: Group) -> None:
    group.start(2, None, "--lock", f"{SHORT_LOCK_S}s")
    sent_at, [value] = time.monotonic(), group.send(1)
    first, second = group.wait_for_try(1), group.wait_for_try(2)
    # A client that fetches ahead can lock the record again for the worker that hangs.
    assert first.value == second.value == value and 1 == first.count < second.count
    assert second.received_at >= sent_at + SHORT_LOCK_S * (second.count - 1)
    # The order matters: as in Kafka, an acknowledgement below the start offset is ignored without an error.
    assert re.search("invalid_?record_?state", first.worker.accept(), re.IGNORECASE)
    assert second.worker.accept() == "confirmed"
    group.wait_for_no_lag()


def aborted_records_are_never_delivered(group: Group) -> None:
    group.start(1, "ACCEPT", "--set", "share.isolation.level=read_committed")
    expected = group.send(1)
    group.expect_accepted_once(expected)
    plain, transactional = group.producer, producer(group.node.kafka, **CONNECT_AT_ONCE, **{"transactional.id": group.name})
    transactional.init_transactions(WAIT_S)
    for commits in False, True, False, True, False:
        transactional.begin_transaction()
        group.producer = transactional
        inside = group.send(3, "committed" if commits else "aborted")
        group.producer = plain
        behind = group.send(1)
        assert len(group.tries) == len(expected), "a record has passed an open transaction"
        (transactional.commit_transaction if commits else transactional.abort_transaction)(WAIT_S)
        expected += inside + behind if commits else behind
        group.expect_accepted_once(expected)


def a_worker_continues_with_a_topic_that_is_created_again(group: Group) -> None:
    group.start(1, "ACCEPT")
    group.expect_accepted_once(group.send(5, "old"))
    client = admin(group.node.kafka)
    client.delete_topics([group.name])[group.name].result(WAIT_S)
    create_topic(group.node.kafka, group.name)
    group.producer = producer(group.node.kafka, **CONNECT_AT_ONCE)
    # The first five have offsets that the group had finished.
    group.send(8, "new")
    group.expect_accepted_once(group.sent)


CASES = [
    many_workers_accept_each_record_once,
    the_record_of_a_crashed_worker_goes_to_another,
    a_lock_expires_and_the_late_accept_is_refused,
    aborted_records_are_never_delivered,
    a_worker_continues_with_a_topic_that_is_created_again,
]


@contextlib.contextmanager
def single_node() -> Iterator[Broker]:
    """Runs a node that keeps its ports when it restarts."""
    with tempfile.TemporaryDirectory(prefix="share-clients-") as scratch:
        node = Broker(Path(scratch) / "data", Path(scratch) / "node.log", SETTINGS)
        node.grpc = f"127.0.0.1:{free_port()}"
        try:
            yield node.start()
        finally:
            node.kill()
        assert not node.log_since(0, "panicked"), node.log_since(0, "panicked")


def passes(node: Broker, client: str, case: Callable[[Group], None]) -> bool:
    """Runs a case, and prints its result."""
    group, began = Group(node, client, f"{client}.{case.__name__}"), time.monotonic()
    try:
        case(group)
        print(f"ok {group.name}, {time.monotonic() - began:.1f} s", flush=True)
        return True
    except Exception:
        tries, workers = [(one.value, one.count) for one in group.tries[-20:]], [(worker.process.poll(), set(worker.results)) for worker in group.workers]
        print(f"FAIL {group.name}: {traceback.format_exc()}last tries: {tries}\nexit codes and results: {workers}\n{node.log_tail()}", flush=True)
        return False
    finally:
        for worker in group.workers:
            worker.kill()


def main() -> None:
    """Runs the clients side by side."""
    names = set(sys.argv[1:])
    if unknown := names - {*COMMANDS, *(case.__name__ for case in CASES)}:
        sys.exit(f"no such client or case: {' '.join(unknown)}")
    clients = [client for client in COMMANDS if client in names] or list(COMMANDS)
    cases = [case for case in CASES if case.__name__ in names] or CASES
    with single_node() as node, ThreadPoolExecutor(len(clients)) as pool:
        results = [pool.submit(passes, node, client, case) for case in cases for client in clients]
    sys.exit(not all(result.result() for result in results))


if __name__ == "__main__":
    main()
