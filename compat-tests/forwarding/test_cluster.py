"""Forwards records from three nodes, exactly once and at least once, while the nodes are restarted and the controller is killed.

Only node 1 has the job that forwards exactly once in its settings.
After each fault, all nodes must count what is behind. After the last round, the topic is created again, and an unclean election follows.
"""

from __future__ import annotations

import urllib.request
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic

from harness.clients import answers, consumer, create_topic, producer, read_all, send_all
from harness.cluster import Cluster
from harness.environment import setting
from harness.needs import need_kafka
from harness.node import Node
from harness.waiting import now_ms, wait_until
from oracle.broker import start_kafka

TOPIC = "orders"
PARTITIONS = range(3)
# The records of each step.
RECORDS = 90
# The job of the settings, and the job that forwards at least once, with their topics in the target.
JOBS = {"default": TOPIC, "again": f"again.{TOPIC}"}
WAIT_S = 90
# `make forward-soak` has ten.
ROUNDS = setting("CHRONOS_FORWARD_ROUNDS", 1)

pytestmark = pytest.mark.slow


class Run:
    """The source, the target, and the number of records that were sent."""

    def __init__(self, cluster: Cluster, target: str) -> None:
        self.cluster, self.target, self.sent = cluster, target, 0

    def send(self) -> None:
        """Sends records that are due already, each with a header whose name is not UTF-8."""
        p = producer(self.cluster.bootstrap)
        failures: list[object] = []
        for number in range(self.sent, self.sent + RECORDS):
            headers = [("chronos-deliver-at", str(now_ms() - 1_000).encode()), (b"gr\xf6\xdfe", b"1")]
            p.produce(TOPIC, str(number), partition=number % 3, headers=headers, on_delivery=lambda error, _: error and failures.append(error))
        assert p.flush(WAIT_S) == 0
        assert not failures, failures
        self.sent += RECORDS

    def behind(self, node: Node) -> dict[str, int]:
        """Returns what is behind in each job without a problem."""
        jobs = node.rows("forward", "status")
        return {job["job"]: job["behind"] for job in jobs if not job["problem"] and not any("problem" in p for p in job["partitions"])}

    def expect_behind(self, records: int) -> None:
        """Waits until each node says that so many records are behind in both jobs."""
        for node in self.cluster.nodes:
            is_true = lambda node=node: self.behind(node) == dict.fromkeys(JOBS, records)  # noqa: E731
            wait_until(f"node {node.number} counts {records} as behind", is_true, WAIT_S, 0.3)

    def forwarded(self, topic: str) -> Counter[int]:
        """Returns how often the target has each record."""
        found = read_all(self.target, topic, PARTITIONS, WAIT_S, **{"isolation.level": "read_committed"})
        return Counter(int(message.value()) for message in found.values())

    def check(self, step: str, duplicates_max: int) -> None:
        """Checks that nothing is behind only when the target has everything."""
        self.expect_behind(0)
        once, again = (self.forwarded(topic) for topic in JOBS.values())
        assert once == Counter(range(self.sent)), f"{step}: {once.total()} records of {self.sent}, {len(once)} different ones"
        assert set(again) == set(range(self.sent)), f"{step}: {len(again)} of {self.sent} records"
        duplicates = again.total() - self.sent
        assert duplicates <= duplicates_max, f"{step}: {duplicates} duplicates"
        print(f"{step}: {self.sent} records; exactly once: 0 duplicates; at least once: {duplicates}", flush=True)

    def set_jobs(self, command: str) -> None:
        """Pauses or resumes both jobs."""
        for job in JOBS:
            wait_until(f"{command} {job}", lambda job=job: self.cluster.nodes[0].ctl("forward", command, job).returncode == 0, WAIT_S, 0.3)

    def check_pause(self) -> None:
        """Checks that the status counts the records of all leaders."""
        self.set_jobs("pause")
        has_worker = lambda: any(job["worker_host"] for job in self.cluster.nodes[0].rows("forward", "status"))  # noqa: E731
        wait_until("the workers have ended", lambda: not has_worker(), WAIT_S, 0.3)
        self.send()
        self.expect_behind(RECORDS)
        self.set_jobs("resume")

    def check_group_lag(self) -> None:
        """Checks that the nodes together report the lag of a group once."""
        c = consumer(self.cluster.bootstrap, **{"group.id": "readers"})
        c.commit(offsets=[TopicPartition(TOPIC, partition, 0) for partition in PARTITIONS], asynchronous=False)
        c.close()

        def lag() -> float:
            pages = (urllib.request.urlopen(f"http://{node.http}/metrics", timeout=10).read().decode() for node in self.cluster.nodes)
            return sum(float(line.split()[-1]) for page in pages for line in page.splitlines() if line.startswith("chronos_group_lag_offsets{"))

        wait_until(f"the lag is {self.sent}", lambda: lag() == self.sent, WAIT_S, 0.3)


