"""Measures work queues of ChronosDB, Apache Kafka and NATS JetStream in turn. bench_delivery.sh calls this program and describes its options."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from typing import Any

from bench_brokers import KAFKA_PEER, Broker, Chronos, Failed, Kafka, Nats
from bench_cluster_nodes import ChronosCluster, Cluster, KafkaCluster, NatsCluster

import bench
from bench import SCALE, scaled, settle

Measured = Iterator[tuple[str, float, dict[str, Any]]]
BACKLOG = scaled(5_000_000)
# NATS deletes accepted records, so each run needs its own. It takes longer for these than the others for theirs.
NATS_BACKLOG = scaled(250_000)
# The last records are not measured, because some workers are idle by then.
MEASURED = 0.8
SECONDS = max(3, int(15 * SCALE))
RUN_TIMEOUT = "300s"


def workers(broker: Broker, mode: str, **options: object) -> dict[str, Any]:
    """Runs the workers. Returns their result, with the CPU time of the measurement and the memory at its start."""
    options = {"address": broker.address, "nats": broker.side == "nats", "length": f"{SECONDS}s"} | options
    command = ["timeout", "--foreground", RUN_TIMEOUT, os.environ["WORKERS_BIN"], *(f"-{key}={value}" for key, value in options.items()), mode]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        lines = [(line, broker.cpu_seconds(), broker.rss_bytes()) for line in process.stdout or ()]
    if process.returncode != 0:
        raise Failed(f"{' '.join(command)} ended with {process.returncode}")
    (_, cpu_before, rss), (result, cpu, _) = lines
    return {**json.loads(result), "cpu_seconds": cpu - cpu_before, "rss": rss}


def fill(broker: Broker, topic: str, records: int, keys: int = 0) -> None:
    """Creates a topic with records."""
    if broker.side != "nats" and broker.ctl("topic", "create", topic, "-p", "10") is None:
        raise Failed(f"{topic} was not created")
    workers(broker, "fill", topic=topic, records=records, keys=keys)
    settle()


def set_up(broker: Broker, group: str, *settings: str) -> None:
    """Lets a share group begin at the first record."""
    command = [str(KAFKA_PEER), "run", "kafka.admin.ConfigCommand", "--bootstrap-server", broker.address, "--alter", "--group", group]
    subprocess.run([*command, "--add-config", ",".join(["share.auto.offset.reset=earliest", *settings])], check=True, stdout=subprocess.DEVNULL)


def accept(broker: Broker, name: str, batch: int) -> dict[str, Any]:
    """Lets new workers accept the backlog."""
    if broker.side == "nats":
        fill(broker, name, NATS_BACKLOG)
        return workers(broker, "accept", topic=name, batch=batch, records=int(NATS_BACKLOG * MEASURED))
    set_up(broker, name)
    return workers(broker, "accept", group=name, batch=batch, records=int(BACKLOG * MEASURED))


def keyed(broker: Broker, batch: int, per_key: int) -> dict[str, Any]:
    """Lets new workers accept the backlog with keys."""
    group = f"keyed-{batch}-{per_key}"
    set_up(broker, group, f"chronos.share.key.concurrency={per_key}")
    return workers(broker, "accept", topic="keyed", group=group, batch=batch, records=int(BACKLOG * MEASURED))


def rate(run: dict[str, Any]) -> float:
    """Returns the accepted records per second."""
    return float(run["records"] / run["seconds"])


def cpu_per_record(run: dict[str, Any]) -> float:
    """Returns the CPU time of all nodes for one delivery."""
    return float(run["cpu_seconds"] / run["records"])


def waiting(broker: Broker, records: int) -> dict[str, Any]:
    """Lets workers release records for an hour, and measures how they accept further ones."""
    group = f"waiting-{records}"
    set_up(broker, group, "chronos.share.retry.backoff.ms=3600000", "chronos.share.parked.max=1000000")
    return workers(broker, "accept", group=group, release=records, records=int(BACKLOG * MEASURED) - scaled(1_000_000))


def session_delivery(broker: Broker, wanted: set[str]) -> Measured:
    """Runs all measures that a broker supports."""
    row = "queue3" if isinstance(broker, Cluster) else "queue1"
    if broker.side != "nats" and wanted & {"accept", "waiting"}:
        fill(broker, "jobs", BACKLOG)
    if "accept" in wanted:
        # The JVM compiles Kafka's code during these runs.
        for number, batch in enumerate((10, 500, 10, 500) if broker.side == "peer" else ()):
            accept(broker, f"warm-{number}", batch)
        for batch in (500, 10):
            run = accept(broker, f"batch-{batch}", batch)
            yield f"{row}_{batch}_rate", rate(run), run
            yield f"{row}_{batch}_cpu", cpu_per_record(run), run
    if "order" in wanted and broker.side == "ours":
        fill(broker, "keyed", BACKLOG, 10_000)
        for batch in (500, 10):
            free, run = keyed(broker, batch, 0), keyed(broker, batch, 1)
            yield f"{row}_{batch}_order", rate(run) / rate(free), run
    if "retry" in wanted and broker.side != "peer":
        fill(broker, "retries", 0)
        if broker.side == "ours":
            set_up(broker, "retries", "chronos.share.retry.backoff.ms=1000", "chronos.share.retry.backoff.jitter=0")
        # A fetch of nats.go that has found no record waits for a whole batch.
        batch = 1 if broker.side == "nats" else 500
        run = workers(broker, "retry", topic="retries", group="retries", batch=batch, backoff="1s", records=200 * SECONDS)
        if run["min_us"] < 0:
            raise Failed(f"a retry came {-run['min_us']} µs early")
        yield f"{row}_late_p50", run["p50_us"], run
        yield f"{row}_late_p99", run["p99_us"], run
    if "waiting" in wanted and broker.side == "ours":
        rss = broker.rss_bytes()
        tenth, run = waiting(broker, scaled(100_000)), waiting(broker, scaled(1_000_000))
        yield f"{row}_waiting_rss", run["rss"] - rss, run
        yield f"{row}_waiting_cpu", cpu_per_record(run) / cpu_per_record(tenth), run


HEARTBEATS = ["group.share.min.heartbeat.interval.ms=1000", "group.share.heartbeat.interval.ms=1000"]
BY_NODES = {"1": [Chronos, Kafka, Nats], "3": [ChronosCluster, KafkaCluster, NatsCluster]}
bench.MEASURES = {"accept", "order", "retry", "waiting"}
bench.SESSIONS = {session_delivery: (bench.MEASURES, ["flush.policy=os", *HEARTBEATS], HEARTBEATS)}
bench.BROKERS = [broker for nodes in os.environ.get("NODES", "1 3").split() for broker in BY_NODES[nodes]]

if __name__ == "__main__":
    bench.main()
