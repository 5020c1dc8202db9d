"""Prints how three nodes do on slow links, with slow disks and behind a firewall, and fails if they break a promise.

    scripts/python.sh -m cluster.links_and_disks [CASE ...] [--kills 7] [--block 15] [--logs DIR]

Each case has a new cluster, and a producer and a consumer whose acked records must all be there at the end. A name may be a pattern: 'node_*'.

loopback                    kill -9 of the controller, which also leads a partition; the median of --kills rounds
100mbit, 150ms_round_trip,  one such kill, and one of all nodes. The nodes are that slow from their first start on, and have the settings that the manual
300ms_syncs                 gives for it. With _defaults they have none: those rows are reported, and not required
100mbit_catch_up            a node returns after it has missed 5 MB of metadata, and then the third node is killed
ROLE_peer_DIRECTION         a firewall drops packets of the controller, or of another node, for --block seconds: the calls to its port for peers (in), its
                            calls to that port of the others (out), both, or both only between the node and the controller
ROLE_{kafka,grpc,http}_in   it drops the calls of clients to that port. Nodes do not call these ports of each other, so there is no other direction
link_X_to_Y                 it drops the calls of one node to one other; a and b are the nodes that are not the controller
link_X_to_Y_large_packets   it drops only the packets above 1,500 bytes
ROLE_large_packets[_in]     it drops such packets that a node sends to the others, or gets from them
ROLE_full_disk              the disk of a node has no space
ROLE_slow_disk              each sync of a node takes 1.5 s

The columns are in seconds. "!" marks a time above its promise.

create      CreateTopics; with a firewall, during the block
failover    from the fault until the other two nodes have acked a record of each partition with acks=all
client      from the fault until a producer of librdkafka that knows all three nodes has such acks; from link_X_to_Y on, until transactions of each
            coordinator and held records are read
stops       from the block until the node has a /readyz of 503, and responds neither as leader nor as coordinator
back        from the start of the node, or the end of the block, until all nodes are ready, in sync and healthy
health      what `chronosctl cluster health` says on another node during the fault, and when

With --logs, the nodes' logs of a case that fails are kept in a folder.
"""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import fnmatch
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from confluent_kafka import KafkaException

from cluster.link_cases import SLOW_SETTINGS, Row, Trial
from cluster.link_table import CASES, Case
from cluster.loads import Records
from cluster.nemesis import run_parts
from cluster.scenarios import Run
from harness import firewall
from harness.cluster import NODES, READY_S, Cluster, Speed
from harness.disks import SmallDisk
from harness.environment import IS_CI, binary
from harness.node import DidNotStart
from harness.probes import Acks
from harness.processes import clean_up_on_sigterm, python_command, run, run_to_end

CASE_TIMEOUT_S = 900
# With less, `health` would report it.
DISK_BYTES = 2 << 30
COLUMNS = ("create", "failover", "client", "stops", "back", "health")


def missing(case: Case) -> str | None:
    """Returns what this machine lacks for a case, or None."""
    if case.has_disks:
        return None if SmallDisk.can_mount() else "the permission to mount a file system"
    if case.has_tracer and os.geteuid() != 0:
        return "the permission to trace a running process"
    if case.speed.sync_ms or case.has_tracer:
        can_trace = shutil.which("strace") and subprocess.run([*Speed(sync_ms=1).wrapper(), "true"], capture_output=True, check=False).returncode == 0
        return None if can_trace else "strace, or the permission to use it"
    if (case.has_firewall or case.speed.mbit or case.speed.round_trip_ms) and not shutil.which("cc"):
        return "cc"
    return firewall.missing() if case.has_firewall else None


def known_settings(case: Case, scratch: Path, row: Row) -> list[str]:
    """Returns the settings of a case, without those for slow links if the binary is of a release that lacks them."""
    run(binary(), "docs", scratch)
    reference = (scratch / "configuration.md").read_text()
    unknown = [setting for setting in case.settings if setting in SLOW_SETTINGS and f"`{setting.partition('=')[0]}`" not in reference]
    if unknown:
        row.notes.append(f"this binary lacks the settings {', '.join(unknown)}")
    return [setting for setting in case.settings if setting not in unknown]


