"""Lets node 1 miss the message ids of removed records in each possible way. No leader may store one of them again."""

from __future__ import annotations

import shutil
from collections.abc import Callable

import pytest

from harness.clients import send_all
from harness.cluster import Cluster
from harness.node import Node
from harness.probes import health
from harness.waiting import wait_until

from .cells import DAMAGES, segments
from .content import WAIT_S
from .removed_ids import QUICK_RETENTION, TOPIC, RemovedIds
from .test_table import offer_leadership, start_all

pytestmark = pytest.mark.cluster([QUICK_RETENTION])
PARTITION = f"{TOPIC}-0"


def succeed(node: Node, *arguments: str) -> None:
    wait_until(" ".join(arguments), lambda: node.ctl(*arguments).returncode == 0, WAIT_S, 0.2)


def let_lead(cluster: Cluster, node: Node) -> None:
    offer_leadership(cluster, node)
    wait_until(f"node {node.number} leads", lambda: cluster.leader(TOPIC) is node, WAIT_S, 0.1)


def miss_forget(_: Node, ids: RemovedIds) -> None:
    succeed(ids.cluster.node(2), "dedup", "forget", TOPIC, "id-0")
    before = ids.offsets["id-0"]
    ids.offsets |= ids.send(["id-0"])
    assert ids.offsets["id-0"] > before
    ids.add()


# What happens while the node is down.
CAUSES: dict[str, Callable[[Node, RemovedIds], None]] = {
    "away": lambda _, ids: ids.add(),
    "missed-forget": miss_forget,
    "lost-disk": lambda node, _: shutil.rmtree(node.data),
    "lost-partition": lambda node, _: shutil.rmtree(node.partition_dir(TOPIC)),
    "damaged-log": lambda node, _: DAMAGES["bit"](segments(node.partition_dir(TOPIC))[0]),
    "lost-indexes": lambda node, _: shutil.rmtree(node.data / "1/index"),
    "damaged-index": lambda node, _: DAMAGES["bit"](node.data / "1/index/message-ids/CURRENT"),
}
SAMPLE = [("missed-forget", False), ("lost-indexes", True)]
CASES = [(cause, all_killed) for cause in CAUSES for all_killed in (False, True)]


@pytest.mark.parametrize(("cause", "all_killed"), [pytest.param(*case, marks=[] if case in SAMPLE else [pytest.mark.long(target="test-damage")]) for case in CASES])
def test_a_replica_gets_the_ids_that_it_has_missed(cluster: Cluster, cause: str, all_killed: bool) -> None:
    victim, ids = cluster.node(1), RemovedIds(cluster, [1, 2, 3])
    ids.add()
    for node in cluster.nodes if all_killed and cause not in ("away", "missed-forget") else [victim]:
        node.kill()
    CAUSES[cause](victim, ids)
    for node in cluster.nodes if all_killed else []:
        node.kill()
    # An empty node has no vote.
    start_all(cluster, victim if cause == "lost-disk" else cluster.node(3))
    ids.verify()
    let_lead(cluster, victim)
    ids.verify()
    victim.kill()
    victim.start()
    let_lead(cluster, victim)
    ids.verify()
    assert not victim.metric("chronos_cluster_replicas_lacking_message_ids")


@pytest.mark.slow
def test_a_move_takes_the_ids_along_and_none_is_decided_without_them(cluster: Cluster) -> None:
    (source, target, other), ids = cluster.nodes, RemovedIds(cluster, [1])
    ids.add(2000)
    succeed(other, "cluster", "throttle", "1kB")
    succeed(other, "cluster", "move", PARTITION, "--to", "2", "--no-wait")
    wait_until("the new replica is in sync", lambda: len(cluster.metadata().topics[TOPIC].partitions[0].isrs) == 2, WAIT_S, 0.1)
    wait_until("can-stop objects", lambda: "have not copied its message ids" in other.ctl("cluster", "can-stop", "1").stdout, WAIT_S, 0.2)
    source.kill()
    assert cluster.new_leader(TOPIC, 0, source) is target
    assert send_all(cluster.bootstrap, TOPIC, ["without an id"], timeout_s=WAIT_S) == [2000]
    once = {"enable.idempotence": False, "retries": 0}
    assert send_all(target.kafka, TOPIC, ["again"], headers={"chronos-message-id": "id-0"}, **once) == ["NOT_ENOUGH_REPLICAS"]
    assert any("until node 1 is in sync" in problem["message"] for problem in health(other)[1])
    assert "only node 1 has the message ids" in other.ctl("cluster", "moves").stdout
    succeed(other, "cluster", "throttle", "off")
    source.start()
    for node in target, other:
        succeed(other, "cluster", "move", PARTITION, "--to", str(node.number))
        wait_until("the move has ended", lambda node=node: cluster.metadata().topics[TOPIC].partitions[0].replicas == [node.number], WAIT_S, 0.1)
    ids.verify()
