"""The cases of the table of links and disks, and the promises that each of them checks."""

from __future__ import annotations

import functools
import statistics
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from cluster.scenarios import Run
from harness import firewall, probes
from harness.cluster import IN_SYNC_S, Cluster
from harness.node import Node
from harness.probes import CHANGE_S, PARTITIONS, Acks
from harness.waiting import wait_until

# The seconds after a block within which the other nodes ack, `health` names the node and the cause, and the node stops serving.
ACKS_S, HEALTH_S, STOPS_S = 5, 10, 3
# The machine may be busy. A time above its promise is marked with "!", and fails the case only if it is this many times as long.
SLACK = 4
# The settings that the manual gives for slow links and disks.
SLOW_SETTINGS = ("cluster.heartbeat.interval.ms=500", "cluster.election.timeout.ms=2000", "cluster.session.timeout.ms=6000")
ACL_SETTINGS = ("authorizer.class.name=StandardAuthorizer", "super.users=User:ANONYMOUS")
PEER_PORT = 9093
CLIENT_PORTS = {"kafka": 9092, "grpc": 9095, "http": 9644}
# The address from which clients on loopback call.
CLIENTS = "127.0.0.1"


@dataclass
class Row:
    """The results of a case. links_and_disks.py explains the columns."""

    create: str = "-"
    failover: str = "-"
    client: str = "-"
    stops: str = "-"
    back: str = "-"
    health: str = "-"
    notes: list[str] = field(default_factory=list)
    broken: list[str] = field(default_factory=list)
    # A panic also fails a case that is not required.
    has_panic: bool = False


@dataclass
class Trial:
    """A case under way."""

    run: Run
    row: Row
    acks: Acks
    kills: int
    block_s: float
    topics: int = 0

    @property
    def cluster(self) -> Cluster:
        """The three nodes."""
        return self.run.cluster

    def new_topic(self) -> tuple[str, float]:
        """Creates a topic of which each node leads a partition, and waits until they ack. Returns its name, and the time to create it."""
        self.topics += 1
        topic = f"probes-{self.topics}"
        seconds = probes.create_topic(self.cluster.nodes[0], topic, is_spread=True)
        for partition, node in enumerate(self.cluster.nodes):
            self.acks.wait([node], topic, partition, CHANGE_S)
        return topic, seconds

    def acked_without(self, node: Node, topic: str, seconds: float) -> float:
        """Waits until the other nodes have acked a record of each partition. Returns the time of the last ack."""
        with ThreadPoolExecutor() as pool:
            return max(pool.map(lambda partition: self.acks.wait(self.cluster.others(node), topic, partition, seconds), PARTITIONS))

    def client_acked(self, seconds: float) -> float:
        """Waits until the producer of the load has acks of all partitions. Returns that time."""
        self.run.records.resumed(seconds)
        return time.monotonic()

    def named_by_health(self, node: Node, cause: str, seconds: float) -> float:
        """Waits until `health` on another node reports a problem of this whole node, with `cause` in its message. Returns that time."""

        def is_named() -> bool:
            status, problems = probes.health(self.cluster.others(node)[0])
            of_nodes = [problem for problem in problems if not problem["subject"]]
            named = [problem for problem in of_nodes if problem["node"] == node.number and cause in problem["message"]]
            reasons = sorted({f"{problem['reason']} of node {problem['node']}" for problem in named or of_nodes} or {p["reason"] for p in problems})
            self.row.health = ", ".join([status, *reasons])
            if named and (note := f"health: {named[0]['message']}") not in self.row.notes:
                self.row.notes.append(note)
            return bool(named)

        wait_until(f"health says '{cause}' about node {node.number}", is_named, seconds, 0.5)
        return time.monotonic()

    def recovered(self) -> float:
        """Waits until all nodes are ready, in sync and healthy. Returns that time."""
        wait_until("all nodes are ready", lambda: all(node.is_ready() for node in self.cluster.nodes), IN_SYNC_S, 0.1)
        self.cluster.in_sync()
        try:
            wait_until("health says healthy", lambda: probes.health(self.cluster.nodes[0])[0] == "healthy", CHANGE_S, 0.5)
        except TimeoutError as error:
            raise TimeoutError(f"{error}; it says {probes.health(self.cluster.nodes[0])}") from error
        return time.monotonic()

    def timed(self, began: float, promise_s: float, wait: Callable[[float], float]) -> str:
        """Returns the cell for a promised time. `wait` gets a limit in seconds, and returns the time at which the promise was kept."""
        try:
            seconds = wait(promise_s * SLACK) - began
        except TimeoutError as error:
            self.row.broken.append(str(error))
            return "never"
        return f"{seconds:.1f}{'!' if seconds > promise_s else ''}"


