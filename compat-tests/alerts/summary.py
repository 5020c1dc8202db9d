"""A pytest plugin that prints the table of alerts."""

import pytest

from . import rules


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = [report for reports in terminalreporter.stats.values() for report in reports if getattr(report, "when", "") == "teardown"]
    rows = [row for report in reports for row in dict(report.user_properties).get("alerts", {}).items()]
    if not rows:
        return
    rows += [(name, [f"none: {why}", "", "", ""]) for name, why in rules.WITHOUT_FAULT.items()]
    terminalreporter.write_line(f"{rules.SHORTENING}\n\n| alert | fault | seconds | ended by | seconds | lowered |\n|---|---|---|---|---|---|")
    for name, cells in sorted(rows):
        lowered = ", ".join(f"`{old}` to `{new}`" for old, new in rules.LOWERED.get(name, {}).items())
        terminalreporter.write_line(f"| Chronos{name} | {' | '.join(cells)} | {lowered} |")
