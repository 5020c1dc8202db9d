"""Measures backups of three nodes: scripts/python.sh bench/bench_backup.py [latency] [s3] [loss] [undo]. docs/benchmarks.md has the method."""

from __future__ import annotations

import collections
import contextlib
import itertools
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from confluent_kafka import TopicPartition

from backups.s3 import S3
from backups.steps import back_up, ctl, folder_settings, new_node, restored, values
from harness.clients import consumer, create_topic, producer, send_all
from harness.cluster import Cluster
from harness.environment import chronosctl, setting
from harness.node import Node
from harness.processes import clean_up_on_sigterm, run
from harness.waiting import now_ms, wait_until

SCALE = float(os.environ.get("SCALE", "1"))
# A run lasts one interval, so it has one round.
RUN_S = 20
PATIENCE_S = 900


@contextlib.contextmanager
def running(*settings: str, has_folder: bool = True) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(dir=os.environ.get("BENCH_DIR")) as name:
        scratch = Path(name)
        with Cluster(scratch, [*settings, *(folder_settings(scratch) if has_folder else [])]) as cluster:
            cluster.formed()
            yield cluster


def bench(cluster: Cluster, *words: object) -> dict[str, Any]:
    result: dict[str, Any] = json.loads(run(chronosctl(), "-b", cluster.bootstrap, "-o", "json", "bench", *words))
    assert not result["errors"], result
    return result


def cpu_seconds(nodes: list[Node]) -> float:
    fields = (Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split() for node in nodes)
    return sum(int(own[11]) + int(own[12]) for own in fields) / os.sysconf("SC_CLK_TCK")


def peak_mb(pid: int) -> float:
    """Returns the highest resident memory of a process; 0 if it has ended."""
    return sum(int(line.split()[1]) for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith("VmHWM")) / 1e3


def latency() -> None:
    """Acks and deliveries, without and with backups in turn."""
    found = collections.defaultdict(list)
    for _, is_on in itertools.product(range(setting("ROUNDS", 5)), (False, True)):
        with running(f"backup.interval.ms={RUN_S * 1000}", has_folder=is_on) as cluster, ThreadPoolExecutor() as pool:
            held = pool.submit(bench, cluster, "held", "-n", 200 * RUN_S, "--window", f"{RUN_S}s")
            time.sleep(2)
            found["acks", is_on].append(bench(cluster, "produce", "--rate", 2000, "-s", RUN_S)["p99_us"] / 1e3)
            found["lateness", is_on].append(held.result()["p99_us"] / 1e3)
            assert not is_on or list(cluster.scratch.glob("backup/*/*/packs/*")), "the run had no upload"
    for (what, is_on), runs in sorted(found.items()):
        print(f"p99 of {what}, backups {'on' if is_on else 'off'}: {statistics.median(runs):.1f} ms ({min(runs):.1f}–{max(runs):.1f})")


