"""The faults of a cluster of three nodes. Each scenario is a function that ends when its last fault has begun to heal.

The numbers S1 to S17 are those of the design's list of scenarios.
"""

from __future__ import annotations

import contextlib
import os
import random
import shutil
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from confluent_kafka import KafkaError, KafkaException

from cluster.loads import Records
from crashes.test_full_disk import ROOMY
from harness.clients import create_topic, read_all, send_all
from harness.cluster import NODES, PURPOSES, Cluster
from harness.disks import SmallDisk, Volume
from harness.loads import Part, during_fault
from harness.node import Node
from harness.waiting import now_ms, wait_until

TOPIC = Records.TOPIC


@dataclass
class Run:
    """A scenario under way."""

    cluster: Cluster
    records: Records
    rng: random.Random
    rounds: int
    parts: list[Part] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    def fault(self) -> contextlib.AbstractContextManager[None]:
        """Surrounds a fault of the nodes."""
        return during_fault(self.parts)

    def survive(self, what: str) -> None:
        """Waits until records are acked again, and notes how long that took."""
        self.notes.append(f"{what}: acks after {self.records.resumed():.1f} s")

    def bring_back(self, node: Node) -> None:
        """Starts a node again, and waits until it has copied what it lacks."""
        node.start()
        self.cluster.in_sync()


@dataclass
class Scenario:
    """A scenario, and the cluster that it needs."""

    function: Callable[[Run], None]
    settings: list[str]
    cuttable: bool
    ahead_s: tuple[int, int, int]
    disks: str
    early_ms: int

    def missing(self) -> str | None:
        """Returns what this machine lacks for it."""
        if (self.cuttable or any(self.ahead_s)) and not shutil.which("cc"):
            return "cc"
        if self.disks == "small" and os.geteuid() != 0:
            return "root, to mount small file systems"
        return Volume.missing() if self.disks == "volatile" else None

    @contextlib.contextmanager
    def cluster(self, scratch: Path) -> Iterator[Cluster]:
        """Starts a cluster with the disks, clocks and connections that the scenario disturbs."""
        with contextlib.ExitStack() as stack:
            disks = {}
            for number in NODES if self.disks else ():
                disk = SmallDisk(scratch / f"disk-{number}") if self.disks == "small" else Volume(scratch, 1024, f"disk-{number}")
                disks[number] = stack.enter_context(disk)
            yield stack.enter_context(Cluster(scratch, self.settings, cuttable=self.cuttable, ahead_s=self.ahead_s, disks=disks))


SCENARIOS: dict[str, Scenario] = {}


def scenario(
    *settings: str, cuttable: bool = False, ahead_s: tuple[int, int, int] = (0, 0, 0), disks: str = "", early_ms: int = 0
) -> Callable[[Callable[[Run], None]], Callable[[Run], None]]:
    """Adds a function to the scenarios."""

    def add(function: Callable[[Run], None]) -> Callable[[Run], None]:
        SCENARIOS[function.__name__] = Scenario(function, list(settings), cuttable, ahead_s, disks, early_ms)
        return function

    return add


def new_topic(cluster: Cluster, name: str) -> None:
    """Creates a topic with one partition. A deleted one with the same name may still be there for a moment."""

    def create() -> bool:
        try:
            create_topic(cluster.bootstrap, name)
            return True
        except KafkaException as error:
            return error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS and cluster.describes(name)

    wait_until(f"{name} is created", create, 30, 0.1)


def send(cluster: Cluster, name: str, value: bytes, count: int) -> None:
    """Produces equal records, and expects their acks."""
    answers = send_all(cluster.bootstrap, name, [value] * count, timeout_s=30)
    assert all(isinstance(answer, int) for answer in answers), f"{value.decode()} is not acked: {set(answers)}"


@scenario()
def kill_leaders(run: Run) -> None:
    """S1: kills a node that leads a partition, and then the controller."""
    cluster = run.cluster
    for number in range(4 * run.rounds):
        controller = cluster.controller()
        is_controller = number % 2 == 1
        leaders = [leader for p in range(Records.PARTITIONS) if (leader := cluster.leader(TOPIC, p)) is not controller]
        node = controller if is_controller or not leaders else leaders[0]
        with run.fault():
            node.kill()
            run.survive("controller killed" if node is controller else "leader killed")
        run.bring_back(node)


@scenario()
def freeze_leaders(run: Run) -> None:
    """S2: freezes a leader for longer than its session, while records are produced and due. It must not answer as a leader afterwards."""
    cluster = run.cluster
    for number in range(2 * run.rounds):
        node = cluster.controller() if number % 2 else cluster.leader(TOPIC)
        with run.fault():
            node.freeze()
            frozen = time.monotonic()
            run.survive("frozen")
            time.sleep(max(0.0, 3 - (time.monotonic() - frozen)))
            node.thaw()
            time.sleep(1)
        cluster.in_sync()


