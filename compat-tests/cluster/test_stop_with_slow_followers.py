"""A planned stop waits for followers that are still copying, so that records with acks=1 are not lost."""

from __future__ import annotations

import os

import pytest

from harness.clients import create_topic, send_all
from harness.cluster import Cluster, Speed
from harness.commands import records
from harness.waiting import WAIT_S

COUNT = 300


@pytest.mark.slow
@pytest.mark.cluster(speed=Speed(mbit=40))
def test_a_stop_waits_while_followers_copy(cluster: Cluster) -> None:
    create_topic(cluster.bootstrap, "t")
    leader = cluster.leader("t")
    # The followers need six seconds for these bytes.
    offsets = send_all(leader.kafka, "t", [os.urandom(50_000) for _ in range(COUNT)], timeout_s=WAIT_S, **{"enable.idempotence": False, "acks": "1"})
    assert offsets == list(range(COUNT))
    assert leader.stop(WAIT_S) == 0
    cluster.new_leader("t", 0, leader)
    assert len(records(cluster, "t")) == COUNT
