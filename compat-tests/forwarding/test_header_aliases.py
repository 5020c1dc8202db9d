"""Forwards records whose due time is in the header of another scheduler. A second node is the target."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness.clients import create_topic, read_all, send_all
from harness.environment import chronosctl
from harness.node import Node
from harness.processes import Process
from harness.waiting import wait_until

TOPIC = "orders"


@pytest.mark.node(["schedule.header.aliases=x-at:ms"])
def test_a_record_that_arrives_overdue_is_forwarded(node: Node, scratch: Path) -> None:
    create_topic(node.kafka, TOPIC)
    assert send_all(node.kafka, TOPIC, ["ordinary"], headers=[("x-other", b"1")]) == [0]
    assert send_all(node.kafka, TOPIC, ["overdue"], headers=[("x-at", b"1")]) == [1]
    with Node(scratch / "target", scratch / "target.log") as target:

        def forwarded(topic: str) -> list[bytes]:
            found = read_all(target.kafka, topic, **{"isolation.level": "read_committed"})
            return [message.value() for message in found.values()]

        for topic in (f"job.{TOPIC}", f"run.{TOPIC}"):
            create_topic(target.kafka, topic)
        started = node.ctl("forward", "start", TOPIC, "--to", target.kafka, "--prefix", "job.")
        assert started.returncode == 0, started.stderr
        assert wait_until("the job has forwarded a record", lambda: forwarded(f"job.{TOPIC}")) == [b"overdue"]

        command = [chronosctl(), "--bootstrap", node.kafka, "forward", "run", TOPIC, "--job", "own", "--to", target.kafka, "--prefix", "run."]
        worker = Process("worker", command, scratch / "worker.log")
        worker.start()
        try:
            assert wait_until("the worker has forwarded a record", lambda: forwarded(f"run.{TOPIC}")) == [b"overdue"]
        finally:
            worker.kill()
