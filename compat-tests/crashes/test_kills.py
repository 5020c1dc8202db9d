"""Kills a node again and again, under everything that has to be exact at once. harness/loads.py has the clients and their checks."""

import random
import time
from pathlib import Path

import pytest

from harness.clients import answers
from harness.environment import SEED, setting
from harness.loads import TIMEOUT_S, Copier, Groups, Late, Transactions, Zombies, halt_all, highest_versions, working
from harness.needs import need_kafka
from harness.node import Node

# `make chaos-single` has 60.
ROUNDS = setting("CHRONOS_CHAOS_ROUNDS", 4)
END_TXN = 26

pytestmark = pytest.mark.slow


@pytest.mark.node(["group.initial.rebalance.delay.ms=0"])
def test_repeated_kills_lose_double_or_tear_nothing(node: Node, scratch: Path) -> None:
    need_kafka()
    rng, started, apis = random.Random(SEED), time.monotonic(), highest_versions(node.kafka)
    assert apis[END_TXN] >= 5
    parts = [Groups(node.kafka, rng, apis), Transactions(node.kafka, rng), Copier(node.kafka, rng, scratch), Zombies(node.kafka, rng), Late(node.kafka, rng, apis)]
    with working(parts):
        for _ in range(ROUNDS):
            # Now and then the node runs long enough for members to come and go.
            time.sleep(rng.choice([rng.uniform(0.05, 0.5), rng.uniform(0.5, 3), rng.uniform(0.5, 3), rng.uniform(3, 6)]))
            for part in parts:
                part.round()
            assert node.kill(), "the node has ended by itself"
            time.sleep(rng.choice([0, rng.uniform(0, 0.5)]))
            node.launch()
            answers(node.kafka, TIMEOUT_S)
            for part in parts:
                part.back()
        anomalies = halt_all(parts)
    print(f"rounds {ROUNDS} kills {ROUNDS} seed {SEED}, {time.monotonic() - started:.0f} s\nanomalies = {len(anomalies)}")
    assert not anomalies
