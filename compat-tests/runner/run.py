"""Runs all steps of a make target, also after a failure, and prints one table. targets.py has the steps.

    scripts/python.sh -m runner.run TARGET [--cases EXPRESSION] [--workers N] [--seed N] [-- OPTION OF PYTEST ...]
"""

from __future__ import annotations

import argparse
import math
import os
import random
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

import pytest

from harness.environment import COMPAT_TESTS, REPOSITORY
from runner.targets import LONG_TARGETS, TIERS, Command, Pytest, Step

LONG_TIMEOUT_S = 7200
# More workers would mostly wait for the disk.
WORKERS_MAX = 16


@dataclass
class Result:
    """What a step has found. A step that is no run of pytest counts as one test."""

    passed: int = 0
    skipped: int = 0
    failures: list[str] = field(default_factory=list)


def read_report(report: Path) -> Result:
    """Reads pytest's report in the format of JUnit."""
    result = Result()
    for case in ElementTree.parse(report).iter("testcase"):
        outcomes = {child.tag for child in case}
        if outcomes & {"failure", "error"}:
            result.failures.append(f"{case.get('classname')} {case.get('name')}")
        elif "skipped" in outcomes:
            result.skipped += 1
        else:
            result.passed += 1
    return result


def run_pytest(step: Pytest, environment: dict[str, str], options: argparse.Namespace) -> Result:
    """Runs the tests of a step that match the cases."""
    words = [sys.executable, "-B", "-P", "-m", "pytest", *(str(COMPAT_TESTS / path) for path in step.paths or ["."]), "-m", step.marks, "--verbose"]
    is_long = options.target in LONG_TARGETS
    if step.workers_per_core:
        workers = options.workers or min(math.ceil(step.workers_per_core * len(os.sched_getaffinity(0))), WORKERS_MAX)
        words += [f"--numprocesses={workers}", "--dist=loadgroup"]
    elif is_long:
        words.append("--capture=no")
    if is_long:
        words.append(f"--timeout={LONG_TIMEOUT_S}")
    with tempfile.TemporaryDirectory(prefix="report-") as folder:
        report = Path(folder) / "report.xml"
        status = subprocess.call([*words, "-k", options.cases, f"--junit-xml={report}", *options.pytest_options], cwd=REPOSITORY, env=environment)
        result = read_report(report) if report.exists() else Result()
    may_be_empty = not step.paths or options.cases or options.pytest_options
    is_expected = status == pytest.ExitCode.OK or (status == pytest.ExitCode.NO_TESTS_COLLECTED and may_be_empty)
    if not is_expected and not result.failures:
        result.failures.append(f"{step.name}: pytest has ended with status {status}")
    return result


def run_command(step: Command, environment: dict[str, str], options: argparse.Namespace) -> Result:
    """Runs a program, unless only some tests of pytest are wanted."""
    if options.pytest_options or options.cases:
        return Result()
    status = subprocess.call(step.words, cwd=REPOSITORY, env=environment)
    return Result(failures=[f"{step.name}: status {status}"]) if status else Result(passed=1)


def table(rows: list[tuple[str, Result, float]]) -> str:
    """Returns a line for each step that has run a test, then the failures, then the sums."""
    width = max(len(title) for title, _, _ in rows)
    lines = [f"{'step':{width}}  passed  failed  skipped  seconds"]
    lines += [f"{title:{width}}  {result.passed:6}  {len(result.failures):6}  {result.skipped:7}  {seconds:7.0f}" for title, result, seconds in rows]
    failures = [failure for _, result, _ in rows for failure in result.failures]
    passed, skipped = sum(result.passed for _, result, _ in rows), sum(result.skipped for _, result, _ in rows)
    return "\n".join([*lines, *(f"FAILED {failure}" for failure in failures), f"{passed} passed, {len(failures)} failed, {skipped} skipped"])


def run_steps(steps: list[Step], options: argparse.Namespace) -> list[tuple[str, Result, float]]:
    """Returns the title, the result and the seconds of each step that has run a test. Each repetition of a step has the next seed."""
    rows = []
    for number, step in enumerate(steps):
        variables = dict(step.variables)
        if options.seed is not None:
            variables["CHRONOS_SEED"] = options.seed + steps[:number].count(step)
        title = " ".join([step.name, *(f"{name}={value}" for name, value in variables.items())])
        print(f"== {title}", flush=True)
        environment, started = os.environ | {name: str(value) for name, value in variables.items()}, time.monotonic()
        result = run_pytest(step, environment, options) if isinstance(step, Pytest) else run_command(step, environment, options)
        if result != Result():
            rows.append((title, result, time.monotonic() - started))
    return rows


def main() -> None:
    """Runs a target. Fails if a test has failed, or if the cases select none."""
    targets = TIERS | LONG_TARGETS
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("target", choices=targets)
    parser.add_argument("--cases", default="", help="select tests by parts of their paths and names, for example 'console or pulling'")
    parser.add_argument("--workers", type=int, help="how many tests run at once, where several do")
    parser.add_argument("--seed", type=int, help="the seed of the steps; by default, random in a long target, and fixed in a tier")
    parser.add_argument("pytest_options", nargs="*", metavar="OPTION OF PYTEST", help="with such options, only the steps of pytest run")
    options = parser.parse_intermixed_args()
    if options.seed is None and options.target in LONG_TARGETS:
        options.seed = int(os.environ.get("CHRONOS_SEED") or random.randrange(1 << 30))
    rows = run_steps(targets[options.target], options)
    if rows:
        print(f"\n== make {options.target}\n{table(rows)}")
    elif not options.pytest_options:
        sys.exit(f"no test of make {options.target} matches '{options.cases}'")
    sys.exit(any(result.failures for _, result, _ in rows))


if __name__ == "__main__":
    main()
