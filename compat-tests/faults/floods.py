#!/usr/bin/env python3
"""Exceeds each limit of docs/limits.md tenfold, without a login and as an ordinary user, on a node with 1 GiB and 1,024 open files.

Each refusal must name its limit, the node must keep running, and the producer of another user must have no error. The result is a Markdown table.
Its time is the longest one from the start of a request or connection to its refusal. Its memory is the peak of resident memory during the row.

    floods.py [STEP...]    runs only the steps with these names
"""

from __future__ import annotations

import resource
import sys
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

# This import switches to the Python that has the client libraries.
import common  # noqa: F401

# isort: split
import flood_connections as connections
import flood_memory as memory
import flood_metadata as metadata
import flood_sizes as sizes
import flood_subscriptions as subscriptions
from flood_trial import Trial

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


def run(settings: list[str], steps: list[Step]) -> Trial:
    """Runs steps on a new node."""
    with Trial() as trial:
        try:
            trial.start(settings)
            for step in steps:
                step(trial)
            assert "Too many open files" not in trial.node.log(), trial.node.log_tail()
        except Exception:
            trial.failures.append(traceback.format_exc())
    return trial


def main() -> None:
    """Runs the steps, and prints the table and the failures."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    known = [step.__name__ for _, steps in NODES for step in steps]
    names = sys.argv[1:] or known
    if not set(names) <= set(known):
        sys.exit(f"unknown step; allowed values: {', '.join(known)}")
    with ThreadPoolExecutor() as pool:
        chosen = [(settings, [step for step in steps if step.__name__ in names]) for settings, steps in NODES]
        trials = [future.result() for future in [pool.submit(run, settings, steps) for settings, steps in chosen if steps]]
    print("| limit | client | time to the refusal | peak memory |\n|---|---|---:|---:|")
    print(*(row for trial in trials for row in trial.table), sep="\n")
    if failures := [failure for trial in trials for failure in trial.failures]:
        sys.exit("\n".join(failures))
    print("\nThe producer had no error.")


if __name__ == "__main__":
    main()
