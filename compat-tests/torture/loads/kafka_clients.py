"""Idempotent producers, groups, transactions and a copier: the clients of cluster/nemesis.py."""

from __future__ import annotations

from cluster import loads as cluster_load
from cluster.nemesis import APIS
from harness.clients import consumer
from harness.loads import retried

from ..load import Load
from ..world import World


class Borrowed(Load):
    """Runs a part that checks itself when it halts."""

    def __init__(self, world: World, part: cluster_load.Records | cluster_load.Copier | cluster_load.Groups | cluster_load.Transactions, *topics: str) -> None:
        super().__init__(world)
        self.part, self.topics = part, {topic: {} for topic in topics}
        # All nodes share the cores of one machine.
        part.PAUSE_S = 0.1
        part.anomalies, part.counts = self.anomalies, self.counts
        self.start, self.round, self.back, self.halt = part.start, part.round, part.back, part.halt


class Records(Borrowed):
    """Ordinary and held records of an idempotent producer."""

    name = "records"

    def __init__(self, world: World) -> None:
        super().__init__(world, cluster_load.Records(world.cluster.bootstrap, world.rng), cluster_load.Records.TOPIC)


class Transactions(Borrowed):
    """Producers that commit and abort."""

    name = "transactions"

    def __init__(self, world: World) -> None:
        part = cluster_load.FlushedTransactions(world.cluster.bootstrap, world.rng)
        part.PRODUCERS = 1
        super().__init__(world, part, part.TOPIC)


class Copier(Borrowed):
    """A program that reads, writes and commits in transactions."""

    name = "copier"

    def __init__(self, world: World) -> None:
        super().__init__(world, cluster_load.Copier(world.cluster.bootstrap, world.rng), cluster_load.Copier.OUTPUT)


class Groups(Borrowed):
    """Consumers that come, commit and leave."""

    name = "groups"

    def __init__(self, world: World) -> None:
        self.groups = cluster_load.FewGroups(world.cluster.bootstrap, world.rng, APIS)
        self.groups.PARTITIONS = 2
        super().__init__(world, self.groups)

    def probe(self, leader: int) -> None:
        """Each coordinator has the offsets that were committed."""
        for group, acked in self.groups.acked.items():
            c = consumer(self.bootstrap, **{"group.id": group})
            if (found := retried(lambda _: self.groups.committed(c))) != acked:
                self.wrong(f"node {leader} has the offsets {found} of {group}, not {acked}")
            c.close()
