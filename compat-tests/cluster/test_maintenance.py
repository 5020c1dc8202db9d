"""Runs the procedures of docs/operating/cluster.md and failures.md on real nodes, also in wrong ways, and prints each command with its output."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic

from harness.clients import consumer, create_topic, producer, read_all, send_all
from harness.cluster import Cluster, Links
from harness.disks import SmallDisk, Volume
from harness.environment import chronosctl, setting
from harness.node import CTL_S, Node, node_command
from harness.probes import ask
from harness.waiting import now_ms, wait_until

WAIT_S = 60
MB = 1_000_000
SELECTOR = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"


def expect(shown: str, done: subprocess.CompletedProcess[str], patterns: tuple[str, ...], code: int) -> str:
    """Prints a command and its output, and checks both that and the exit code."""
    said = done.stdout + done.stderr
    print(f"$ {shown}\n{said}" + (f"[exit {done.returncode}]\n" if done.returncode else ""), end="", flush=True)
    assert done.returncode == code and all(re.search(pattern, said) for pattern in patterns), f"expected exit {code} and {patterns}"
    return said


def ctl(node: Node, command: str, *patterns: str, code: int = 0) -> str:
    """Runs `chronosctl cluster COMMAND`."""
    return expect(f"chronosctl cluster {command}", node.ctl("cluster", *command.split()), patterns, code)


def reasons(node: Node) -> set[str]:
    """Returns the reasons of `health`. The disk of the machine can be nearly full."""
    return {problem["reason"] for health in node.rows("cluster", "health") for problem in health["problems"]} - {"DISK_LOW"}


def becomes_healthy(cluster: Cluster, *but: str) -> None:
    """Waits until all nodes are alive, and `health` has only these reasons."""
    node = cluster.nodes[0]

    def is_healthy() -> bool:
        return [row["state"] for row in node.rows("cluster", "nodes")] == ["alive"] * len(cluster.nodes) and reasons(node) == set(but)

    wait_until(f"the only problems are {but}", is_healthy, WAIT_S, 0.2)


def create(cluster: Cluster, topic: str, replicas: list[list[int]], megabytes: int = 0) -> None:
    """Creates a topic, and fills it."""
    cluster.admin.create_topics([NewTopic(topic, len(replicas), replica_assignment=replicas)])[topic].result(WAIT_S)
    p, value, errors = producer(cluster.bootstrap, **{"batch.size": 100_000}), os.urandom(MB // 100), []
    for number in range(100 * megabytes):
        p.produce(topic, value, partition=number % len(replicas), on_delivery=lambda error, _: error and errors.append(error))
        if number % 2_000 == 0:
            p.flush(WAIT_S)
    assert p.flush(WAIT_S) == 0 and not errors, errors


def add(cluster: Cluster, *settings: str) -> Node:
    """Starts one more node."""
    node = cluster.new_node(len(cluster.nodes) + 1)
    node.settings += settings
    cluster.nodes.append(node)
    node.start()
    wait_until("the node is alive", lambda: node.number in cluster.metadata().brokers, WAIT_S)
    return node


def in_racks(scratch: Path, racks: str, *settings: str, cuttable: bool = False) -> Cluster:
    """Returns a cluster whose nodes have one letter each as their rack."""
    cluster = Cluster(scratch, settings, cuttable=cuttable)
    for node, rack in zip(cluster.nodes, racks, strict=True):
        node.settings.append(f"broker.rack={rack}")
    return cluster


def values(cluster: Cluster, topic: str, partitions: int = 1) -> Counter[bytes]:
    """Counts the values of a topic."""
    return Counter(message.value() for message in read_all(cluster.bootstrap, topic, range(partitions), WAIT_S).values())


@contextmanager
def producing(cluster: Cluster, topic: str, headers: dict[str, str] | None = None, flush_s: float = WAIT_S) -> Iterator[list[bytes]]:
    """Produces numbers with acks=all, 20 at a time. Yields those that are acked."""
    acked: list[bytes] = []
    done, p = threading.Event(), producer(cluster.bootstrap)

    def produce() -> None:
        for number in count():
            p.produce(topic, str(number), headers=headers, on_delivery=lambda error, message: error or acked.append(message.value()))
            while len(p) >= 20 and not done.is_set():
                p.poll(0.05)
            if done.is_set():
                break
        p.flush(flush_s)
        p.purge()

    thread = threading.Thread(target=produce)
    thread.start()
    try:
        wait_until("records are acked", lambda: len(acked) > 200, WAIT_S)
        yield acked
    finally:
        done.set()
        thread.join()


@pytest.mark.slow
def test_a_cluster_grows_to_five_nodes_by_moves_that_can_be_planned_and_cancelled(scratch: Path) -> None:
    """Grows to five nodes and shrinks again: plans, throttles, cancels and completes moves."""
    with in_racks(scratch, "aab") as cluster:
        cluster.formed()
        first = cluster.nodes[0]
        create(cluster, "orders", [[1, 2, 3], [2, 3, 1], [3, 1, 2], [1, 2, 3]], 8)
        ctl(first, "remove 3 --dry-run", "start another node first", code=1)
        ctl(first, "move orders-0 --to 2", "replicas on 1,2,3, and would have them only on 2", code=1)
        expect("chronosctl cluster move orders-0 --to '2, 1, 3'", first.ctl("cluster", "move", "orders-0", "--to", "2, 1, 3"), ("from 1,2,3 to 2,1,3",), 0)
        add(cluster, "broker.rack=c")
        becomes_healthy(cluster, "SAME_RACK")
        ctl(first, "health", "SAME_RACK", code=1)
        ctl(first, "rebalance --dry-run", r"orders-3: from 1,2,3 to .*4.*, 2 MB to copy", "4 partitions, 8 MB")
        ctl(first, "moves", "no replica is moving")
        ctl(first, "throttle 50Mbit", "write bytes per second", code=2)
        ctl(first, "throttle 5", "at least 1000", code=1)
        ctl(first, "throttle 1kB", "at most 1 kB/s")
        command = [chronosctl(), "--admin", first.grpc, "cluster", "move", "orders-0", "--to", "2,4,3"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as waiting:
            wait_until("the move is listed", lambda: any(row["bytes_to_copy"] for row in first.rows("cluster", "moves")), WAIT_S, 0.2)
            ctl(first, "moves", "orders-0: from 2,1,3 to 2,4,3, .*B to copy")
            ctl(first, "cancel-move orders-9", "has no partition 9", code=1)
            ctl(first, "cancel-move orders-0", "orders-0 returns to 2,1,3")
            said = waiting.communicate(timeout=CTL_S)[0]
        expect("(the waiting move)", subprocess.CompletedProcess(command, waiting.returncode, said, ""), ("was cancelled or replaced",), 1)
        ctl(first, "cancel-move --all", "no move to cancel")
        ctl(first, "rebalance --no-wait", "4 move")
        ctl(first, "rebalance --no-wait", "4 move")
        ctl(first, "throttle off", "only throttles of")
        wait_until("the moves end", lambda: not first.rows("cluster", "moves"), WAIT_S, 0.2)
        becomes_healthy(cluster)
        fifth = add(cluster, "broker.rack=b")
        ctl(first, "rebalance", "partitions are in sync")
        ctl(first, "rebalance", "even already")
        wait_until("five nodes vote", lambda: len(first.rows("cluster", "raft")[0]["voters"]) == 5, WAIT_S)
        ctl(first, "remove 5", "stop it, then run this command again")
        assert fifth.stop(WAIT_S) == 0
        wait_until("node 5 is removed", lambda: any(row["removed"] for row in first.rows("cluster", "remove", "5")), WAIT_S, 0.5)
        ctl(first, "remove 5", "there is no node 5", code=1)
        assert values(cluster, "orders", 4).total() == 800


@pytest.mark.slow
def test_commands_work_during_an_outage_and_keep_their_verdict(cluster: Cluster) -> None:
    """Runs commands while one node is lost, and then two."""
    one, two, three = cluster.nodes
    create(cluster, "orders", [[1, 2, 3]])
    create(cluster, "pair", [[2, 3]])
    one.kill()
    ctl(two, "can-stop 3", code=1)
    wait_until("node 1 is lost", lambda: 1 not in cluster.metadata().brokers and reasons(two) == {"NODE_LOST"}, WAIT_S, 0.2)
    for option, addresses in ("--bootstrap", cluster.bootstrap), ("--admin", ",".join(node.grpc for node in cluster.nodes)):
        done = subprocess.run([chronosctl(), option, addresses, "cluster", "nodes"], capture_output=True, text=True, timeout=CTL_S, check=False)
        expect(f"chronosctl {option} {addresses} cluster nodes", done, (r"1 +lost",), 0)
    closed, output = os.pipe()
    os.close(closed)
    for verdict in ["can-stop", "3"], ["health"], ["doctor"]:
        done = subprocess.run([chronosctl(), "--admin", two.grpc, "cluster", *verdict], stdout=output, timeout=CTL_S, check=False)
        assert done.returncode == 1, f"{verdict} has lost its verdict in a closed pipe"
    ctl(two, "doctor", "FAILED +state of node 1", code=1)
    ctl(two, "drain 1 --undo", "leads nothing until it is alive")
    ctl(two, "rebalance", "lost or drained: 1")
    ctl(two, "move orders-0 --to 3,2,1", "orders-0 has its replicas on 3,2,1, but only .* in sync", code=1)
    ctl(two, "replicate pair", "pair-0 has only 2 replicas", code=1)
    ctl(two, "move orders-0 --to 1 --fewer-replicas", "node 1 is lost, so orders-0 may need its other replicas", code=1)
    two.kill()
    wait_until("there is no controller", lambda: three.rows("cluster", "raft")[0]["leader"] == -1, WAIT_S, 0.2)
    assert not any(row["controller"] for row in three.rows("cluster", "nodes"))
    for command in "can-stop 3", "remove 1", "cancel-move --all":
        ctl(three, command, "most of the voters must be running", code=1)


def test_commands_fail_if_another_node_keeps_them_from_their_goal(scratch: Path) -> None:
    """Runs commands that cannot reach their goal because of another node."""
    cluster = Cluster(scratch)
    one, _two, three = cluster.nodes
    three.settings.append("schedule.deliveries.paused=true")
    with cluster:
        cluster.formed()
        ctl(one, "resume-deliveries", "node 3 has not applied it", code=1)
        create(cluster, "single", [[3]])
        three.kill()
        wait_until("node 3 is lost", lambda: 3 not in cluster.metadata().brokers, WAIT_S)
        ctl(one, "drain 3", "no other node can lead single-0", code=1)


def test_added_partitions_do_not_inherit_the_fewer_replicas_of_partition_0(cluster: Cluster) -> None:
    node = cluster.nodes[0]
    create_topic(cluster.bootstrap, "t", 2)
    cluster.in_sync()
    ctl(node, "move t-0 --to 1,2 --fewer-replicas")
    node.rows("topic", "grow", "t", "3")
    assert [len(row["replicas"]) for row in node.rows("cluster", "leaders", "-t", "t")] == [2, 3, 3]


def test_the_doctor_finds_swapped_addresses(scratch: Path) -> None:
    """Lets two nodes advertise each other's address."""
    cluster = Cluster(scratch)
    one, two, three = cluster.nodes
    two.settings.append(f"advertised.listeners={three.kafka}")
    three.settings.append(f"advertised.listeners={two.kafka}")
    with cluster:
        becomes_healthy(cluster)
        ctl(one, "doctor", "FAILED +advertised address of node 2 .*another node of the cluster responds", code=1)


