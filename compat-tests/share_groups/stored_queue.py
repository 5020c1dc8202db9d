"""A work queue with the stored states of level 3, for the tests of damaged files and of fixtures."""

from __future__ import annotations

import contextlib

from harness.clients import CONNECT_AT_ONCE, producer
from harness.cluster import Cluster
from harness.commands import rows
from harness.node import Node
from harness.waiting import WAIT_S, wait_until
from share_groups.steps import accept, answer
from share_groups.worker import ACCEPT, REJECT, RELEASE, Worker

# The group has the name of its topic.
NAME, DEAD_LETTERS = "jobs", "dlq.jobs"
# The states of the dead letters, and the positions and states of the unfinished records.
STATES = ["redriven", "redriven", "open"], [("0:1", "ready"), ("0:3", "blocked")]


def write(cluster: Cluster) -> None:
    """Leaves offset 1 redriven and unfinished. The topic has lost it, so it is stored as a copy. It blocks offset 3, which has its key."""
    rows(cluster, "topic", "create", NAME, "-p", 1)
    rows(cluster, "group", "setup", NAME, "--from", "earliest", "--per-key", 1, "--dead-letter-topic", DEAD_LETTERS)
    sender, worker = producer(cluster.bootstrap, **CONNECT_AT_ONCE), Worker(cluster, NAME).join()

    def send(**values: str) -> None:
        for key, value in values.items():
            sender.produce(NAME, value, key, headers={"mine": "kept"})
        assert not sender.flush(WAIT_S)

    send(a="finished", b="copied", c="open")
    answer(worker, [0, 1, 2], REJECT)
    wait_until("the dead letters are written", lambda: worker.progress() == (3, 0), WAIT_S)
    rows(cluster, "topic", "trim", NAME, "-p", 0, "--before", 3)
    rows(cluster, "dlq", "redrive", DEAD_LETTERS, "0:0", "0:1")
    assert [worker.take(1), worker.take(1)] == [{0: 1}, {1: 1}]
    send(b="blocked", d="passed")
    accept(worker, [4])
    worker.acknowledge({0: ACCEPT, 1: RELEASE})
    worker.heartbeat(-1)
    worker.disconnect()


def wrong(node: Node) -> dict[str, str]:
    """Returns what is wrong with the queue, by its name. A new leader first has to read the keys."""

    def states() -> tuple[list[str], list[tuple[str, str]]]:
        return [row["state"] for row in node.rows("dlq", "list", DEAD_LETTERS)], [(row["position"], row["state"]) for row in node.rows("group", "records", NAME)]

    with contextlib.suppress(TimeoutError):
        wait_until("the queue is loaded", lambda: states() == STATES, WAIT_S, 0.1)
        return {}
    return {NAME: f"its dead letters and records are {states()}"}


def finish(node: Node) -> None:
    """Purges the dead letter of the copy. Expects the copy in its second try, and then the blocked record."""
    purged = node.ctl("dlq", "purge", DEAD_LETTERS, "--redriven")
    assert not purged.returncode, purged.stderr
    script = 'echo "$RECORD_OFFSET $RECORD_TRY $RECORD_KEY $RECORD_HEADER_MINE $(cat)"'
    done = node.ctl("work", NAME, "--group", NAME, "--jobs", "2", "--count", "2", "--", "sh", "-c", script)
    assert done.stdout.splitlines() == ["1 2 b kept copied", "3 1 b kept blocked"], done.stderr
    assert [row["lag"] for row in node.rows("group", "describe", NAME)] == [0]
