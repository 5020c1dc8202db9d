"""Pull jobs of three nodes, with Apache Kafka as their source: kills, an unclean election, and a restore."""

from __future__ import annotations

import os
import random
import shutil
import signal
import subprocess
import time
from collections import Counter
from pathlib import Path

import pytest
from confluent_kafka.admin import NewTopic

from backups.steps import SMALL, back_up, ctl, folder_settings, offline, values
from harness.clients import read_all
from harness.cluster import Cluster
from harness.environment import SEED, chronosctl
from harness.needs import need_clients
from harness.waiting import WAIT_S, now_ms, wait_until
from held_records.test_copies import CANCEL, KEY, LATER, held
from security.logins import JAVA

from .steps import Job, Kafka

AT = "chronos-deliver-at"

pytestmark = pytest.mark.slow


def test_a_lost_cluster_reads_the_cancels_before_it_delivers(scratch: Path) -> None:
    with Kafka(scratch) as kafka, Cluster(scratch, [*SMALL, *folder_settings(scratch)]) as cluster:
        cluster.formed()
        job = Job(first := cluster.nodes[0], kafka.address, "t").start()
        state = job.rpc("GetPullState")
        job.send({"returned": {}, None: {**CANCEL, KEY: "k"}, "held": {**LATER, KEY: "k"}})
        job.expect("returned")
        job.caught_up()
        (leader := cluster.leader("t")).kill()
        cluster.new_leader("t", 0, leader)
        leader.start()
        cluster.in_sync()
        job.repeat_from(state)
        # However long the backup takes, nothing is delivered before the loss.
        ctl(first, "cluster", "pause-deliveries")
        due = now_ms() + 15_000
        job.send({key: {AT: str(due), KEY: key} for key in ("kept", "cancelled", "replaced")})
        job.caught_up()
        back_up(first)
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            shutil.rmtree(node.data)
        job.send({"new": {AT: str(due + 1)}, "undone": {AT: str(due), KEY: "undone"}, "newer": {AT: str(due + 2), KEY: "replaced"}})
        job.send({key: {**CANCEL, KEY: key} for key in ("cancelled", "undone")})
        wait_until("the records are overdue", lambda: now_ms() > due + 2, WAIT_S)
        offline(first, "restore")
        kafka.process.send_signal(signal.SIGSTOP)
        cluster.start_all()
        cluster.formed()
        resume = subprocess.Popen([chronosctl(), "--admin", cluster.nodes[1].grpc, "cluster", "resume-deliveries"], stderr=subprocess.PIPE, text=True)
        assert "has not caught up" in resume.stderr.readline()
        kafka.process.send_signal(signal.SIGCONT)
        assert resume.wait(WAIT_S) == 0
        ctl(first, "forward", "resume")
        job.expect("returned", "kept", "new", "newer")
        assert [value for value, _ in held(first, "t")] == ["held"]


@pytest.mark.long(target="pull-soak")
def test_records_that_an_unclean_election_loses_are_pulled_again(cluster: Cluster, scratch: Path) -> None:
    old, new = cluster.others(controller := cluster.controller())
    config = {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"}
    cluster.admin.create_topics([NewTopic("t", 1, replica_assignment=[[old.number, new.number]], config=config)])["t"].result(WAIT_S)
    with Kafka(scratch) as kafka:
        job = Job(controller, kafka.address, "t").start()
        job.send({"a": {}})
        job.caught_up()
        new.stop()
        job.send({"b": {}})
        job.caught_up()
        old.kill()
        new.start()
        job.send({"c": {}})
        job.caught_up()
        assert values(new, "t") == ["a", "b", "c"]


@pytest.mark.long(target="pull-soak")
def test_committed_reminders_return_once_while_everything_is_killed(cluster: Cluster, scratch: Path) -> None:
    need_clients("java")
    rng, rounds, records, outcomes = random.Random(SEED), 10, 200_000, scratch / "outcomes"
    with Kafka(scratch, "log.message.timestamp.type=LogAppendTime") as kafka, outcomes.open("w") as file:
        job = Job(cluster.nodes[0], kafka.address, "t", 3).start()
        program = subprocess.Popen([*JAVA, "Reminders", kafka.address, job.inbox], stdin=subprocess.PIPE, stdout=file, text=True)
        for victim in [victim for _ in range(rounds) for victim in rng.sample([kafka, None, *cluster.nodes], 5)]:
            wait_until("the job works", job.working_process, 2 * WAIT_S, 0.2)
            print(records // rounds // 5, file=program.stdin, flush=True)
            time.sleep(rng.uniform(0.1, 1.5))
            if victim:
                victim.kill()
                victim.start()
                cluster.in_sync()
            else:
                os.kill(wait_until("the job works", job.working_process, 2 * WAIT_S), signal.SIGKILL)
        program.stdin.close()
        assert program.wait(5 * WAIT_S) == 0
        job.caught_up()
        wait_until("nothing is held", lambda: not ctl(job.node, "schedule", "list", "-t", "t", "-n", 1), 5 * WAIT_S, 1)
        wait_until("all is forwarded", lambda: ctl(job.node, "forward", "status")[0]["behind"] == 0, 2 * WAIT_S, 1)
        wanted = Counter(outcomes.read_text().split())
        wait_until("all have returned", lambda: len(job.returned()) >= wanted.total(), WAIT_S, 1)
        returned = read_all(kafka.address, "t", range(3), WAIT_S).values()
        found = Counter(record.value().decode() for record in returned)
        early = sum(record.timestamp()[1] < int(record.value().split(b"@")[1]) for record in returned)
        print(f"{records} records, {wanted.total()} to arrive: {(wanted - found).total()} missing, {(found - wanted).total()} others or doubles, {early} early")
        assert wanted.total() > records / 3 and not (list(wanted - found)[:5] or list(found - wanted)[:5] or early)