def test_moves_do_not_fill_a_small_disk(scratch: Path) -> None:
    """Adds a node whose disk is too small for its share."""
    with Cluster(scratch) as cluster, SmallDisk(scratch / "data-4", 40 * MB) as disk:
        cluster.formed()
        create(cluster, "large", [[1, 2, 3]] * 4, 60)
        first, _fourth = cluster.nodes[0], add(cluster)
        ctl(first, "rebalance", "no space for them: 4", code=1)
        stays = next(row for row in first.rows("cluster", "leaders", "-t", "large") if 4 not in row["replicas"])
        ctl(first, f"move large-{stays['partition']} --to 4,2,3", "node 4 would need 15 MB more", code=1)
        assert disk.used() < 37 * MB and not first.rows("cluster", "moves")


@pytest.mark.cluster(["log.scrub.interval.ms=1000"])
def test_no_move_keeps_only_a_damaged_replica(cluster: Cluster) -> None:
    """Tries to delete the whole replicas of a partition, and to keep one with a wrong checksum. Its repair waits for the third replica."""
    one, two, three = cluster.nodes
    create(cluster, "rot", [[2, 1, 3]], 1)
    assert three.stop(WAIT_S) == 0
    wait_until("node 3 is lost", lambda: 3 not in cluster.metadata().brokers, WAIT_S)
    with next(one.data.glob("1/partitions/rot-0/segments/*.log")).open("r+b") as segment:
        segment.seek(1_500)
        segment.write(bytes(32))
    wait_until("the scrub has found the damage", lambda: "DAMAGED" in reasons(two), WAIT_S, 0.2)
    ctl(two, "move rot-0 --to 1 --fewer-replicas", "node 1 has a damaged log", code=1)
    topics = [{"Name": "rot", "Partitions": [{"PartitionIndex": 0, "Replicas": [1]}]}]
    response = ask(two, "AlterPartitionReassignments", 0, {"TimeoutMs": 1000 * WAIT_S, "Topics": topics}, WAIT_S)
    assert response and "node 1 has a damaged log" in response["Responses"][0]["Partitions"][0]["ErrorMessage"], response
    assert send_all(cluster.bootstrap, "rot", ["confirmed"]) == [100]
    three.start()
    becomes_healthy(cluster)
    ctl(two, "move rot-0 --to 1 --fewer-replicas")
    assert sum(values(cluster, "rot").values()) == 101


