"""The table of how long each test takes, and the budgets that it must meet. No function here measures anything, so a slow machine fails nothing."""

from __future__ import annotations

from dataclasses import dataclass

from harness.environment import COMPAT_TESTS

TABLE = COMPAT_TESTS / "durations.tsv"
HEADER = "seconds\tCPU seconds\ttest"
# The machine for which the budgets are made.
CORES, WORKERS = 2, 5
# The seconds that the black-box tests of each tier may take on that machine. CONTRIBUTING.md derives them from the goals.
BUDGETS_S = {"test": 660, "test-slow": 2400}
# A test of `make test` takes less than this, unless it runs a round of the torture or opens the data of earlier releases.
QUICK_S = 15
MAY_TAKE_LONGER = ("torture/", "tests/crashes/fixture/")


@dataclass(frozen=True)
class Duration:
    """The time of a test with its fixtures, and the CPU time of all its processes."""

    seconds: float
    cpu_seconds: float


@dataclass(frozen=True)
class TierTest:
    """A test of `make test` or `make test-slow`."""

    name: str
    tier: str
    is_alone: bool


def read() -> dict[str, Duration]:
    """Returns the duration of each test in the table."""
    rows = (line.split("\t") for line in TABLE.read_text().splitlines()[1:])
    return {name: Duration(float(seconds), float(cpu_seconds)) for seconds, cpu_seconds, name in rows}


def write(durations: dict[str, Duration]) -> None:
    """Replaces the table."""
    rows = (f"{duration.seconds:.1f}\t{duration.cpu_seconds:.1f}\t{name}" for name, duration in sorted(durations.items()))
    TABLE.write_text("\n".join([HEADER, *rows, ""]))


def estimate_s(tests: list[TierTest], durations: dict[str, Duration]) -> float:
    """Returns how long these tests take. Those that run beside others wait either for a core or for a worker."""
    together = [durations[test.name] for test in tests if not test.is_alone]
    on_cores = sum(duration.cpu_seconds for duration in together) / CORES
    on_workers = sum(duration.seconds for duration in together) / WORKERS
    return max(on_cores, on_workers) + sum(durations[test.name].seconds for test in tests if test.is_alone)


def problems(tests: list[TierTest], durations: dict[str, Duration]) -> list[str]:
    """Returns each difference between the tests and the table, and each limit that is exceeded."""
    names = {test.name for test in tests}
    found = [f"{name} has no row in {TABLE.name}; run make durations" for name in sorted(names - durations.keys())]
    found += [f"{name} has a row in {TABLE.name}, but is in no tier; run make durations" for name in sorted(durations.keys() - names)]
    for tier, budget_s in BUDGETS_S.items():
        measured = [test for test in tests if test.tier == tier and test.name in durations]
        if (seconds := estimate_s(measured, durations)) > budget_s:
            found.append(f"make {tier} takes {seconds:.0f} s, and its budget is {budget_s} s; shorten or merge tests, or test their rules in unit tests")
    quick = [test.name for test in tests if test.tier == "test" and test.name in durations and not test.name.startswith(MAY_TAKE_LONGER)]
    too_slow = [name for name in quick if durations[name].seconds >= QUICK_S]
    return found + [f"{name} takes {durations[name].seconds} s; shorten it to under {QUICK_S} s, or mark it as slow" for name in too_slow]
