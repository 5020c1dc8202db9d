"""A cluster of three nodes on loopback addresses, whose processes, clocks, disks and connections can be disturbed."""

from __future__ import annotations

import json
import os
import shutil
import struct
import subprocess
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from harness.addresses import free_network
from harness.clients import QUICK, QUIET
from harness.logs import PANIC
from harness.node import CLUSTER_READY_S, Node
from harness.processes import python_command, run
from harness.waiting import wait_until

NODES = (1, 2, 3)
PURPOSES = ("raft", "control", "replication")
# Dead letters use the connections of replay jobs.
ALL_PURPOSES = (*PURPOSES, "share_groups", "replay_jobs")
# A machine with few cores may have other work.
READY_S, IN_SYNC_S = CLUSTER_READY_S, 120
# Few partitions, because all nodes share the cores of one machine.
SETTINGS = ["group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=4", "transaction.state.log.num.partitions=4"]
HERE = Path(__file__).parent
SYNCS = "fsync,fdatasync,syncfs"


@dataclass(frozen=True)
class Speed:
    """How slow the links between the nodes and their disks are. With 0, they are as fast as the machine."""

    mbit: int = 0
    round_trip_ms: int = 0
    sync_ms: int = 0

    def wrapper(self) -> list[str]:
        """Returns the command that delays the syncs of a node. A preloaded library would miss `syncfs`, which the node calls without libc."""
        if not self.sync_ms:
            return []
        delay = f"inject={SYNCS}:delay_exit={self.sync_ms * 1000}"
        # With -D, the node keeps the process id of the command.
        return ["strace", "-D", "-f", "--seccomp-bpf", "-qq", "-o", os.devnull, "-e", f"trace={SYNCS}", "-e", delay]


FULL_SPEED = Speed()


def library(scratch: Path, name: str) -> str:
    """Compiles a library that is preloaded into nodes."""
    run("cc", "-shared", "-fPIC", "-o", scratch / f"{name}.so", HERE / f"{name}.c")
    return str(scratch / f"{name}.so")


class Links:
    """The process that passes on the connections between the nodes: links.py."""

    def __init__(self, network: str, speed: Speed) -> None:
        command = python_command("harness.links", network, speed.mbit, speed.round_trip_ms)
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, process_group=0)
        self.expect("ready")

    def expect(self, word: str) -> None:
        """Waits for an answer."""
        assert self.process.stdout and self.process.stdout.readline().strip() == word, "links.py has ended"

    def cut(self, links: Sequence[tuple[int, int, str]]) -> None:
        """Cuts exactly these links."""
        self.change({"cuts": links})

    def delay(self, round_trip_ms: int) -> None:
        """Changes the round trip of all links."""
        self.change({"round_trip_ms": round_trip_ms})

    def change(self, change: dict[str, Any]) -> None:
        """Sends a change, and waits until it is in force."""
        assert self.process.stdin
        self.process.stdin.write(json.dumps(change) + "\n")
        self.process.stdin.flush()
        self.expect("changed")

    def end(self) -> None:
        """Ends the process."""
        self.process.kill()
        self.process.wait()