@scenario()
def restart_leaders_at_once(run: Run) -> None:
    """S2b: kills a leader and starts it at once. An offset must not get a second record in the same leader epoch."""
    cluster = run.cluster
    for number in range(3 * run.rounds):
        node = cluster.leader(TOPIC, number % Records.PARTITIONS)
        with run.fault():
            node.kill()
            node.start()
            run.survive("restarted")
        cluster.in_sync()


@scenario(cuttable=True)
def lose_leader_behind_frozen_copies(run: Run) -> None:
    """S3: followers stop to copy while records are delivered, and then the leader is killed. Records must not be delivered twice."""
    cluster = run.cluster
    for number in range(3 * run.rounds):
        node = cluster.leader(TOPIC, number % Records.PARTITIONS)
        others = [other.number for other in cluster.others(node)]
        with run.fault():
            # In every other round, one follower goes on.
            frozen = others if number % 2 else others[:1]
            cluster.cut(*((node.number, other, "replication") for other in frozen))
            time.sleep(run.rng.uniform(0.1, 0.8))
            node.kill()
            cluster.cut()
            run.survive(f"leader killed, {len(frozen)} behind")
        run.bring_back(node)


@scenario("replica.lag.time.max.ms=2000", cuttable=True)
def cut_one_direction(run: Run) -> None:
    """S4: cuts one kind of traffic between two nodes, in one direction. Two of three nodes can always go on."""
    cluster = run.cluster
    for purpose in PURPOSES * run.rounds:
        for is_from_controller in (True, False):
            controller = cluster.controller()
            other = run.rng.choice(cluster.others(controller))
            pair = (controller, other) if is_from_controller else (other, controller)
            with run.fault():
                cluster.cut((pair[0].number, pair[1].number, purpose))
                time.sleep(3)
                run.survive(f"{purpose} cut {'from' if is_from_controller else 'to'} controller")
                cluster.cut()
            cluster.in_sync()


@scenario(cuttable=True)
def cut_off_leader(run: Run) -> None:
    """S4: cuts a leader off from both other nodes, in all directions. Clients still reach it."""
    cluster = run.cluster
    for number in range(2 * run.rounds):
        node = cluster.controller() if number % 2 else cluster.leader(TOPIC)
        pairs = [pair for other in cluster.others(node) for pair in ((node.number, other.number), (other.number, node.number))]
        with run.fault():
            cluster.cut(*((*pair, purpose) for pair in pairs for purpose in PURPOSES))
            run.survive("cut off")
            cluster.cut()
        cluster.in_sync()


# Two of three clocks are right, so no record is delivered early. Half a second is for the load of the machine.
@scenario(ahead_s=(0, 0, 5), early_ms=500)
def rotate_leaders_of_different_clocks(run: Run) -> None:
    """S5: other nodes lead again and again, and one clock is ahead. Records must not be delivered early or twice."""
    cluster = run.cluster
    for node in cluster.nodes * run.rounds:
        with run.fault():
            node.stop()
            run.survive("stopped")
        run.bring_back(node)


@scenario(disks="volatile")
def lose_power_of_all(run: Run) -> None:
    """S6: all machines lose power at once. Each acked record was on the disks of two of them."""
    cluster = run.cluster
    for _ in range(run.rounds):
        with run.fault():
            for node in cluster.nodes:
                node.freeze()
            for node in cluster.nodes:
                cluster.disks[node.number].lose_power(node)
            cluster.start_all()
            run.survive("power lost everywhere")
        cluster.in_sync()


@scenario("replica.lag.time.max.ms=1000", cuttable=True, disks="volatile")
def lose_power_of_last_replica(run: Run) -> None:
    """S7: all but two replicas are out of sync when the leader's machine loses power. Its unsynced tail was never acked."""
    cluster = run.cluster
    for number in range(2 * run.rounds):
        node = cluster.leader(TOPIC, number % Records.PARTITIONS)
        late, other = cluster.others(node)
        with run.fault():
            cluster.cut((node.number, late.number, "replication"))
            time.sleep(2)
            cluster.cut((node.number, late.number, "replication"), (node.number, other.number, "replication"))
            time.sleep(0.3)
            cluster.disks[node.number].lose_power(node)
            cluster.cut()
            run.survive("power lost")
        run.bring_back(node)


@scenario(cuttable=True)
def elect_twice_at_once(run: Run) -> None:
    """S8: the leader is killed, and the next one as soon as it leads, while their logs have different ends."""
    cluster = run.cluster
    for number in range(2 * run.rounds):
        partition = number % Records.PARTITIONS
        first = cluster.leader(TOPIC, partition)
        with run.fault():
            cluster.cut(*((a, b, "replication") for a in NODES for b in NODES if a != b))
            time.sleep(run.rng.uniform(0.1, 0.5))
            first.kill()
            first.launch()
            second = cluster.new_leader(TOPIC, partition, first)
            second.kill()
            second.launch()
            cluster.cut()
            first.wait_ready()
            second.wait_ready()
            run.survive("two leaders killed")
        cluster.in_sync()


