"""Gives each test a Prometheus."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.addresses import free_network
from harness.disks import SmallDisk
from harness.environment import prometheus_program
from harness.needs import need_programs
from harness.node import Node

from .prometheus import Prometheus
from .steps import DISK_BYTES, SETTINGS


@pytest.fixture
def prometheus(request: pytest.FixtureRequest, scratch: Path) -> Iterator[Prometheus]:
    """Runs a Prometheus without targets."""
    need_programs("strace")
    server = Prometheus(prometheus_program(), scratch)
    server.start()
    yield server
    request.node.user_properties.append(("alerts", server.rows))
    print(f"active alerts: {server.states()}")
    server.process.kill()
    log = server.process.log.read_text()
    assert "Evaluating rule failed" not in log and "Expanding alert template failed" not in log, log


@pytest.fixture
def watched(request: pytest.FixtureRequest, prometheus: Prometheus, small_disk: SmallDisk, scratch: Path) -> Iterator[Node]:
    """Runs a single node on `small_disk` that Prometheus scrapes, with the settings of the mark `node`."""
    small_disk.resize(DISK_BYTES)
    [settings] = request.node.get_closest_marker("node", pytest.mark.node([]).mark).args
    with Node(small_disk.path / "data", scratch / "node.log", [*SETTINGS, *settings], host=f"{free_network()}.1") as node:
        prometheus.watch(node)
        yield node
