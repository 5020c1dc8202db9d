"""Opens the data folders that earlier builds have written."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path

from harness.environment import COMPAT_TESTS
from harness.node import Node
from harness.waiting import WAIT_S


def node_of_fixture(name: str, scratch: Path, settings: list[str], write: Callable[[Node], None]) -> Node:
    """Returns a node with a copy of the fixture. `CHRONOS_WRITE_FIXTURES=1` writes the fixture again."""
    fixture, settings = COMPAT_TESTS / "fixtures" / name, [*settings, "log.retention.ms=-1", "flush.journal.bytes=0"]
    if os.environ.get("CHRONOS_WRITE_FIXTURES"):
        with Node(scratch / "written", scratch / "written.log", settings) as node:
            write(node)
            assert node.stop(WAIT_S) == 0
        shutil.rmtree(fixture, ignore_errors=True)
        shutil.copytree(node.data, fixture, ignore=shutil.ignore_patterns("LOG*", "LOCK", "lock", "*.spare", "*.deleted"))
    return Node(shutil.copytree(fixture, scratch / "data"), scratch / "node.log", settings)
