"""Commits and dead letters while the logs are cut. Slow links draw the steps of a round apart, and partitions with one replica stay quick."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from confluent_kafka import KafkaError
from confluent_kafka.admin import NewTopic

from backups.steps import SMALL, back_up, ctl, folder_settings, restored, values
from harness.clients import send_all
from harness.cluster import Cluster
from harness.needs import need_programs
from harness.node import Node
from harness.waiting import WAIT_S, now_ms, wait_until
from harness.wire.batch import TRANSACTIONAL, Record, batch
from harness.wire.connection import Connection
from oracle.cases.txn_helpers import ending, initing
from share_groups.steps import STATE
from share_groups.test_single_node import as_cluster
from share_groups.worker import REJECT, Worker

ROUND_TRIP_MS = 200


@pytest.fixture
def cluster(scratch: Path) -> Iterator[Cluster]:
    need_programs("cc")
    with Cluster(scratch, [*SMALL, *folder_settings(scratch)], cuttable=True) as started:
        started.formed()
        yield started


def create_on(cluster: Cluster, node: Node, topic: str, config: dict[str, str] | None = None) -> None:
    cluster.admin.create_topics([NewTopic(topic, 1, replica_assignment=[[node.number]], config=config or {})])[topic].result(WAIT_S)


def move_to(node: Node, topic: str) -> None:
    wait_until("the move", lambda: not node.ctl("cluster", "move", f"{topic}-0", "--to", str(node.number), "--fewer-replicas").returncode, WAIT_S, 0.2)


@contextlib.contextmanager
def repeating(step: Callable[[], object]) -> Iterator[None]:
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(0.01):
            step()

    with ThreadPoolExecutor() as pool:
        work = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
            work.result()


class Transfers:
    """A producer with transactions of version 2, whose coordinator is not the controller."""

    def __init__(self, cluster: Cluster) -> None:
        self.node, self.targets, self.count, self.committing_since = cluster.others(cluster.controller())[0], {}, 0, float("inf")
        self.cluster, self.own = cluster, Connection(self.node.host, self.node.port, WAIT_S)
        self.name = "transfers"
        self.ask("FindCoordinator", 3, {"Key": self.name, "KeyType": 1})
        move_to(self.node, "__transaction_state")
        self.producer = self.ask("InitProducerId", 5, initing(self.name))

    def ask(self, api: str, version: int, body: dict) -> dict:
        return wait_until(api, lambda: not (found := self.own.ask(api, version, body))["ErrorCode"] and found, WAIT_S)

    def add_topic(self, topic: str, node: Node) -> None:
        create_on(self.cluster, node, topic)
        self.targets[topic] = Connection(node.host, node.port, WAIT_S)

    def produce(self, topic: str, leader: Connection) -> int:
        producer_id, epoch = self.producer["ProducerId"], self.producer["ProducerEpoch"]
        records = batch([Record(value=b"%d" % self.count)], timestamp=now_ms(), flags=TRANSACTIONAL, producer_id=producer_id, producer_epoch=epoch, sequence=0)
        body = {"TransactionalId": self.name, "Acks": -1, "TimeoutMs": 5000, "TopicData": [{"Name": topic, "PartitionData": [{"Records": records}]}]}
        return leader.ask("Produce", 12, body)["Responses"][0]["PartitionResponses"][0]["ErrorCode"]

    def transfer(self) -> None:
        for target in self.targets.items():
            wait_until("the record is acked", lambda target=target: not self.produce(*target), WAIT_S)
        self.committing_since = time.monotonic()
        self.producer = self.ask("EndTxn", 5, ending(self.name, self.producer["ProducerId"], self.producer["ProducerEpoch"], True))
        self.count, self.committing_since = self.count + 1, float("inf")


@pytest.mark.slow
def test_transactions_of_version_2_are_whole(cluster: Cluster, scratch: Path) -> None:
    sender = Transfers(cluster)
    sender.add_topic("a", sender.node)
    sender.add_topic("b", cluster.controller())
    sender.transfer()
    cluster.links.delay(ROUND_TRIP_MS)
    with repeating(sender.transfer):
        points = [(sender.count, back_up(sender.node)["point_ms"]) for _ in range(4)]
    for acked, point_ms in points:
        with restored(scratch, folder_settings(scratch), "--drill", "--at", point_ms) as node:
            found = values(node, "a")
            assert found == values(node, "b") == list(map(str, range(max(acked, len(found)))))
            # A producer that kept running looks for no coordinator, and must not retry for ever.
            with contextlib.closing(Connection(node.host, node.port, WAIT_S)) as leader:
                wait_until("the producer is refused", lambda: sender.produce("a", leader) == KafkaError.INVALID_PRODUCER_ID_MAPPING, WAIT_S)


def test_commits_continue_if_the_controller_dies_while_they_are_paused(cluster: Cluster) -> None:
    sender, controller = Transfers(cluster), cluster.controller()
    sender.add_topic("a", sender.node)
    sender.transfer()
    cluster.links.delay(2 * ROUND_TRIP_MS)
    with repeating(sender.transfer), repeating(lambda: controller.ctl("backup", "now")):
        wait_until("a commit is paused", lambda: time.monotonic() - sender.committing_since > 2 * ROUND_TRIP_MS / 1000, WAIT_S, 0.01)
        controller.kill()
        count = sender.count
        wait_until("commits continue", lambda: sender.count > count + 1, WAIT_S)


def test_no_dead_letter_is_ahead_of_its_group(cluster: Cluster, scratch: Path) -> None:
    worker = Worker(cluster, "jobs")
    worker.ask_all("FindCoordinator", 3, {"Key": "jobs"})
    worker.heartbeat(0)
    leader = cluster.leader(STATE)
    move_to(leader, STATE)
    create_on(cluster, leader, "jobs")
    create_on(cluster, leader, "dlq.jobs", {"errors.deadletterqueue.group.enable": "true"})
    ctl(leader, "group", "setup", "jobs", "--from", "earliest", "--per-fetch", 1, "--dead-letter-topic", "dlq.jobs")
    jobs = list(map(str, range(1000)))
    send_all(leader.kafka, "jobs", jobs, timeout_s=WAIT_S)

    def reject() -> None:
        if taken := worker.fetch(wait_ms=100):
            worker.acknowledge(dict.fromkeys(taken, REJECT))

    worker.join().acknowledge(dict.fromkeys(worker.take(), REJECT))
    cluster.links.delay(ROUND_TRIP_MS)
    with repeating(reject):
        back_up(leader)
    with restored(scratch, folder_settings(scratch), "--drill") as node:
        ctl(node, "cluster", "resume-deliveries")
        ctl(node, "group", "setup", "jobs", "--per-fetch", 500)
        worker = Worker(as_cluster(node), "jobs").join()
        with repeating(reject):
            wait_until("all jobs are dead letters", lambda: worker.progress()[1] == 0, WAIT_S, 0.2)
        assert sorted(values(node, "dlq.jobs"), key=int) == jobs