def run_alone(name: str, options: argparse.Namespace) -> Row:
    """Runs one case."""
    case, row = CASES[name], Row()
    if case.has_firewall:
        firewall.set_up()
    with tempfile.TemporaryDirectory(prefix="links-") as folder, contextlib.ExitStack() as stack:
        disks = {number: stack.enter_context(SmallDisk(Path(folder) / f"disk-{number}", DISK_BYTES)) for number in NODES if case.has_disks}
        cluster = Cluster(Path(folder), known_settings(case, Path(folder), row), disks=disks, speed=case.speed, own_sources=case.has_firewall)
        try:
            with cluster:
                cluster.formed()
                rng, acks = random.Random(), Acks(cluster)
                load = Run(cluster, Records(cluster.bootstrap, rng), rng, 1)
                wrong = run_parts(load, lambda _: case.function(Trial(load, row, acks, options.kills, options.block)), [])
                row.broken += wrong or acks.lost()
        except DidNotStart as error:
            row.broken.append(f"a node has ended at its first start, or was killed because it was not ready within {READY_S} s: {error}")
        except (TimeoutError, KafkaException, subprocess.TimeoutExpired) as error:
            row.broken.append(f"{type(error).__name__}: {error}")
        row.broken += cluster.panics()
        row.has_panic = bool(cluster.panics())
        if row.broken and options.logs:
            cluster.keep_logs(Path(options.logs) / name)
        elif row.broken and case.is_required:
            print(cluster.log_tails(), flush=True)
    return row


def run_in_process(name: str, options: argparse.Namespace) -> tuple[str, Row]:
    """Runs one case in a process of its own, which ends with all its clients. Returns the result and the row."""
    case = CASES[name]
    if lacks := missing(case):
        return "FAILED" if IS_CI else "skipped", Row(notes=[f"SKIPPED: this machine lacks {lacks}"])
    with tempfile.NamedTemporaryFile("r") as file:
        command = python_command("cluster.links_and_disks", name, "--row", file.name, "--kills", options.kills, "--block", options.block)
        if options.logs:
            command += ["--logs", options.logs]
        status = run_to_end(name, [*(firewall.IN_NAMESPACE if case.has_firewall else []), *command], CASE_TIMEOUT_S)
        if status:
            return "FAILED", Row(broken=[f"the case has ended with status {status}"])
        row = Row(**json.load(file))
    return "ok" if not row.broken else "FAILED" if case.is_required or row.has_panic else "fails, not required", row


def table(results: dict[str, tuple[str, Row]]) -> str:
    """Returns the rows as a table in Markdown."""
    lines = [["case", *COLUMNS, "result"], *([name, *(getattr(row, column) for column in COLUMNS), result] for name, (result, row) in results.items())]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    lines.insert(1, ["-" * width for width in widths])
    return "\n".join(f"| {' | '.join(cell.ljust(width) for cell, width in zip(line, widths, strict=True))} |" for line in lines)


def main() -> None:
    """Runs the cases one after the other."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, epilog="cases: " + " ".join(CASES))
    parser.add_argument("cases", nargs="*", metavar="CASE", default=["*"])
    parser.add_argument("--kills", type=int, default=7)
    parser.add_argument("--block", type=float, default=15)
    parser.add_argument("--logs")
    parser.add_argument("--row", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.row:
        options.row.write_text(json.dumps(dataclasses.asdict(run_alone(options.cases[0], options))))
        # Clients of a case that failed may hang.
        os._exit(0)
    if unknown := [pattern for pattern in options.cases if not fnmatch.filter(CASES, pattern)]:
        sys.exit(f"no case {' '.join(unknown)}; there are: {' '.join(CASES)}")
    results = {}
    for name in dict.fromkeys(name for pattern in options.cases for name in fnmatch.filter(CASES, pattern)):
        started = time.monotonic()
        result, row = results[name] = run_in_process(name, options)
        print(f"{name}: {result}, {time.monotonic() - started:.0f} s", *row.notes, *(f"BROKEN: {what}" for what in row.broken[:10]), sep="\n  ", flush=True)
    print(table(results))
    sys.exit(any(result == "FAILED" for result, _ in results.values()))


if __name__ == "__main__":
    clean_up_on_sigterm()
    main()
