"""Runs a scenario of scenarios.py while clients work. The checks are in loads.py.

At the end of each scenario, all replicas must be in sync, and a record must be acked within 30 s.
"""

from __future__ import annotations

from collections.abc import Callable

from cluster.loads import Copier, FewGroups, FewTransactions
from cluster.scenarios import Run
from harness.loads import Part
from harness.node import DidNotStart

ACK_S = 30
# The API key of the consumer protocol, and its version.
APIS = {68: 1}
# What clients do beside producing and reading records.
PARTS: dict[str, Callable[..., Part]] = {"groups": lambda *places: FewGroups(*places, APIS), "transactions": FewTransactions, "copier": Copier}


def run_parts(run: Run, scenario: Callable[[Run], None], parts: list[Callable[..., Part]]) -> list[str]:
    """Starts the clients, runs the scenario, and returns what went wrong."""
    cluster = run.cluster
    run.parts = [run.records, *(part(cluster.bootstrap, run.rng) for part in parts)]
    for part in run.parts:
        part.start()
    cluster.in_sync()
    run.records.resumed()
    try:
        scenario(run)
        cluster.heal()
        cluster.in_sync()
        run.records.resumed(ACK_S)
    except (TimeoutError, AssertionError, DidNotStart) as error:
        return [f"{type(error).__name__}: {error}", *(what for part in run.parts for what in part.anomalies)]
    for part in run.parts:
        try:
            part.halt()
        except Exception as error:
            part.wrong(f"{type(error).__name__}: {error}")
    return [what for part in run.parts for what in part.anomalies]
