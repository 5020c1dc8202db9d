"""Upgrades three nodes of the last release under load, node by node, and checks that clients get no error and lose and double nothing.

scripts/released.sh builds the last release once. The load and its checks are those of nemesis.py,
and the share groups, schedules and forward job of `make torture`. A fleet of librdkafka clients holds, replaces and cancels by name.

While both releases run, each hands the controller's role over to the other, and sends it a snapshot. One node goes back and is upgraded again.
`finish-upgrade` is refused while an old node is there. Afterwards the old binary is refused, and the fleet's topic learns its partitioner.
"""

from __future__ import annotations

import contextlib
import random
import re
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import ConfigResource

from cluster.loads import FlushedTransactions, Records
from cluster.nemesis import PARTS, run_parts
from cluster.scenarios import Run
from harness import probes
from harness.clients import QUIET, admin, crc, producer
from harness.cluster import Cluster
from harness.environment import binary, last_release
from harness.needs import need_kafka
from harness.node import Node
from harness.probes import CHANGE_S, PARTITIONS, Acks
from harness.waiting import wait_until
from torture.loads.forward_jobs import ForwardJob
from torture.loads.partitioners import HOUR_MS, LEARNED, NamedTimers
from torture.loads.schedules import Schedules
from torture.loads.share_groups import ShareGroups
from torture.loads.timers import CANCEL, KEY
from torture.loads.transactional_timers import TransactionalTimers
from torture.world import World

# A snapshot is made every 500 entries, and the last 100 entries before it are kept.
ENTRIES_FOR_SNAPSHOT = 650
# openraft logs this line at a level that is off by default.
LOG_LEVELS, SNAPSHOT_INSTALLED = "info,openraft=error,openraft::core::sm::worker=info", "Done install complete snapshot"
# On a busy machine, a node can stop before its hand-over is complete.
HAND_OVER_ATTEMPTS = 4
# A refusal must say that it is about releases.
REASON = re.compile(r"\b(level|release|upgrade|version)", re.IGNORECASE)
# The load counts these errors of transactional producers and continues, because it is made for crashes.
CLIENT_ERRORS = ("had to abort", "producers replaced")
PARTITIONER = "chronos.schedule.partitioner"


class KeptSchedules(Schedules):
    """Schedules in a topic that removes nothing."""

    name = "schedules"


class Fleet(NamedTimers):
    """Clients of librdkafka with default settings. Each error of a command is an anomaly."""

    name, PARTITIONS = "fleet", 6
    # By default, librdkafka is not idempotent. A resent hold replaces its original only while that is held.
    DELAYS_MS = (5_000, 8_000, HOUR_MS)
    PAUSE_S = 0.2
    # Nodes of release 0.4.0 append deliveries ahead of their time.
    MARGIN_S = 1

    def start(self) -> None:
        self.start_model([Producer({"bootstrap.servers": self.bootstrap, **QUIET}) for _ in range(3)])

    def setting(self, name: str) -> str:
        """Returns a setting of the topic."""
        client, resource = admin(self.bootstrap), ConfigResource(ConfigResource.Type.TOPIC, self.name)
        return client.describe_configs([resource])[resource].result(CHANGE_S)[name].value

    def continues(self) -> None:
        """Waits until more timers are replaced and cancelled."""
        before = self.counts.copy()
        wait_until("the fleet continues", lambda: all(self.counts[what] >= before[what] + 5 for what in ("replaced in time", "cancelled in time")), CHANGE_S)

    def java_is_refused(self) -> None:
        """Cancels unused names with Java's partitioner. Exactly the cancels in another partition than librdkafka's must be refused."""
        java, answers = producer(self.bootstrap, partitioner="murmur2_random"), []
        for key in (f"unused-{number}" for number in range(12)):
            java.produce(self.name, None, key, headers={KEY: key, CANCEL: "key"}, on_delivery=lambda *answer: answers.append(answer))
            assert not java.flush(CHANGE_S), f"the cancel of {key} is not answered"
        expected = [None if message.partition() == crc(message.key()) % self.PARTITIONS else KafkaError.INVALID_RECORD for _, message in answers]
        assert any(expected) and [error and error.code() for error, _ in answers] == expected, f"Java's partitioner gets {[error for error, _ in answers]}"


