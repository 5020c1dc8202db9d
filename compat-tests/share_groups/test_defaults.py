"""With its defaults, a work queue loses no job: not to an outage, a late start or retention."""

from __future__ import annotations

from pathlib import Path

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer

from backups.steps import SMALL, ctl
from harness.clients import create_topic, producer, send_all
from harness.node import Node
from harness.waiting import WAIT_S, wait_until

from .test_subscriptions import running

pytestmark = pytest.mark.node([*SMALL, "log.retention.check.interval.ms=50"])


def problem(node: Node, reason: str) -> str:
    """Returns the output of the health check if it has the reason."""
    output = node.ctl("-o", "json", "cluster", "health").stdout
    return output if reason in output else ""


def test_a_new_group_finishes_or_keeps_each_committed_job(node: Node, scratch: Path) -> None:
    create_topic(node.kafka, "jobs")
    aborting = producer(node.kafka, **{"transactional.id": "shop"})
    aborting.init_transactions(WAIT_S)
    aborting.begin_transaction()
    aborting.produce("jobs", "aborted")
    assert not aborting.flush(WAIT_S)
    aborting.abort_transaction(WAIT_S)
    send_all(node.kafka, "jobs", ["a", "b", "bad"])
    script = f'job=$(cat); [ -e {scratch}/up ] || exit 1; [ "$job" = bad ] && exit 65; echo "$job"'
    with running(node, "work", "jobs", "-g", "g", "--", "sh", "-c", script) as worker:
        wait_until("the jobs back off", lambda: len(node.rows("group", "records", "g", "--state", "waiting")) == 3, WAIT_S)
        (scratch / "up").touch()
        wait_until("no job is left", lambda: [row["lag"] for row in node.rows("group", "describe", "g")] == [0], WAIT_S)
        assert sorted(worker.lines()) == ["a", "b"]
    assert len(ctl(node, "dlq", "list", "dlq.g")) == 1

    assert "group setup renamed --from" in node.ctl("work", "jobs", "-g", "renamed", "--", "true").stderr
    wait_until("the group is deleted", lambda: not node.ctl("group", "delete", "g").returncode, WAIT_S, 0.1)
    assert "group setup g --from" in node.ctl("work", "jobs", "-g", "g", "--", "true").stderr
    ctl(node, "group", "setup", "g", "--from", "earliest")
    assert node.ctl("work", "jobs", "-g", "g", "--count", "1", "--", "cat").stdout == "a"


def test_retention_keeps_jobs_until_an_operator_discards_them(node: Node) -> None:
    create_topic(node.kafka, "jobs")
    ctl(node, "group", "setup", "g", "--topic", "jobs")
    send_all(node.kafka, "jobs", ["old"])
    ctl(node, "topic", "alter", "jobs", "-c", "retention.ms=1")
    assert "chronosctl group delete g" in wait_until("the group is named", lambda: problem(node, "RETENTION_HELD_BACK"), WAIT_S, 0.1)
    assert "discarded records that the share group g has not finished" in node.ctl("topic", "trim", "jobs", "-p", "0").stderr
    wait_until("the report ends", lambda: not problem(node, "RETENTION_HELD_BACK"), WAIT_S, 0.1)


def test_a_group_of_kafka_clients_has_kafkas_defaults_and_its_losses_are_reported(node: Node) -> None:
    create_topic(node.kafka, "jobs")
    with ShareConsumer({"bootstrap.servers": node.kafka, "group.id": "g", "share.acknowledgement.mode": "explicit"}) as worker:
        worker.subscribe(["jobs"])

        def reject_one() -> bool:
            send_all(node.kafka, "jobs", ["job"])
            records = worker.poll(0.1)
            for record in records:
                worker.acknowledge(record, AcknowledgeType.REJECT)
            return bool(records)

        wait_until("a job is rejected", reject_one, WAIT_S)
        worker.commit_sync()
    assert "chronosctl group setup g" in wait_until("the loss is reported", lambda: problem(node, "RECORDS_GIVEN_UP"), WAIT_S, 0.1)
    ctl(node, "group", "setup", "g", "--dead-letter-topic", "dlq.g")
    assert not problem(node, "RECORDS_GIVEN_UP")
