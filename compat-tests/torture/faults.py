"""The faults of `make torture`. Each one ends with all nodes running and connected. None destroys the last copy of a record."""

from __future__ import annotations

import os
import random
import shutil
import time
from collections.abc import Callable

from damage.cells import DAMAGES, segments
from harness.cluster import ALL_PURPOSES, NODES, READY_S, SYNCS, Speed
from harness.disks import SmallDisk, Volume
from harness.injection import injecting
from harness.node import Node
from harness.probes import health
from harness.processes import run
from harness.waiting import wait_until

from .world import NODES_MAX, World

Fault = Callable[[World, random.Random], None]
FAULTS: dict[str, Fault] = {}
# Longer than retention, tombstones, the dedup window, and all timeouts of the nodes.
LONG_S = 14


def fault(function: Fault) -> Fault:
    """Adds a function to the faults."""
    FAULTS[function.__name__] = function
    return function


def chosen(names: str, world: World) -> list[Fault]:
    """Returns the faults with these names, or all that this machine allows."""
    has_strace = bool(shutil.which("strace"))
    disk = world.cluster.disks.get(1)
    lacking = {
        "full_disk": not isinstance(disk, SmallDisk),
        "power_loss": not isinstance(disk, Volume),
        "slow_syncs": not has_strace,
        "hanging_disk": not has_strace or os.geteuid() != 0,
    }
    wanted = names.split(",") if names else list(FAULTS)
    if left_out := [name for name in wanted if lacking.get(name)]:
        print(f"left out, because they need other disks, root or strace: {' '.join(left_out)}")
    return [FAULTS[name] for name in wanted if name not in left_out]


def end(node: Node) -> None:
    """Stops a node with SIGTERM."""
    status = node.stop(60)
    assert status == 0, f"node {node.number} has stopped with status {status}"


def crash(*nodes: Node) -> None:
    """Kills nodes."""
    for node in nodes:
        node.kill()


def cut_power(world: World, *nodes: Node) -> None:
    """Lets nodes lose their power at the same moment, if their disks can. Otherwise kills them."""
    for node in nodes:
        node.freeze()
    for node in nodes:
        if isinstance(disk := world.cluster.disks.get(node.number), Volume):
            disk.lose_power(node)
    crash(*nodes)


@fault
def power_loss(world: World, rng: random.Random) -> None:
    """Cuts the power of some nodes, or of all."""
    nodes = rng.sample(world.cluster.nodes, rng.choice([1, 2, len(world.cluster.nodes)]))
    with world.unplanned(f"the nodes {[node.number for node in nodes]} lose their power"):
        cut_power(world, *nodes)
        start_in_turn(nodes, rng)


@fault
def recover(world: World, rng: random.Random) -> None:
    """Takes the disks of two of three nodes, and recovers the cluster from the third one, as the manual says."""
    world.settle()
    if len(world.cluster.nodes) > len(NODES):
        return
    # Only the controller is sure to have all metadata.
    survivor = world.cluster.controller()
    lost = rng.sample(world.cluster.others(survivor), len(NODES) - 1)
    with world.unplanned(f"the cluster is recovered from node {survivor.number}"):
        cut_power(world, survivor, *lost)
        for node in lost:
            shutil.rmtree(node.data)
        run(*survivor.command(), "recover", "--force", "--yes")
        survivor.start()
        start_in_turn(lost, rng)
        world.settle()
        world.ctl("cluster", "resume-deliveries")
        # The next fault may need all votes.
        world.ctl("cluster", "can-stop", survivor.number)


@fault
def kill(world: World, rng: random.Random) -> None:
    """Kills a node."""
    node = rng.choice(world.cluster.nodes)
    with world.unplanned(f"node {node.number} is killed"):
        node.kill()
        time.sleep(rng.uniform(0, 4))
        node.start()


@fault
def kill_all(world: World, rng: random.Random) -> None:
    """Kills all nodes, and starts them in another order."""
    nodes = rng.sample(world.cluster.nodes, len(world.cluster.nodes))
    with world.unplanned(f"all nodes are killed; they start in the order {[node.number for node in nodes]}"):
        crash(*nodes)
        start_in_turn(nodes, rng)


