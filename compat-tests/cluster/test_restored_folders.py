"""Copies of data folders are restored while producers keep running."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable

import pytest
from confluent_kafka import Producer

from harness.clients import CONNECT_AT_ONCE, create_topic, producer, read_all
from harness.cluster import Cluster
from harness.node import Node
from harness.waiting import WAIT_S


def send(client: Producer, topic: str) -> None:
    errors = []
    client.produce(topic, "v", on_delivery=lambda error, _: errors.append(error))
    assert not client.flush(WAIT_S) and errors == [None]


def restore_twice(nodes: list[Node], start: Callable[[], object]) -> None:
    """After each start from the same backup, new producers send their first record to a topic, and so do all earlier ones."""
    bootstrap, clients = ",".join(node.kafka for node in nodes), []
    topics = ["first", "second", "third"]
    for topic in topics:
        create_topic(bootstrap, topic)
    for topic in topics:
        for node in nodes:
            node.kill()
        for node in nodes:
            backup = node.data.with_suffix(".backup")
            if not backup.exists():
                shutil.copytree(node.data, backup)
            shutil.rmtree(node.data)
            shutil.copytree(backup, node.data)
        start()
        clients += [producer(bootstrap, **{**CONNECT_AT_ONCE, "enable.idempotence": True, "reconnect.backoff.max.ms": 200, "message.timeout.ms": WAIT_S * 1000})]
        for client in clients:
            send(client, topic)
        assert len(read_all(bootstrap, topic, seconds=WAIT_S)) == len(clients)


def test_a_restored_node_gives_out_no_producer_id_again(node: Node) -> None:
    restore_twice([node], node.start)


@pytest.mark.slow
def test_a_restored_cluster_has_new_producer_ids_and_higher_leader_epochs(cluster: Cluster) -> None:
    highest = 0

    def start() -> None:
        nonlocal highest
        cluster.start_all()
        cluster.in_sync()
        [epoch] = [row["epoch"] for row in cluster.leader("first").rows("cluster", "leaders") if row["topic"] == "first"]
        assert epoch > highest
        highest = epoch
        # Each of the elections of a start takes the epoch of a second.
        time.sleep(5)

    restore_twice(cluster.nodes, start)
