"""Measures what replication costs. bench_cost.sh calls this program and describes its options."""

from __future__ import annotations

import os
import time
from functools import partial
from typing import Any

from bench_brokers import Broker, Chronos, Earlier
from bench_cluster_loads import PARTITIONS, Measured, synced_acks, warm_up
from bench_cluster_nodes import NETWORK, NODES, ChronosCluster, ChronosNode, Cluster, KafkaCluster, Node
from bench_rounds import one_in_flight, over_slow_links

import bench
from bench import KB, SCALE, scaled, settle

SECONDS = max(3, 20 * SCALE)
OFFERED = 5_000


class OneNode(Chronos):
    """ChronosDB without replicas."""

    name, side = "one node of ChronosDB", "one"


class EarlierNode(ChronosNode, Earlier):
    """A node of the build BEFORE_BIN."""


class EarlierCluster(Cluster):
    """Three nodes of the build BEFORE_BIN."""

    name, side, node = Earlier.name, Earlier.side, EarlierNode


class FloorNode(Node):
    """A process that only receives, appends and passes on."""

    def command(self) -> list[str]:
        policy = "ack" if "flush.policy=ack" in self.settings else "os"
        return [os.environ["FLOOR_BIN"], str(self.folder), policy, str(NODES.index(self.number)), *(f"{NETWORK}.{n}" for n in NODES)]

    def responds(self) -> bool:
        return True


class FloorCluster(Cluster):
    """Three nodes of the floor."""

    name, side, node = "the floor", "floor", FloorNode

    def create(self, topic: str, partitions: int, *settings: str) -> None:
        """Does nothing: the floor has all topics."""

    def delete(self, topic: str) -> None:
        """Removes the files of all connections, which have ended."""
        for file in self.folder.glob(f"*/{NETWORK}.*"):
            file.unlink()


def produce(broker: Broker, topic: str, *flags: str, is_prepared: bool = True, **options: Any) -> dict[str, Any]:
    """Produces to a new topic, and deletes it."""
    broker.create(topic, PARTITIONS)
    settle()
    if is_prepared:
        broker.memory.take()
    else:
        broker.memory.release()
    run: dict[str, Any] = broker.bench("produce", *flags, topic=topic, **options)
    broker.delete(topic)
    return run


def session_cost(broker: Broker, wanted: set[str]) -> Measured:
    """Measures the CPU of all nodes, with acks before the data is on the disks."""
    if wanted & {"single", "small", "large"}:
        warm_up(broker)
    if "single" in wanted:
        single = partial(produce, broker, size=100, seconds=SECONDS, linger_ms=0)
        if broker.side == "peer":
            # The JVM compiles the code for small requests.
            single("warm-single", "--set=batch.num.messages=1", rate=OFFERED)
        # With idempotence, librdkafka sends nothing to a partition that has five records in flight.
        for row, idempotence, rate in ("cost_single", "true", OFFERED), ("cost_plain", "false", OFFERED), ("cost_double", "true", 2 * OFFERED):
            run = single(row, "--set=batch.num.messages=1", f"--set=enable.idempotence={idempotence}", rate=rate)
            yield f"{row}_cpu", run["cpu_seconds_per_million_records"], run
            yield f"{row}_rate", run["records_per_second"], run
            yield f"{row}_p50", run["p50_us"], run
            yield f"{row}_p99", run["p99_us"], run
    if "small" in wanted:
        run = produce(broker, "small", records=scaled(5_000_000), size=100, batch_bytes=16384)
        yield "cost_small_cpu", run["cpu_seconds_per_million_records"], run
    if "large" in wanted:
        for row, is_prepared in ("cost_large_cpu", True), ("cost_large_fresh_cpu", False):
            run = produce(broker, row, is_prepared=is_prepared, records=scaled(1_000_000), size=KB, batch_bytes=65536)
            yield row, run["cpu_seconds_per_gb"], run
    if "idle" in wanted and broker.side != "floor":
        broker.create("idle", PARTITIONS)
        settle(10)
        before = broker.cpu_seconds()
        time.sleep(SECONDS)
        yield "cost_idle", (broker.cpu_seconds() - before) / SECONDS, {}
    yield from rounds(broker, wanted, "os")


def session_synced(broker: Broker, wanted: set[str]) -> Measured:
    """Measures the time and the cost of acks after each batch is synced."""
    if "synced" in wanted:
        # The JVM compiles Kafka's code during the first runs.
        for topic in ("warm-1", "warm-2") if broker.side == "peer" else ():
            list(synced_acks(broker, topic))
        yield from synced_acks(broker, "synced")
    yield from rounds(broker, wanted, "ack")


def rounds(broker: Broker, wanted: set[str], policy: str) -> Measured:
    """Measures single rounds of replication. This comes last in a session, because the slow links stay."""
    if "round" in wanted:
        yield from one_in_flight(broker, policy)
    # The proxy understands only the connections of ChronosDB.
    if "link" in wanted and isinstance(broker, ChronosCluster | EarlierCluster):
        yield from over_slow_links(broker, policy)


bench.SESSIONS = {
    session_cost: ({"single", "small", "large", "idle", "round", "link"}, ["flush.policy=os"], ["log.segment.delete.delay.ms=0"]),
    session_synced: ({"synced", "round", "link"}, ["flush.policy=ack"], ["log.flush.interval.messages=1"]),
}
bench.MEASURES = set().union(*(session[0] for session in bench.SESSIONS.values()))
bench.BROKERS = [ChronosCluster, *([EarlierCluster] if os.environ.get("BEFORE_BIN") else []), OneNode, FloorCluster, KafkaCluster]

if __name__ == "__main__":
    bench.main()
