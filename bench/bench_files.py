"""Measures `schedule export` and `schedule import`, and checks that nothing changes on the way. bench_held.py calls this module."""

from __future__ import annotations

import hashlib
import json
import os
import re
import subprocess
import tempfile
import time
from pathlib import Path

from bench_brokers import Chronos, Failed
from bench_machine import say
from bench_reminders import hold

from harness.clients import create_topic
from harness.cluster import Cluster

SIZES = [int(size * float(os.environ.get("SCALE", "1"))) for size in (1e5, 1e6)]
PLACE = ("topic_id", "partition_count", "partition", "schedule_id")


def timed(step: str, admin: str, output: Path, *words: str) -> None:
    """Runs a command of `chronosctl schedule`, and prints its seconds and its most memory."""
    started, peak_kb = time.monotonic(), 0
    with output.open("wb") as file:
        process = subprocess.Popen([os.environ["CHRONOSCTL_BIN"], "--admin", admin, "-o", "json", "schedule", *words, "-t", "reminders"], stdout=file)
        while process.poll() is None:
            peak_kb = max([peak_kb, *map(int, re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text()))])
            time.sleep(0.02)
    if process.returncode:
        raise Failed(f"{step} has ended with status {process.returncode}")
    say(f"{step}: {time.monotonic() - started:.1f} s, chronosctl {peak_kb / 1000:.0f} MB")


def contents(export: Path) -> list[bytes]:
    """Returns a hash of each line without its place and its message id, sorted."""
    hashes = []
    with export.open() as lines:
        for line in map(json.loads, lines):
            line["headers"] = [header for header in line["headers"] if header[0] != "chronos-message-id"]
            hashes.append(hashlib.sha256(json.dumps(line | dict.fromkeys(PLACE)).encode()).digest())
    return sorted(hashes)


def run(folder: str) -> None:
    """Moves reminders from four partitions of one node to seven partitions of three nodes."""
    for count in SIZES:
        with tempfile.TemporaryDirectory(dir=Path(folder).parent) as scratch:
            first, second, counts = (Path(scratch) / name for name in ("first", "second", "counts"))
            with Chronos(folder, []) as source:
                source.create("reminders", 4)
                hold(source, "reminders", count)
                timed(f"{count:,}, export", source.admin, first, "export")
            with Cluster(Path(scratch), base_settings=[]) as target:
                target.formed()
                create_topic(target.bootstrap, "reminders", 7)
                admin = target.nodes[0].grpc
                for step, column in ("import", "copied"), ("import again", "duplicate"):
                    timed(f"{count:,}, {step}", admin, counts, "import", "-f", str(first))
                    if json.loads(counts.read_text())[column] != count:
                        raise Failed(f"{step}: {counts.read_text()}")
                timed(f"{count:,}, export of three nodes", admin, second, "export")
                say(f"{count:,}: each node has up to {max(node.rss() for node in target.nodes) / 1e6:.0f} MB")
            if (exported := contents(first)) != contents(second) or len(exported) != count:
                raise Failed("the exports differ")
            say(f"{count:,}: the exports are equal but for partitions and ids")