class OvertakenCommands(TransactionalTimers):
    """Nodes of release 0.4.0 must read the units in which a command outside transactions overtakes undecided ones."""

    name, MARGIN_S = "overtaken-commands", Fleet.MARGIN_S


class Upgrade:
    """An upgrade under way."""

    def __init__(self, run: Run, old: str, fleet: Fleet) -> None:
        self.run, self.cluster, self.acks = run, run.cluster, Acks(run.cluster)
        self.old, self.new, self.fleet = old, binary(), fleet
        self.began, self.topics = time.monotonic(), 0

    def say(self, text: str) -> None:
        """Prints a step."""
        print(f"{time.monotonic() - self.began:4.0f} s  {text}", flush=True)

    def name(self, node: Node) -> str:
        """Returns a node with its release, for people."""
        return f"{'old' if node.binary == self.old else 'new'} node {node.number}"

    def stop(self, node: Node) -> None:
        """Stops a node with SIGTERM."""
        with self.run.fault():
            status = node.stop(60)
        assert status == 0, f"{self.name(node)} has stopped with status {status}"

    def start(self, node: Node) -> None:
        """Starts a node, and waits until it is in sync and clients get acks."""
        self.run.bring_back(node)
        self.run.records.resumed()

    def create_topics(self) -> None:
        """Creates a topic through each node, and produces to it."""
        for node in self.cluster.nodes:
            self.topics += 1
            topic = f"created-{self.topics}"
            probes.create_topic(node, topic, is_spread=True)
            for partition in PARTITIONS:
                self.acks.wait(self.cluster.nodes, topic, partition, CHANGE_S)

    def restart_with(self, node: Node, program: str) -> None:
        """Replaces the binary of a node as the manual says."""
        wait_until(f"can-stop allows to stop {self.name(node)}", lambda: node.ctl("cluster", "can-stop", str(node.number)).returncode == 0, CHANGE_S, 0.5)
        self.stop(node)
        node.binary = program
        self.start(node)
        self.create_topics()
        self.say(f"node {node.number} {'has gone back' if program == self.old else 'is upgraded'}")

    def add_entries(self, node: Node, count: int) -> None:
        """Appends entries to the metadata log."""

        def add_one(_: int) -> None:
            change = {"Key": "producer_byte_rate", "Value": self.run.rng.randrange(1, 1 << 30), "Remove": False}
            entry = {"Entity": [{"EntityType": "client-id", "EntityName": "unused"}], "Ops": [change]}
            response = probes.ask(node, "AlterClientQuotas", 0, {"Entries": [entry], "ValidateOnly": False}, CHANGE_S)
            assert response and not response["Entries"][0]["ErrorCode"], f"{self.name(node)} does not change a quota: {response}"

        # Entries that arrive together share their syncs.
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(add_one, range(count)))

    def restart_controller(self, heir: Node) -> bool:
        """Restarts the controller. Returns whether `heir` had taken over when it ended, and so without an election after its end."""
        controller = self.cluster.controller()
        if controller is heir:
            return False
        (third,) = self.cluster.others(controller, heir)
        # The controller hands over to the node with the longest log.
        self.cluster.cut((controller.number, third.number, "raft"))
        self.add_entries(controller, 1)
        self.stop(controller)
        metrics = urllib.request.urlopen(f"http://{heir.http}/metrics", timeout=10).read().decode()
        self.cluster.cut()
        self.start(controller)
        return "\nchronos_raft_is_leader 1\n" in metrics

    def hand_over(self, giver: Node, heir: Node) -> None:
        """Makes `giver` the controller, and lets it hand over to `heir`."""
        what = f"{self.name(giver)} hands over to {self.name(heir)}"
        for attempt in range(1, HAND_OVER_ATTEMPTS + 1):
            self.restart_controller(giver)
            if self.cluster.controller() is giver and self.restart_controller(heir) and self.cluster.controller() is heir:
                self.create_topics()
                self.say(what + (f", in attempt {attempt}" if attempt > 1 else ""))
                return
        raise AssertionError(f"in none of {HAND_OVER_ATTEMPTS} attempts: {what}")

    def send_snapshot(self, sender: Node, receiver: Node) -> None:
        """Stops a node until it lacks more entries than the log of the controller, `sender`, keeps."""
        what = f"{self.name(sender)} sends a snapshot to {self.name(receiver)}"
        self.stop(receiver)
        mark, topic = len(receiver.log()), f"in-snapshot-{receiver.number}"
        probes.create_topic(sender, topic, is_spread=False, replicas=2)
        self.add_entries(sender, ENTRIES_FOR_SNAPSHOT)
        receiver.start()
        assert receiver.log_since(mark, SNAPSHOT_INSTALLED), f"no snapshot was installed: {what}"
        assert self.cluster.controller() is sender, f"the controller has changed while {what}"
        assert probes.leader(receiver, topic, 0), f"a topic is missing after {what}"
        quotas = [node.rows("quota", "list") for node in (sender, receiver)]
        assert quotas[0] and quotas[0] == quotas[1], f"the quotas differ after {what}: {quotas}"
        self.cluster.delete_topic(topic)
        self.cluster.in_sync()
        self.say(what)

    def finish_is_refused(self) -> None:
        """Expects that no node finishes the upgrade, and that the new ones name an old node."""
        old = [node.number for node in self.cluster.nodes if node.binary == self.old]
        for node in self.cluster.nodes:
            done = node.ctl("cluster", "finish-upgrade")
            said = (done.stdout + done.stderr).strip()
            assert done.returncode == 1 and REASON.search(said), f"finish-upgrade on {self.name(node)} ends with {done.returncode}: {said}"
            assert node.binary == self.old or any(re.search(rf"\b{number}\b", said) for number in old), f"finish-upgrade names no old node: {said}"
            self.say(f"finish-upgrade on {self.name(node)}, with {self.name(self.cluster.controller())} as controller, is refused: {said}")

    def finish(self) -> None:
        """Finishes the upgrade."""
        node = self.cluster.nodes[0]
        self.say(f"health before finish-upgrade: {' '.join(node.ctl('cluster', 'health', '-o', 'wide').stdout.split())}")
        done = node.ctl("cluster", "finish-upgrade")
        assert done.returncode == 0, f"finish-upgrade fails: {done.stdout}{done.stderr}"
        self.create_topics()
        self.say(f"finish-upgrade: {(done.stdout + done.stderr).strip()}")

    def learn_partitioner(self) -> None:
        """Follows the suggestion of `cluster health` for the fleet's topic."""
        node, fleet = self.cluster.nodes[0], self.fleet

        def suggestions() -> list[str]:
            return [line for line in node.ctl("cluster", "health", "-o", "wide").stdout.splitlines() if fleet.name in line and f"{PARTITIONER}=auto" in line]

        assert fleet.setting(PARTITIONER) == "any"
        fleet.continues()
        self.say(f"health suggests: {wait_until('health suggests auto', suggestions, CHANGE_S, 0.5)[0]}")
        done = node.ctl("topic", "alter", fleet.name, "-c", f"{PARTITIONER}=auto")
        assert done.returncode == 0, f"auto is refused: {done.stdout}{done.stderr}"
        wait_until("the topic has learned librdkafka", lambda: (fleet.setting(PARTITIONER), fleet.setting(LEARNED)) == ("auto", "librdkafka"), CHANGE_S, 0.2)
        wait_until("health suggests nothing", lambda: not suggestions(), CHANGE_S, 0.5)
        fleet.continues()
        fleet.java_is_refused()
        fleet.continues()
        self.say("the fleet's topic has learned librdkafka, and refuses Java's partitioner")

    def old_is_refused(self, node: Node, folder: Path, what: str) -> None:
        """Starts the old binary in place of a stopped node. It must say why it does not serve, while the others continue."""
        own, mark = node.data, len(node.log())
        node.binary, node.data = self.old, folder
        node.launch()

        def reasons() -> list[str]:
            assert not node.is_ready(), f"the old binary is ready with {what}"
            return [line for line in node.log_since(mark, r"^(?!\S+ +INFO )") if REASON.search(line)]

        reason = wait_until(f"the old binary with {what} says why it is refused", reasons, CHANGE_S, 0.2)[0]
        # A node that waits tries again, and must not get in then.
        for _ in range(3):
            time.sleep(1)
            self.add_entries(self.cluster.others(node)[0], 1)
            self.run.records.resumed()
            reasons()
        self.say(f"the old binary with {what} {'waits' if node.running() else 'ends'}: {reason}")
        node.kill()
        node.binary, node.data = self.new, own

    def steps(self) -> None:
        """Runs the upgrade."""
        first, second, third = self.cluster.nodes
        self.restart_with(first, self.new)
        self.hand_over(second, first)
        self.finish_is_refused()
        self.send_snapshot(first, third)
        self.hand_over(first, second)
        self.finish_is_refused()
        self.send_snapshot(second, first)
        self.restart_with(second, self.new)
        self.restart_with(third, self.new)

        self.restart_with(first, self.old)
        self.finish_is_refused()
        self.hand_over(third, first)
        self.restart_with(first, self.new)
        self.finish()
        self.learn_partitioner()

        self.stop(third)
        self.old_is_refused(third, third.data, "its folder")
        self.old_is_refused(third, self.cluster.scratch / "empty", "an empty folder")
        self.start(third)
        self.create_topics()
        wait_until("health says healthy", lambda: probes.health(first)[0] == "healthy", CHANGE_S, 0.5)
        self.say("node 3 is back with the new binary, and the cluster is healthy")


