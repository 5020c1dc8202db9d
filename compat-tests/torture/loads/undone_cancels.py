"""Held records are cancelled, and commands that are killed and repeated undo that. Each record is delivered once, and not early."""

from __future__ import annotations

import contextlib
import subprocess
from collections import Counter

from harness.clients import header, read_all
from harness.environment import chronosctl
from harness.waiting import WAIT_S, now_ms

from ..load import Load

DELAY_MS = 8_000
UNDO = ("copy", "--cancelled", "-1h..", "--overdue", "deliver")


class UndoneCancels(Load):
    """Half of the records have a schedule key. Copies are cancelled, too."""

    name = "undone-cancels"

    def start(self) -> None:
        self.create(self.name, {})
        self.due: dict[str, int] = {}
        p = self.producer()

        def step() -> None:
            for name in "chronos-schedule-key", "chronos-message-id":
                self.due[value := str(len(self.due))] = now_ms() + DELAY_MS
                self.send(p, self.name, value, headers={"chronos-deliver-at": str(self.due[value]), name: value})

        self.go(self.repeat, p, step, 0.5)
        self.go(self.operate)

    def schedule(self, *words: str, seconds: float = 10) -> None:
        """Runs a command, which may fail."""
        node = self.rng.choice(list(self.world.cluster.nodes))
        with contextlib.suppress(subprocess.SubprocessError):
            subprocess.run([chronosctl(), "--admin", node.grpc, "schedule", *words, "-t", self.name], capture_output=True, timeout=seconds, check=True)

    def operate(self) -> None:
        while not self.stop.wait(3):
            self.schedule("cancel", "--all")
            self.schedule(*UNDO, seconds=self.rng.uniform(0.02, 0.5))
            self.schedule(*UNDO)

    def halt(self) -> None:
        super().halt()

        def is_done() -> bool:
            self.schedule(*UNDO)
            return len(read_all(self.bootstrap, self.name, seconds=WAIT_S)) >= len(self.due)

        self.expect("all records are delivered", is_done, 1)

    def probe(self, leader: int) -> None:
        self.schedule(*UNDO)

    def finish(self) -> None:
        records = read_all(self.bootstrap, self.name, seconds=WAIT_S).values()
        copies = [record for record in records if (header(record, "chronos-message-id") or "").startswith("copy/")]
        print(f"{self.name}: {len(records)} records, {len(copies)} of them copies")
        counts = Counter(record.value().decode() for record in records)
        if wrong := {value: counts[value] for value in self.due if counts[value] != 1}:
            self.wrong(f"records are not delivered once: {wrong}")
        if moved := [copy.value() for copy in copies if int(header(copy, "chronos-due-at")) != self.due[copy.value().decode()]]:
            self.wrong(f"copies have other times: {moved[:5]}")