def soak(run: Run, rounds: int) -> None:
    """Restarts each node and kills the controller, in each round."""
    cluster = run.cluster
    cluster.formed()
    create_topic(cluster.bootstrap, TOPIC, len(PARTITIONS))
    started = cluster.nodes[1].ctl("forward", "start", TOPIC, "--job", "again", "--to", run.target, "--prefix", "again.", "--at-least-once")
    assert started.returncode == 0, started.stderr
    run.send()
    run.check_group_lag()
    run.check("start", 0)
    run.check_pause()
    run.check("pause", 0)
    duplicates_max = 0
    for _ in range(rounds):
        for number in (1, 2, 3, None):
            node = cluster.node(number) if number else cluster.controller()
            run.send()
            if number:
                node.stop()
            else:
                node.kill()
            # Only the records of this step can be forwarded again.
            duplicates_max = run.forwarded(JOBS["again"]).total() - len(run.forwarded(JOBS["again"])) + 2 * RECORDS
            run.send()
            node.start()
            cluster.in_sync()
            run.check(f"restart of node {number}" if number else "kill of the controller", duplicates_max)
        run.check_pause()
        run.check("pause", duplicates_max)
    # The new topic has lower leader epochs than those that the workers have seen.
    cluster.delete_topic(TOPIC)
    create_topic(cluster.bootstrap, TOPIC, len(PARTITIONS))
    run.send()
    run.check("topic created again", duplicates_max)


def unclean_election(run: Run) -> None:
    """Lets a replica lead that lacks forwarded records. Its new records get their offsets, while one job runs and two are paused."""
    cluster, topic = run.cluster, "unclean"
    controller = cluster.controller()
    old, new = cluster.others(controller)
    config = {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"}
    cluster.admin.create_topics([NewTopic(topic, 1, replica_assignment=[[old.number, new.number]], config=config)])[topic].result(WAIT_S)
    jobs = {"running": [], "paused": [], "paused-again": ["--at-least-once"]}
    for job, options in jobs.items():
        create_topic(run.target, f"{job}.{topic}", len(PARTITIONS))
        started = controller.ctl("forward", "start", topic, "--job", job, "--to", run.target, "--prefix", f"{job}.", "--all-records", *options)
        assert started.returncode == 0, started.stderr

    def send(node: Node, numbers: range) -> None:
        answers = send_all(node.kafka, topic, [str(number) for number in numbers], timeout_s=WAIT_S)
        assert all(isinstance(answer, int) for answer in answers), answers

    def expect(records: int) -> None:
        for job in jobs:
            has_all = lambda job=job: run.forwarded(f"{job}.{topic}") == Counter(range(records))  # noqa: E731
            wait_until(f"the job {job} has forwarded {records} records once", has_all, WAIT_S, 0.3)

    def status(job: str) -> dict[str, object]:
        return next((row for row in controller.rows("forward", "status") if row["job"] == job), {})

    send(old, range(10))
    new.stop()
    send(old, range(10, 20))
    expect(20)
    for job in ("paused", "paused-again"):
        assert controller.ctl("forward", "pause", job).returncode == 0
        wait_until(f"the worker of {job} has ended", lambda job=job: not status(job).get("worker_host", True), WAIT_S, 0.3)
    old.kill()
    new.start()
    wait_until("the other replica leads", lambda: cluster.leader(topic) is new, WAIT_S)
    send(new, range(20, 50))
    old.start()
    for job in ("paused", "paused-again"):
        wait_until(f"30 records are behind in {job}", lambda job=job: status(job).get("behind") == 30, WAIT_S, 0.3)
        assert controller.ctl("forward", "resume", job).returncode == 0
    expect(50)
    print("unclean election: 10 forwarded records lost in the source; each job has forwarded the 30 new ones once")


@pytest.fixture
def target() -> Iterator[str]:
    """Runs a Kafka that creates topics with three partitions. Yields its address."""
    need_kafka()
    kafka = start_kafka({"num.partitions": str(len(PARTITIONS))})
    try:
        address = f"{kafka.host}:{kafka.port}"
        answers(address, 2 * WAIT_S)
        yield address
    finally:
        kafka.stop()


def test_forward_jobs_and_their_status_belong_to_the_cluster(scratch: Path, target: str) -> None:
    cluster = Cluster(scratch)
    cluster.nodes[0].settings += [f"forward.topics={TOPIC}", f"forward.bootstrap.servers={target}"]
    with cluster:
        try:
            run = Run(cluster, target)
            soak(run, ROUNDS)
            unclean_election(run)
        except Exception:
            print(cluster.nodes[0].rows("forward", "status"))
            raise
