"""Runs all features at once on real nodes, disturbs the nodes as a seed says, and compares each replica with what was acked.

    scripts/python.sh -m torture.run [--seed N] [--minutes M] [--faults NAME,...] [--loads NAME,...] [--logs DIR]

A round has a new cluster, and --round-seconds of faults. Further rounds have the next seeds, until the minutes are over. Retention, segments,
compaction, tombstones and the dedup window take seconds. After the faults, the replicas must use about the same disk space and no CPU, and each
node leads in turn. With an even seed, the disks can lose their power; with an odd one, they can be filled.

faults.py has the faults. A feature joins with one file in loads; load.py says how. A seed repeats the faults and their
order, but not their timing. With --logs, the nodes' logs of a round that fails are kept in a folder.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from confluent_kafka import KafkaException

from harness.cluster import Cluster
from harness.disks import SmallDisk, Volume
from harness.environment import IS_CI
from harness.node import DidNotStart
from harness.processes import clean_up_on_sigterm, python_command, run_to_end
from torture import faults, replicas
from torture.load import Load, all_loads
from torture.world import NODES_MAX, World

SETTINGS = [
    "log.retention.check.interval.ms=500",
    "share.coordinator.state.topic.num.partitions=1",
    "share.coordinator.state.topic.segment.bytes=1048576",
    "log.cleaner.backoff.ms=500",
    "log.segment.delete.delay.ms=0",
    "dedup.index.interval.ms=2000",
    "auto.create.topics.enable=false",
    "replica.selector.class=RackAwareReplicaSelector",
    "broker.rack=rack-{node}",
]
# Threads of librdkafka stay busy while the nodes are slow. On a slow machine they would take the cores that the nodes need to catch up.
BEFORE_CLIENTS = ["nice", "-n", "-10"] if os.geteuid() == 0 else []
# The start of a round and its checks take less than a minute on an idle machine.
CHECKS_S = 600
# Only what is written takes memory.
DISK_BYTES = 2 << 30


def disturb(world: World, chosen: list[faults.Fault], seconds: float) -> None:
    """Injects faults, one after the other."""
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        fault = world.rng.choice(chosen)
        world.injected[fault.__name__] += 1
        # A fault draws from its own numbers, so that the next one does not depend on what it finds.
        fault(world, random.Random(world.rng.random()))
        # The next fault often meets replicas that are still catching up.
        if world.rng.random() < 0.6:
            world.settle()
        time.sleep(world.rng.uniform(0, 2))
    world.settle()


def torture(world: World, loads: list[Load], options: argparse.Namespace) -> list[str]:
    """Runs a round on a new cluster. Returns what went wrong."""
    wrong: list[str] = []
    try:
        world.cluster.formed()
        world.parts = loads
        for load in loads:
            load.start()
        world.settle()
        disturb(world, faults.chosen(options.faults, world), options.round_seconds)
        world.step("the load ends")
        replicas.at_once(loads, lambda load: load.halt())
        wrong += replicas.compare_disks(world) + replicas.compare_idle_cpu(world) + replicas.lead_in_turn(world, loads)
        replicas.at_once(loads, lambda load: load.finish())
    except (TimeoutError, subprocess.TimeoutExpired, AssertionError, DidNotStart, KafkaException) as error:
        wrong.append(f"{type(error).__name__}: {error}")
    return [*(what for load in loads for what in load.anomalies), *wrong, *world.cluster.panics(), *world.crashes()]


def run_round(options: argparse.Namespace) -> bool:
    """Runs one round in this process. Returns whether all was right."""
    with contextlib.ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="torture-")))
        numbers = range(1, NODES_MAX + 1) if SmallDisk.can_mount() else ()
        if not numbers:
            print("skipped: the faults of disks; mounting a small file system needs root", flush=True)
            if IS_CI:
                return False
        can_lose_power = options.seed % 2 == 0 and not Volume.missing()
        disks = {
            number: stack.enter_context(Volume(scratch, DISK_BYTES >> 20, f"disk-{number}") if can_lose_power else SmallDisk(scratch / f"disk-{number}", DISK_BYTES))
            for number in numbers
        }
        settings = [*SETTINGS, *(setting for load in all_loads(options.loads) for setting in load.settings(scratch))]
        cluster = stack.enter_context(Cluster(scratch, settings, cuttable=True, settable_clocks=True, disks=disks, wrapper=BEFORE_CLIENTS))
        world = World(cluster, random.Random(options.seed), stack)
        loads = [load(world) for load in all_loads(options.loads)]
        wrong = torture(world, loads, options)
        if wrong and options.logs:
            cluster.keep_logs(options.logs / f"torture-{options.seed}")
        elif wrong:
            print(cluster.log_tails())
    if wrong:
        print(*world.steps, *(f"  {what}" for what in wrong[:30]), sep="\n")
    records = sum(load.counts["records"] for load in loads)
    injected = ", ".join(f"{name} {count}" for name, count in sorted(world.injected.items()))
    print(f"seed {options.seed}: {'FAILED' if wrong else 'ok'}, {world.elapsed():.0f} s, {records} records, faults: {injected}", flush=True)
    return not wrong


def run_in_process(seed: int, seconds: float, *arguments: str) -> bool:
    """Runs one round in a process of its own, which ends with all its clients. Returns whether all was right."""
    command = python_command("torture.run", *arguments, "--alone", "--seed", seed, "--round-seconds", seconds)
    return run_to_end(f"seed {seed}", command, seconds + CHECKS_S) == 0


def main() -> None:
    """Runs rounds until the minutes are over."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    parser.add_argument("--minutes", type=float, default=0, help="no round begins later; by default there is one")
    parser.add_argument("--round-seconds", type=float, default=90)
    parser.add_argument("--faults", default="", help=" ".join(faults.FAULTS))
    parser.add_argument("--loads", default="", help=" ".join(load.name for load in all_loads("")))
    parser.add_argument("--logs", type=Path)
    parser.add_argument("--alone", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := set(options.faults.split(",")) - {"", *faults.FAULTS}:
        parser.error(f"no fault {' '.join(unknown)}; there are: {' '.join(faults.FAULTS)}")
    if unknown := set(options.loads.split(",")) - {"", *(load.name for load in all_loads(""))}:
        parser.error(f"no load {' '.join(unknown)}; see --help")
    if options.alone:
        # Clients of a load that failed may hang.
        os._exit(not run_round(options))
    until, seed, failed = time.monotonic() + 60 * options.minutes, options.seed, []
    while seed == options.seed or time.monotonic() < until:
        if not run_in_process(seed, options.round_seconds, *sys.argv[1:]):
            failed.append(str(seed))
        seed += 1
    print(f"rounds {seed - options.seed}, failed {len(failed)}: {' '.join(failed) or 'none'}")
    sys.exit(bool(failed))


if __name__ == "__main__":
    clean_up_on_sigterm()
    main()
