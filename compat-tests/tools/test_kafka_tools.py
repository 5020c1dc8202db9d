"""Runs Kafka's own command-line tools, unchanged. kafka_tools.py has the steps."""

from argparse import Namespace

import pytest

from harness.cluster import Cluster
from harness.needs import need_kafka
from harness.node import Node
from tools.kafka_tools import Runner

pytestmark = [pytest.mark.slow, pytest.mark.cluster(base_settings=[])]


def check(bootstrap: str, only: str = "") -> None:
    need_kafka()
    assert Runner(Namespace(bootstrap=bootstrap, only=only, without="", jobs=2, verbose=False)).run() == 0


def test_kafkas_tools_work_unchanged(node: Node) -> None:
    check(node.kafka)


def test_kafkas_tools_manage_replicas(cluster: Cluster) -> None:
    check(cluster.bootstrap, "replicas")


@pytest.mark.long(target="test-cluster")
def test_kafkas_tools_work_with_three_nodes(cluster: Cluster) -> None:
    check(cluster.bootstrap)