@pytest.mark.slow
@pytest.mark.cluster(["unclean.leader.election.enable=true"])
def test_the_empty_replica_of_a_move_does_not_lead_by_default(cluster: Cluster) -> None:
    """Adds replicas to a partition whose only node is stopped. The cluster's default must not let an empty one lead."""
    one, _two, three = cluster.nodes
    create(cluster, "single", [[3]], 1)
    assert three.stop(WAIT_S) == 0
    wait_until("node 3 is lost", lambda: 3 not in cluster.metadata().brokers, WAIT_S)
    ctl(one, "move single-0 --to 3,1,2", "from 3 to 3,1,2; waits", "as soon as that changes", code=1)
    three.start()
    wait_until("the move ends", lambda: not one.rows("cluster", "moves"), WAIT_S, 0.2)
    assert values(cluster, "single").total() == 100


def test_a_node_with_the_only_replica_of_a_partition_can_be_given_up(cluster: Cluster) -> None:
    """Gives up a node with the only replica of a partition, and keeps the other partition of its topic."""
    first, fourth = cluster.nodes[0], add(cluster)
    create(cluster, "single", [[1], [4]], 1)
    fourth.kill()
    wait_until("node 4 is lost", lambda: 4 not in cluster.metadata().brokers, WAIT_S)
    ctl(first, "remove 4", "single-1 has no leader", code=1)
    ctl(first, "replicate single", "single-1 has only 1 replicas", code=1)
    ctl(first, "moves", "no replica is moving")
    first.ctl("topic", "alter", "single", "-c", "unclean.leader.election.enable=true").check_returncode()
    ctl(first, "move single-1 --to 2")
    first.ctl("topic", "alter", "single", "-c", "unclean.leader.election.enable=false").check_returncode()
    ctl(first, "remove 4", "node 4 is removed")
    assert values(cluster, "single", 2).total() == 50


