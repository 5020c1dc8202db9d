"""Replays a topic at once after its leader was killed. On slow links, the next leader learns late which records are committed."""

from __future__ import annotations

import pytest
from confluent_kafka.admin import NewTopic

from harness.clients import send_all
from harness.cluster import Cluster, Speed
from harness.waiting import wait_until

TOPIC = "orders"
RECORDS = 100
WAIT_S = 60


# On a busy machine, the delays of the links grow until the nodes miss heartbeats.
@pytest.mark.alone
@pytest.mark.cluster(speed=Speed(round_trip_ms=100))
def test_a_replay_on_a_new_leader_has_all_acked_records(cluster: Cluster) -> None:
    cluster.admin.create_topics([NewTopic(TOPIC, 1, replica_assignment=[[1, 2, 3]])])[TOPIC].result(WAIT_S)
    cluster.in_sync()
    leader = cluster.leader(TOPIC)
    offsets = send_all(cluster.bootstrap, TOPIC, ["a"] * RECORDS, timeout_s=WAIT_S, **{"linger.ms": 200})
    leader.kill()
    assert offsets == list(range(RECORDS)), offsets

    def replayed() -> list[str] | None:
        done = cluster.others(leader)[0].ctl("replay", "stream", TOPIC, "-o", "json")
        return [done.stdout] if done.returncode == 0 else None

    count = len(wait_until("a replay succeeds", replayed, WAIT_S)[0].splitlines())
    assert count == RECORDS, f"the replay has {count} of {RECORDS} records"
