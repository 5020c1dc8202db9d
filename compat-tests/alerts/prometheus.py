"""Runs Prometheus, and waits until alerts fire and end."""

from __future__ import annotations

import contextlib
import json
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness.addresses import free_port
from harness.node import Node
from harness.processes import Process
from harness.waiting import WAIT_S, wait_until

from . import rules

POLL_S = 0.5
# An alert is quiet if it is neither pending nor firing for so long, while all nodes are scraped.
QUIET_S = 3


class Prometheus:
    """A server that scrapes and evaluates each second. `rows` has the fault, its seconds, the action and its seconds for each alert."""

    def __init__(self, program: str, scratch: Path) -> None:
        self.address, self.targets = f"127.0.0.1:{free_port()}", scratch / "targets.json"
        self.rows: dict[str, list[str]] = {}
        job = {"job_name": "chronosdb", "file_sd_configs": [{"files": [str(self.targets)], "refresh_interval": "1s"}]}
        config = {"global": {"scrape_interval": "1s", "evaluation_interval": "1s"}, "rule_files": ["alerts.yml"], "scrape_configs": [job]}
        (scratch / "prometheus.yml").write_text(json.dumps(config))
        (scratch / "alerts.yml").write_text(rules.shortened())
        options = [f"--config.file={scratch}/prometheus.yml", f"--storage.tsdb.path={scratch}/tsdb", f"--web.listen-address={self.address}"]
        self.process = Process("prometheus", [program, *options], scratch / "prometheus.log")

    def start(self) -> None:
        """Starts the server, and waits until it has loaded the rules."""

        def has_rules() -> bool:
            assert self.process.running(), self.process.tail()
            with contextlib.suppress(OSError):
                return bool(self.get("rules")["groups"])
            return False

        self.process.start()
        wait_until("Prometheus has its rules", has_rules, WAIT_S, POLL_S)

    def get(self, path: str, **parameters: str) -> Any:
        """Calls the HTTP API."""
        with urllib.request.urlopen(f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}", timeout=WAIT_S) as response:
            return json.load(response)["data"]

    def query(self, expression: str) -> list[dict[str, str]]:
        """Returns the labels of each series of the result."""
        return [series["metric"] for series in self.get("query", query=expression)["result"]]

    def wait_for(self, expression: str) -> None:
        """Waits until an expression has a result."""
        wait_until(expression, lambda: self.query(expression), WAIT_S, POLL_S)

    def watch(self, *nodes: Node) -> None:
        """Makes exactly these nodes the targets."""
        self.targets.write_text(json.dumps([{"targets": [node.http for node in nodes]}]))
        wait_until("the targets have changed", lambda: {up["instance"] for up in self.query("up")} == {node.http for node in nodes}, WAIT_S, POLL_S)

    def states(self) -> dict[str, str]:
        """Returns `pending` or `firing` for each active alert. One with a reason is named as in `Degraded/SET_ASIDE`."""
        firing_last = sorted(self.query("ALERTS"), key=lambda alert: alert["alertstate"] == "firing")
        return {f"{alert['alertname'].removeprefix('Chronos')}/{alert.get('reason', '')}".rstrip("/"): alert["alertstate"] for alert in firing_last}

    def wait_until_quiet(self, names: tuple[str, ...]) -> dict[str, float]:
        """Returns since when each alert is quiet."""
        since = dict.fromkeys(names, time.monotonic())

        def are_quiet() -> bool:
            active = since.keys() & self.states() if self.query("min(up) == 1") else names
            since.update(dict.fromkeys(active, time.monotonic()))
            return time.monotonic() > max(since.values()) + QUIET_S

        wait_until(f"{names} are quiet", are_quiet, WAIT_S, POLL_S)
        return since

    @contextlib.contextmanager
    def fault(self, description: str, *names: str) -> Iterator[None]:
        """Expects that the alerts are quiet before the block, and fire after it."""
        assert not self.rows.keys() & names, "a test has one fault for each alert"
        self.wait_until_quiet(names)
        began = time.monotonic()
        yield

        def have_fired() -> bool:
            for name, state in self.states().items():
                if name in names and state == "firing":
                    self.rows.setdefault(name, [description, f"{time.monotonic() - began:.0f}", "", ""])
            return self.rows.keys() >= set(names)

        wait_until(f"{names} fire", have_fired, WAIT_S, POLL_S)
        for name in rules.COVERS.keys() & names:
            self.wait_for(f'chronos_health_problems{{reason="{rules.COVERS[name]}"}} > 0')

    @contextlib.contextmanager
    def advice(self, description: str, *names: str) -> Iterator[None]:
        """Expects that the alerts still fire before the block, and end after it."""
        wait_until(f"{names} still fire", lambda: self.states().items() >= {(name, "firing") for name in names}, WAIT_S, POLL_S)
        began = time.monotonic()
        yield
        for name, ended in self.wait_until_quiet(names).items():
            self.rows[name][2:] = [description, f"{ended - began:.0f}"]
