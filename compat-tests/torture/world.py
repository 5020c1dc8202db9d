"""The cluster of a round, and what has happened to it."""

from __future__ import annotations

import contextlib
import json
import random
import re
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any

from harness.cluster import Cluster
from harness.loads import TIMEOUT_S, Part, during_fault
from harness.waiting import wait_until

NODES_MAX = 5
# A leader that is lost has acked records for a moment before, and serves for a moment after it is fenced.
AROUND_FAULT_S = 5
# The nodes log these lines when a leader changes without a plan. On a busy machine that also happens without a fault.
UNPLANNED = "a node is lost|stops serving clients|does not answer .* now|replaced before it has finished|stops before all its records"


class World:
    """The cluster, and the faults so far."""

    def __init__(self, cluster: Cluster, rng: random.Random, resources: contextlib.ExitStack) -> None:
        self.cluster, self.rng, self.began = cluster, rng, time.monotonic()
        # Ends the processes of loads with the round.
        self.resources = resources
        self.parts: Sequence[Part] = []
        self.steps: list[str] = []
        self.injected: Counter[str] = Counter()
        # The wall times between which leaders may have changed without a plan.
        self.unplanned_spans: list[tuple[float, float]] = []

    def elapsed(self) -> float:
        """Returns the seconds since the round began."""
        return time.monotonic() - self.began

    def step(self, what: str) -> None:
        """Notes a step, with the time that the nodes' logs have."""
        self.steps.append(f"{time.strftime('%T', time.gmtime())}  {what}")

    @contextlib.contextmanager
    def planned(self, what: str) -> Iterator[None]:
        """Surrounds a fault that must cost no record, whatever the acks are."""
        self.step(what)
        with during_fault(self.parts):
            yield

    @contextlib.contextmanager
    def unplanned(self, what: str) -> Iterator[None]:
        """Surrounds a fault that may lose records with acks=1, and double those without idempotence."""
        began = time.time()
        try:
            with self.planned(what):
                yield
        finally:
            self.unplanned_spans.append((began, time.time()))

    def unplanned_times(self) -> list[tuple[float, float]]:
        """Returns the wall times between which records with acks=1 may be lost. The logs of removed nodes count, too."""
        lines = (line for log in self.cluster.scratch.glob("node-*.log") for line in log.read_text(errors="replace").splitlines() if re.search(UNPLANNED, line))
        moments = [datetime.fromisoformat(line.split()[0]).timestamp() for line in lines if "it refuses connections" not in line]
        return [(began - AROUND_FAULT_S, ended + AROUND_FAULT_S) for began, ended in [*self.unplanned_spans, *zip(moments, moments)]]

    def settle(self) -> None:
        """Waits until all replicas are in sync."""
        assert not self.crashes(), "a node has ended"
        self.cluster.in_sync()
        wait_until("all replicas have the message ids", lambda: not any(row["lacking_ids"] for row in self.ctl("cluster", "leaders")), TIMEOUT_S, 0.2)

    def crashes(self) -> list[str]:
        """Returns a sentence for each node that has ended by itself."""
        ended = [node for node in self.cluster.nodes if node.process and not node.running()]
        return [f"node {node.number} has ended: {node.log_tail(3)}" for node in ended]

    def ctl(self, *arguments: object) -> list[dict[str, Any]]:
        """Runs chronosctl against the running nodes in turn until it succeeds. Returns its rows."""
        deadline, words = time.monotonic() + TIMEOUT_S, [str(word) for word in arguments]
        said = "no node runs"
        while time.monotonic() < deadline:
            for node in [node for node in self.cluster.nodes if node.running() and not node.is_frozen]:
                done = node.ctl(*words, "-o", "json")
                if done.returncode == 0:
                    return [json.loads(line) for line in done.stdout.splitlines()]
                said = done.stderr.strip()
            time.sleep(0.3)
        raise TimeoutError(f"not within {TIMEOUT_S} s: chronosctl {' '.join(words)}: {said}")
