"""Kills Kafka Streams and nodes while Streams counts words. word_count.py has the promises."""

from pathlib import Path

import pytest

from harness.cluster import Cluster
from harness.environment import setting
from harness.needs import need_clients
from harness.node import Node
from streams.word_count import count_words

SETTINGS = ["group.initial.rebalance.delay.ms=0"]
# `make soak` has ten.
ROUNDS = setting("CHRONOS_STREAMS_ROUNDS", 1)

pytestmark = pytest.mark.slow


@pytest.mark.node(SETTINGS)
@pytest.mark.parametrize("store", ["rocksdb", pytest.param("memory", marks=pytest.mark.long(target="soak"))])
def test_totals_are_exact_when_streams_and_the_node_are_killed(node: Node, scratch: Path, store: str) -> None:
    need_clients("streams")
    count_words([node], scratch, store, ROUNDS)


@pytest.mark.long(target="test-cluster")
@pytest.mark.cluster(base_settings=SETTINGS)
def test_totals_are_exact_when_streams_and_each_of_three_nodes_are_killed(cluster: Cluster, scratch: Path) -> None:
    need_clients("streams")
    count_words(cluster.nodes, scratch, "rocksdb", len(cluster.nodes))
