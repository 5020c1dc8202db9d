"""Runs rounds of `make torture` with fixed seeds."""

import pytest

from harness.needs import need_kafka, need_programs
from torture.run import run_in_process


@pytest.mark.alone
@pytest.mark.takes(seconds=100)
@pytest.mark.parametrize("seed", [1, pytest.param(2, marks=pytest.mark.long)])
def test_each_replica_can_lead_after_random_faults(seed: int) -> None:
    need_programs("cc", "strace")
    need_kafka()
    assert run_in_process(seed, 45)
