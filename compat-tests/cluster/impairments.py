"""Cases in which all nodes answer heartbeats, but one link or one disk would stop clients."""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Iterator

from confluent_kafka import TopicPartition

from cluster.link_cases import HEALTH_S, PEER_PORT, Trial, choose
from harness import firewall, probes
from harness.clients import consumer, producer
from harness.cluster import SYNCS
from harness.injection import injecting
from harness.node import Node
from harness.probes import CHANGE_S, PARTITIONS
from harness.processes import run
from harness.waiting import wait_until

ROLES = ("controller", "a", "b")
# The seconds within which clients continue.
RESUMES_S = 15
SYNC_S = 1.5
# Larger than the packets that pass.
PADDING = b"x" * 5_000


class Transactions:
    """Commits large records, ordinary and held ones, to all partitions. Each node coordinates one of the transactional ids."""

    def __init__(self, trial: Trial) -> None:
        self.topic, _ = trial.new_topic()
        self.bootstrap, self.round = trial.cluster.bootstrap, 0
        names: dict[int, str] = {}

        def has_all_coordinators() -> bool:
            self.round += 1
            found = probes.ask(trial.cluster.nodes[0], "FindCoordinator", 2, {"Key": f"writer-{self.round}", "KeyType": 1})
            if found and not found["ErrorCode"]:
                names[found["NodeId"]] = f"writer-{self.round}"
            return len(names) == len(trial.cluster.nodes)

        wait_until("each node coordinates a transactional id", has_all_coordinators, CHANGE_S)
        self.senders = [producer(self.bootstrap, **{"transactional.id": name}) for name in names.values()]
        for sender in self.senders:
            sender.init_transactions(CHANGE_S)
        self.commit_and_read(CHANGE_S)

    def commit_and_read(self, seconds: float) -> float:
        """Commits a transaction of each id, and waits until `read_committed` has all records. Returns that time."""
        self.round += 1
        key = str(self.round).encode()
        for sender in self.senders:
            sender.begin_transaction()
            for partition in PARTITIONS:
                sender.produce(self.topic, PADDING, key, partition)
        plain = producer(self.bootstrap)
        for partition in PARTITIONS:
            plain.produce(self.topic, PADDING, key, partition, headers={"chronos-deliver-after": "100ms"})
        for sender in self.senders:
            sender.commit_transaction(seconds)
        reader = consumer(self.bootstrap)
        reader.assign([TopicPartition(self.topic, partition, 0) for partition in PARTITIONS])
        read, expected = [], (len(self.senders) + 1) * len(PARTITIONS)

        def has_read_all() -> bool:
            read.extend(message for message in reader.consume(100, 0.05) if not message.error() and message.key() == key)
            return len(read) >= expected

        wait_until("the committed and the held records are read", has_read_all, seconds)
        ended = time.monotonic()
        reader.close()
        assert len(read) == expected, f"{len(read)} records are read instead of {expected}"
        return ended


def continue_during(trial: Trial, fault: contextlib.AbstractContextManager[None], named: Node | None, cause: str) -> None:
    """Expects that transactions and deliveries resume, are then fast again, and that `health` names the node."""
    row, transactions = trial.row, Transactions(trial)
    with fault:
        began = time.monotonic()
        row.client = trial.timed(began, RESUMES_S, transactions.commit_and_read)
        if named:
            after = trial.timed(began, RESUMES_S + HEALTH_S, functools.partial(trial.named_by_health, named, cause))
            row.health += f" after {after}"

        def is_fast() -> bool:
            sent = time.monotonic()
            return transactions.commit_and_read(CHANGE_S) - sent < 2 * SYNC_S

        wait_until("transactions do not wait for the node", is_fast, CHANGE_S)
    ended = time.monotonic()
    row.back = f"{trial.recovered() - ended:.1f}"


def in_roles(trial: Trial) -> list[Node]:
    """Returns the nodes in the order of ROLES."""
    controller = trial.cluster.controller()
    return [controller, *trial.cluster.others(controller)]


def cut_link(caller: int, target: int, trial: Trial) -> None:
    """Drops the calls of one node to one other. The numbers are places in ROLES."""
    nodes = in_roles(trial)
    continue_during(trial, firewall.dropping([firewall.rule([nodes[caller].host], [nodes[target].host], PEER_PORT)]), nodes[target], "firewall")


def dropping_large_packets(sources: list[Node], targets: list[Node]) -> contextlib.AbstractContextManager[None]:
    """Drops the packets above 1,500 bytes between nodes, as a wrong MTU does."""
    run("ip", "link", "set", "lo", "mtu", "9000", "gso_max_size", "9000")
    source, target = (", ".join(node.host for node in nodes) for nodes in (sources, targets))
    return firewall.dropping([f"ip saddr {{ {source} }} ip daddr {{ {target} }} meta length > 1500"])


def drop_large_packets(is_controller: bool, is_inward: bool, trial: Trial) -> None:
    """Drops the large packets that a node sends to the others, or gets from them."""
    node = choose(trial.cluster, is_controller)
    others = trial.cluster.others(node)
    continue_during(trial, dropping_large_packets(others, [node]) if is_inward else dropping_large_packets([node], others), node, "MTU")


def narrow_link(source: int, target: int, trial: Trial) -> None:
    """Drops the large packets of one node to one other. The numbers are places in ROLES."""
    nodes = in_roles(trial)
    continue_during(trial, dropping_large_packets([nodes[source]], [nodes[target]]), None, "")


def fill_disk(is_controller: bool, trial: Trial) -> None:
    """Leaves no space on the disk of one node."""
    node = choose(trial.cluster, is_controller)
    disk = trial.cluster.disks[node.number]

    @contextlib.contextmanager
    def full() -> Iterator[None]:
        disk.leave(0)
        yield
        disk.resize(disk.size)
        # A node ends if it cannot write the metadata. A service manager would start it again.
        if node.log_since(0, "cannot write the metadata log"):
            node.kill()
            node.start()

    # The message depends on whether the node has ended.
    continue_during(trial, full(), node, "")


def slow_down_disk(is_controller: bool, trial: Trial) -> None:
    """Lets each sync of one node take SYNC_S."""
    node = choose(trial.cluster, is_controller)
    continue_during(trial, injecting(node, SYNCS, f"delay_exit={int(SYNC_S * 1000)}ms"), node, "check the disk")
