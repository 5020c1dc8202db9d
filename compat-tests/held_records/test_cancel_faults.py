"""Cancels on three nodes, of which one has a fast clock, or is lost as the coordinator of a transaction."""

from __future__ import annotations

import itertools
import signal
import subprocess
from pathlib import Path

import pytest

from backups.steps import ctl
from harness import probes
from harness.clients import create_topic, producer
from harness.cluster import Cluster
from harness.commands import records
from harness.environment import chronosctl
from harness.node import Node
from harness.waiting import WAIT_S, now_ms, wait_until

from .test_cancels import AT, CANCEL, offsets
from .test_copied_headers import AFTER, KEY, held

pytestmark = pytest.mark.slow


@pytest.mark.cluster(ahead_s=(0, 0, 60))
def test_a_fast_clock_does_not_make_an_inbox_count_as_read(cluster: Cluster, scratch: Path) -> None:
    first, _, fast = cluster.nodes
    with Node(scratch / "source", scratch / "source.log") as source:
        create_topic(source.kafka, "t", 3, {"chronos.schedule.enable": "false"})
        ctl(first, "pull", "start", "t", "--from", source.kafka, "--external-worker", "--start", "earliest", "--overdue", "deliver")
        worker = subprocess.Popen([chronosctl(), "-b", fast.kafka, "--admin", fast.grpc, "pull", "run", "--job", "t"])
        try:
            for partition in range(3):
                offsets(source.kafka, "t", *((key, {KEY: key, AFTER: "1h"}) for key in ("paid", "unpaid")), ("now", {AT: str(now_ms())}), partition=partition)
            wait_until("the job works in all partitions", lambda: cluster.describes("t") and len(records(cluster, "t", 3)) == 3, WAIT_S, 0.2)
            worker.send_signal(signal.SIGSTOP)
            for partition in range(3):
                offsets(source.kafka, "t", ("", {KEY: "paid", CANCEL: "key"}), partition=partition)
            due_ms = now_ms() + 2_000
            for row in held(cluster, "t"):
                ctl(first, "schedule", "reschedule", "-t", "t", "-p", row["partition"], row["schedule_id"], due_ms)
            wait_until("the records are overdue", lambda: now_ms() > due_ms + 1_000, WAIT_S)
            worker.send_signal(signal.SIGCONT)
            wait_until("nothing is held", lambda: not held(cluster, "t"), WAIT_S, 0.2)
            assert sorted(record.value() for record in records(cluster, "t", 3)) == [b"now"] * 3 + [b"unpaid"] * 3
        finally:
            worker.kill()
            worker.wait()


@pytest.mark.cluster(cuttable=True)
def test_a_bulk_cancel_is_complete_or_fails_while_a_coordinator_moves(cluster: Cluster) -> None:
    create_topic(cluster.bootstrap, "t", 3)
    controller = cluster.controller()
    # A cut link to the controller would also stop heartbeats.
    partition = next(index for index in range(3) if cluster.leader("t", index) is not controller)
    leader = cluster.leader("t", partition)
    (coordinator,) = cluster.others(controller, leader)
    names = (f"writer-{number}" for number in itertools.count())

    def name_of_coordinator() -> str | None:
        found = probes.ask(leader, "FindCoordinator", 2, {"Key": (name := next(names)), "KeyType": 1})
        return name if found and found["NodeId"] == coordinator.number else None

    client = producer(cluster.bootstrap, **{"transactional.id": wait_until("the node coordinates an id", name_of_coordinator, WAIT_S)})
    client.init_transactions(WAIT_S)
    client.begin_transaction()
    client.produce("t", "v", partition=partition, headers={AFTER: "1h"})
    assert not client.flush(WAIT_S)
    # The marker cannot reach the leader before the coordinator is lost.
    cluster.cut((coordinator.number, leader.number, "control"))
    client.commit_transaction(WAIT_S)
    coordinator.kill()
    (result,) = wait_until("the cancel succeeds", lambda: leader.rows("schedule", "cancel", "-t", "t", "--all"), WAIT_S)
    assert result["cancelled"] == 1 and not held(cluster, "t")
