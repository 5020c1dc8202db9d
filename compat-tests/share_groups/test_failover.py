"""Share groups on three nodes, with failovers and with the other features."""

from __future__ import annotations

import contextlib
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer

from harness.clients import producer
from harness.cluster import Cluster
from harness.waiting import WAIT_S, wait_until
from share_groups.steps import SETTINGS, STATE, accept, begin, produce, trim
from share_groups.worker import ACCEPT, RELEASE, Refused, Worker

pytestmark = pytest.mark.cluster(SETTINGS, cuttable=True)


def test_kills_keep_accepts_and_counts_and_forget_unfinished_tries(cluster: Cluster, name: str) -> None:
    worker = begin(cluster, name)
    worker.take()
    worker.acknowledge({0: RELEASE, 1: ACCEPT, 3: ACCEPT})
    for victims in [cluster.leader(name)], cluster.nodes:
        for node in victims:
            node.kill()
        for node in victims:
            node.launch()
        for node in victims:
            node.wait_ready()
        assert worker.take() == {0: 2, 2: 1}


def test_a_leader_that_stops_or_is_drained_waits_for_acknowledgements(cluster: Cluster, name: str) -> None:
    worker = begin(cluster, name)
    produce(worker, 5000)

    def work_during(change: Callable[[], object]) -> None:
        """Has a record at all times, until the leader hands out no more."""
        held = worker.take(1)
        with ThreadPoolExecutor() as pool:
            changed = pool.submit(change)
            while held:
                done, held = held, worker.fetch(1, wait_ms=0)
                worker.acknowledge(dict.fromkeys(done, ACCEPT))
            changed.result()

    old = cluster.leader(name)
    work_during(lambda: old.ctl("cluster", "drain", str(old.number)).check_returncode())
    old.ctl("cluster", "drain", str(old.number), "--undo").check_returncode()
    wait_until("the first leader is back", lambda: cluster.leader(name) is old, WAIT_S)
    work_during(old.stop)
    old.start()


def test_locks_survive_a_shard_that_hangs(cluster: Cluster, name: str) -> None:
    worker, shard = begin(cluster, name), cluster.leader(STATE)
    # Without its controller, the cluster may change more leaders.
    while cluster.controller() is shard:
        shard.stop()
        shard.start()
        name += "_"
        worker, shard = begin(cluster, name), cluster.leader(STATE)
    offsets = worker.take()
    shard.freeze()
    worker.acknowledge(dict.fromkeys(offsets, ACCEPT))
    shard.thaw()
    wait_until("no lag", lambda: worker.progress() == (4, 0), WAIT_S)


def test_a_leader_that_is_cut_off_hands_out_nothing(cluster: Cluster, name: str) -> None:
    worker, old = begin(cluster, name), cluster.leader(name)
    assert worker.take(1) == {0: 1}
    cluster.isolate(old)
    assert not worker.try_fetch()
    cluster.new_leader(name, 0, old)
    accept(worker, [0, 1, 2, 3])
    cluster.heal()


def test_a_lock_begins_when_a_late_follower_has_confirmed_the_fetch(cluster: Cluster, name: str) -> None:
    worker, other = begin(cluster, name).configure(record_lock_duration_ms=6000), Worker(cluster, name).join()
    accept(worker, [0, 1, 2, 3])
    produce(worker, 1)
    leader = cluster.leader(name)
    cluster.cut(*((node.number, leader.number, "replication") for node in cluster.others(leader)))
    healed_at = time.monotonic() + 2
    threading.Timer(2, cluster.heal).start()
    [(offset, count)] = worker.take().items()
    assert other.take() == {offset: count + 1}
    assert time.monotonic() >= healed_at + 6


def test_a_fetch_that_no_follower_confirms_is_no_try(cluster: Cluster, name: str) -> None:
    worker, leader = begin(cluster, name, **{"min.insync.replicas": "2"}).configure(record_lock_duration_ms=4000), cluster.leader(name)
    accept(worker, [0, 1, 2, 3])
    produce(worker, 1)
    cluster.cut(*((node.number, leader.number, "replication") for node in cluster.others(leader)))
    assert not worker.try_fetch()
    cluster.heal()
    accept(worker, [4])


