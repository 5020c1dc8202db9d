"""Files are imported by commands that are killed and repeated. Each timer is delivered once, at the time that its file has."""

from __future__ import annotations

import contextlib
import json
import subprocess
from collections import Counter

from harness.clients import header, read_all
from harness.environment import chronosctl
from harness.waiting import WAIT_S, now_ms

from ..load import Load

DELAY_MS, NEW_LINES, PARTITIONS = 4_000, 10, 2


class Imports(Load):
    """The file grows, and is imported whole each time. Half of its timers have a schedule key."""

    name = "imports"

    def start(self) -> None:
        self.create(self.name, {}, PARTITIONS)
        self.due: dict[str, int] = {}
        self.go(self.operate)

    def run_import(self, seconds: float = 10) -> None:
        """Runs the command, which may fail."""
        lines = [{"value": value, "due": due, "schedule_key": value if int(value) % 2 else None} for value, due in self.due.items()]
        node = self.rng.choice(list(self.world.cluster.nodes))
        command = [chronosctl(), "--admin", node.grpc, "schedule", "import", "-t", self.name, "-f", "-", "--overdue", "deliver"]
        with contextlib.suppress(subprocess.SubprocessError):
            subprocess.run(command, input="\n".join(map(json.dumps, lines)), text=True, capture_output=True, timeout=seconds, check=True)

    def operate(self) -> None:
        while not self.stop.wait(2):
            for _ in range(NEW_LINES):
                self.due[str(len(self.due))] = now_ms() + self.rng.randrange(DELAY_MS)
            self.run_import(self.rng.uniform(0.02, 0.5))
            self.run_import()

    def delivered(self) -> list[tuple[str, int]]:
        """Returns the value and the due time of each delivered record."""
        records = read_all(self.bootstrap, self.name, range(PARTITIONS), WAIT_S).values()
        return [(record.value().decode(), int(header(record, "chronos-due-at"))) for record in records]

    def halt(self) -> None:
        super().halt()

        def is_done() -> bool:
            self.run_import()
            return len(self.delivered()) >= len(self.due)

        self.expect("all timers are delivered", is_done, 1)

    def probe(self, leader: int) -> None:
        self.run_import()

    def finish(self) -> None:
        found, expected = Counter(self.delivered()), Counter(self.due.items())
        print(f"{self.name}: {found.total()} timers")
        if found != expected:
            self.wrong(f"timers are missing: {list(expected - found)[:5]}; too many: {list(found - expected)[:5]}")
