"""The loads that both benchmarks of clusters run."""

from __future__ import annotations

import statistics
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

from bench_brokers import Broker

from bench import KB, SCALE, WARM_MB, settle

PARTITIONS = 6
Measured = Iterator[tuple[str, float, dict[str, Any]]]
# Appends 1 KB and syncs it for some seconds, and prints each time in microseconds.
SYNC = """
import os, sys, time
file = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY)
os.posix_fallocate(file, 0, 64 << 20)
end = time.monotonic() + float(sys.argv[2])
while (began := time.monotonic()) < end:
    os.write(file, bytes(1024))
    os.fdatasync(file)
    print(int((time.monotonic() - began) * 1e6))
"""


def warm_up(broker: Broker) -> None:
    """Lets the JVM compile Kafka's code. Other brokers only need to open their connections."""
    megabytes = WARM_MB if broker.side == "peer" else WARM_MB / 20
    broker.create("warm", PARTITIONS)
    broker.bench("produce", topic="warm", records=max(1000, int(megabytes * 1e6 / KB)))
    broker.delete("warm")
    settle()


def synced_acks(broker: Broker, topic: str) -> Measured:
    """Measures the time of acks at a low rate, beside that of the disk."""
    disk = sync_p99(broker)
    broker.create(topic, PARTITIONS)
    run = broker.bench("produce", topic=topic, rate=2_000, seconds=max(3, 30 * SCALE), size=KB, linger_ms=0)
    run["fdatasync_p99_us"] = disk
    yield "cluster_p99", run["p99_us"], run
    yield "cluster_p99_disk", run["p99_us"] / disk, run


def sync_p99(broker: Broker) -> float:
    """Returns the p99 of fdatasync in microseconds, while three processes write to the disk of the nodes."""
    seconds = str(max(1, 10 * SCALE))
    files = [broker.folder / f"sync-{n}" for n in range(3)]
    writers = [subprocess.Popen([sys.executable, "-c", SYNC, file, seconds], stdout=subprocess.PIPE, text=True) for file in files]
    times = [int(line) for writer in writers for line in writer.communicate()[0].split()]
    for file in files:
        file.unlink()
    return statistics.quantiles(times, n=100)[98]
