"""Members that close without answering their records, on three nodes."""

from __future__ import annotations

import uuid

import pytest

from harness.clients import create_topic, send_all
from harness.cluster import Cluster
from harness.waiting import WAIT_S
from share_groups.steps import in_sync, produce
from share_groups.test_retries import HOUR_MS, SETTINGS, ctl
from share_groups.worker import ACCEPT, RELEASE, Worker

# A claim lasts a second, and a node must respond to it in half of that.
pytestmark = [pytest.mark.cluster(SETTINGS), pytest.mark.alone]
SLOW_JOB_S = 4


def restart(*sessions: Worker) -> None:
    """Closes the sessions of a member, and makes them those of a new one."""
    member = str(uuid.uuid4())
    for session in sessions:
        session.close()
        session.id = member


@pytest.fixture
def member(cluster: Cluster, name: str) -> tuple[Worker, Worker]:
    """Returns the sessions of one member on two nodes. Two members have closed with the only record of the second."""
    create_topic(cluster.bootstrap, name, 2)
    in_sync(cluster, name)
    near, far = (Worker(cluster, name, partition=partition) for partition in (0, 1))
    ctl(near, "group", "setup", name, "--topic", name, "--tries", "9")
    assert cluster.leader(name, 0) != cluster.leader(name, 1)
    far.topic_id = near.join().topic_id
    send_all(cluster.bootstrap, name, ["v"], 1, WAIT_S)
    for _ in range(2):
        assert far.take() == {0: 1}
        restart(near, far)
    return near, far


def test_a_new_member_begins_with_the_suspect_and_what_it_fetches_ahead_loses_no_try(member: tuple[Worker, Worker]) -> None:
    near, far = member
    produce(near, 1)
    for count in 1, 2:
        assert not near.fetch()
        assert (far.take(), near.take()) == ({0: count}, {0: 1})
        restart(near, far)
    # Both are suspects now. The one with more closes goes first, and the other waits for its answer.
    assert not near.fetch() and far.take() == {0: 3} and not near.fetch(wait_ms=1500)
    far.acknowledge({0: ACCEPT})
    assert near.take() == {0: 1}


def test_a_busy_member_gets_nothing_more_until_it_has_the_suspect(member: tuple[Worker, Worker]) -> None:
    near, far = member
    produce(near, 2)
    assert near.take(1) == {0: 1}
    assert not far.fetch() and not near.fetch(wait_ms=100)
    near.acknowledge({0: ACCEPT})
    assert far.take() == {0: 1}
    far.send("ShareAcknowledge", {0: RELEASE}, ShareSessionEpoch=-1)
    far.disconnect()
    assert far.take() == {0: 2} and not far.fetch(wait_ms=HOUR_MS)


@pytest.mark.parametrize("step", ["works", "has answered", "has closed", "is disconnected"])
def test_a_member_that_ends_after_one_job_costs_the_suspect_no_try(member: tuple[Worker, Worker], step: str) -> None:
    near, far = member
    produce(near, 1)
    assert near.take() == {0: 1}
    if step != "works":
        near.send("ShareAcknowledge", {0: ACCEPT}, ShareSessionEpoch=-1 if step == "has closed" else near.epoch)
    if step in ("has closed", "is disconnected"):
        near.disconnect()
    assert not far.fetch(wait_ms=1200)
    restart(near, far)
    assert far.take() == {0: 1}


def test_a_member_is_busy_with_a_record_of_a_partition_that_it_has_lost(member: tuple[Worker, Worker]) -> None:
    near, far = member
    produce(near, 1)
    assert near.take() == {0: 1}
    near.send("ShareFetch", {}, Topics=[], ForgottenTopicsData=[{"TopicId": near.topic_id, "Partitions": [0]}])
    assert not far.fetch(wait_ms=SLOW_JOB_S * 1000)