def start_in_turn(nodes: list[Node], rng: random.Random) -> None:
    """Starts nodes one after the other, and waits until all are ready."""
    for node in nodes:
        time.sleep(rng.uniform(0, 1.5))
        node.launch()
    for node in nodes:
        node.wait_ready()


@fault
def damage(world: World, rng: random.Random) -> None:
    """Cuts the power of a node or of all, and damages segments of that node."""
    world.settle()
    node = rng.choice(world.cluster.nodes)
    nodes = rng.choice([[node], rng.sample(world.cluster.nodes, len(world.cluster.nodes))])
    topics = world.cluster.metadata().topics
    copied = [(name, index) for name in sorted(topics) for index, p in sorted(topics[name].partitions.items()) if len(p.replicas) >= len(NODES)]
    with world.unplanned(f"the nodes {[node.number for node in nodes]} lose their power"):
        cut_power(world, *nodes)
        files = [file for name, index in copied for file in segments(node.partition_dir(name, index))]
        for file in rng.sample(files, min(8, len(files))):
            kind = rng.choice(["bit", "sector", "shortened"])
            world.step(f"damage: {kind} in {file}")
            DAMAGES[kind](file)
        node.settings.append("log.scrub.interval.ms=1000")
        start_in_turn(nodes, rng)
        # The next fault may need these replicas.
        wait_until("a second scrub has ended", lambda: node.metric("chronos_log_scrubs_total") >= 2, READY_S, 0.2)
        wait_until("the replicas are repaired", lambda: all(p["reason"] != "DAMAGED" for p in health(node)[1]), READY_S, 0.5)
        world.settle()
    with world.planned(f"node {node.number} is restarted with its interval of scrubs"):
        end(node)
        node.settings.pop()
        node.start()


@fault
def stop(world: World, rng: random.Random) -> None:
    """Stops a node as the manual says."""
    node = rng.choice(world.cluster.nodes)
    world.settle()
    with world.planned(f"node {node.number} is stopped"):
        end(node)
        time.sleep(rng.uniform(0, 3))
        node.start()


@fault
def long_absence(world: World, rng: random.Random) -> None:
    """Stops a node for longer than every timeout."""
    node = rng.choice(world.cluster.nodes)
    world.settle()
    with world.planned(f"node {node.number} is away for {LONG_S} s"):
        end(node)
        time.sleep(LONG_S)
        node.start()


@fault
def pause(world: World, rng: random.Random) -> None:
    """Pauses a node."""
    node, seconds = rng.choice(world.cluster.nodes), rng.choice([1, 3, 6])
    with world.unplanned(f"node {node.number} is paused for {seconds} s"):
        node.freeze()
        time.sleep(seconds)
        node.thaw()


@fault
def wrong_clock(world: World, rng: random.Random) -> None:
    """Sets the clock of a node ahead or back, and restarts it or another node meanwhile."""
    wrong, restarted = rng.choices(world.cluster.nodes, k=2)
    ahead_s = rng.choice([-1, 1]) * rng.choice([3_600, 30 * 86_400])
    world.settle()
    with world.unplanned(f"the clock of node {wrong.number} is {ahead_s} s ahead, and node {restarted.number} is restarted"):
        world.cluster.set_clock(wrong, ahead_s)
        time.sleep(rng.uniform(0, 4))
        rng.choice([end, crash])(restarted)
        time.sleep(rng.uniform(0, 4))
        restarted.start()
        time.sleep(rng.uniform(0, 4))
        world.cluster.set_clock(wrong, 0)
        # The others remember a fast clock for four seconds, and the next fault may make another one wrong.
        time.sleep(5)


@fault
def empty_folder(world: World, rng: random.Random) -> None:
    """Replaces the disk of a node."""
    node = rng.choice(world.cluster.nodes)
    world.settle()
    with world.unplanned(f"node {node.number} loses its disk"):
        node.kill()
        shutil.rmtree(node.data)
        node.start()
    world.settle()
    # The next fault may need its vote.
    world.ctl("cluster", "can-stop", world.cluster.others(node)[0].number)


