"""Runs the scenarios of SCENARIOS.md with each client."""

import pytest

from harness.cluster import Cluster
from harness.needs import need_clients, need_programs
from harness.node import Node
from suites.run import CLIENTS, run, table

# With these settings the scenarios take less time. With short intervals, the members notice a rebalance at once.
SETTINGS = [
    "group.initial.rebalance.delay.ms=0",
    "group.consumer.min.heartbeat.interval.ms=500",
    "group.consumer.heartbeat.interval.ms=500",
    "log.cleaner.backoff.ms=100",
]

pytestmark = [pytest.mark.slow, pytest.mark.node(SETTINGS), pytest.mark.cluster(base_settings=SETTINGS)]


def check(bootstrap: str, client: str, part: str = "") -> None:
    """Runs the scenarios of a part, or all of them."""
    need_clients(CLIENTS[client][0])
    if client == "kcat":
        need_programs("kcat")
    outcomes = run(client, bootstrap, part)
    assert "ok" in outcomes.values(), "no scenario has passed"
    assert table({client: outcomes}), [scenario for scenario, outcome in outcomes.items() if outcome == "FAIL"]


@pytest.mark.parametrize("client", CLIENTS)
def test_the_client_passes_its_scenarios(node: Node, client: str) -> None:
    check(node.kafka, client)


@pytest.mark.parametrize("part", ["groups", "transactions"])
def test_coordinators_and_partitions_may_be_on_different_nodes(cluster: Cluster, part: str) -> None:
    check(cluster.bootstrap, "confluent-kafka", part)


@pytest.mark.long(target="test-cluster")
@pytest.mark.parametrize("client", CLIENTS)
def test_the_client_passes_its_scenarios_with_three_nodes(cluster: Cluster, client: str) -> None:
    check(cluster.bootstrap, client)
