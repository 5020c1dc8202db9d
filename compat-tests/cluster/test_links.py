"""Lets a firewall drop the calls of the other nodes to one node. `make test-links` runs all cases of slow and blocked links."""

from argparse import Namespace

import pytest

from cluster.link_table import CASES
from cluster.links_and_disks import missing, run_in_process

# The cases check promised times.
pytestmark = [pytest.mark.slow, pytest.mark.alone]


def check(case: str) -> None:
    if lacks := missing(CASES[case]):
        pytest.skip(f"this machine lacks {lacks}")
    result, row = run_in_process(case, Namespace(kills=1, block=5, logs=None))
    assert result == "ok", row


def test_two_nodes_continue_when_they_cannot_call_the_controller() -> None:
    check("controller_peer_in")


def test_two_nodes_continue_when_they_cannot_call_a_leader() -> None:
    check("node_peer_in")


@pytest.mark.parametrize("case", ["link_a_to_b", "node_large_packets", "node_slow_disk"])
def test_clients_continue_when_a_node_answers_heartbeats_but_delays_them(case: str) -> None:
    check(case)