@fault
def lost_partitions(world: World, rng: random.Random) -> None:
    """Removes the folders of some partitions from a stopped node."""
    node = rng.choice(world.cluster.nodes)
    world.settle()
    with world.planned(f"node {node.number} is stopped, and loses folders of partitions"):
        end(node)
        folders = sorted((node.data / f"{node.number}/partitions").glob("*-*"))
        for folder in rng.sample(folders, min(5, len(folders))):
            shutil.rmtree(folder)
        node.start()
    world.settle()


@fault
def cut(world: World, rng: random.Random) -> None:
    """Cuts some kinds of connections of a node, in one direction or in both."""
    node, seconds = rng.choice(world.cluster.nodes), rng.choice([1, 4, 7])
    others = rng.sample(world.cluster.others(node), rng.randint(1, len(world.cluster.nodes) - 1))
    purposes = rng.sample(ALL_PURPOSES, rng.randint(1, len(ALL_PURPOSES)))
    out = [(node.number, other.number, purpose) for other in others for purpose in purposes]
    back = [(to, source, purpose) for source, to, purpose in out]
    links = rng.choice([out, back, out + back])
    with world.unplanned(f"cut for {seconds} s: {links}"):
        world.cluster.cut(*links)
        time.sleep(seconds)
        world.cluster.cut()


@fault
def stale_metadata(world: World, rng: random.Random) -> None:
    """Takes the leaderships from a node that answers heartbeats, and gets no metadata."""
    world.settle()
    controller = world.cluster.controller()
    node = rng.choice(world.cluster.others(controller))
    with world.unplanned(f"node {node.number} gets no metadata, and is drained"):
        world.cluster.cut(*((other.number, node.number, "raft") for other in world.cluster.others(node)))
        controller.ctl("cluster", "drain", str(node.number))
        wait_until(f"node {node.number} stops serving", lambda: not node.is_ready(), LONG_S, 0.2)
        world.cluster.cut()
        world.ctl("cluster", "drain", node.number, "--undo")


@fault
def slow_links(world: World, rng: random.Random) -> None:
    """Delays all bytes between the nodes, and changes leaders meanwhile."""
    links, round_trip_ms = world.cluster.links, rng.choice([30, 100])
    assert links
    world.step(f"round trips take {round_trip_ms} ms")
    links.delay(round_trip_ms)
    drain(world, rng)
    links.delay(0)


@fault
def slow_syncs(world: World, rng: random.Random) -> None:
    """Lets a node run with slow syncs for longer than a replica may lag."""
    node, sync_ms = rng.choice(world.cluster.nodes), rng.choice([30, 100])
    own = node.wrapper
    # A slow replica may not get in sync: it needs longer to start anew than retention keeps a segment.
    world.settle()
    for wrapper, seconds, what in [([*Speed(sync_ms=sync_ms).wrapper(), *own], 12, f"syncs of {sync_ms} ms"), (own, 0, "its disk")]:
        with world.planned(f"node {node.number} is restarted with {what}"):
            end(node)
            node.wrapper = wrapper
            node.start()
        time.sleep(seconds)


@fault
def hanging_disk(world: World, rng: random.Random) -> None:
    """Lets no sync of a node end for some seconds."""
    node, seconds = rng.choice(world.cluster.nodes), rng.choice([3, 9])
    with world.unplanned(f"the disk of node {node.number} hangs for {seconds} s"), injecting(node, SYNCS, f"delay_exit={seconds}s"):
        time.sleep(seconds)


@fault
def full_disk(world: World, rng: random.Random) -> None:
    """Fills the disk of a node."""
    node = rng.choice(world.cluster.nodes)
    disk, mark = world.cluster.disks[node.number], len(node.log())
    with world.unplanned(f"the disk of node {node.number} is full"):
        disk.leave(rng.randrange(64))
        time.sleep(rng.uniform(1, 5))
        disk.resize(disk.size)
        # A node ends if it cannot write the metadata. A service manager would start it again.
        time.sleep(0.5)
        if node.log_since(mark, "cannot write the metadata log|the metadata log has failed"):
            node.kill()
            node.start()