def test_a_new_replica_is_synced_before_the_old_one_is_deleted(scratch: Path, volume: Volume) -> None:
    """Moves the only replica of a topic that acks before it syncs, and cuts the power of its new node."""
    cluster = Cluster(scratch, ["flush.policy=os"])
    one, two, _three = cluster.nodes
    two.data = volume.path / "data"
    with cluster:
        cluster.formed()
        create(cluster, "orders", [[1]], 1)
        ctl(one, "move orders-0 --to 2")
        volume.lose_power(two)
        two.start()
        wait_until("node 2 leads", lambda: cluster.metadata().topics["orders"].partitions[0].leader == 2, WAIT_S)
        assert values(cluster, "orders").total() == 100


def test_a_replica_with_a_damaged_last_batch_does_not_lead(cluster: Cluster) -> None:
    """Damages the last batches of a killed leader, which starts first. Other replicas in sync must keep them; an only one must lead again."""
    large = b"acked" + b"x" * 300_000
    topics = {"three": ([1, 2, 3], [large, b"new"]), "single": ([1], [b"new"])}
    one, two, three = cluster.nodes
    for topic, (replicas, _kept) in topics.items():
        create(cluster, topic, [replicas])
        send_all(cluster.bootstrap, topic, [large])
    assert two.stop(WAIT_S) == 0
    for node in one, three:
        node.kill()
    for topic in topics:
        segment = next(one.data.glob(f"*/partitions/{topic}-0/segments/*.log"))
        segment.write_bytes(segment.read_bytes().replace(b"ackedx", b"ackedy"))
    one.launch()
    two.start()
    wait_until("node 1 is alive", lambda: 1 in cluster.metadata().brokers, WAIT_S)
    three.start()
    for topic, (_replicas, kept) in topics.items():
        send_all(cluster.bootstrap, topic, [b"new"])
        assert values(cluster, topic) == Counter(kept)