class Cluster:
    """Three nodes. With `cuttable`, their connections can be cut. `ahead_s` has how far the clock of each node is ahead.

    `disks` has the file system of each node, if they have their own. With `own_sources`, each node calls the others from its own address, so that
    the rules of a firewall can name it. In `settings`, `{node}` stands for the id of a node.
    """

    def __init__(
        self,
        scratch: Path,
        settings: Iterable[str] = (),
        *,
        cuttable: bool = False,
        ahead_s: Sequence[int] = (0, 0, 0),
        settable_clocks: bool = False,
        disks: dict[int, Any] | None = None,
        speed: Speed = FULL_SPEED,
        own_sources: bool = False,
        wrapper: Sequence[str] = (),
        base_settings: Iterable[str] = SETTINGS,
    ) -> None:
        self.scratch, self.disks, self.wrapper = scratch, disks or {}, wrapper
        # The nodes have the addresses .1 to .3 of it.
        self.network = free_network()
        self.links: Links | None = None
        libraries = []
        if any(ahead_s) or settable_clocks:
            libraries.append(library(scratch, "clock"))
        if cuttable or speed.mbit or speed.round_trip_ms:
            libraries.append(library(scratch, "peer_proxy"))
            self.links = Links(self.network, speed)
        elif own_sources:
            libraries.append(library(scratch, "own_source"))
        self.libraries, self.settings, self.speed = libraries, [*base_settings, *settings], speed
        self.nodes = [self.new_node(number, ahead) for number, ahead in zip(NODES, ahead_s, strict=True)]
        self.bootstrap = ",".join(node.kafka for node in self.nodes)
        self.admin = AdminClient({"bootstrap.servers": self.bootstrap, "socket.timeout.ms": 3000, **QUICK, **QUIET})

    def new_node(self, number: int, ahead_s: int = 0) -> Node:
        """Returns a node that has the first three as its seeds. It does not run yet."""
        clock = self.scratch / f"clock-{number}"
        clock.write_bytes(struct.pack("=q", ahead_s))
        preload = ["env", f"LD_PRELOAD={':'.join(self.libraries)}", f"CLOCK_OFFSET={clock}", f"OWN_SOURCE={self.network}.{number}"]
        folder = self.disks[number].path / "data" if self.disks else self.scratch / f"data-{number}"
        wrapper = [*self.wrapper, *self.speed.wrapper(), *(preload if self.libraries else [])]
        seeds = ",".join(f"{self.network}.{seed}:9093" for seed in NODES)
        settings = [f"node.id={number}", f"cluster.seeds={seeds}", f"cluster.listen={self.network}.{number}:9093"]
        settings += [setting.replace("{node}", str(number)) for setting in self.settings]
        return Node(folder, self.scratch / f"node-{number}.log", settings, wrapper, host=f"{self.network}.{number}", number=number)

    def set_clock(self, node: Node, ahead_s: int) -> None:
        """Lets the clock of a node jump. That needs `settable_clocks`."""
        # The node has mapped the file, so it must not become shorter.
        with (self.scratch / f"clock-{node.number}").open("r+b") as file:
            file.write(struct.pack("=q", ahead_s))

    def __enter__(self) -> Cluster:
        try:
            self.start_all()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            node.kill()
        if self.links:
            self.links.end()

    def start_all(self) -> None:
        """Starts the nodes that do not run, and waits until they are ready."""
        started = [node.launch() for node in self.nodes if not node.running()]
        for node in started:
            node.wait_ready()

    def formed(self) -> None:
        """Waits until all nodes of a new cluster have joined it and vote."""
        wait_until("all nodes have joined", lambda: len(self.metadata().brokers) == len(NODES), READY_S)
        wait_until("all nodes vote", lambda: any(len(raft["voters"]) == len(NODES) for raft in self.nodes[0].rows("cluster", "raft")), READY_S, 0.2)

    def keep_logs(self, folder: Path) -> None:
        """Copies the logs of the nodes into a folder."""
        folder.mkdir(parents=True, exist_ok=True)
        for node in self.nodes:
            shutil.copy(node.log_path, folder)

    def log_tails(self) -> str:
        """Returns the last lines of each log, without those of openraft, which repeats each failed call."""
        return "\n".join(f"== node {node.number}\n" + "\n".join(node.log_since(0, "^(?!.*openraft)")[-15:]) for node in self.nodes)

    def panics(self) -> list[str]:
        """Returns the panics that the nodes have logged."""
        return [f"node {node.number}: {line}" for node in self.nodes for line in node.log_since(0, PANIC)]

    def cut(self, *links: tuple[int, int, str]) -> None:
        """Cuts exactly these links, (FROM, TO, PURPOSE) each."""
        if self.links:
            self.links.cut(links)

    def isolate(self, node: Node) -> None:
        """Cuts the links of a node in both directions."""
        pairs = [pair for other in self.others(node) for pair in [(node.number, other.number), (other.number, node.number)]]
        self.cut(*((*pair, purpose) for pair in pairs for purpose in ALL_PURPOSES))

    def heal(self) -> None:
        """Ends all faults."""
        self.cut()
        for node in self.nodes:
            node.thaw()
        self.start_all()

    def metadata(self) -> Any:
        """Returns what a node says about leaders and replicas."""

        def ask() -> Any:
            try:
                return self.admin.list_topics(timeout=3)
            except KafkaException:
                return None

        return wait_until("a node describes the cluster", ask, IN_SYNC_S)

    def node(self, number: int) -> Node:
        """Returns a node by its id."""
        return self.nodes[number - 1]

    def others(self, *nodes: Node) -> list[Node]:
        """Returns all nodes but these."""
        return [node for node in self.nodes if node not in nodes]

    def controller(self) -> Node:
        """Returns the node that leads the metadata."""
        return self.node(wait_until("there is a controller", lambda: max(self.metadata().controller_id, 0), IN_SYNC_S))

    def leader(self, topic: str, partition: int = 0) -> Node:
        """Returns the node that leads a partition."""

        def led() -> int:
            # The node that answers may not know a new topic yet.
            described = self.metadata().topics.get(topic)
            return max(described.partitions[partition].leader, 0) if described else 0

        return self.node(wait_until(f"{topic}-{partition} has a leader", led, IN_SYNC_S))

    def new_leader(self, topic: str, partition: int, old: Node) -> Node:
        """Waits until another node leads the partition."""
        wait_until(f"another node than {old.number} leads {topic}-{partition}", lambda: self.leader(topic, partition) is not old, IN_SYNC_S)
        return self.leader(topic, partition)

    def describes(self, topic: str) -> bool:
        """Returns whether the topic exists."""
        return topic in self.metadata().topics

    def delete_topic(self, topic: str) -> None:
        """Deletes a topic, with its held records if it has some."""
        try:
            self.admin.delete_topics([topic], operation_timeout=10)[topic].result(20)
        except KafkaException as error:
            if error.args[0].name() != "POLICY_VIOLATION":
                raise
            self.controller().ctl("topic", "delete", topic, "--with-held").check_returncode()

    def lacking(self) -> list[str]:
        """Returns the partitions that lack replicas in sync."""
        found = []
        for topic in self.metadata().topics.values():
            for partition in topic.partitions.values():
                if len(partition.isrs) < max(len(NODES), len(partition.replicas)) or partition.leader < 0:
                    found.append(f"{topic.topic}-{partition.id} is led by {partition.leader}, in sync are {partition.isrs} of {partition.replicas}")
        return found

    def in_sync(self) -> None:
        """Waits until all replicas are in sync."""
        deadline = time.monotonic() + IN_SYNC_S
        while lacking := self.lacking():
            if time.monotonic() > deadline:
                raise TimeoutError(f"not within {IN_SYNC_S} s in sync, {len(lacking)} partitions: {'; '.join(lacking[:3])}")
            time.sleep(0.1)
