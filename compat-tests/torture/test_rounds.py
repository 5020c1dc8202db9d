"""Runs rounds of `make torture` with fixed seeds."""

import pytest

from harness.needs import need_kafka, need_programs, need_volumes
from torture.load import all_loads
from torture.run import run_in_process

# On two slow cores, debug builds cannot keep up with all loads at once, even without a fault.
PARTS = 4


def passes(seed: int, seconds: int, *arguments: str) -> bool:
    """Runs a round, and returns whether all was right."""
    need_programs("cc", "strace")
    return run_in_process(seed, seconds, *arguments)


@pytest.mark.alone
def test_each_replica_can_lead_after_power_losses() -> None:
    need_volumes()
    # With an even seed, the disks can lose their power.
    assert passes(2, 15, "--faults", "power_loss", "--loads", "records,transactions,ids,timeouts,expiring-schedules,share-groups")


@pytest.mark.slow
@pytest.mark.alone
@pytest.mark.parametrize("part", range(PARTS))
def test_each_replica_can_lead_after_random_faults(part: int) -> None:
    names = [load.name for load in all_loads("")]
    need_kafka()
    assert passes(1, 45, "--loads", ",".join(names[part::PARTS]))


@pytest.mark.long(target="test-cluster")
@pytest.mark.alone
@pytest.mark.parametrize("seed", [1, 2])
def test_each_replica_can_lead_after_random_faults_under_all_loads(seed: int) -> None:
    need_kafka()
    assert passes(seed, 45)