@pytest.mark.slow
@pytest.mark.cluster(["min.insync.replicas=1"])
def test_a_replica_forgets_the_timers_and_ids_of_records_that_were_given_up(cluster: Cluster) -> None:
    """Gives up the end of logs, and lets their replica lead after it has copied other records. Its timers and ids of that end must not count."""
    # So many bytes are cut below the end of the other replica.
    cuts = {"shorter": 10, "equal": 0}
    one, two, three = cluster.nodes

    def send(topic: str, name: str, count: int) -> None:
        for number in range(count):
            value = f"{name}{number}"
            send_all(two.kafka, topic, [value], headers={"chronos-message-id": value})
            send_all(two.kafka, topic, [value], headers={"chronos-deliver-after": "1h"})

    def segment(node: Node, topic: str) -> Path:
        return next(node.data.glob(f"*/partitions/{topic}-0/segments/*.log"))

    for topic in cuts:
        create(cluster, topic, [[1, 3]])
        send(topic, "kept", 1)
    assert three.stop(WAIT_S) == 0
    for topic in cuts:
        send(topic, "lost", 3)
    assert one.stop(WAIT_S) == 0
    for topic, cut in cuts.items():
        os.truncate(segment(one, topic), segment(three, topic).stat().st_size - cut)
    cluster.start_all()
    for topic in cuts:
        two.ctl("topic", "alter", topic, "-c", "unclean.leader.election.enable=true").check_returncode()
        wait_until("both are in sync", lambda: any(len(row["isr"]) == 2 for row in two.rows("cluster", "leaders", "-t", topic)), WAIT_S, 0.2)
        send(topic, "new", 5)
        ctl(two, f"move {topic}-0 --to 1,3")
        wait_until("node 1 leads", lambda: cluster.leader(topic) is one, WAIT_S)
        wait_until("six records are held", lambda: len(two.rows("schedule", "list", "-t", topic)) == 6, WAIT_S, 0.2)
        send(topic, "new", 5)
        send(topic, "lost", 3)
        counts = values(cluster, topic)
        assert len(counts) == counts.total() == 9, counts


def test_a_folder_that_a_move_has_left_does_not_block_a_new_topic(cluster: Cluster) -> None:
    """Moves a replica away from a stopped node, deletes its topic, and gives the node a new topic of that name."""
    one, _two, three = cluster.nodes
    create(cluster, "twice", [[1, 3]], 1)
    assert three.stop(WAIT_S) == 0
    ctl(one, "move twice-0 --to 1,2")
    cluster.admin.delete_topics(["twice"])["twice"].result(WAIT_S)
    three.start()
    becomes_healthy(cluster)
    create(cluster, "twice", [[3]], 1)
    assert sum(values(cluster, "twice").values()) == 100


@pytest.mark.slow
def test_a_move_and_a_refill_stay_below_the_throttle(cluster: Cluster) -> None:
    """Moves a topic, and refills an empty disk, beside a producer. Only the lower bound of the time is checked."""
    size, rate = setting("CHRONOS_THROTTLE_MEGABYTES", 40), setting("CHRONOS_THROTTLE_RATE", 5)
    create(cluster, "large", [[1, 2, 3], [2, 3, 1], [3, 1, 2], [1, 3, 2]], size)
    create(cluster, "orders", [[1, 2, 3]])
    first, fourth = cluster.nodes[0], add(cluster)
    ctl(first, f"throttle {rate}MB")

    def begin_moves() -> None:
        for partition, to in enumerate(["1,2,4", "2,3,4", "3,1,4", "1,3,4"]):
            ctl(first, f"move large-{partition} --to {to} --no-wait")

    def lose_disk() -> None:
        fourth.kill()
        shutil.rmtree(fourth.data)
        fourth.start()

    def is_copied() -> bool:
        return all(4 in partition.isrs for partition in cluster.metadata().topics["large"].partitions.values())

    with producing(cluster, "orders") as acked:
        before = len(acked)
        time.sleep(size / rate / 4)
        usual = (len(acked) - before) / (size / rate / 4)
        for name, begin in ("move", begin_moves), ("refill", lose_disk):
            began, before = time.monotonic(), len(acked)
            begin()
            wait_until("the copy has begun", lambda: not is_copied(), WAIT_S)
            wait_until("the copy ends", is_copied, WAIT_S + 2 * size / rate, 0.1)
            took = time.monotonic() - began
            print(f"{name}: {size} MB at {size / took:.1f} MB/s; the producer kept {(len(acked) - before) / took / usual:.0%} of {usual:.0f}/s")
            assert size / took < 1.1 * rate
    assert values(cluster, "orders") == Counter(acked)