@scenario()
def empty_disk(run: Run) -> None:
    """S10: a node returns with an empty disk, under load."""
    cluster = run.cluster
    for number in range(2 * run.rounds):
        node = cluster.controller() if number % 2 else cluster.leader(TOPIC)
        with run.fault():
            node.kill()
            shutil.rmtree(node.data)
            run.survive("disk lost")
        logged = {other: len(other.log()) for other in cluster.others(node)}
        run.bring_back(node)
        # Until the node votes in place of its old self, one more lost disk is one too many.
        votes = "the voters of the metadata have changed"
        wait_until("the node votes again", lambda: any(other.log_since(mark, votes) for other, mark in logged.items()), 60, 0.2)


@scenario()
def recreate_topic_while_node_is_down(run: Run) -> None:
    """S12: a topic is deleted and created again while a node is down. The node must not bring old records back."""
    cluster, name = run.cluster, "recreated"
    for _ in range(run.rounds):
        new_topic(cluster, name)
        send(cluster, name, b"old", 50)
        node = cluster.leader(name)
        with run.fault():
            node.kill()
            cluster.new_leader(name, 0, node)
            cluster.delete_topic(name)
            new_topic(cluster, name)
            send(cluster, name, b"new", 20)
        run.bring_back(node)
        # Each node leads once, the returned one included.
        for other in cluster.nodes:
            with run.fault():
                other.stop()
                found = [m.value() for m in read_all(cluster.bootstrap, name).values()]
            assert found == [b"new"] * 20, f"without node {other.number}, the topic has {len(found)} records, {found.count(b'old')} of them old"
            run.bring_back(other)
        cluster.delete_topic(name)


@scenario()
def lose_majority_while_records_are_due(run: Run) -> None:
    """S14: many held records are due while one node is alone. They are delivered when another returns."""
    cluster, count = run.cluster, 10_000
    for number in range(run.rounds):
        due = now_ms() + 12_000
        run.records.hold(count, due)
        alone = cluster.nodes[number % len(NODES)]
        with run.fault():
            for node in cluster.others(alone):
                node.kill()
            wait_until("the records are due", lambda: now_ms() > due + 1_000, 30)
            for node in cluster.others(alone):
                node.launch()
            for node in cluster.others(alone):
                node.wait_ready()
            run.survive("majority back")
        cluster.in_sync()


@scenario("log.segment.bytes=1048576", "flush.journal.bytes=8388608", disks="small")
def fill_disks(run: Run) -> None:
    """S15: the disk of a follower is full, and then that of a leader. They go on by themselves when there is room."""
    cluster = run.cluster
    for number in range(2 * run.rounds):
        leader = cluster.leader(TOPIC)
        node = leader if number % 2 else cluster.others(leader)[0]
        disk = cluster.disks[node.number]
        with run.fault():
            disk.leave(run.rng.randrange(64))
            time.sleep(3)
            run.survive(f"disk of {'leader' if number % 2 else 'follower'} full")
            disk.resize(ROOMY)
        cluster.in_sync()


@scenario()
def stop_controller_beside_frozen_node(run: Run) -> None:
    """S17: the controller stops while another node is frozen, which cannot take over. A leader is found when that node goes on."""
    cluster = run.cluster
    for _ in range(run.rounds):
        controller = cluster.controller()
        frozen = run.rng.choice(cluster.others(controller))
        with run.fault():
            frozen.freeze()
            time.sleep(0.2)
            controller.stop(60)
            frozen.thaw()
            run.survive("controller stopped")
        run.bring_back(controller)


@scenario()
def start_two_empty_nodes_first(run: Run) -> None:
    """S11: two nodes lose their disks and start first. They must wait for the third, and not form a new cluster."""
    cluster = run.cluster
    kept, *emptied = cluster.nodes
    aside = [node.data.with_name(f"{node.data.name}-aside") for node in emptied]
    with run.fault():
        for node in cluster.nodes:
            node.kill()
        for node, folder in zip(emptied, aside, strict=True):
            node.data.rename(folder)
            node.launch()
        time.sleep(3)
        kept.launch()
        time.sleep(3)
        served = [node.number for node in emptied if node.is_ready()]
        assert not served, f"nodes {served} serve clients without the data"
        for node, folder in zip(emptied, aside, strict=True):
            node.kill()
            shutil.rmtree(node.data, ignore_errors=True)
            folder.rename(node.data)
            node.launch()
        for node in cluster.nodes:
            node.wait_ready()
        run.survive("disks back")
