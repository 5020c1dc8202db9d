"""Runs the order service of docs/using/transactions.md on three nodes, while the program, leaders and its coordinator are killed.

Promises: each unpaid order times out once. A paid one times out at most once, and never if its cancel was committed before its due time.
"""

from __future__ import annotations

import random
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
from confluent_kafka import KafkaException, TopicPartition

from cluster.loads import PATIENT
from ecosystem.guide import ADDRESS, Guide
from ecosystem.trial import installed, java
from harness import probes
from harness.clients import consumer, create_topic, header, producer
from harness.cluster import Cluster
from harness.commands import records
from harness.environment import SEED, setting
from harness.loads import TIMEOUT_S
from harness.needs import need_clients
from harness.node import Node
from harness.processes import Process, run
from harness.waiting import wait_until

from .test_copied_headers import held

# `make test-cluster` has 10,000.
ORDERS = setting("CHRONOS_ORDERS", 1_000)
ORDERS_PER_S, PARTITIONS, PAID_SHARE = 100, 3, 0.7
DELAY_S = 4
SERVICE = "order-service"

pytestmark = [pytest.mark.slow, pytest.mark.cluster(base_settings=["group.initial.rebalance.delay.ms=0"])]


def command_of(language: str, bootstrap: str, scratch: Path) -> list[str]:
    """Returns the command that runs a program of the manual."""
    guide = Guide("using/transactions.md", {ADDRESS: bootstrap, '"30m"': f'"{DELAY_S}s"'})
    if language == "python":
        (program := scratch / "order_service.py").write_text(guide.blocks("python")[0])
        return [sys.executable, str(program)]
    need_clients("streams")
    libraries = installed("streams/deps")
    (source := scratch / "OrderService.java").write_text(guide.block("java"))
    run("javac", "-proc:none", "-cp", f"{libraries}/*", "-d", scratch / "classes", source)
    shown = Guide("frameworks/streams.md", {ADDRESS: bootstrap, "=reminders": f"={SERVICE}"}).block("properties")
    (settings := scratch / "streams.properties").write_text(f"{shown}state.dir={scratch}/state\ngroup.instance.id=1\n")
    return [str(word) for word in java(libraries, "OrderService", settings, jar=scratch / "classes")]


def place_and_pay(bootstrap: str, rng: random.Random) -> None:
    """Sends the events. Some payments come at once, and some too late."""
    events = [(number / ORDERS_PER_S, 0, str(number)) for number in range(ORDERS)]
    events += [(at + rng.choice([0, rng.uniform(0, DELAY_S + 1)]), 1, order) for at, _, order in events if rng.random() < PAID_SHARE]
    client = producer(bootstrap, **PATIENT)
    began = time.monotonic()
    for at, is_paid, order in sorted(events):
        while (left_s := began + at - time.monotonic()) > 0:
            client.poll(left_s)
        client.produce("orders", "paid" if is_paid else "placed", order)
    assert not client.flush(TIMEOUT_S)


class Commits(threading.Thread):
    """Notes when the offsets of the service were seen to be committed, which is never before the commit."""

    def __init__(self, bootstrap: str) -> None:
        super().__init__(daemon=True)
        self.client = consumer(bootstrap, **{"group.id": SERVICE})
        self.seen: list[tuple[float, list[int]]] = [(0, [-1] * PARTITIONS)]
        self.stop = threading.Event()

    def run(self) -> None:
        while not self.stop.wait(0.1):
            with suppress(KafkaException):
                committed = self.client.committed([TopicPartition("orders", index) for index in range(PARTITIONS)], 2)
                self.seen.append((time.time(), [partition.offset for partition in committed]))
        self.client.close()

    def time_of(self, partition: int, offset: int) -> float | None:
        """Returns by when an event was processed."""
        return next((at for at, offsets in self.seen if offsets[partition] > offset), None)


def coordinator(cluster: Cluster) -> Node:
    """Returns the node that coordinates the last transaction of the service."""

    def find() -> Node | None:
        transactions = cluster.nodes[0].rows("txn", "list") or [{"transactional_id": SERVICE}]
        name = max(transactions, key=lambda row: row.get("producer_id", 0))["transactional_id"]
        found = probes.ask(cluster.nodes[0], "FindCoordinator", 2, {"Key": name, "KeyType": 1})
        return cluster.node(found["NodeId"]) if found and not found["ErrorCode"] else None

    return wait_until("the coordinator is known", find, TIMEOUT_S, 0.2)


def victims(cluster: Cluster, service: Process, rng: random.Random) -> Iterator[tuple[str, Node | Process]]:
    """Returns the processes to kill, without end."""
    while True:
        yield "program", service
        yield "leader", cluster.leader("timeouts", rng.randrange(PARTITIONS))
        yield "coordinator", coordinator(cluster)


@pytest.mark.parametrize("language", ["python", "java"])
def test_each_unpaid_order_times_out_once(cluster: Cluster, scratch: Path, language: str) -> None:
    for topic in ("orders", "timeouts"):
        create_topic(cluster.bootstrap, topic, PARTITIONS)
    service = Process(SERVICE, command_of(language, cluster.bootstrap, scratch), scratch / "service.log")
    commits = Commits(cluster.bootstrap)
    rng = random.Random(SEED)
    kills: Counter[str] = Counter()

    def has_processed(ends: list[int]) -> bool:
        if not service.running():
            kills["ended by an error"] += 1
            service.start()
        return all(committed >= end for committed, end in zip(commits.seen[-1][1], ends, strict=True))

    service.start()
    commits.start()
    try:
        with ThreadPoolExecutor() as pool:
            sending = pool.submit(place_and_pay, cluster.bootstrap, random.Random(SEED))
            wait_until("the service works", lambda: has_processed([1] * PARTITIONS), TIMEOUT_S)
            for role, victim in victims(cluster, service, rng):
                if sending.done() and kills["coordinator"]:
                    break
                before = commits.seen[-1][1]
                kills[role] += victim.kill()
                victim.start()
                cluster.in_sync()
                wait_until("the service continues", lambda: has_processed([end + 1 for end in before]) or sending.done(), TIMEOUT_S)  # noqa: B023
                # The next kill meets another step of a transaction.
                time.sleep(rng.uniform(0, 2))
            sending.result()
        events = records(cluster, "orders", PARTITIONS)
        ends = [1 + max(event.offset() for event in events if event.partition() == index) for index in range(PARTITIONS)]
        wait_until("all events are processed", lambda: has_processed(ends), 2 * TIMEOUT_S, 0.2)
        wait_until("nothing is held", lambda: not held(cluster, "timeouts"), TIMEOUT_S, 0.5)
    except Exception:
        print(service.tail(30))
        raise
    finally:
        commits.stop.set()
        service.kill()
        commits.join()

    payments = {event.key(): event for event in events if event.value() == b"paid"}
    unpaid = {event.key() for event in events} - set(payments)
    timeouts = records(cluster, "timeouts", PARTITIONS)
    counts = Counter(timeout.key() for timeout in timeouts)
    print(f"{language}: orders {ORDERS}, unpaid {len(unpaid)}, paid too late {len(set(counts) - unpaid)}, kills {dict(kills)}")
    assert len(unpaid) + len(payments) == ORDERS and not unpaid - set(counts) and set(counts.values()) == {1}
    for timeout in timeouts:
        if payment := payments.get(timeout.key()):
            assert commits.time_of(payment.partition(), payment.offset()) >= int(header(timeout, "chronos-due-at")) / 1000, timeout.key()
    assert len(counts) < ORDERS - len(payments) / 2, "too few cancels were in time to show anything"