def upgrade(cluster: Cluster, old: str, resources: contextlib.ExitStack) -> list[str]:
    """Upgrades a running cluster under load. Returns what went wrong."""
    cluster.formed()
    rng = random.Random()
    run = Run(cluster, Records(cluster.bootstrap, rng), rng, 1)
    world = World(cluster, rng, resources)
    upgrading = Upgrade(run, old, fleet := Fleet(world))
    loads = [*(load(world) for load in (ShareGroups, KeptSchedules, ForwardJob, OvertakenCommands)), fleet]
    parts = [PARTS["groups"], FlushedTransactions, PARTS["copier"], *(lambda *_, load=load: load for load in loads)]
    wrong = run_parts(run, lambda _: upgrading.steps(), parts) or upgrading.acks.lost()
    if not wrong:
        for load in loads:
            load.probe(cluster.leader(load.name).number)
            load.finish()
            wrong += load.anomalies
    for part in run.parts:
        print(f"{part.name}: {', '.join(f'{what} {n}' for what, n in sorted(part.counts.items()))}")
        wrong += [f"{part.name}: {error} {part.counts[error]}" for error in CLIENT_ERRORS if part.counts[error]]
    return wrong


@pytest.mark.long(target="test-upgrade")
@pytest.mark.alone
def test_an_upgrade_under_load_gives_clients_no_error(scratch: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    need_kafka()
    old = last_release()
    monkeypatch.setenv("RUST_LOG", LOG_LEVELS)
    cluster = Cluster(scratch, cuttable=True)
    for node in cluster.nodes:
        node.binary = old
    with cluster, contextlib.ExitStack() as resources:
        assert not upgrade(cluster, old, resources)
