"""`chronosctl work` on one node: restarts, deadlines and transactions."""

from __future__ import annotations

from pathlib import Path

import pytest

from backups.steps import SMALL, ctl
from harness.clients import create_topic, header, producer, read_all
from harness.node import Node
from harness.waiting import WAIT_S, now_ms, wait_until

from .test_subscriptions import running

pytestmark = pytest.mark.node(SMALL)
AFTER, AT, BY = (f"chronos-deliver-{name}" for name in ("after", "at", "by"))


def test_a_command_that_outlasts_a_restart_gets_the_new_lock(node: Node, scratch: Path) -> None:
    create_topic(node.kafka, "jobs")
    ctl(node, "group", "setup", "g", "--topic", "jobs", "--per-key", "1")
    ctl(node, "produce", "jobs", "--key", "k", "--value", "v")
    script = f"echo begin; until [ -e {scratch}/done ]; do sleep 0.05; done; echo end"
    with running(node, "work", "jobs", "-g", "g", "--jobs", "2", "--", "sh", "-c", script) as worker:
        wait_until("the command runs", worker.lines, WAIT_S)
        assert node.stop() == 0
        node.start()
        wait_until("the record comes again", lambda: node.rows("group", "records", "g", "--state", "running"), WAIT_S, 0.1)
        while "gets the new lock" not in worker.process.stderr.readline():
            assert worker.lines() == ["begin"]
        (scratch / "done").touch()
        wait_until("the record is accepted", lambda: [row["lag"] for row in node.rows("group", "describe", "g")] == [0], WAIT_S, 0.1)
        assert worker.lines() == ["begin", "end"]


def test_a_worker_sees_deadlines_and_skips_expired_and_aborted_jobs(node: Node) -> None:
    create_topic(node.kafka, "jobs")
    ctl(node, "group", "setup", "g", "--topic", "jobs", "--read-committed")
    aborting = producer(node.kafka, **{"transactional.id": "shop"})
    aborting.init_transactions(WAIT_S)
    aborting.begin_transaction()
    aborting.produce("jobs", "aborted")
    assert not aborting.flush(WAIT_S)
    aborting.abort_transaction(WAIT_S)
    client, soon, later = producer(node.kafka), now_ms() + 2_000, now_ms() + 3_600_000
    for kind, time in ("held", {AFTER: "1"}), ("overdue", {AT: str(now_ms() - 1_000)}), ("plain", {}):
        client.produce("jobs", f"expired {kind}", headers={**time, BY: str(soon)})
        client.produce("jobs", kind, headers={**time, BY: str(later)})
    assert not client.flush(WAIT_S)
    wait_until("the deadline has passed", lambda: now_ms() > soon, WAIT_S)
    [expired] = [record for record in read_all(node.kafka, "jobs").values() if record.value() == b"expired held"]
    assert header(expired, "__deadline") == str(soon)
    client.produce("jobs", "copy", headers=expired.headers())
    client.produce("jobs", "held copy", headers=[*expired.headers(), (AFTER, "1")])
    assert not client.flush(WAIT_S)
    with running(node, "work", "jobs", "-g", "g", "--count", "8", "--skip-expired", "--", "sh", "-c", 'echo "$(cat):$RECORD_DEADLINE"') as worker:
        code, errors = worker.end()
        assert code == 0 and errors.count("its deadline has passed") == 3
        assert sorted(worker.lines()) == ["copy:", "held copy:", f"held:{later}", f"overdue:{later}", f"plain:{later}"]
