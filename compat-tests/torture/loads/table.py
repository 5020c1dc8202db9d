"""A compacted topic with transactions and tombstones: aborted values and deleted keys do not return."""

from __future__ import annotations

from confluent_kafka import KafkaException, Producer

from harness.loads import TIMEOUT_S, retried, stable, transactional

from ..load import COMPACTED, Load, last_values, show

# Each transaction changes the keys from its number on. The oldest key is deleted, and never written again.
KEYS = 40


class Table(Load):
    """One producer changes a few keys in each transaction."""

    name = "table"

    def start(self) -> None:
        self.create(self.name, COMPACTED)
        # The values that each key can have; None stands for a deleted key.
        self.possible: dict[str, set[str | None]] = {}
        self.number = 0
        self.go(self.write)

    def write(self) -> None:
        """Runs transactions. A new producer replaces one that is fenced, for example after its transaction has timed out."""
        while not self.stop.is_set():
            p = transactional(self.bootstrap, self.name, 20_000)
            try:
                retried(p.init_transactions)
                while not self.stop.wait(0.1):
                    self.transaction(p)
            except KafkaException as error:
                self.counts[f"({error.args[0].name()})"] += 1

    def transaction(self, p: Producer) -> None:
        """Changes some keys, and commits or aborts."""
        self.number += 1
        changes = {str(self.number + self.rng.randrange(KEYS)): f"value {self.number} " + "x" * 300 for _ in range(3)}
        changed: dict[str, str | None] = {**changes, str(self.number - 1): None}
        p.begin_transaction()
        for key, value in changed.items():
            p.produce(self.name, value, key=key, partition=0)
        p.flush(TIMEOUT_S)
        if self.rng.random() < 0.3:
            retried(p.abort_transaction)
            return
        for key, value in changed.items():
            self.possible.setdefault(key, {None}).add(value)
        retried(p.commit_transaction)
        self.possible |= {key: {value} for key, value in changed.items()}
        self.counts["records"] += len(changed)

    def halt(self) -> None:
        super().halt()
        self.expect("no transaction is open", lambda: stable(self.bootstrap, self.name))
        found = last_values(show(self.bootstrap, self.name))
        keys = sorted({str(key) for key in found} | self.possible.keys())
        if wrong := {key: str(found.get(key))[:12] for key in keys if found.get(key) not in self.possible.get(key, {None})}:
            self.wrong(f"{len(wrong)} keys have values that were aborted, deleted or replaced, or have none: {list(wrong.items())[:5]}")
