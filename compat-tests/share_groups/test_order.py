"""Order by key, pauses and added partitions, on three nodes."""

from __future__ import annotations

import json

import pytest
from confluent_kafka import KafkaError

from harness.clients import create_topic, producer, send_all
from harness.cluster import Cluster
from harness.probes import health
from harness.waiting import WAIT_S, wait_until
from share_groups.steps import STATE, accept, answer, begin, in_sync, produce, trim
from share_groups.test_retries import FIRST, HOUR_MS, SETTINGS, alter, create, ctl, expect_letters, failures, log_start, try_alter, with_target
from share_groups.worker import ACCEPT, GROUP, REJECT, RELEASE, Refused, Worker, backoff

PER_KEY = "chronos.share.key.concurrency"

pytestmark = pytest.mark.cluster(SETTINGS, cuttable=True)


def ordered(cluster: Cluster, name: str, keys: str | list[str], limit: int = 1) -> Worker:
    """Returns a member whose unfinished records have these keys, from offset 4 on."""
    worker = alter(with_target(begin(cluster, name)), {PER_KEY: limit})
    accept(worker, FIRST)
    sender = producer(cluster.bootstrap, **{"compression.type": "zstd", "queue.buffering.max.messages": 0})
    for key in keys:
        sender.produce(name, "v", key)
    assert not sender.flush(WAIT_S)
    return worker


@pytest.mark.shares_cluster
def test_each_end_of_a_record_frees_its_key_once(cluster: Cluster, name: str) -> None:
    worker = alter(ordered(cluster, name, ["k" * 900_000] * 6), {"share.delivery.count.limit": 2})
    answer(worker, [4], REJECT)
    for count in 1, 2:
        assert worker.take() == {5: count}
        worker.disconnect()
    assert worker.take() == {6: 1}
    wait_until("the dead letters are written", lambda: worker.progress() == (6, 4), WAIT_S)
    ctl(worker, "dlq", "redrive", f"dlq.{name}", "0:0")
    assert not worker.fetch()
    worker.acknowledge({6: ACCEPT})
    accept(worker, [4])
    trim(worker, 8)
    assert worker.take() == {8: 1} and not worker.fetch()
    worker.acknowledge({8: ACCEPT})
    accept(worker, [9])
    expect_letters(worker, [4, 5, 7])


@pytest.mark.shares_cluster
def test_the_limit_can_change_and_a_pause_hands_out_nothing(cluster: Cluster, name: str) -> None:
    worker = ordered(cluster, name, "aaaaaa", 2)
    assert {try_alter(cluster.leader(name).kafka, GROUP, name, {PER_KEY: wrong}) for wrong in ("one", -1, 1001, 1.5)} == {KafkaError.INVALID_CONFIG}
    answer(worker, [4, 5], RELEASE)
    assert alter(worker, {PER_KEY: 1}).take() == {4: 2}
    ctl(worker, "group", "pause", name)
    alter(worker, {PER_KEY: 0}).acknowledge({4: ACCEPT})
    assert not worker.fetch()
    ctl(worker, "group", "resume", name)
    assert alter(worker, {"chronos.share.fetch.max.records": 3}).take() == {5: 2, 6: 1, 7: 1}


@pytest.mark.slow
def test_an_accept_that_is_not_committed_frees_no_key(cluster: Cluster, name: str) -> None:
    worker, other = ordered(cluster, name, "aa"), Worker(cluster, name).join()
    assert worker.take() == {4: 1} and not other.fetch()
    leader = cluster.leader(name)
    cluster.cut((leader.number, cluster.leader(STATE).number, "share_groups"))
    with pytest.raises(Refused):
        worker.acknowledge({4: ACCEPT})
    assert not other.try_fetch()
    leader.kill()
    cluster.heal()
    accept(other, [4])
    accept(other, [5])


@pytest.mark.slow
def test_a_key_that_fills_the_partition_is_named_and_stays_blocked_after_a_failover(cluster: Cluster, name: str) -> None:
    worker = alter(ordered(cluster, name, "a" * 50_000 + "b" + "a" * 60_000 + "c"), backoff(HOUR_MS))
    assert worker.take(1) == {4: 1}
    worker.acknowledge({4: RELEASE})
    accept(worker, [50_004])
    wait_until("health names the key", lambda: not worker.fetch() and any('the key "a"' in problem["message"] for problem in health(cluster.nodes[0])[1]), WAIT_S, 0.2)
    assert not worker.fetch() and int(failures(worker)["waitingRecords"]) == 100_000
    cluster.leader(name).kill()
    cluster.start_all()
    in_sync(cluster)
    accept(alter(worker, {"chronos.share.parked.max": 200_000}), [110_005])
    ctl(worker, "group", "retry", name, name, "0:4")
    answer(worker, [4], ACCEPT, 2)
    accept(worker, [5])
    wait_until("the problem is gone", lambda: not failures(worker).get("problem"), WAIT_S, 0.2)


@pytest.mark.shares_cluster
def test_a_group_without_members_has_an_added_partition_from_its_first_record(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name, 1, {"retention.ms": "1"})
    in_sync(cluster, name)
    worker = Worker(cluster, name, partition=1)
    ctl(worker, "group", "setup", name, "--topic", name, "--from", "latest", "--backoff", "1s")
    ctl(worker, "rpc", "TopicService/AddPartitions", json.dumps({"topic": name, "partition_count": 2}))
    wait_until("the group has both partitions", lambda: len(ctl(worker, "group", "describe", name)) == 2, WAIT_S, 0.2)
    for partition in 0, 1:
        assert send_all(cluster.bootstrap, name, ["v"], partition, WAIT_S) == [0]
    unread = Worker(cluster, f"{name}.unread")
    create(cluster, unread.name, [cluster.leader(name, 1)], {"retention.ms": "1"})
    for _ in range(2):
        [offset] = produce(unread, 1)
        wait_until("retention runs", lambda: log_start(cluster, unread.name) > offset, WAIT_S)
    ctl(worker, "group", "setup", name, "--topic", name)
    assert [row["lag"] for row in ctl(worker, "group", "describe", name)] == [1, 1]
    age = f'chronos_share_oldest_unfinished_age_seconds{{group="{name}"}}'
    assert wait_until("the age is reported", lambda: cluster.leader(STATE).metric(age), WAIT_S, 0.5) < 2 * WAIT_S
    accept(worker.join(), [0])


@pytest.mark.shares_cluster
def test_a_fetch_does_not_wait_for_the_answer_of_its_own_member(cluster: Cluster, name: str) -> None:
    worker = ordered(cluster, name, "aa")
    assert worker.take() == {4: 1} and not worker.fetch(wait_ms=HOUR_MS)
