"""Members of a share group that fetch from all leaders, run one job, and close. Only the records on which they fail become dead letters."""

from __future__ import annotations

import contextlib
import uuid
from collections import Counter

from harness.clients import create_topic, header, read_all
from harness.waiting import WAIT_S
from share_groups.worker import ACCEPT, TARGET, TARGET_ENABLE, Refused, Worker

from ..load import Load, show

PARTITIONS, MEMBERS, TRIES = 2, 2, 6
DEAD_LETTERS = "dlq.closing-members"


def is_poison(offset: int) -> bool:
    return offset % 10 == 1


class ClosingMembers(Load):
    """A member that fails closes without an answer."""

    name = "closing-members"

    def start(self) -> None:
        self.create(self.name, {}, PARTITIONS)
        create_topic(self.bootstrap, DEAD_LETTERS, 1, {TARGET_ENABLE: "true"})
        self.started: set[tuple[int, int]] = set()
        first = Worker(self.world.cluster, self.name)
        first.configure({TARGET: DEAD_LETTERS}, auto_offset_reset="earliest", delivery_count_limit=TRIES, record_lock_duration_ms=15_000)
        self.topic_id = first.join().topic_id
        p = self.producer()

        def step() -> None:
            for partition in [*range(PARTITIONS)] * 2:
                self.send(p, self.name, "job", partition)

        self.go(self.repeat, p, step, 5)
        for _ in range(MEMBERS):
            self.go(self.work)

    def work(self) -> None:
        while not self.stop.wait(0.2):
            self.run_member()

    def run_member(self) -> bool:
        """Returns whether the member had a job. It has one session on each leader."""
        cluster, member, sessions, jobs = self.world.cluster, str(uuid.uuid4()), {}, []
        for partition in self.rng.sample(range(PARTITIONS), PARTITIONS):
            with contextlib.suppress(LookupError, StopIteration, OSError, Refused):
                session = Worker(cluster, self.name, partition=partition)
                session.id, session.topic_id = member, self.topic_id
                if sessions.setdefault(cluster.leader(self.name, partition).number, session) is session:
                    jobs += [(session, offset) for offset in session.fetch(3)]
        for session, offset in jobs[:1]:
            self.started.add((session.partition, offset))
            if not is_poison(offset):
                with contextlib.suppress(Refused):
                    session.acknowledge({offset: ACCEPT})
        for session in sessions.values():
            with contextlib.suppress(Refused):
                session.close()
        return bool(jobs)

    def probe(self, leader: int) -> None:
        def is_done() -> bool:
            return not self.run_member() and [row["lag"] for row in self.world.cluster.node(leader).rows("group", "describe", self.name)] == [0] * PARTITIONS

        self.expect(f"the group has no lag on node {leader}", is_done, 0)

    def finish(self) -> None:
        records = {(partition, offset) for partition in range(PARTITIONS) for offset, _, _ in show(self.bootstrap, self.name, partition).records}
        letters = Counter((int(header(one, "__dlq.errors.partition")), int(header(one, "__dlq.errors.offset")))
                          for one in read_all(self.bootstrap, DEAD_LETTERS, seconds=WAIT_S).values())
        print(f"{self.name}: {len(records)} records, {len(letters)} dead letters")
        for record in sorted(records | letters.keys()):
            if record not in self.started or letters[record] != is_poison(record[1]):
                self.wrong(f"{record} has {letters[record]} dead letters; started: {record in self.started}")