def test_producers_do_not_wait_for_a_throttle(cluster: Cluster) -> None:
    """Lets a throttled replica return, and loses another one. Producers must not wait for the throttle."""
    one, two, three = cluster.nodes
    three.kill()
    wait_until("node 3 is lost", lambda: 3 not in cluster.metadata().brokers, WAIT_S)
    create(cluster, "orders", [[1, 2, 3]] * 20, 20)
    ctl(one, "throttle 1kB")
    three.start()
    wait_until("the leader knows what node 3 lacks", lambda: "NOT_IN_SYNC" in reasons(one), WAIT_S)
    time.sleep(1)
    assert sum(path.stat().st_size for path in three.data.glob("3/partitions/orders-*/segments/*.log")) < MB / 2
    two.kill()
    with producing(cluster, "orders"):
        pass


def test_a_move_ends_while_a_producer_writes(cluster: Cluster, links: Links) -> None:
    """Adds replicas that are always a round trip behind a leader that commits alone."""
    links.delay(150)
    create(cluster, "orders", [[1]])
    with producing(cluster, "orders") as acked:
        ctl(cluster.nodes[0], "move orders-0 --to 1,2,3")
    assert values(cluster, "orders") == Counter(acked)


def test_a_consumer_reads_from_the_follower_in_its_rack(scratch: Path) -> None:
    """Reads from the follower in the consumer's rack, and from the leader while that follower is lost."""
    with in_racks(scratch, "abc", SELECTOR) as cluster:
        cluster.formed()
        becomes_healthy(cluster)
        create(cluster, "orders", [[1, 2, 3]])
        c = consumer(cluster.bootstrap, **{"client.rack": "b", "enable.partition.eof": False, "isolation.level": "read_committed"})
        c.assign([TopicPartition("orders", 0, 0)])
        p, in_transaction = producer(cluster.bootstrap), producer(cluster.bootstrap, **{"transactional.id": "t"})

        def next_value() -> bytes:
            messages = wait_until("a record arrives", lambda: [m for m in c.consume(1, 0.005) if not m.error()], WAIT_S, 0)
            return messages[0].value()

        def served_by() -> list[int]:
            return [node.number for node in cluster.nodes if node.metric('chronos_topic_bytes_total{direction="out",topic="orders"}')]

        in_transaction.init_transactions(WAIT_S)
        for value, end in ("aborted", in_transaction.abort_transaction), ("committed", in_transaction.commit_transaction):
            in_transaction.begin_transaction()
            in_transaction.produce("orders", value)
            assert in_transaction.flush(WAIT_S) == 0
            end(WAIT_S)
        assert next_value() == b"committed"
        first_due = now_ms() + 1_000
        dues, late = [first_due + 37 * number for number in range(40)], []
        for due in dues:
            p.produce("orders", str(due), headers={"chronos-deliver-at": str(due)})
        assert p.flush(WAIT_S) == 0
        for due in dues:
            assert int(next_value()) == due <= now_ms()
            late.append(now_ms() - due)
        print(f"held records arrived {min(late)} to {max(late)} ms after their time, from nodes {served_by()}")
        assert served_by() == [2]
        wanted = [{"Topic": "orders", "Partitions": [{"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": MB}]}]
        response = ask(cluster.node(3), "Fetch", 11, {"ReplicaId": -1, "MaxBytes": MB, "RackId": "b", "Topics": wanted})
        assert response and response["Responses"][0]["Partitions"][0]["Records"], f"a follower in another rack serves, too: {response}"
        cluster.node(2).kill()
        p.produce("orders", "after the loss")
        assert p.flush(WAIT_S) == 0 and next_value() == b"after the loss"


