"""A replay job that runs through all faults appends each record of its range once, and in order."""

from __future__ import annotations

from ..load import Load, show

SOURCE, RECORDS = "replayed", 3_000


class ReplayJob(Load):
    """The job is slow enough to last for most of a round."""

    name = "replay"

    def start(self) -> None:
        for topic in (SOURCE, self.name):
            self.create(topic, {})
        p = self.producer()
        for number in range(RECORDS):
            self.send(p, SOURCE, str(number))
        self.flush(p)
        self.world.ctl("replay", "start", SOURCE, "--into", self.name, "--job", self.name, "--records-per-second", RECORDS // 50)

    def halt(self) -> None:
        self.expect("the job is complete", lambda: self.world.ctl("replay", "get", self.name)[0]["state"] == "completed", pause=1)
        found = [value for _, _, value in show(self.bootstrap, self.name).records]
        if found != (expected := [str(number) for number in range(RECORDS)]):
            first = next((at for at, (a, b) in enumerate(zip(found, expected)) if a != b), min(len(found), RECORDS))
            self.wrong(f"the target has {len(found)} of {RECORDS} records; from number {first} on: {found[first : first + 3]}")
