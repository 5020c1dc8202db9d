"""The checks of recurring schedules in upgrade.py. Release 0.1.0 has none, so they need `finish-upgrade`."""

from __future__ import annotations

from common import read_all, wait_until
from nodes import Cluster, Node
from share_worker import WAIT_S
from upgrade_share_groups import ADVICE

TOPIC = "ticks"
UPSERT = ("schedule", "upsert", "-t", TOPIC, "--schedule-key", "k", "--repeat", "@every 1s", "--count", "2", "--value", "v")


def expect_refused(node: Node) -> None:
    """Expects that a node of the new release refuses schedules and limits, and says what to do. All nodes must run that release."""
    node.ctl("topic", "create", TOPIC)
    for command in UPSERT, ("topic", "alter", TOPIC, "-c", "chronos.schedule.max.deliveries.per.second=5"):
        done = node.ctl(*command)
        assert done.returncode == 1 and ADVICE in done.stderr, f"{' '.join(command)} ends with {done.returncode}: {done.stderr}"


def expect_working(cluster: Cluster) -> None:
    """Expects that a schedule is delivered."""
    wait_until("the schedule is stored", lambda: not cluster.nodes[0].ctl(*UPSERT).returncode, WAIT_S)
    wait_until("two occurrences are delivered", lambda: len(read_all(cluster.bootstrap, TOPIC, seconds=WAIT_S)) == 2, WAIT_S)
