"""Runs benchmarks of clusters of three nodes, with ChronosDB and Apache Kafka in turn. bench_cluster.sh calls this program and describes its
options."""

from __future__ import annotations

import functools
import os
import signal
import statistics
import time
from typing import Any

from bench_cluster_loads import PARTITIONS, Measured, synced_acks, warm_up
from bench_cluster_nodes import ChronosCluster, Cluster, KafkaCluster
from bench_cluster_probe import Probe, wait_until

import bench
from bench import KB, SCALE, scaled, settle

KILLS = int(os.environ.get("KILLS", "50"))


def produce(broker: Cluster, records: int) -> dict[str, Any]:
    """Measures the largest rate with acks=all."""
    broker.create("kb", PARTITIONS)
    return bench.produce(broker, topic="kb", records=records, size=KB, batch_bytes=65536)


def session_cluster_os(broker: Cluster, _wanted: set[str]) -> Measured:
    """Measures acks before the data is on the disks, which is Kafka's default."""
    warm_up(broker)
    run = produce(broker, scaled(2_000_000))
    yield "cluster_os_rate", run["megabytes_per_second"], run
    yield "cluster_os_cpu", run["cpu_seconds_per_gb"], run


def session_cluster_ack(broker: Cluster, wanted: set[str]) -> Measured:
    """Measures acks after each batch is synced."""
    warm_up(broker)
    if "produce-ack" in wanted:
        run = produce(broker, scaled(500_000))
        yield "cluster_ack_rate", run["megabytes_per_second"], run
        yield "cluster_ack_cpu", run["cpu_seconds_per_gb"], run
        settle()
    if "latency" in wanted:
        yield from synced_acks(broker, "latency")


def session_failover(broker: Cluster, wanted: set[str]) -> Measured:
    """Kills, pauses and stops nodes while clients produce and read."""
    broker.create("probe", 3)
    rounds = scaled(KILLS if isinstance(broker, ChronosCluster) else KILLS / 10, 3)
    with Probe(broker.address, "probe", 3) as probe:
        if "kill" in wanted:
            times = []
            for number in range(rounds):
                probe.in_sync()
                node = broker.nodes[probe.leader(number % 3) - 1]
                times.append(probe.seconds_without(node.kill))
                broker.return_of(node)
            run = {"samples": rounds, "seconds": times}
            yield "kill_p50", statistics.median(times), run
            yield "kill_max", max(times), run
        if "pause" in wanted:
            times = []
            for number in range(max(3, rounds // 5)):
                probe.in_sync()
                process = broker.nodes[probe.leader(number % 3) - 1].process
                times.append(probe.seconds_without(functools.partial(process.send_signal, signal.SIGSTOP)))
                process.send_signal(signal.SIGCONT)
            yield "pause_max", max(times), {"samples": len(times), "seconds": times}
        if "stop" in wanted:
            slowest, probe.errors = [], 0
            for node in broker.nodes:
                probe.in_sync()
                probe.seconds_without(node.stop)
                broker.return_of(node)
                probe.in_sync()
                slowest.append(probe.slowest_ack())
            run = {"samples": len(slowest), "seconds": slowest}
            yield "stop_max", max(slowest), run
            yield "stop_errors", probe.errors, run


def session_idle(broker: Cluster, _wanted: set[str]) -> Measured:
    """Measures partitions without traffic."""
    partitions = scaled(1_000, 10)
    settle(5)
    rss = broker.rss_bytes()
    broker.create("idle", partitions)
    time.sleep(max(3, 20 * SCALE))
    rss, cpu, seconds = broker.rss_bytes() - rss, broker.cpu_seconds(), max(5, 30 * SCALE)
    time.sleep(seconds)
    run = {"partitions": partitions}
    yield "cluster_idle_cpu", (broker.cpu_seconds() - cpu) / seconds, run
    yield "cluster_idle_rss", max(0, rss) / partitions / 3, run


def session_many(broker: Cluster, _wanted: set[str]) -> Measured:
    """Kills a node that leads a third of many partitions."""
    # Kafka refuses 10,000 partitions in one request, and so does a node that may open only 20,000 files.
    partitions = scaled(9_900, 30)
    broker.create("many", partitions)
    probe = Probe(broker.address, "many", partitions)
    probe.in_sync()
    node = broker.nodes[probe.leader() - 1]
    node.kill()
    killed = time.monotonic()
    wait_until("all partitions are led", lambda: all(p.leader not in (-1, node.number) for p in probe.metadata().values()))
    yield "cluster_many", time.monotonic() - killed, {"partitions": partitions}


def session_held(broker: Cluster, _wanted: set[str]) -> Measured:
    """Kills the leader of many held records with message ids."""
    records = scaled(10_000_000, 1000)
    broker.create("held", 1)
    broker.bench("produce", "--message-ids", topic="held", records=records, size=20, held_over="1h")
    with Probe(broker.address, "held", 1) as probe:
        probe.in_sync()
        yield "cluster_held", probe.seconds_without(broker.nodes[probe.leader() - 1].kill), {"records": records}


def session_copy(broker: Cluster, _wanted: set[str]) -> Measured:
    """Measures how fast a node copies what it missed."""
    broker.create("copy", PARTITIONS)
    probe = Probe(broker.address, "copy", PARTITIONS)
    probe.in_sync()
    node = broker.nodes[2]
    node.kill()
    run = broker.bench("produce", topic="copy", records=scaled(1e9 / KB, 1000), size=KB)
    settle()
    started = time.monotonic()
    node.spawn()
    probe.in_sync()
    yield "cluster_copy", time.monotonic() - started, run


OS, ACK = ["flush.policy=os"], ["flush.policy=ack"]
# The sessions with their measures, the settings of ChronosDB, and the settings of Kafka.
bench.SESSIONS = {
    session_cluster_os: ({"produce-os"}, OS, []),
    session_cluster_ack: ({"produce-ack", "latency"}, ACK, ["log.flush.interval.messages=1"]),
    session_failover: ({"kill", "pause", "stop"}, OS, []),
    session_idle: ({"idle"}, OS, []),
    session_many: ({"many"}, OS, []),
    session_held: ({"held"}, OS, None),
    session_copy: ({"copy"}, OS, []),
}
bench.MEASURES = set().union(*(session[0] for session in bench.SESSIONS.values()))
bench.BROKERS = [ChronosCluster, KafkaCluster]

if __name__ == "__main__":
    bench.main()