def test_the_next_leader_knows_where_the_latest_was(cluster: Cluster, name: str) -> None:
    worker, old = begin(cluster, name).configure(auto_offset_reset="latest"), cluster.leader(name)
    produce(worker, 1)
    wait_until("the start is stored", lambda: not worker.fetch() and worker.progress() == (5, 0), WAIT_S)
    old.kill()
    accept(worker, produce(worker, 2))
    old.start()


def test_new_records_at_accepted_offsets_arrive_after_an_unclean_election(cluster: Cluster, name: str) -> None:
    worker = begin(cluster, name, **{"unclean.leader.election.enable": "true"})
    old = cluster.leader(name)
    [behind] = cluster.others(old, cluster.leader(STATE))
    behind.stop()
    accept(worker, [0, 1, 2, 3, *produce(worker, 2)])
    old.kill()
    behind.start()
    assert produce(worker, 3) == [4, 5, 6]
    accept(worker, [4, 5, 6])
    old.start()


@pytest.mark.shares_cluster
def test_expired_locks_and_crashes_count_as_tries(cluster: Cluster, name: str) -> None:
    worker = begin(cluster, name)
    assert worker.take(1) == {0: 1}
    other = Worker(cluster, name).join()
    accept(other, [1, 2, 3])
    other.configure(record_lock_duration_ms=1000, delivery_count_limit=3)
    worker.disconnect()
    assert other.take() == {0: 2}
    assert worker.take() == {0: 3}
    wait_until("the record is given up", lambda: worker.progress() == (4, 0), WAIT_S)


@pytest.mark.shares_cluster
def test_held_and_aborted_records_and_duplicates_are_no_lag(cluster: Cluster, name: str) -> None:
    worker = begin(cluster, name, **{"chronos.dedup.window.ms": "600000"}).configure(isolation_level="read_committed", partition_max_record_locks=100)
    produce(worker, 500, deliver_after="1h")
    accept(worker, [0, 1, 2, 3, produce(worker, 3, message_id="same")[0]])
    produce(worker, 1, deliver_after="1s")
    [delivered] = worker.take()
    worker.acknowledge({delivered: ACCEPT})
    p = producer(cluster.bootstrap, **{"transactional.id": name})
    p.init_transactions(WAIT_S)
    p.begin_transaction()
    p.produce(name, "aborted")
    p.flush(WAIT_S)
    assert not worker.fetch()
    p.abort_transaction(WAIT_S)
    wait_until("no lag", lambda: not worker.fetch() and worker.progress() == (delivered + 3, 0), WAIT_S)


@pytest.mark.shares_cluster
def test_a_reset_reaches_the_leader_and_deleted_records_are_skipped(cluster: Cluster, name: str) -> None:
    worker = begin(cluster, name)
    accept(worker, [0, 1, 2, 3])
    trim(worker.reset(1), 2)
    accept(worker, [2, 3])


@pytest.mark.shares_cluster
def test_a_topic_that_is_created_again_begins_anew(cluster: Cluster, name: str) -> None:
    worker = begin(cluster, name)
    accept(worker, [0, 1, 2, 3])
    cluster.delete_topic(name)
    wait_until("the progress is gone", lambda: not worker.progress(), WAIT_S)
    with contextlib.suppress(Refused):
        assert not worker.fetch()
    accept(begin(cluster, name), [0, 1, 2, 3])


@pytest.mark.shares_cluster
def test_librdkafka_accepts_releases_and_rejects(cluster: Cluster, name: str) -> None:
    worker = begin(cluster, name)
    acks = [AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.REJECT, AcknowledgeType.ACCEPT]
    seen = defaultdict(list)
    with ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": name, "share.acknowledgement.mode": "explicit"}) as consumer:
        def is_done() -> bool:
            for message in consumer.poll(0.3):
                seen[message.offset()].append(message.delivery_count())
                consumer.acknowledge(message, acks[message.offset() or 0])
            assert not any(consumer.commit_sync().values())
            return worker.progress() == (4, 0)
        consumer.subscribe([name])
        wait_until("all records are finished", is_done, WAIT_S)
    assert seen == {0: [1], 1: [1, 2, 3, 4, 5], 2: [1], 3: [1]}, seen