@fault
def drain(world: World, rng: random.Random) -> None:
    """Takes the leaderships from nodes, and gives them back."""
    world.settle()
    for node in rng.choices(world.cluster.nodes, k=3):
        with world.planned(f"node {node.number} is drained"):
            world.ctl("cluster", "drain", node.number)
            time.sleep(rng.uniform(0, 1))
            world.ctl("cluster", "drain", node.number, "--undo")


@fault
def move(world: World, rng: random.Random) -> None:
    """Gives partitions a replica that begins empty, and that leads."""
    world.settle()
    topics = world.cluster.metadata().topics
    partitions = [f"{name}-{index}" for name in sorted(topics) if not name.startswith(("__", "passing")) for index in sorted(topics[name].partitions)]
    # This topic grows meanwhile. Its new partitions get three replicas only if one of the others has three.
    partitions = [partition for partition in partitions if partition != "partitioners-1"]
    new, *staying = rng.sample([node.number for node in world.cluster.nodes], len(NODES))
    moved = rng.sample(partitions, min(4, len(partitions)))
    with world.planned(f"{' '.join(moved)} move to {staying}, and then to {[new, *staying]}"):
        for nodes in (staying, [new, *staying]):
            for partition in moved:
                world.ctl("cluster", "move", partition, "--to", ",".join(map(str, nodes)), "--fewer-replicas")


@fault
def throttled_move(world: World, rng: random.Random) -> None:
    """Begins a slow copy, kills a node, and then cancels the move or lets it end."""
    world.settle()
    topics = world.cluster.metadata().topics
    topic = rng.choice([name for name in sorted(topics) if not name.startswith(("__", "passing"))])
    *staying, new = topics[topic].partitions[0].replicas
    move_to = ["cluster", "move", f"{topic}-0", "--fewer-replicas", "--to"]
    with world.planned(f"{topic}-0 moves to {staying}, and slowly back to node {new}"):
        world.ctl("cluster", "throttle", rng.choice(["1kB", "20kB", "500kB"]))
        world.ctl(*move_to, ",".join(map(str, staying)))
        world.ctl(*move_to, ",".join(map(str, [new, *staying])), "--no-wait")
    kill(world, rng)
    with world.unplanned("the throttle ends"):
        if rng.random() < 0.5:
            world.ctl("cluster", "cancel-move", f"{topic}-0")
        world.ctl("cluster", "throttle", "off")
        world.ctl(*move_to, ",".join(map(str, [new, *staying])))


@fault
def shrink(world: World, rng: random.Random) -> None:
    """Takes a replica from the partitions that get the most appends, and lets another one lead: two epochs follow each other at once."""
    world.settle()
    with world.planned("partitions without idempotence lose a replica, and get it back"):
        for topic in sorted(name for name in world.cluster.metadata().topics if name.startswith("acks")):
            before = world.cluster.metadata().topics[topic].partitions[0]
            other = rng.choice([number for number in before.replicas if number != before.leader])
            for nodes in ([other, before.leader], before.replicas):
                world.ctl("cluster", "move", f"{topic}-0", "--to", ",".join(map(str, nodes)), "--fewer-replicas")


@fault
def add_or_remove(world: World, rng: random.Random) -> None:
    """Adds a node and gives it replicas, or removes the node that was added last."""
    cluster = world.cluster
    world.settle()
    if len(cluster.nodes) == len(NODES) or (len(cluster.nodes) < NODES_MAX and rng.random() < 0.5):
        node = cluster.new_node(len(cluster.nodes) + 1)
        with world.planned(f"node {node.number} is added"):
            cluster.nodes.append(node)
            node.start()
            world.ctl("cluster", "rebalance")
        return
    node = cluster.nodes[-1]
    with world.planned(f"node {node.number} is removed"):
        world.ctl("cluster", "remove", node.number)
        end(node)
        wait_until(f"node {node.number} is forgotten", lambda: is_forgotten(world, node), READY_S, 0.5)
        cluster.nodes.remove(node)
        shutil.rmtree(node.data)


def is_forgotten(world: World, node: Node) -> bool:
    """Asks to remove a stopped node. Returns whether it is gone."""
    world.cluster.nodes[0].ctl("cluster", "remove", str(node.number))
    return all(row["node"] != node.number for row in world.ctl("cluster", "nodes"))
