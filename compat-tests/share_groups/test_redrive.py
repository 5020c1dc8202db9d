"""Open and redriven dead letters, on three nodes."""

from __future__ import annotations

import pytest
from confluent_kafka import ShareConsumer

from harness.clients import header, producer
from harness.cluster import Cluster
from harness.waiting import WAIT_S, wait_until
from share_groups.steps import accept, answer, begin, in_sync, produce, trim
from share_groups.test_retries import FIRST, INVALID_RECORD_STATE, SETTINGS, alter, ctl, expect_letters, log_start, rpc, with_target
from share_groups.worker import ACCEPT, REJECT, RELEASE, Worker

pytestmark = pytest.mark.cluster(SETTINGS, cuttable=True)


def dlq(worker: Worker, command: str, *options: str) -> list[dict]:
    return ctl(worker, "dlq", command, f"dlq.{worker.name}", *options)


def states(worker: Worker) -> dict[str, str]:
    return {row["position"]: row["state"] for row in dlq(worker, "list")}


def restart(cluster: Cluster) -> None:
    for node in cluster.nodes:
        node.kill()
    cluster.start_all()
    in_sync(cluster)


def test_a_second_redrive_and_a_purge_neither_repeat_nor_lose_a_job(cluster: Cluster, name: str) -> None:
    worker = with_target(begin(cluster, name))
    answer(worker, FIRST, REJECT)
    expect_letters(worker, FIRST)
    assert dlq(worker, "redrive", "--all")[0]["redriven"] == 4
    restart(cluster)
    assert list(worker.take()) == FIRST
    worker.acknowledge(dict.fromkeys(FIRST, ACCEPT) | {2: REJECT})
    expect_letters(worker, [*FIRST, 2])
    assert dlq(worker, "redrive", "0:1")[0]["already_redriven"] == 1 and not worker.fetch()
    dlq(worker, "redrive", "0:1", "--again")
    accept(worker, [1])
    dlq(worker, "purge", "--redriven")
    assert states(worker) == {"0:4": "open"}


@pytest.mark.shares_cluster
def test_retention_stops_at_the_first_open_dead_letter_and_only_its_own_record_marks_it(cluster: Cluster, name: str) -> None:
    worker = with_target(begin(cluster, name), **{"retention.ms": "1", "segment.ms": "1"})
    accept(worker, FIRST)
    for count in 1, 2, 3:
        answer(worker, produce(worker, 1), REJECT)
        letter = expect_letters(worker, list(range(4, 4 + count)))[0]
    wrong = {"offset": 4, "leader_epoch": int(header(letter, "__dlq.errors.leader.epoch")), "dead_letter_offset": 1}
    results = rpc(worker, "RedriveRecords", topic=name, topic_id=header(letter, "__dlq.errors.topic.id"), dead_letter_topic=f"dlq.{name}", records=[wrong])
    assert results["results"] == ["REDRIVE_RESULT_REMOVED"]
    dlq(worker, "redrive", "0:0", "0:2")
    wait_until("retention runs", lambda: log_start(cluster, f"dlq.{name}") > 0, WAIT_S)
    assert states(worker) == {"0:1": "open", "0:2": "redriven"}


@pytest.mark.slow
@pytest.mark.parametrize("per_key", [0, 1])
def test_a_record_outlasts_its_source_and_its_dead_letters(cluster: Cluster, name: str, per_key: int) -> None:
    worker = alter(with_target(begin(cluster, name)), {"chronos.share.key.concurrency": per_key})
    accept(worker, FIRST)
    sender, value = producer(cluster.bootstrap), b"v" * 900_000
    sender.produce(name, value, "key", headers={"mine": "kept", "chronos-message-id": "id"})
    assert not sender.flush(WAIT_S)
    for turn in range(2):
        answer(worker, [4], RELEASE)
        answer(worker, [4], REJECT, 2)
        wait_until("the dead letter is written", lambda: worker.progress() == (5, 0), WAIT_S, 0.1)
        trim(worker, 5)
        assert dlq(worker, "redrive", "--all")[0]["redriven"] == 1
        dlq(worker, "purge", "--redriven")
        assert not states(worker)
        if not turn:
            restart(cluster)
    with ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": name, "check.crcs": True}) as consumer:
        consumer.subscribe([name])
        [record] = wait_until("the copy", lambda: list(consumer.poll(0.3)), WAIT_S)
    assert (record.offset(), record.key(), record.value()) == (4, b"key", value)
    assert [key for key, _ in record.headers()] == ["mine", "chronos-message-id", "chronos-applied"]


@pytest.mark.shares_cluster
def test_a_late_accept_of_a_dead_letter_is_refused_and_names_no_leader(cluster: Cluster, name: str) -> None:
    worker = with_target(begin(cluster, name))
    answer(worker, FIRST, REJECT)
    expect_letters(worker, FIRST)
    [result] = worker.send("ShareFetch", {0: ACCEPT})
    assert (result["AcknowledgeErrorCode"], result["CurrentLeader"]["LeaderId"]) == (INVALID_RECORD_STATE, -1)