def test_consumers_are_not_sent_to_a_follower_that_has_deleted_their_records(scratch: Path) -> None:
    """Reads in the rack of a follower that has deleted records as the leader. The deletion has reached no other replica."""
    with in_racks(scratch, "abc", SELECTOR, cuttable=True) as cluster:
        cluster.formed()
        one, two, _three = cluster.nodes
        create(cluster, "orders", [[2, 1, 3]], 1)
        cluster.cut(*((*pair, "replication") for pair in [(1, 2), (2, 1), (3, 2), (2, 3)]))
        deleting = cluster.admin.delete_records([TopicPartition("orders", 0, 50)], request_timeout=5, operation_timeout=2)
        assert next(iter(deleting.values())).exception(WAIT_S)
        two.kill()
        wait_until("node 1 leads", lambda: one.rows("cluster", "leaders", "-t", "orders")[0]["leader"] == 1, WAIT_S, 0.2)
        cluster.cut()
        two.start()
        cluster.in_sync()
        c = consumer(cluster.bootstrap, **{"client.rack": "b", "enable.partition.eof": False})
        c.assign([TopicPartition("orders", 0, 0)])
        assert [message.offset() for message in c.consume(100, WAIT_S)] == list(range(100))


@pytest.mark.slow
@pytest.mark.cluster(["cluster.secret=old"])
def test_the_secret_changes_without_an_outage(cluster: Cluster) -> None:
    """Changes the secret in three rounds of restarts, beside a producer."""
    create(cluster, "orders", [[1, 2, 3]])
    with producing(cluster, "orders") as acked:
        for own, accepted in ("old", "new"), ("new", "old"), ("new", ""):
            for node in cluster.nodes:
                wait_until("the node can stop", lambda: node.ctl("cluster", "can-stop", str(node.number)).returncode == 0, WAIT_S, 0.2)
                assert node.stop(WAIT_S) == 0
                node.settings += [f"cluster.secret={own}", f"cluster.accepted.secret={accepted}"]
                node.start()
                becomes_healthy(cluster)
    assert values(cluster, "orders") == Counter(acked)
    stranger = cluster.new_node(4).launch()
    cluster.nodes.append(stranger)
    wait_until("the old secret is refused", lambda: stranger.log_since(0, "different values of cluster.secret"), WAIT_S)


def recover(node: Node, options: str, *patterns: str, code: int = 0) -> None:
    """Runs `chronosdb recover` with the settings of a node."""
    command = [*node_command(node.data, node.kafka, node.settings), "recover", *options.split()]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=CTL_S, check=False)
    expect(f"chronosdb recover {options}", done, patterns, code)


def ends_as_outdated(*nodes: Node) -> None:
    """Waits until nodes have ended because of a recovery."""
    for node in nodes:
        wait_until("the old node ends", lambda: not node.running(), WAIT_S)
        assert f"node {node.number} has data from before the cluster was recovered" in node.log_tail(5)
        node.kill()


def test_running_nodes_end_when_they_meet_a_recovery(cluster: Cluster) -> None:
    """Recovers a node while the others only hang. They must not continue as a second cluster."""
    one, two, survivor = cluster.nodes
    survivor.kill()
    one.freeze()
    two.freeze()
    recover(survivor, "--force --yes", "node 3 is recovered")
    survivor.start()
    one.thaw()
    two.thaw()
    ends_as_outdated(one, two)
    assert survivor.is_ready()


def test_a_damaged_survivor_wins_against_empty_nodes(cluster: Cluster) -> None:
    """Recovers a node whose log lacks its last byte. An unclean election must prefer it to the empty nodes."""
    one, two, survivor = cluster.nodes
    create(cluster, "cut", [[3, 1, 2]])
    for value in "kept", "torn":
        assert all(isinstance(offset, int) for offset in send_all(cluster.bootstrap, "cut", [value]))
    for node in one, two:
        node.kill()
        shutil.rmtree(node.data)
    assert survivor.stop(WAIT_S) == 0
    [segment] = survivor.data.glob("3/partitions/cut-0/segments/*.log")
    os.truncate(segment, segment.stat().st_size - 1)
    recover(survivor, "--force --yes", "missing or too short: 1. .*cut-0")
    for node in survivor, one, two:
        node.start()
    one.ctl("topic", "alter", "cut", "-c", "unclean.leader.election.enable=true")
    becomes_healthy(cluster, "DELIVERIES_PAUSED")
    assert list(values(cluster, "cut")) == [b"kept"]


