"""Compares the replicas of all partitions after the faults: their disk space, their CPU, and what they show when they lead."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from harness.cluster import IN_SYNC_S
from harness.node import Node
from harness.processes import children_of, frozen
from harness.waiting import wait_until

from .load import Load, Shown, last_values, show
from .world import World

Item, Result = TypeVar("Item"), TypeVar("Result")
# Replicas compact at different times.
DISK_RATIO, DISK_SLACK = 2, 128 << 10
DISKS_AGREE_S = 45
# The share of a core. The short intervals of retention and compaction take a few percent.
IDLE_CPU_MAX, IDLE_S = 0.12, 2
HELD_MAX = 100_000


def at_once(items: Iterable[Item], work: Callable[[Item], Result]) -> list[Result]:
    """Works on all items, each in a thread."""
    with ThreadPoolExecutor(32) as pool:
        return list(pool.map(work, items))


def segment_bytes(node: Node, topic: str, partition: int) -> int:
    """Returns the size of a replica's segments, without the zeros that are written ahead of the last one's end."""
    total = 0
    for path in (node.data / f"{node.number}/partitions/{topic}-{partition}/segments").glob("*.log"):
        with suppress(FileNotFoundError):
            total += len(path.read_bytes().rstrip(b"\0"))
    return total


def uneven(world: World) -> list[str]:
    """Returns a sentence for each partition with a replica that is much larger than another."""
    found = []
    for topic in world.cluster.metadata().topics.values():
        # Each replica compacts them when half of its log is new, in large segments.
        for partition in [] if topic.topic.startswith("__") else topic.partitions.values():
            sizes = {number: segment_bytes(world.cluster.node(number), topic.topic, partition.id) for number in partition.replicas}
            if max(sizes.values()) > DISK_RATIO * min(sizes.values()) + DISK_SLACK:
                found.append(f"disk: the replicas of {topic.topic}-{partition.id}, led by node {partition.leader}, have these bytes: {sizes}")
    return found


def compare_disks(world: World) -> list[str]:
    """Waits until all replicas of each partition have about the same size."""
    with suppress(TimeoutError):
        wait_until("the replicas have the same size", lambda: not uneven(world), DISKS_AGREE_S, 1)
        return []
    return uneven(world)


def compare_idle_cpu(world: World) -> list[str]:
    """Expects that nodes without clients come to rest."""

    def cpu_s(node: Node) -> float:
        fields = Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    for _ in range(5):
        # The workers of jobs are clients, too: that of an idle pull job reports ten times a second (ADR 38).
        with frozen([worker for node in world.cluster.nodes for worker in children_of(node.pid)]):
            before = {node: cpu_s(node) for node in world.cluster.nodes}
            time.sleep(IDLE_S)
            shares = {node.number: round((cpu_s(node) - seconds) / IDLE_S, 2) for node, seconds in before.items()}
        if max(shares.values()) <= IDLE_CPU_MAX:
            return []
    return [f"cpu: without clients, the nodes use these shares of a core: {shares}"]


def let_lead(world: World, leader: Node) -> None:
    """Makes a node the leader of all partitions of which it has a replica."""

    def leads() -> bool:
        for node in world.cluster.others(leader):
            # This fails if the node leads a partition of which all replicas are drained.
            leader.ctl("cluster", "drain", str(node.number))
        partitions = [p for topic in world.cluster.metadata().topics.values() for p in topic.partitions.values()]
        return all(p.leader == leader.number for p in partitions if leader.number in p.replicas)

    with world.planned(f"node {leader.number} leads"):
        world.ctl("cluster", "drain", leader.number, "--undo")
        wait_until(f"node {leader.number} leads", leads, IN_SYNC_S, 0.1)


def differences(before: Shown, now: Shown, config: dict[str, str], deleted_before: int = 0) -> list[str]:
    """Compares what two leaders show. Retention and compaction continue between them."""
    found = []
    # A log starts behind its last deleted record. If a deletion is repeated on the next leader, compaction may have removed that one there.
    may_advance = "retention.ms" in config or now.log_start <= deleted_before
    if deleted := [offset for side in (before, now) for offset, _, _ in side.records if offset < deleted_before]:
        found.append(f"the deleted offsets {deleted[:3]}")
    if now.end != before.end or now.log_start < before.log_start or (now.log_start > before.log_start and not may_advance):
        found.append(f"the offsets {now.log_start} to {now.end}, not {before.log_start} to {before.end}")
    start = max(before.log_start, now.log_start)
    sides = [Shown(start, side.end, [record for record in side.records if record[0] >= start]) for side in (before, now)]
    is_compacted = "compact" in config.get("cleanup.policy", "")
    old, new = (set(last_values(side).items()) if is_compacted else set(side.records) for side in sides)
    if old != new:
        found.append(f"{len(new - old)} more records, {str(sorted(new - old)[:3])[:200]}, and {len(old - new)} fewer, {str(sorted(old - new)[:3])[:200]}")
    return found


def lead_in_turn(world: World, loads: list[Load]) -> list[str]:
    """Lets each node lead, and compares what it shows with what the one before has shown. The loads have compared the first with their models."""
    configs = {topic: config for load in loads if not load.writes_in_turns for topic, config in load.topics.items()}
    deleted = {topic: offset for load in loads for topic, offset in load.deleted_before.items()}
    described = world.cluster.metadata().topics
    partitions = [(topic, index) for topic in configs for index in described[topic].partitions]

    def held_in(topic: str) -> set[tuple[int, int, int]]:
        return {(row["partition"], row["schedule_id"], row.get("due_ms")) for row in world.ctl("schedule", "list", "-t", topic, "-n", HELD_MAX)}

    def look() -> tuple[list[Shown], list[set[tuple[int, int, int]]]]:
        return at_once(partitions, lambda partition: show(world.cluster.bootstrap, *partition)), at_once(configs, held_in)

    wrong, (shown, held) = [], look()
    for node in world.cluster.nodes:
        let_lead(world, node)
        at_once(loads, lambda load: load.probe(node.number))
        before, held_before, (shown, held) = shown, held, look()
        for (topic, index), old, new in zip(partitions, before, shown, strict=True):
            wrong += [f"replicas: of {topic}-{index}, node {node.number} shows {what}" for what in differences(old, new, configs[topic], deleted.get(topic, 0))]
        for topic, old_ids, new_ids in zip(configs, held_before, held, strict=True):
            if old_ids != new_ids:
                wrong.append(f"replicas: in {topic}, node {node.number} also holds {sorted(new_ids - old_ids)[:3]}, and not {sorted(old_ids - new_ids)[:3]}")
    return wrong
