"""Moves the leaders of two partitions around while producers without idempotence write to them, with acks=1 and with acks=all."""

from __future__ import annotations

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import pytest
from confluent_kafka.admin import NewTopic

from harness.clients import producer, read_all
from harness.cluster import Cluster, Speed
from harness.waiting import wait_until

# The `acks` of each topic's producer.
TOPICS = {"leader": "1", "all": "all"}
WAIT_S = 60


def load(bootstrap: str, topic: str, acked: list[bytes], done: threading.Event) -> None:
    """Produces numbers until `done` is set, and notes those that are acked."""
    p = producer(bootstrap, **{"enable.idempotence": False, "acks": TOPICS[topic]})
    for number in count():
        p.produce(topic, str(number), on_delivery=lambda error, message: error or acked.append(message.value()))
        p.poll(0)
        if done.wait(0.003):
            break
    assert p.flush(WAIT_S) == 0


# On a busy machine, the delays of the links grow until the nodes miss heartbeats.
@pytest.mark.alone
@pytest.mark.cluster(["cluster.session.timeout.ms=6000"], speed=Speed(round_trip_ms=20))
def test_a_move_of_the_leader_loses_and_doubles_no_record(cluster: Cluster) -> None:
    for topic in TOPICS:
        cluster.admin.create_topics([NewTopic(topic, 1, replica_assignment=[[1, 2, 3]])])[topic].result(WAIT_S)
    acked: dict[str, list[bytes]] = {topic: [] for topic in TOPICS}
    done = threading.Event()

    def move(topic: str, to: str) -> None:
        before = len(acked[topic])
        wait_until("the leader acks records", lambda: len(acked[topic]) > before + 50, WAIT_S)
        moved = cluster.nodes[0].ctl("cluster", "move", f"{topic}-0", "--to", to)
        assert moved.returncode == 0, moved.stderr

    with ThreadPoolExecutor() as pool:
        loads = [pool.submit(load, cluster.bootstrap, topic, acked[topic], done) for topic in TOPICS]
        try:
            for to in ("2,3,1", "3,1,2", "1,2,3"):
                for topic in TOPICS:
                    move(topic, to)
        finally:
            done.set()
        for ended in loads:
            ended.result()

    def has_each_once() -> bool:
        read = {topic: read_all(cluster.bootstrap, topic, seconds=WAIT_S).values() for topic in TOPICS}
        return all(Counter(message.value() for message in read[topic]) == Counter(acked[topic]) for topic in TOPICS)

    wait_until("each acked record can be read once", has_each_once, WAIT_S / 4, 0.5)