def median(seconds: list[float]) -> str:
    """Returns the cell for the times of several rounds."""
    return f"{statistics.median(seconds):.2f}" + (f" (max {max(seconds):.2f})" if len(seconds) > 1 else "")


def kill(trial: Trial, choose: Callable[[], Node], rounds: int = 1) -> None:
    """Creates a topic, kills a node that leads one of its partitions, and starts the node again."""
    row = trial.row
    times: dict[str, list[float]] = {}

    def note(column: str, seconds: float) -> None:
        times.setdefault(column, []).append(seconds)
        setattr(row, column, median(times[column]))

    for _ in range(rounds):
        topic, seconds = trial.new_topic()
        note("create", seconds)
        node = choose()
        killed = time.monotonic()
        node.kill()
        with ThreadPoolExecutor() as pool:
            client = pool.submit(trial.client_acked, CHANGE_S)
            note("failover", trial.acked_without(node, topic, CHANGE_S) - killed)
            note("client", client.result() - killed)
        # `health` is asked only now, because its process would slow the failover down.
        named = trial.named_by_health(node, "does not respond", CHANGE_S)
        row.health += f" after {named - killed:.1f}"
        started = time.monotonic()
        node.start()
        note("back", trial.recovered() - started)


def loopback(trial: Trial) -> None:
    """Kills the controller several times."""
    kill(trial, trial.cluster.controller, trial.kills)


def slow(trial: Trial) -> None:
    """Kills the controller, and then all nodes at once."""
    kill(trial, trial.cluster.controller)
    for node in trial.cluster.nodes:
        node.kill()
    started = time.monotonic()
    trial.cluster.start_all()
    trial.row.notes.append(f"all nodes are back {trial.recovered() - started:.1f} s after a kill of all")


def change_acls(node: Node, api: str, body: dict[str, object], results: str) -> None:
    """Sends one request that changes ACLs, and expects that it succeeds."""
    response = probes.ask(node, api, 1, body, CHANGE_S)
    if response is None:
        raise TimeoutError(f"not within {CHANGE_S} s: {api} gets a response; health says {probes.health(node)[0]}")
    failed = [result for result in response[results] if result["ErrorCode"]]
    assert not failed, f"{api} fails: {failed[0]}; health says {probes.health(node)[0]}"


def create_acls(node: Node, count: int) -> None:
    """Allows a user to read many topics, with one entry of the metadata log. An ACL takes about 200 bytes of it."""
    allow_read = {"ResourceType": 2, "ResourcePatternType": 3, "Principal": "User:reader", "Host": "*", "Operation": 3, "PermissionType": 3}
    creations = [{**allow_read, "ResourceName": f"{number:080}"} for number in range(count)]
    change_acls(node, "CreateAcls", {"Creations": creations}, "Results")


def delete_acls(node: Node) -> None:
    """Deletes all ACLs."""
    any_acl = {"ResourceTypeFilter": 1, "ResourceNameFilter": None, "PatternTypeFilter": 1, "PrincipalFilter": None, "HostFilter": None}
    change_acls(node, "DeleteAcls", {"Filters": [{**any_acl, "Operation": 1, "PermissionType": 1}]}, "FilterResults")


def large_entry(trial: Trial) -> None:
    """Commits one entry that takes longer than a heartbeat on the link, before nodes are killed."""
    began = time.monotonic()
    create_acls(trial.cluster.controller(), 9_000)
    trial.row.notes.append(f"one CreateAcls of 9,000 ACLs takes {time.monotonic() - began:.1f} s")
    slow(trial)


def catch_up(trial: Trial) -> None:
    """Lets a node miss about 5 MB of metadata in small entries. After its return, it must count for the majority."""
    cluster = trial.cluster
    controller = cluster.controller()
    away = cluster.others(controller)[0]
    away.stop()
    for _ in range(25):
        create_acls(controller, 1_000)
        delete_acls(controller)
    started = time.monotonic()
    away.start()
    trial.row.notes.append(f"the node that missed 5 MB is back after {trial.recovered() - started:.1f} s")
    # A new controller would ask each node anew how long its log is, so the controller stays.
    kill(trial, lambda: cluster.others(cluster.controller(), away)[0])


