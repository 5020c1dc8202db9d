"""Checks that no reason of the health check lacks an alert, and that no alert lacks a fault or advice."""

import ast
import re
import urllib.request
from pathlib import Path

from harness.environment import REPOSITORY
from harness.node import Node
from harness.waiting import WAIT_S, wait_until

from . import rules


def test_each_reason_has_an_alert_and_a_row_in_the_manual(node: Node) -> None:
    def scrape() -> set[str]:
        with urllib.request.urlopen(f"http://{node.http}/metrics", timeout=WAIT_S) as page:
            return set(re.findall(r'chronos_health_problems\{reason="(\w+)"', page.read().decode()))

    wait_until("the first health check has ended", scrape, WAIT_S, 0.2)
    reasons = scrape()
    selectors = re.findall(r'chronos_health_problems\{reason=~?"([\w|]+)"', "".join(rules.RULES.values()))
    assert rules.COVERS.keys() <= rules.RULES.keys()
    assert reasons == {*"|".join(selectors).split("|"), *rules.COVERS.values()}
    cells = re.findall(r"^\| (?:unhealthy|degraded) \|([^|]+)", (REPOSITORY / "docs/operating/operations.md").read_text(), re.MULTILINE)
    assert reasons <= set(re.findall(r"\w+", "".join(cells)))


def test_each_alert_has_a_fault_or_a_reason_for_none() -> None:
    parts = [part for file in Path(__file__).parent.glob("test_*.py") for part in ast.walk(ast.parse(file.read_text()))]
    faults = [part for part in parts if isinstance(part, ast.Call) and ast.unparse(part.func) == "prometheus.fault"]
    caused = {ast.literal_eval(name).partition("/")[0] for fault in faults for name in fault.args[1:]}
    assert sorted([*caused, *rules.WITHOUT_FAULT]) == sorted(rules.RULES)
    assert rules.shortened().count("- alert:") == len(rules.RULES)


def test_each_alert_has_advice_with_its_severity() -> None:
    entries = re.findall(r"### `Chronos(\w+)`\n(\w+)", (REPOSITORY / "docs/troubleshooting.md").read_text())
    assert {name: [word.lower()] for name, word in entries} == {name: re.findall(r"severity: (\w+)", rule) for name, rule in rules.RULES.items()}
