"""Records without headers in a topic that delays them, and takes their keys as schedule keys."""

from __future__ import annotations

from confluent_kafka import Producer

from harness.waiting import now_ms

from ..load import BY_KEY
from .timers import KEYS, PARTITIONS, Timer, Timers, partition_of

DELAY_MS = 3_000


class Debounce(Timers):
    """A later record or a tombstone of its key ends a timer. The model knows only the earliest time at which a timer can be due."""

    name = "debounce"
    STEPS = {"change": 5, "delete": 1}

    def start(self) -> None:
        self.create(self.name, {"chronos.deliver.after.ms": str(DELAY_MS), "chronos.key.is.schedule.key": "true", "chronos.tombstones": "drop"}, PARTITIONS)
        self.start_model(self.new_producer())

    def new_producer(self) -> Producer:
        return self.producer()

    def change(self, p: Producer) -> None:
        """Sends a record that replaces that of its key."""
        key, value = self.rng.randrange(KEYS), f"change {len(self.timers)}"
        self.timers[value] = timer = Timer(now_ms() + DELAY_MS, partition_of(str(key)))
        timer.sends.append(sent := self.send(p, self.name, value, BY_KEY, key=str(key)))
        if replaced := self.by_key.get(key):
            replaced.endings.append(sent)
        self.by_key[key] = timer

    def delete(self, p: Producer) -> None:
        """Sends the tombstone of a key, which may have no timer."""
        key = self.rng.randrange(KEYS)
        sent = self.send(p, self.name, "tombstone", BY_KEY, is_tombstone=True, key=str(key))
        if cancelled := self.by_key.pop(key, None):
            cancelled.endings.append(sent)
