"""Runs rounds of `make torture` with fixed seeds."""

import pytest

from harness.needs import need_kafka, need_programs
from torture.load import all_loads
from torture.run import run_in_process

# On two slow cores, debug builds cannot keep up with all loads at once, even without a fault.
PARTS = 4


def passes(seed: int, *arguments: str) -> bool:
    """Runs a round, and returns whether all was right."""
    need_programs("cc", "strace")
    need_kafka()
    return run_in_process(seed, 45, *arguments)


@pytest.mark.alone
@pytest.mark.takes(seconds=100)
@pytest.mark.parametrize("part", range(PARTS))
def test_each_replica_can_lead_after_random_faults(part: int) -> None:
    names = [load.name for load in all_loads("")]
    assert passes(1, "--loads", ",".join(names[part::PARTS]))


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.parametrize("seed", [1, 2])
def test_each_replica_can_lead_after_random_faults_under_all_loads(seed: int) -> None:
    assert passes(seed)
