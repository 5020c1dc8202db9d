"""Makes a node a leader while it stops. On slow links, the last records that it would ack with acks=1 reach no other replica."""

from __future__ import annotations

import signal
import time
from typing import Any

import pytest
from confluent_kafka import KafkaError
from confluent_kafka.admin import NewTopic

from harness.clients import producer, read_all
from harness.cluster import Cluster, Speed
from harness.waiting import wait_until

# The node that stops has a replica of both. It leads the first, whose records are not committed, so that it needs seconds to stop.
# The next replica of the first topic lacks its last record, so the third must lead.
SLOW, TOPIC = "slow", "orders"
WAIT_S = 60


# On a busy machine, the delays of the links grow until the nodes miss heartbeats.
@pytest.mark.alone
# A leader waits for its records for half of the session timeout.
@pytest.mark.cluster(["cluster.session.timeout.ms=6000"], speed=Speed(round_trip_ms=100))
def test_a_node_that_is_elected_while_it_stops_loses_no_record(cluster: Cluster) -> None:
    controller = cluster.controller()
    stopping, behind = cluster.others(controller)
    replicas = {SLOW: [stopping.number, behind.number, controller.number], TOPIC: [controller.number, stopping.number]}
    for topic, nodes in replicas.items():
        cluster.admin.create_topics([NewTopic(topic, 1, replica_assignment=[nodes])])[topic].result(WAIT_S)
    acked: list[bytes] = []

    def answered(error: KafkaError | None, message: Any) -> None:
        if not error:
            acked.append(message.value())

    p = producer(cluster.bootstrap, **{"enable.idempotence": False, "acks": "1", "linger.ms": 0})

    def send(topic: str) -> None:
        p.produce(topic, str(time.monotonic_ns()), on_delivery=answered)
        p.poll(0.005)

    for topic in replicas:
        send(topic)
    assert p.flush(WAIT_S) == 0
    cluster.cut((behind.number, stopping.number, "replication"))
    send(SLOW)
    assert p.flush(WAIT_S) == 0 and stopping.process
    stopping.process.send_signal(signal.SIGTERM)
    wait_until("the node begins to stop", lambda: stopping.log_since(0, "stopping"), WAIT_S)
    controller.ctl("cluster", "move", f"{TOPIC}-0", "--to", f"{stopping.number},{controller.number}", "--fewer-replicas")
    deadline = time.monotonic() + WAIT_S
    while stopping.running():
        assert time.monotonic() < deadline, "the node does not stop"
        send(TOPIC)
    cluster.heal()
    assert p.flush(WAIT_S) == 0

    def lost() -> set[bytes]:
        read = (read_all(cluster.bootstrap, topic, seconds=WAIT_S) for topic in replicas)
        return set(acked) - {message.value() for messages in read for message in messages.values()}

    wait_until(f"all {len(acked)} acked records can be read", lambda: not lost(), WAIT_S / 2, 0.5)
