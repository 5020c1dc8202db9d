"""A pull job runs through all faults. Each record of its inbox takes effect once, in order."""

from __future__ import annotations

from harness.clients import create_topic, producer
from harness.node import Node

from ..load import Load, show


class PullJob(Load):
    """The source is a single node that no fault disturbs, and that ignores the headers."""

    name = "pull"

    def start(self) -> None:
        scratch = self.world.cluster.scratch
        source = Node(scratch / "pull-source", scratch / "pull-source.log")
        self.world.resources.callback(source.kill)
        source.start()
        create_topic(source.kafka, self.name, 1, {"chronos.schedule.enable": "false"})
        self.create(self.name, {})
        self.world.ctl("pull", "start", self.name, "--from", source.kafka)
        self.sent: list[str] = []
        p = producer(source.kafka)

        def step() -> None:
            self.sent.append(value := str(len(self.sent)))
            for command in {"chronos-cancel": "key"}, {"chronos-deliver-after": "1d"}:
                self.send(p, self.name, value, headers={**command, "chronos-schedule-key": "newest"})
            self.send(p, self.name, value)

        self.go(self.repeat, p, step, 0.2)

    def pulled(self) -> list[str | None]:
        return [value for _, _, value in show(self.bootstrap, self.name).records]

    def halt(self) -> None:
        super().halt()
        self.expect("all records are pulled", lambda: self.sent[-1] in self.pulled(), pause=1)

    def finish(self) -> None:
        if (pulled := self.pulled()) != self.sent:
            self.wrong(f"of {len(self.sent)} records, these are pulled: {pulled}")
        if (held := [row["value"] for row in self.world.ctl("schedule", "list", "-t", self.name)]) != self.sent[-1:]:
            self.wrong(f"{held} are held instead of {self.sent[-1]}")
