"""Measures single rounds of replication: their cost with one request in flight, and how many of them overlap on a slow link."""

from __future__ import annotations

import os
import socket
import statistics
import struct
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial

from bench_brokers import Broker, Failed, produce_error, produce_request
from bench_cluster_loads import Measured
from bench_cluster_nodes import NETWORK, Cluster
from bench_counters import allocations, exact_cpu_seconds, spawned_tasks, system_calls

from bench import scaled, settle
from harness.cluster import Links, Speed, library

TOPIC = "rounds"
ROUND_TRIP_MS, ROUND_TRIPS = 200, 30
LARGE_BYTES, LARGE_IN_FLIGHT = 1_000_000, 16
LEADER_TIMEOUT_S = 30


class Producer:
    """Sends the same request again and again. Unlike librdkafka, it sleeps until a response arrives, and leaves the cores to the nodes."""

    def __init__(self, leader: Broker, value_bytes: int) -> None:
        self.request = produce_request(TOPIC, b"v" * value_bytes)
        self.socket = socket.create_connection((leader.host, leader.port), 60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.responses = self.socket.makefile("rb")

    def close(self) -> None:
        self.responses.close()
        self.socket.close()

    def send(self, count: int, in_flight: int = 1) -> list[float]:
        """Sends requests, and returns the time of each ack."""
        acked_at: list[float] = []
        sent = 0
        while len(acked_at) < count:
            while sent < min(count, len(acked_at) + in_flight):
                self.socket.sendall(self.request)
                sent += 1
            length = self.responses.read(4)
            if not length or (error := produce_error(length + self.responses.read(struct.unpack(">i", length)[0]))) != 0:
                raise Failed(f"a request has failed with the error {error}" if length else "the leader has closed the connection")
            acked_at.append(time.monotonic())
        return acked_at


def nodes_of(broker: Broker) -> list[Broker]:
    return list(broker.nodes) if isinstance(broker, Cluster) else [broker]


def find_leader(broker: Broker) -> Broker:
    deadline = time.monotonic() + LEADER_TIMEOUT_S
    while time.monotonic() < deadline:
        for node in nodes_of(broker):
            if node.acks(produce_request(TOPIC)):
                return node
        time.sleep(0.1)
    raise Failed(f"no node leads {TOPIC}")


def one_in_flight(broker: Broker, policy: str) -> Measured:
    """Measures what all nodes do for one request with one record."""
    requests, counted = scaled(50_000 if policy == "os" else 10_000), 2_000
    pids = [node.pid for node in nodes_of(broker)]
    broker.create(TOPIC, 1)
    settle()
    with closing(Producer(find_leader(broker), 100)) as producer:
        # The JVM compiles the code for small requests.
        producer.send(requests if broker.side == "peer" else counted)
        before = sum(map(exact_cpu_seconds, pids))
        acked_at = producer.send(requests)
        yield f"round_{policy}_cpu", (sum(map(exact_cpu_seconds, pids)) - before) / requests, {}
        yield f"round_{policy}_p50", statistics.median(later - earlier for earlier, later in zip(acked_at, acked_at[1:])), {}
        for row, counter in ("calls", system_calls), ("allocations", allocations), ("tasks", spawned_tasks):
            if (count := counter(pids, partial(producer.send, counted))) is not None:
                yield f"round_{policy}_{row}", count / counted, {}
    broker.delete(TOPIC)


@contextmanager
def slow_links(cluster: Cluster) -> Iterator[None]:
    """Starts the nodes again, with a proxy that delays the connections between them."""
    for node in cluster.nodes:
        node.stop()
    links = Links(NETWORK, Speed(round_trip_ms=ROUND_TRIP_MS))
    try:
        os.environ["LD_PRELOAD"] = library(cluster.folder, "peer_proxy")
        try:
            cluster.start()
        finally:
            del os.environ["LD_PRELOAD"]
        yield
    finally:
        links.end()


def acks_per_round_trip(leader: Broker, value_bytes: int, in_flight: int) -> float:
    """Returns the acks of steady load. The first window of requests does not count."""
    with closing(Producer(leader, value_bytes)) as producer:
        acked_at = producer.send(in_flight * scaled(ROUND_TRIPS, 5), in_flight)[in_flight - 1:]
    return (len(acked_at) - 1) / (acked_at[-1] - acked_at[0]) * ROUND_TRIP_MS / 1e3


def over_slow_links(cluster: Cluster, policy: str) -> Measured:
    """Measures the rate of one partition. The large batches begin a new segment every two round trips or so."""
    with slow_links(cluster):
        cluster.create(TOPIC, 1, f"segment.bytes={32 << 20}")
        settle(5)
        leader = find_leader(cluster)
        yield f"link_{policy}_batches", acks_per_round_trip(leader, 100, 5), {}
        yield f"link_{policy}_mib", acks_per_round_trip(leader, LARGE_BYTES, LARGE_IN_FLIGHT) * LARGE_BYTES / 2**20, {}
