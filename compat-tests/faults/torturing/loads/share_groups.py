"""Workers of a share group. Each record is accepted by one of them, and no fetch that begins after a confirmed accept returns it."""

from __future__ import annotations

import contextlib
import time

from share_worker import ACCEPT, RELEASE, Refused, Worker

from ..load import Load, show

WORKERS = 2
TRIES = 10


class ShareGroups(Load):
    """Half of the records are held for a second. The workers release some records, and lose their connections."""

    name = "share-groups"

    def start(self) -> None:
        self.create(self.name, {})
        # The offsets for which an accept was sent or the last try has begun, and when accepts were confirmed.
        self.finished: set[int] = set()
        self.confirmed: dict[int, float] = {}
        self.workers = [Worker(self.world.cluster, self.name) for _ in range(WORKERS)]
        self.workers[0].configure(auto_offset_reset="earliest", delivery_count_limit=TRIES)
        for worker in self.workers:
            self.go(self.work, worker.join())
        p = self.producer()

        def step() -> None:
            self.send(p, self.name, "now")
            self.send(p, self.name, "held", headers=[("chronos-deliver-after", "1s")])

        self.go(self.repeat, p, step, 0.1)

    def work(self, worker: Worker) -> None:
        while not self.stop.wait(0.2):
            self.turn(worker)
        worker.disconnect()

    def turn(self, worker: Worker) -> None:
        """Fetches once, and acknowledges."""
        began = time.monotonic()
        records = worker.try_fetch()
        if again := [offset for offset in records if self.confirmed.get(offset, began) < began]:
            self.wrong(f"accepted records are delivered again: {again[:5]}")
        self.finished.update(offset for offset, count in records.items() if count >= TRIES)
        if records and self.rng.random() < 0.05:
            worker.disconnect()
        elif records:
            acks = {offset: RELEASE if self.rng.random() < 0.1 else ACCEPT for offset in records}
            accepted = [offset for offset, ack in acks.items() if ack == ACCEPT]
            self.finished.update(accepted)
            with contextlib.suppress(Refused):
                worker.acknowledge(acks)
                self.confirmed.update(dict.fromkeys(accepted, time.monotonic()))
                self.counts["accepts"] += len(accepted)

    def halt(self) -> None:
        super().halt()
        self.expect("all held records are delivered", lambda: len(show(self.bootstrap, self.name).records) == self.counts["records"])

    def probe(self, leader: int) -> None:
        shown, worker = show(self.bootstrap, self.name), self.workers[0]

        def is_done() -> bool:
            self.turn(worker)
            return worker.progress() == (shown.end, 0)

        self.expect(f"the group has no lag on node {leader}", is_done, 0)
        worker.disconnect()
        if differing := {offset for offset, _, _ in shown.records} ^ self.finished:
            self.wrong(f"{len(differing)} records are lost or made up: {sorted(differing)[:5]}")
