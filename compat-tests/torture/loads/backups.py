"""The cluster is backed up. Points chosen at random have all earlier acks and whole transactions, and the last one has the topics of all loads.

In the end, a topic is deleted, and returns from the backup.
"""

from __future__ import annotations

import contextlib
import subprocess
import time
from pathlib import Path

from backups.ledger import PARTITIONS, TRANSFERS, Ledger
from backups.steps import ctl, folder_settings, restored, values
from harness.node import Node

from ..load import Load, show
from ..replicas import HELD_MAX, differences

RESTORED = 2


class Backups(Load):
    """Generations last half a minute."""

    name = "backups"

    @staticmethod
    def settings(scratch: Path) -> list[str]:
        return [*folder_settings(scratch), "backup.full.interval.ms=30000"]

    def start(self) -> None:
        self.ledger, self.is_compared = Ledger(self.bootstrap, self.stop, 0.2), False
        # When each complete point was asked for, and its time.
        self.points: list[tuple[float, int]] = []
        self.go(self.ledger.transfer, self.name)
        self.go(self.ledger.process)
        self.go(self.ask)

    def ask(self) -> None:
        while not self.stop.wait(3):
            asked_at = time.time()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.points += [(asked_at, row["point_ms"]) for row in self.rng.choice(list(self.world.cluster.nodes)).rows("backup", "now")]

    def restored(self, point_ms: int) -> Node:
        scratch = self.world.cluster.scratch
        return restored(scratch, folder_settings(scratch), "--drill", "--at", point_ms)

    def probe(self, leader: int) -> None:
        if self.is_compared:
            return
        self.is_compared = True
        asked_at, [status] = time.time(), self.world.ctl("backup", "now")
        with self.restored(status["point_ms"]) as node:
            self.ledger.check(node, asked_at)
            for load in self.world.parts:
                for topic, config in () if load.writes_in_turns else load.topics.items():
                    self.compare(node, topic, config)

    def compare(self, node: Node, topic: str, config: dict[str, str]) -> None:
        for index in self.world.cluster.metadata().topics[topic].partitions:
            for what in differences(show(node.kafka, topic, index), show(self.bootstrap, topic, index), config):
                self.wrong(f"of {topic}-{index}, the cluster shows {what}")
        command = ("schedule", "list", "-t", topic, "-n", str(HELD_MAX))
        own, original = ({(row["partition"], row["schedule_id"], row.get("due_ms")) for row in rows} for rows in (ctl(node, *command), self.world.ctl(*command)))
        if own != original:
            self.wrong(f"in {topic}, the restore also holds {sorted(own - original)[:3]}, and not {sorted(original - own)[:3]}")

    def delete_and_restore(self) -> None:
        node = self.world.cluster.controller()
        before = [values(node, TRANSFERS, partition) for partition in PARTITIONS]
        self.world.ctl("backup", "now")
        self.world.cluster.delete_topic(TRANSFERS)
        ctl(node, "topic", "restore", TRANSFERS, "--merge", "--work-dir", self.world.cluster.scratch)
        if [values(node, TRANSFERS, partition) for partition in PARTITIONS] != before:
            self.wrong(f"{TRANSFERS} has other records after its restore")

    def finish(self) -> None:
        self.delete_and_restore()
        chosen = self.rng.sample(self.points, min(RESTORED, len(self.points)))
        for asked_at, point_ms in chosen:
            with self.restored(point_ms) as node:
                self.ledger.check(node, asked_at)
        print(f"{self.name}: {len(self.points)} complete points during the faults, {len(chosen)} of them restored")
