"""A forward job that runs through all faults writes each delivered record to another cluster once, though retention is short.

The target refuses its large records half of the time, and redrives send them again.
"""

from __future__ import annotations

import itertools
import json
from collections import Counter

from harness.clients import create_topic
from harness.node import Node

from ..load import SHORT_SEGMENTS, Load, Sent, show

LARGE = {"padding": "x" * 30_000}
REFUSING, ACCEPTING = 20_000, 1_000_000


class ForwardJob(Load):
    """The target is a single node that no fault disturbs."""

    name = "forward"
    at_least_once = False

    def start(self) -> None:
        scratch = self.world.cluster.scratch
        self.target = Node(scratch / f"{self.name}-target", scratch / f"{self.name}-target.log")
        self.world.resources.callback(self.target.kill)
        self.target.start()
        for topic in self.name, "dead":
            create_topic(self.target.kafka, topic, 1)
        self.create(self.name, {**SHORT_SEGMENTS, "retention.ms": "3000"})
        mode = ["--at-least-once"] if self.at_least_once else []
        self.world.ctl("forward", "start", self.name, "--job", self.name, "--to", self.target.kafka, "--dead-letter-topic", "dead", "--replace", *mode)
        self.sent: list[Sent] = []
        p = self.producer()

        def hold() -> None:
            headers = {"chronos-deliver-after": f"{self.rng.randint(1, 2_000)}ms", **(LARGE if len(self.sent) % 40 == 1 else {})}
            self.sent.append(self.send(p, self.name, str(len(self.sent)), headers=headers))

        self.go(self.repeat, p, hold, 0.1)
        self.go(self.refuse_and_redrive)

    def set_limit(self, limit: int) -> None:
        self.target.ctl("topic", "alter", self.name, "-c", f"max.message.bytes={limit}").check_returncode()

    def refuse_and_redrive(self) -> None:
        for limit in itertools.cycle([REFUSING, ACCEPTING]):
            self.set_limit(limit)
            if self.stop.wait(self.rng.uniform(3, 8)):
                return
            self.world.ctl("rpc", "ForwardService/RedriveForwardJob", json.dumps({"jobId": self.name}))

    def forwarded(self) -> Counter[str | None]:
        """Returns how often the target has each value."""
        return Counter(value for _, _, value in show(self.target.kafka, self.name).records)

    def halt(self) -> None:
        super().halt()
        self.set_limit(ACCEPTING)

        def has_all() -> bool:
            self.world.ctl("forward", "redrive", self.name)
            return len(self.forwarded()) >= len(self.sent)

        self.expect("all records are forwarded", has_all, pause=1)

    def finish(self) -> None:
        found = self.forwarded()
        if self.at_least_once:
            found = Counter(set(found))
        if wrong := {sent.value: found[sent.value] for sent in self.sent if found[sent.value] != 1}:
            self.wrong(f"{len(wrong)} of {len(self.sent)} records are not in the target once: {list(wrong.items())[:10]}")


class ForwardAtLeastOnce(ForwardJob):
    """This job may write a record again, but must skip none."""

    name = "forward-again"
    at_least_once = True
