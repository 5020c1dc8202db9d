"""A pytest plugin that puts each test into its tier, orders the tests by their durations, and measures them."""

from __future__ import annotations

import os
import resource
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from runner import durations
from runner.durations import Duration, TierTest
from runner.targets import LONG_TARGETS

# `make test` does not install these programs.
OF_SLOW_TESTS = ("java", "javac", "mvn", "go", "node", "npm", "chromium", "podman")
UNKNOWN = Duration(0, 0)

CPU_AT_START = pytest.StashKey[float]()


def name_of(node_id: str) -> str:
    """Returns the name of a test in the table. pytest-xdist adds the group of a test to its id."""
    return node_id.removesuffix(f"@{node_id.partition('::')[0]}")


def tier_test(item: pytest.Item) -> TierTest | None:
    """Describes a test. Returns None if it belongs to a long target."""
    if long := item.get_closest_marker("long"):
        if long.kwargs.get("target") not in LONG_TARGETS:
            raise pytest.UsageError(f"{item.nodeid}: the mark long needs target=NAME; allowed values: {', '.join(LONG_TARGETS)}")
        return None
    return TierTest(name_of(item.nodeid), "test-slow" if item.get_closest_marker("slow") else "test", bool(item.get_closest_marker("alone")))


def cpu_seconds() -> float:
    """Returns the CPU time of this process and of its descendants that have ended."""
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


class Recorder:
    """Writes the durations of the tests that have passed into the table."""

    def __init__(self) -> None:
        self.reports: dict[str, list[pytest.TestReport]] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.reports.setdefault(name_of(report.nodeid), []).append(report)

    def pytest_sessionfinish(self) -> None:
        measured = {
            name: Duration(sum(report.duration for report in reports), reports[-1].cpu_seconds)
            for name, reports in self.reports.items()
            if [report.outcome for report in reports] == ["passed"] * 3
        }
        durations.write(durations.read() | measured)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--faster-than", type=float, metavar="SECONDS", help=f"select the tests that take less, as {durations.TABLE.name} says")
    parser.addoption("--without-duration", action="store_true", help=f"select the tests that have no row in {durations.TABLE.name}")
    parser.addoption("--record-durations", action="store_true", help=f"write the durations of the tests that pass into {durations.TABLE.name}")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("record_durations") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder())


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Lets the longest tests begin first, so that the last one does not run alone. Tests that share a cluster run in a row, on one worker."""
    table = durations.read()
    seconds = {item: table.get(item.nodeid, UNKNOWN).seconds for item in items}
    if (limit := config.getoption("faster_than")) is not None:
        items[:] = [item for item in items if seconds[item] < limit]
    if config.getoption("without_duration"):
        items[:] = [item for item in items if item.nodeid not in table]
    groups: dict[str, list[pytest.Item]] = {}
    for item in items:
        # This refuses an unknown target.
        tier_test(item)
        group = item.nodeid
        if item.get_closest_marker("shares_cluster"):
            group = item.nodeid.partition("::")[0]
            item.add_marker(pytest.mark.xdist_group(group))
        groups.setdefault(group, []).append(item)
    items[:] = [item for group in sorted(groups.values(), key=lambda group: -sum(map(seconds.__getitem__, group))) for item in group]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    item.stash[CPU_AT_START] = cpu_seconds()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    report.cpu_seconds = cpu_seconds() - item.stash.get(CPU_AT_START, cpu_seconds())
    return report


@pytest.fixture(autouse=True)
def without_programs_of_slow_tests(request: pytest.FixtureRequest) -> Iterator[None]:
    """Lets a test of `make test` fail if it needs a program of the slow tests, also on a machine that has the program."""
    test = tier_test(request.node)
    with pytest.MonkeyPatch.context() as patch:
        if test and test.tier == "test":
            folder: Path = request.getfixturevalue("scratch").with_name("not-installed")
            folder.mkdir(exist_ok=True)
            for program in OF_SLOW_TESTS:
                (folder / program).write_text(f"#!/bin/sh\necho 'a test that runs {program} needs the mark slow' >&2\nexit 127\n")
                (folder / program).chmod(0o755)
            patch.setenv("PATH", str(folder), prepend=os.pathsep)
        yield
