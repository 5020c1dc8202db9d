"""Migrates clusters below level 4, whose nodes all start with this release. The clusters are fixtures, and get new addresses.

The tests of the fixtures check that the migration keeps all data. These check what stops it, and that nothing has changed then.
"""

from __future__ import annotations

import contextlib
import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.cluster import Cluster
from harness.environment import REPOSITORY, binary, last_release
from harness.node import Node
from harness.probes import CHANGE_S
from harness.waiting import wait_until

pytestmark = pytest.mark.long(target="test-upgrade")

BOTH_WAYS = "upgrade node by node to release 0.4.0.* or stop all nodes"
RECORDS = [f"plain-{number}" for number in range(10)]


@contextlib.contextmanager
def stopped_cluster(scratch: Path, fixture: str) -> Iterator[Cluster]:
    """Gives the nodes of a fixture, which do not run yet."""
    cluster = Cluster(scratch, ["log.retention.ms=-1", "dedup.window.ms=9000000000000"])
    for node in cluster.nodes:
        shutil.copytree(REPOSITORY / "compat-tests/fixtures" / fixture / str(node.number), node.data / str(node.number))
    try:
        yield cluster
    finally:
        cluster.__exit__()


def formats(cluster: Cluster) -> list[int]:
    """Returns the formats of the nodes' folders."""
    return [json.loads((node.data / str(node.number) / "node.json").read_text())["format"] for node in cluster.nodes]


def wait_for_reason(node: Node, reason: str) -> None:
    """Waits until a node logs why it does not serve clients."""
    wait_until(f"node {node.number} says {reason}", lambda: node.log_since(0, reason), CHANGE_S)
    assert not node.is_ready()


def restart_all(cluster: Cluster, program: str) -> None:
    """Kills all nodes, and starts them with a program."""
    for node in cluster.nodes:
        node.kill()
        node.binary = program
    cluster.start_all()


def expect_records(node: Node, level: int) -> None:
    """Expects the level, and the records of the fixture."""
    assert node.rows("cluster", "info")[0]["level"] == level
    wait_until("the records are there", lambda: [row["value"] for row in node.rows("consume", "plain")] == RECORDS, CHANGE_S)


def test_settings_that_differ_stop_the_migration(scratch: Path) -> None:
    with stopped_cluster(scratch, "v0.1.0-cluster") as cluster:
        third = cluster.node(3)
        third.settings.append("num.partitions=7")
        for node in cluster.nodes:
            node.launch()
        for node in cluster.nodes:
            wait_for_reason(node, "num.partitions: it is 1 on nodes 1, 2, and 7 on node 3")
        assert formats(cluster) == [1, 1, 1]
        third.kill()
        third.settings.pop()
        third.launch()
        for node in cluster.nodes:
            node.wait_ready()
        assert formats(cluster) == [4, 4, 4]
        expect_records(third, level=4)


def test_a_node_that_never_returns_is_given_up_and_replaced(scratch: Path) -> None:
    with stopped_cluster(scratch, "v0.2.0-cluster") as cluster:
        first, second, third = cluster.nodes
        shutil.rmtree(third.data)
        for node in cluster.nodes:
            node.launch()
        wait_for_reason(first, f"node 3 must start.*{BOTH_WAYS}.*cluster.upgrade.without.nodes=3")
        wait_for_reason(third, "when the others have migrated the cluster")
        third.kill()
        second.kill()
        second.settings.append("cluster.upgrade.without.nodes=3")
        second.start()
        first.wait_ready()
        expect_records(first, level=4)
        cluster.nodes.append(cluster.new_node(4))
        cluster.node(4).start()
        removed = first.ctl("cluster", "remove", "3")
        assert removed.returncode == 0, removed.stderr
        assert first.rows("cluster", "finish-upgrade") == [{"level": 5, "previous_level": 4}]


@pytest.mark.parametrize("upgraded", [[1], [1, 2]])
def test_the_last_release_with_an_unfinished_upgrade_refuses_new_nodes_until_all_stop(scratch: Path, upgraded: list[int]) -> None:
    with stopped_cluster(scratch, "v0.3.0-cluster") as cluster:
        restart_all(cluster, last_release())
        new = [cluster.node(number) for number in upgraded]
        for node in new:
            assert node.stop(CHANGE_S) == 0
            node.binary = binary()
        for node in new:
            node.launch()
        ended = wait_until("a new node ends", lambda: [node for node in new if not node.running()], CHANGE_S)[0]
        assert ended.process and ended.process.returncode == 1
        wait_for_reason(ended, f"its nodes run different releases.*{BOTH_WAYS}")
        assert formats(cluster) == [3, 3, 3]

        restart_all(cluster, last_release())
        expect_records(ended, level=3)
        restart_all(cluster, binary())
        expect_records(ended, level=4)
        # Until finish-upgrade, the last release still reads all that the migration has written.
        restart_all(cluster, last_release())
        expect_records(ended, level=4)
