"""Asks one node of a cluster one question. A client library would retry, and would ask other nodes."""

from __future__ import annotations

import itertools
import time
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from confluent_kafka import KafkaError

from harness.cluster import NODES, Cluster
from harness.loads import read_topic
from harness.node import Node
from harness.waiting import now_ms, wait_until
from harness.wire.batch import Record, batch
from harness.wire.connection import Closed, Connection, Silent

KAFKA_PORT = 9092
# Slow disks need seconds for an ack, and more for a change of the metadata.
ACK_S, CHANGE_S = 5, 40
ALL = -1
PARTITIONS = range(len(NODES))


def ask(node: Node, api: str, version: int, body: dict[str, Any], seconds: float = ACK_S + 1) -> dict[str, Any] | None:
    """Sends a request on a new connection. Returns the response, or None if there is none."""
    try:
        connection = Connection(node.host, KAFKA_PORT, seconds)
    except OSError:
        return None
    try:
        return connection.ask(api, version, body)
    except (Closed, Silent):
        return None
    finally:
        connection.close()


def create_topic(node: Node, name: str, *, is_spread: bool, replicas: int = -1) -> float:
    """Creates a topic with three partitions. With `is_spread`, node N leads partition N - 1. Returns how long that took."""
    topic: dict[str, Any] = {"Name": name, "NumPartitions": len(PARTITIONS), "ReplicationFactor": replicas}
    if is_spread:
        placed = [{"PartitionIndex": p, "BrokerIds": [*NODES[p:], *NODES[:p]]} for p in PARTITIONS]
        topic |= {"NumPartitions": -1, "Assignments": placed}
    began, result = time.monotonic(), None
    while time.monotonic() < began + CHANGE_S:
        response = ask(node, "CreateTopics", 4, {"Topics": [topic], "TimeoutMs": CHANGE_S * 1000}, CHANGE_S)
        result = response and response["Topics"][0]
        # An attempt that has failed may still have taken effect.
        if result and result["ErrorCode"] in (0, KafkaError.TOPIC_ALREADY_EXISTS):
            return time.monotonic() - began
        time.sleep(0.1)
    raise TimeoutError(f"not within {CHANGE_S} s: node {node.number} creates a topic; its last response: {result}")


def leader(node: Node, topic: str, partition: int) -> int | None:
    """Returns the id of the leader that a node names."""
    response = ask(node, "Metadata", 4, {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False})
    partitions = response["Topics"][0]["Partitions"] if response else []
    return next((p["LeaderId"] for p in partitions if p["PartitionIndex"] == partition), None)


def is_acked(node: Node, topic: str, partition: int, value: str, acks: int) -> bool:
    """Produces a record to a node. Returns whether the node acks it."""
    data = {"Index": partition, "Records": batch([Record(None, value.encode())], timestamp=now_ms())}
    body = {"TransactionalId": None, "Acks": acks, "TimeoutMs": ACK_S * 1000, "TopicData": [{"Name": topic, "PartitionData": [data]}]}
    response = ask(node, "Produce", 7, body)
    return response is not None and response["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0


def coordinates(node: Node, group: str) -> bool:
    """Returns whether a node responds with the offsets of a group."""
    response = ask(node, "OffsetFetch", 5, {"GroupId": group, "Topics": None})
    return response is not None and response["ErrorCode"] == 0


def group_of(node: Node) -> str:
    """Returns a group that a node coordinates."""
    names = (f"probe-{number}" for number in itertools.count())

    def next_if_coordinated() -> str | None:
        group = next(names)
        # The first of these requests creates the topic of the offsets.
        ask(node, "FindCoordinator", 2, {"Key": group, "KeyType": 0})
        return group if coordinates(node, group) else None

    return wait_until(f"node {node.number} coordinates a group", next_if_coordinated, CHANGE_S)


def health(node: Node) -> tuple[str, list[dict[str, Any]]]:
    """Returns the status and the problems that `chronosctl cluster health` reports. The free space of this machine is left out."""
    rows = node.rows("cluster", "health")
    if not rows:
        return "no response", []
    problems = [problem for problem in rows[0]["problems"] if problem["reason"] != "DISK_LOW"]
    return rows[0]["status"] if problems else "healthy", problems


class Acks:
    """Records that single nodes have acked with acks=all."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.numbers = cluster, itertools.count()
        self.acked: dict[str, set[tuple[int, str]]] = defaultdict(set)

    def attempt(self, nodes: Sequence[Node], topic: str, partition: int) -> bool:
        """Returns whether one of the nodes leads a partition by its own word, and acks a record."""
        value = str(next(self.numbers))
        for node in nodes:
            if leader(node, topic, partition) == node.number and is_acked(node, topic, partition, value, ALL):
                self.acked[topic].add((partition, value))
                return True
        return False

    def wait(self, nodes: Sequence[Node], topic: str, partition: int, seconds: float) -> float:
        """Waits until one of the nodes acks a record of a partition. Returns the time of the ack."""
        what = f"one of the nodes {[node.number for node in nodes]} acks a record of {topic}-{partition}"
        wait_until(what, lambda: self.attempt(nodes, topic, partition), seconds)
        return time.monotonic()

    def lost(self) -> list[str]:
        """Returns a sentence for each topic that lacks acked records."""
        found = []
        for topic, acked in self.acked.items():
            read = read_topic(self.cluster.bootstrap, topic, len(PARTITIONS))
            if lost := acked - {(partition, value) for partition, records in read.items() for _, value in records}:
                found.append(f"{len(lost)} acked records of {topic} are lost: {sorted(lost)[:5]}")
        return found
