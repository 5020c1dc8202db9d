"""Starts the brokers against which a program runs: Apache Kafka, one node, or three nodes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from harness.clients import answers
from harness.cluster import READY_S, SETTINGS, Cluster
from harness.node import Node
from oracle.broker import start_kafka


@dataclass(frozen=True)
class Brokers:
    """Running brokers. Apache Kafka has no `nodes`."""

    bootstrap: str
    nodes: list[Node] = field(default_factory=list)

    @property
    def is_kafka(self) -> bool:
        """Returns whether this is Apache Kafka, for which our headers mean nothing."""
        return not self.nodes


@contextmanager
def kafka(_scratch: Path) -> Iterator[Brokers]:
    """Runs Apache Kafka."""
    peer = start_kafka({"num.partitions": "1"})
    try:
        bootstrap = f"{peer.host}:{peer.port}"
        answers(bootstrap, 2 * READY_S)
        yield Brokers(bootstrap)
    finally:
        peer.stop()


@contextmanager
def one_node(scratch: Path) -> Iterator[Brokers]:
    """Runs a single node. Its topics have six partitions by default, so that it checks the keys of the guides' records."""
    node = Node(scratch / "data", scratch / "node.log", [*SETTINGS, "num.partitions=6"])
    try:
        node.launch().wait_ready(READY_S)
        yield Brokers(node.kafka, [node])
    finally:
        node.kill()


@contextmanager
def three_nodes(scratch: Path) -> Iterator[Brokers]:
    """Runs a cluster."""
    with Cluster(scratch) as cluster:
        cluster.formed()
        yield Brokers(cluster.bootstrap, list(cluster.nodes))


# Kafka is first, because the others are compared with it.
BROKERS: dict[str, Callable[[Path], AbstractContextManager[Brokers]]] = {"kafka": kafka, "one-node": one_node, "three-nodes": three_nodes}