def s3() -> None:
    """The CPU of an upload, and the requests of idle rounds."""
    with contextlib.closing(S3()) as server, running(*server.settings, "backup.interval.ms=3600000", has_folder=False) as cluster:
        node, rounds = cluster.nodes[0], 10
        back_up(node)
        gigabytes = bench(cluster, "produce", "-p", 6, "-n", int(500_000 * SCALE))["value_bytes_total"] / 1e9
        before = cpu_seconds(cluster.nodes)
        back_up(node)
        print(f"CPU of all nodes per GB uploaded: {(cpu_seconds(cluster.nodes) - before) / gigabytes:.1f} s")
    with contextlib.closing(S3()) as server, running(*server.settings, "backup.interval.ms=3600000", has_folder=False) as cluster:
        node = cluster.nodes[0]
        for number in range(int(30 * SCALE)):
            ctl(node, "topic", "create", f"idle-{number}", "-p", 100)
        cluster.in_sync()
        # The first rounds have fewer points to check.
        for _ in range(rounds):
            back_up(node)
        methods: list[str] = []
        server.before = lambda request: methods.append("LIST" if "list-type" in request["QUERY_STRING"] else request["REQUEST_METHOD"])
        for _ in range(rounds):
            back_up(node)
        hourly = {method: count * 60 // rounds for method, count in collections.Counter(methods).items()}
        print(f"requests of 60 idle rounds with {int(30 * SCALE) * 100} partitions: {sum(hourly.values())} {hourly}")


def write_times(cluster: Cluster, acked: list[int], delivered: set[str], stop: threading.Event) -> None:
    """Writes the time 100 times a second, as a record and as a reminder for one minute later. Reads the reminders."""
    sender, reader = producer(cluster.bootstrap), consumer(cluster.bootstrap)
    reader.assign([TopicPartition("reminders", 0, 0)])
    while not stop.wait(0.01):
        sender.produce("times", str(now_ms()), on_delivery=lambda error, record: error or acked.append(int(record.value())))
        sender.produce("reminders", str(now_ms()), headers={"chronos-deliver-after": "1m"})
        sender.poll(0)
        delivered.update(record.value().decode() for record in reader.consume(1000, 0) if not record.error())
    sender.purge()
    reader.close()


def restore(node: Node) -> str:
    """Restores a node and starts it alone. Returns the times and the memory."""
    node.settings = [entry for entry in node.settings if not entry.startswith("cluster.")]
    began, peak = time.monotonic(), 0.0
    with subprocess.Popen([*node.command(), "restore"], stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            peak = max(peak, peak_mb(process.pid))
            time.sleep(0.05)
    assert not process.returncode
    written = time.monotonic()
    node.launch().wait_ready(PATIENCE_S)
    return f"restore {written - began:.1f} s with {peak:.0f} MB, start {time.monotonic() - written:.1f} s with {peak_mb(node.pid):.0f} MB"


def lose(share: float) -> None:
    held, records = int(1e6 * share), int(5e6 * share)
    acked: list[int] = []
    delivered: set[str] = set()
    with running() as cluster, ThreadPoolExecutor() as pool:
        node, stop = cluster.nodes[0], threading.Event()
        for topic in "times", "reminders":
            create_topic(cluster.bootstrap, topic)
        pool.submit(write_times, cluster, acked, delivered, stop)
        try:
            bench(cluster, "produce", "-t", "held", "-p", 6, "-n", held, "--size", 100, "--held-over", "30d")
            bench(cluster, "produce", "-t", "data", "-p", 6, "-n", records, "--size", 1000)
            filled_ms = now_ms()
            point_ms = wait_until("a regular point", lambda: [row["point_ms"] for row in node.rows("backup", "status") if (row["point_ms"] or 0) > filled_ms], PATIENCE_S, 1)[0]
            time.sleep(max(0, 30 + (point_ms - now_ms()) / 1000))
            for lost in cluster.nodes:
                lost.kill()
        finally:
            stop.set()
        for lost in cluster.nodes:
            shutil.rmtree(lost.data)
        cost = restore(node)
        kept, before = list(map(int, values(node, "times"))), set(values(node, "reminders"))
        assert kept == acked[:len(kept)] and ctl(node, "schedule", "cancel", "-t", "held", "--dry-run")[0]["matched"] == held
        assert json.loads(run(chronosctl(), "-b", node.kafka, "-o", "json", "bench", "consume", "-t", "data", "-n", records))["records_total"] == records
        ctl(node, "cluster", "resume-deliveries")
        wait_until("the overdue reminders", lambda: {at for at in delivered if int(at) < kept[-1] - 1000} <= set(values(node, "reminders")), PATIENCE_S, 1)
        repeated = (delivered - before) & set(values(node, "reminders"))
        print(f"{held} held records and {records / 1e6:g} GB: {(acked[-1] - kept[-1]) / 1000:.1f} s of writes lost, {cost}, {len(repeated)} deliveries repeated")


def loss() -> None:
    """All nodes lose their disks half an interval after a point."""
    for share in SCALE / 10, SCALE:
        lose(share)


def undo_from_backup(count: int) -> None:
    with tempfile.TemporaryDirectory(dir=os.environ.get("BENCH_DIR")) as name:
        settings = [*folder_settings(scratch := Path(name)), "log.retention.check.interval.ms=200"]
        with new_node(scratch, settings) as node:
            create_topic(node.kafka, "t", 1, {"segment.bytes": "1048576"})
            sender = producer(node.kafka, **{"queue.buffering.max.messages": 0})
            for number in range(count):
                headers = {"chronos-deliver-after": f"{1000 + number * 7919 % 40_000}m", "chronos-schedule-key": str(number)}
                sender.produce("t", bytes(100), str(number), headers=headers)
            assert not sender.flush(PATIENCE_S)
            back_up(node)
            # The cancels must be in later segments than the records.
            send_all(node.kafka, "t", [bytes(600_000)] * 4)
            end = ctl(node, "topic", "describe", "t")[0]["partitions"][0]["end_offset"]
            request = node.ctl("schedule", "cancel", "-t", "t", "--all").stderr.split()[-1]
            ctl(node, "topic", "trim", "t", "-p", 0, "--before", end - 1)
            wait_until("the records are removed", lambda: not list(node.partition_dir("t").glob(f"segments/{0:020}.log")), PATIENCE_S)
            with restored(scratch, settings, "--topic", "t") as side:
                command = [chronosctl(), "--admin", node.grpc, "-o", "json", "schedule", "copy", "-t", "t", "--request", request, "--source", side.grpc]
                before, began = cpu_seconds([node]), time.monotonic()
                # It fails because the log begins after the time of the request.
                counts = json.loads(subprocess.run(command, capture_output=True, text=True, check=False).stdout)
                assert counts["copied"] == count, counts
                print(f"undo of {count} records from a backup: {cpu_seconds([node]) - before:.1f} s of the node's CPU and {peak_mb(node.pid):.0f} MB, {time.monotonic() - began:.1f} s in all")


def undo() -> None:
    """Undoes the cancel of records with schedule keys that only a backup has, on a single node."""
    for count in 100_000, 1_000_000:
        undo_from_backup(int(count * SCALE))


if __name__ == "__main__":
    clean_up_on_sigterm()
    MEASURES = {measure.__name__: measure for measure in (latency, s3, loss, undo)}
    if not set(sys.argv[1:]) <= set(MEASURES):
        sys.exit(f"the measures are: {' '.join(MEASURES)}")
    for chosen in sys.argv[1:] or MEASURES:
        MEASURES[chosen]()
