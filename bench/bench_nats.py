"""Measures the message schedules of NATS JetStream with its Go client (workers/timers). bench_held.py and bench_reminders.py call this module."""

from __future__ import annotations

import json
import os
import subprocess

from bench_brokers import Failed, Nats
from bench_machine import say
from bench_results import report


def is_installed() -> bool:
    """Returns whether bench_held.sh has built NATS and its client, which needs Go."""
    return "NATS_TIMERS_BIN" in os.environ


def timers(server: Nats, mode: str, **options: object) -> dict[str, int]:
    """Runs the client, and returns its result."""
    command = [os.environ["NATS_TIMERS_BIN"], f"-address={server.address}", *(f"-{key}={value}" for key, value in options.items()), mode]
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode:
        raise Failed(f"{' '.join(command)}: {done.stderr}")
    result: dict[str, int] = json.loads(done.stdout)
    return result


def expect_stored(result: dict[str, int], count: int) -> None:
    if result["stored"] != count:
        raise Failed(f"NATS has {result['stored']} schedules instead of {count}")


def lateness(folder: str, rates: tuple[int, ...], seconds: float) -> None:
    """Lets schedules become due at each rate."""
    if not is_installed():
        say("NATS: Go is missing; skipped")
        return
    with Nats(folder, []) as server:
        for rate in rates:
            run = timers(server, "lateness", stream=f"rate-{rate}", records=int(rate * seconds), window=f"{seconds}s")
            say(f"NATS lateness at {rate:,}/s: p50 {run['p50_us'] / 1e3:.1f} p99 {run['p99_us'] / 1e3:.1f} ms")
            report(f"late_{rate}_p50", run["p50_us"] / 1e3, server.side)
            report(f"late_{rate}_p99", run["p99_us"] / 1e3, server.side)
