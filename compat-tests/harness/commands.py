"""Runs chronosctl against a cluster, and reads its topics."""

from __future__ import annotations

import json
from typing import Any

from confluent_kafka import Message

from harness.clients import read_all
from harness.cluster import Cluster
from harness.waiting import WAIT_S


def rows(cluster: Cluster, *words: object) -> list[dict[str, Any]]:
    """Runs chronosctl against the first node that runs, and expects success."""
    done = next(node for node in cluster.nodes if node.running()).ctl(*map(str, words), "-o", "json")
    assert not done.returncode, f"{words}: {done.stderr}"
    return [json.loads(line) for line in done.stdout.splitlines()]


def refusal(cluster: Cluster, *words: str) -> str:
    """Runs chronosctl, expects that it fails, and returns its message."""
    done = cluster.nodes[0].ctl(*words)
    assert done.returncode == 1, f"{words}: {done.stdout}{done.stderr}"
    return done.stderr


def records(cluster: Cluster, topic: str, partitions: int = 1) -> list[Message]:
    """Returns the delivered records."""
    return [message for _, message in sorted(read_all(cluster.bootstrap, topic, range(partitions), WAIT_S).items())]
