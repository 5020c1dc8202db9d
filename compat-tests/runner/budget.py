"""Compares the tests with their table of durations, without running one. Fails if a row is missing, or a tier exceeds its budget.

    scripts/python.sh -m runner.budget [--prune]
"""

from __future__ import annotations

import argparse
import contextlib
import io
import sys

import pytest

from harness.environment import COMPAT_TESTS
from runner import durations
from runner.durations import BUDGETS_S, TierTest


class Collector:
    """A pytest plugin that keeps the tests of the tiers."""

    def __init__(self) -> None:
        self.tests: list[TierTest] = []

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        # pytest must import its plugins itself.
        from runner.tiers import tier_test

        self.tests = [test for item in session.items if (test := tier_test(item))]


def collect() -> list[TierTest]:
    """Returns the tests of both tiers."""
    collector = Collector()
    with contextlib.redirect_stdout(io.StringIO()) as output:
        status = pytest.main([str(COMPAT_TESTS), "--collect-only", "-qq"], plugins=[collector])
    if status:
        sys.exit(output.getvalue())
    return collector.tests


def main() -> None:
    """Prints the time of each tier, and the problems."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--prune", action="store_true", help="first remove the rows of tests that are in no tier")
    options = parser.parse_args()
    tests, table = collect(), durations.read()
    if options.prune:
        table = {test.name: table[test.name] for test in tests if test.name in table}
        durations.write(table)
    for tier, budget_s in BUDGETS_S.items():
        measured = [test for test in tests if test.tier == tier and test.name in table]
        print(f"make {tier}: {len(measured)} black-box tests take {durations.estimate_s(measured, table):.0f} of {budget_s} s")
    sys.exit("\n".join(durations.problems(tests, table)) or None)


if __name__ == "__main__":
    main()
