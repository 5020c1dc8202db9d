"""Starts and stops clusters of three nodes for benchmarks."""

from __future__ import annotations

import os
import pathlib
import signal
import time
from typing import Any

from bench_brokers import Broker, Chronos, Kafka, Nats

# The nodes have the addresses .1 to .3 of it.
NETWORK = os.environ.get("CHRONOS_NETWORK", "127.0.4")
NODES = (1, 2, 3)
PORT, PEER_PORT = 9092, 9093
REPLICATED = ["default.replication.factor=3", "min.insync.replicas=2"]
# A random id in the form that Kafka expects. All nodes of a cluster have the same.
KAFKA_CLUSTER = "3jX1o0vQTzGd2mVwq9KcYw"


class Node(Broker):
    """One node of a cluster."""

    def __init__(self, number: int, folder: pathlib.Path, settings: list[str]) -> None:
        super().__init__(folder, settings)
        self.number, self.host, self.port = number, f"{NETWORK}.{number}", PORT


class ChronosNode(Node, Chronos):
    """A node of ChronosDB."""

    def __init__(self, number: int, folder: pathlib.Path, settings: list[str]) -> None:
        seeds = ",".join(f"{NETWORK}.{n}:{PEER_PORT}" for n in NODES)
        own = [f"node.id={number}", f"cluster.listen={NETWORK}.{number}:{PEER_PORT}", f"cluster.seeds={seeds}"]
        super().__init__(number, folder, own + settings)


class KafkaNode(Node, Kafka):
    """A node of Apache Kafka, which is a broker and a controller."""

    def __init__(self, number: int, folder: pathlib.Path, settings: list[str]) -> None:
        host = f"{NETWORK}.{number}"
        voters = ",".join(f"{n}@{NETWORK}.{n}:{PEER_PORT}" for n in NODES)
        own = [f"node.id={number}", f"controller.quorum.voters={voters}", f"advertised.listeners=PLAINTEXT://{host}:{PORT}"]
        own += [f"listeners=PLAINTEXT://{host}:{PORT},CONTROLLER://{host}:{PEER_PORT}"]
        own += [f"{topic}.replication.factor=3" for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")]
        super().__init__(number, folder, own + settings)


class NatsNode(Node, Nats):
    """A node of NATS."""

    def command(self) -> list[str]:
        routes = [f"nats://{NETWORK}.{n}:{PEER_PORT}" for n in NODES]
        return [*super().command(), "-n", f"n{self.number}", "--cluster_name", "bench", "--cluster", routes[self.number - 1], "--routes", ",".join(routes)]


class Cluster(Broker):
    """Three nodes that are measured together."""

    node: Any = None
    measured: list[str] = []
    replicas = 3

    def __init__(self, folder: str, settings: list[str]) -> None:
        super().__init__(folder, settings)
        self.nodes = [self.node(number, self.folder / str(number), REPLICATED + settings) for number in NODES]

    @property
    def address(self) -> str:
        """The addresses of all nodes."""
        return ",".join(node.address for node in self.nodes)

    def start(self) -> None:
        """Starts all nodes, and waits until they respond."""
        os.environ["CLUSTER_ID"] = KAFKA_CLUSTER
        for node in self.nodes:
            node.spawn()
        for node in self.nodes:
            self.wait_until_back(node)

    def wait_until_back(self, node: Node) -> None:
        """Waits until a node that was started responds."""
        node.wait_for(node.responds, 0.1)

    def kill(self) -> None:
        """Kills all nodes."""
        for node in self.nodes:
            if node.process is not None and node.process.poll() is None:
                # It may be frozen.
                node.process.send_signal(signal.SIGCONT)
            node.kill()

    def running(self) -> list[Node]:
        """Returns the nodes that were not killed."""
        return [node for node in self.nodes if node.process is not None and node.process.poll() is None]

    def cpu_seconds(self) -> float:
        """Returns the CPU time of all nodes that run."""
        return sum(node.cpu_seconds() for node in self.running())

    def rss_bytes(self) -> int:
        """Returns the memory of all nodes that run."""
        return sum(node.rss_bytes() for node in self.running())

    def bench(self, what: str, *args: str, **options: Any) -> dict[str, Any]:
        """Runs `chronosctl bench`, and adds the CPU time of all nodes."""
        before = self.cpu_seconds()
        run = super().bench(what, *args, **options)
        cpu = self.cpu_seconds() - before
        run |= {"broker_cpu_seconds": cpu, "cpu_seconds_per_gb": cpu / (run["value_bytes_total"] / 1e9)}
        run["cpu_seconds_per_million_records"] = cpu / (run["records_total"] / 1e6)
        return run

    def return_of(self, node: Node) -> float:
        """Starts a node, and returns after how many seconds it responds."""
        started = time.monotonic()
        node.spawn()
        self.wait_until_back(node)
        return time.monotonic() - started


class ChronosCluster(Cluster):
    """Three nodes of ChronosDB."""

    name, side, node = "ChronosDB", "ours", ChronosNode


class KafkaCluster(Cluster):
    """Three nodes of Apache Kafka 4.3.1."""

    name, side, node = "Kafka", "peer", KafkaNode


class NatsCluster(Cluster):
    """Three nodes of NATS."""

    name, side, node = "NATS", "nats", NatsNode
