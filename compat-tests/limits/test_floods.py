"""Exceeds each limit of docs/reference/sizes.md tenfold, without a login and as an ordinary user, on a node with 1 GiB and 1,024 open files.

Each refusal must name its limit, the node must keep running, and the producer of another user must have no error. With `pytest -s`, it prints a Markdown table.
Its time is the longest one from the start of a request or connection to its refusal. Its memory is the peak of resident memory during the row.
"""

from __future__ import annotations

import resource
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from limits import flood_connections as connections
from limits import flood_memory as memory
from limits import flood_metadata as metadata
from limits import flood_sizes as sizes
from limits import flood_subscriptions as subscriptions
from limits.flood_trial import Trial

pytestmark = [pytest.mark.slow, pytest.mark.alone]

Step = Callable[[Trial], None]
# The settings and the steps of each node. The nodes run at the same time, so that the waits for timeouts cost no time.
NODES: list[tuple[list[str], list[Step]]] = [
    (
        [],
        [
            # The log leaves out lines after a flood of connections, so the sizes come first.
            *(sizes.kafka_sizes, sizes.admin_sizes, sizes.fields),
            # The partitions keep their files during the floods of connections.
            *(metadata.settings, metadata.replay_jobs, metadata.forward_jobs, metadata.partitions),
            *(connections.ports, connections.max_connections),
            *(memory.streams, memory.stalled_grpc_requests, memory.stalled_kafka_requests, memory.unread_responses, memory.unread_streams),
        ],
    ),
    ([f"connections.max.idle.ms={connections.IDLE_S * 1000}"], [connections.idle_time]),
    ([], [connections.login_time]),
    ([], [memory.compressed_records]),
    ([], [memory.many_entries]),
    (subscriptions.SETTINGS, [subscriptions.unread_subscriptions, subscriptions.oversized_delivery]),
]


STEPS = [step for _, steps in NODES for step in steps]


def run(settings: list[str], steps: list[Step], failures: dict[Step, list[str]]) -> list[str]:
    """Runs steps on a new node, and notes the failures of each step. Returns the rows of the table."""
    with Trial() as trial:
        try:
            trial.start(settings)
            for step in steps:
                step(trial)
                assert "Too many open files" not in trial.node.log(), trial.node.log_tail()
                failures[step], trial.failures = trial.failures, []
        except Exception:
            # The exception fails its own step, and those that could not run.
            for step in steps:
                failures.setdefault(step, [*trial.failures, traceback.format_exc()])
    return trial.table


@pytest.fixture(scope="module")
def failures(request: pytest.FixtureRequest) -> dict[Step, list[str]]:
    """Runs the steps of all selected tests, and prints the table. Returns the failures of each step."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    selected = {item.callspec.params["step"] for item in request.session.items if item.path == request.path}
    chosen = [(settings, [step for step in steps if step in selected]) for settings, steps in NODES]
    found: dict[Step, list[str]] = {}
    with ThreadPoolExecutor(len(NODES)) as pool:
        tables = [pool.submit(run, settings, steps, found) for settings, steps in chosen if steps]
    print("\n| limit | client | time to the refusal | peak memory |\n|---|---|---:|---:|")
    print(*(row for table in tables for row in table.result()), sep="\n")
    return found


@pytest.mark.parametrize("step", STEPS)
def test_the_limit_is_named_and_no_producer_is_disturbed(failures: dict[Step, list[str]], step: Step) -> None:
    if failures[step]:
        pytest.fail("\n".join(failures[step]), pytrace=False)
