"""A pytest plugin that adds up the cells of all tests, whichever process has run them."""

from __future__ import annotations

import pytest


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = [report for outcome in ("passed", "failed") for report in terminalreporter.stats.get(outcome, [])]
    runs = [(report, facts) for report in reports if "cells" in (facts := dict(report.user_properties))]
    if runs:
        # A run that has ended before its oracle fails with all its cells.
        failed = sum(facts.get("failed") or facts["cells"] for report, facts in runs if report.failed)
        cells, absent = (sum(facts.get(name, 0) for _, facts in runs) for name in ("cells", "absent"))
        slowest = max(facts.get("whole_s", 0) for _, facts in runs)
        terminalreporter.write_line(f"cells {cells}, failed {failed}, the slowest repair {slowest:.1f} s; {absent} more had no file at their moment")
