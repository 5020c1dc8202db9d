"""Disturbs the nodes of a cluster while clients work, with each scenario of scenarios.py."""

import random
from pathlib import Path

import pytest

from cluster.loads import Records
from cluster.nemesis import PARTS, run_parts
from cluster.scenarios import SCENARIOS, Run
from harness.environment import SEED, setting
from harness.needs import need_kafka

ROUNDS = setting("CHRONOS_FAULT_ROUNDS", 1)


@pytest.mark.long(target="test-cluster")
@pytest.mark.alone
# A round takes less than a minute on an idle machine.
@pytest.mark.timeout(600 * ROUNDS)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_nothing_is_lost_doubled_torn_or_early(scenario: str, scratch: Path) -> None:
    chosen, rng = SCENARIOS[scenario], random.Random(SEED)
    need_kafka()
    if lacks := chosen.missing():
        pytest.skip(f"this machine lacks {lacks}")
    with chosen.cluster(scratch) as cluster:
        run = Run(cluster, Records(cluster.bootstrap, rng, chosen.early_ms), rng, ROUNDS)
        try:
            wrong = run_parts(run, chosen.function, list(PARTS.values()))
        finally:
            for part in run.parts:
                part.abandon()
    counts = ", ".join(f"{part.name}: {' '.join(f'{what} {n}' for what, n in sorted(part.counts.items()))}" for part in run.parts)
    print(f"{scenario}: {counts}; {'; '.join(run.notes)}")
    assert not wrong