@pytest.mark.slow
def test_a_cluster_continues_from_one_disk(cluster: Cluster, scratch: Path) -> None:
    """Loses two of three disks under load, and continues from the third, which led nothing."""
    one, two, survivor = cluster.nodes
    for topic, replicas in ("plain", [1, 2, 3]), ("held", [2, 1, 3]), ("alone", [1]):
        create(cluster, topic, [replicas])
    becomes_healthy(cluster, "ONE_REPLICA")
    group = consumer(cluster.bootstrap, **{"group.id": "g"})
    group.commit(offsets=[TopicPartition("plain", 0, 7)], asynchronous=False)
    recover(survivor, "--force --yes", "the node must be stopped", code=1)
    assert survivor.stop(WAIT_S) == 0
    recover(survivor, "--force --yes", "node 1 responds", code=1)
    survivor.start()
    becomes_healthy(cluster, "ONE_REPLICA")
    with producing(cluster, "plain", flush_s=0) as plain, producing(cluster, "held", {"chronos-deliver-after": "2s"}, 0) as held:
        wait_until("held records are delivered", lambda: group.get_watermark_offsets(TopicPartition("held", 0), WAIT_S)[1], WAIT_S)
        for node in one, two:
            node.kill()
    for node in one, two:
        node.data.rename(scratch / f"lost-{node.number}")
    survivor.kill()
    for node in cluster.nodes:
        node.launch()
    wait_until("the survivor names the recovery", lambda: "chronosdb recover" in survivor.ctl("cluster", "health").stdout, WAIT_S, 0.2)
    for node in cluster.nodes:
        node.kill()
    recover(one, "--force --yes", "use a node that has its disk", code=1)
    for node in one, two:
        shutil.rmtree(node.data)
    recover(survivor, "", "without a replica here: 1. .*alone-0", "nothing was changed")
    recover(survivor, "--force", "add --yes", code=1)
    recover(survivor, "--force --yes", "node 3 is recovered")
    recover(survivor, "--force --yes", "nothing to recover")
    survivor.start()
    # The lost disks turn up again, and their nodes would be a majority.
    for node in one, two:
        (scratch / f"lost-{node.number}").rename(node.data)
    ends_as_outdated(one.launch(), two.launch())
    survivor.kill()
    ends_as_outdated(one.launch(), two.launch())
    survivor.start()
    for node in one, two:
        node.kill()
        shutil.rmtree(node.data)
        node.start()
    becomes_healthy(cluster, "DELIVERIES_PAUSED", "ONE_REPLICA")
    ctl(one, "health", "DELIVERIES_PAUSED", code=1)
    paused = values(cluster, "held")
    assert set(held) - set(paused), "no record is held any more"
    ctl(one, "resume-deliveries", "delivered when they are due")
    # The new nodes must be able to continue alone.
    wait_until("three nodes vote", lambda: len(one.rows("cluster", "raft")[0]["voters"]) == 3, WAIT_S)
    survivor.kill()
    for topic, acked in ("plain", plain), ("held", held):
        cluster.new_leader(topic, 0, survivor)
        wait_until(f"{topic} has each acked record", lambda: set(acked) <= set(values(cluster, topic)), WAIT_S, 0.5)
        assert max(values(cluster, topic).values()) == 1
    assert group.committed([TopicPartition("plain", 0)], WAIT_S)[0].offset == 7
    with producing(cluster, "alone"):
        print(f"{len(plain)} records and {len(held)} held ones are there once; {len(paused)} were delivered before the pause")


def test_a_partition_without_a_leader_says_why(cluster: Cluster) -> None:
    one, two, _ = cluster.nodes
    create(cluster, "alone", [[2]])
    two.kill()
    wait_until("the partition has no leader", lambda: "PARTITION_OFFLINE" in reasons(one), WAIT_S, 0.2)
    assert "it has no leader" in one.ctl("topic", "describe", "alone").stdout
    assert "until node 2 is alive" in one.ctl("rpc", "TopicService/GetPartition", '{"topic": "alone", "partition": 0}').stdout