class Serving:
    """Asks a node again and again whether it is ready, leads and coordinates."""

    def __init__(self, node: Node, topic: str) -> None:
        group = probes.group_of(node)
        self.node, self.is_over = node, threading.Event()
        self.questions: dict[str, Callable[[], bool]] = {
            "has a /readyz other than 503": lambda: node.readiness() != 503,
            "acks with acks=1": lambda: probes.is_acked(node, topic, node.number - 1, "acks=1", 1),
            "responds as coordinator": lambda: probes.coordinates(node, group),
        }
        refused = [what for what, question in self.questions.items() if not question()]
        assert not refused, f"before the block, it is not true that node {node.number} {' and '.join(refused)}"
        # For each question, the time from which all answers were no.
        self.refuses_since: dict[str, float] = {}

    def watch(self) -> None:
        """Asks until `is_over` is set."""
        while not self.is_over.wait(0.1):
            for what, question in self.questions.items():
                if question():
                    self.refuses_since.pop(what, None)
                else:
                    self.refuses_since.setdefault(what, time.monotonic())

    def served(self) -> list[str]:
        """Returns what the node still does."""
        return [what for what in self.questions if what not in self.refuses_since]

    def stopped(self, began: float, seconds: float) -> float:
        """Waits until the node refuses everything, and ends the questions. Returns the time from which it has refused."""
        while self.served() and time.monotonic() < began + seconds:
            time.sleep(0.1)
        since, served = max(self.refuses_since.copy().values(), default=began), self.served()
        if served or since > began + seconds:
            raise TimeoutError(f"{seconds} s after the block, node {self.node.number} still {' and '.join(served) or 'serves at times'}")
        return since


def choose(cluster: Cluster, is_controller: bool) -> Node:
    """Returns the controller, or another node."""
    controller = cluster.controller()
    return controller if is_controller else cluster.others(controller)[0]


def block_peer_port(is_controller: bool, direction: str, trial: Trial) -> None:
    """Drops the calls of other nodes to a node, its calls to them, or both. The other two nodes must continue without it."""
    cluster, row = trial.cluster, trial.row
    topic, _ = trial.new_topic()
    node = choose(cluster, is_controller)
    peers = [peer.host for peer in ([cluster.controller()] if direction == "controller" else cluster.others(node))]
    inward, outward = firewall.rule(peers, [node.host], PEER_PORT), firewall.rule([node.host], peers, PEER_PORT)
    # If no packet passes, nobody can tell the node from one whose machine is off.
    cause = "does not respond" if direction == "both" else "firewall"
    serving = Serving(node, topic)
    with firewall.dropping({"in": [inward], "out": [outward]}.get(direction, [inward, outward])), ThreadPoolExecutor() as pool:
        began = time.monotonic()
        watching = pool.submit(serving.watch)
        try:
            health = pool.submit(trial.timed, began, HEALTH_S, functools.partial(trial.named_by_health, node, cause))
            row.failover = trial.timed(began, ACKS_S, functools.partial(trial.acked_without, node, topic))
            # The producer waits for its own timeout of 4 s at most.
            row.client = trial.timed(began, ACKS_S + 4, trial.client_acked)
            after = health.result()
            row.health += f" after {after}" if after != "never" else ""
            if not row.broken:
                row.create = f"{probes.create_topic(cluster.others(node)[0], 'while-blocked', is_spread=False):.2f}"
                time.sleep(max(0.0, began + trial.block_s - time.monotonic()))
                # The blocked node must not have won its partitions back.
                trial.acked_without(node, topic, ACKS_S * SLACK)
            row.stops = trial.timed(began, STOPS_S, functools.partial(serving.stopped, began))
        finally:
            serving.is_over.set()
        watching.result()
    ended = time.monotonic()
    row.back = f"{trial.recovered() - ended:.1f}"


def block_client_port(is_controller: bool, port: int, trial: Trial) -> None:
    """Drops the calls of clients to a port of a node. The nodes cannot see that; clients of the other nodes must continue."""
    cluster, row = trial.cluster, trial.row
    topic, _ = trial.new_topic()
    node = choose(cluster, is_controller)
    others = cluster.others(node)
    with firewall.dropping([firewall.rule([CLIENTS], [node.host], port)]):
        began = time.monotonic()
        row.create = f"{probes.create_topic(others[0], 'while-blocked', is_spread=False):.2f}"
        failed = [f"{step['step']} of node {step['node']}: {step['problem']}" for step in others[0].rows("cluster", "doctor") if not step["ok"]]
        row.notes.append(f"doctor, after {time.monotonic() - began:.1f} s: {'; '.join(failed) or 'finds nothing'}")
        time.sleep(max(0.0, began + min(trial.block_s, ACKS_S) - time.monotonic()))
        row.health = probes.health(others[0])[0]
        for other in others:
            trial.acks.wait([other], topic, other.number - 1, ACKS_S * SLACK)
        row.failover = "none"
    ended = time.monotonic()
    row.back = f"{trial.recovered() - ended:.1f}"
