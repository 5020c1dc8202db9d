"""The steps that the tests of backups have in common."""

from __future__ import annotations

import json
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from harness.clients import consumer, drain
from harness.node import Node
from harness.waiting import WAIT_S, wait_until

SMALL = ["offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "share.coordinator.state.topic.num.partitions=1"]


def folder_settings(scratch: Path) -> list[str]:
    """Creates the folder of a backup."""
    (scratch / "backup").mkdir(exist_ok=True)
    return [f"backup.url=file://{scratch}/backup"]


def new_node(scratch: Path, settings: list[str]) -> Node:
    """Returns a single node without data, which does not run yet."""
    folder = Path(tempfile.mkdtemp(dir=scratch))
    node = Node(folder / "data", folder / "node.log", [*SMALL, *settings])
    # It can start beside a busy cluster.
    node.ready_s = WAIT_S
    return node


def ctl(node: Node, *words: object) -> list[dict[str, Any]]:
    """Runs a command that must succeed."""
    done = node.ctl("-o", "json", *map(str, words))
    assert not done.returncode, done.stdout + done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


def back_up(node: Node, *options: str) -> dict[str, Any]:
    """Returns the status with a new complete point."""
    return wait_until("a complete point", lambda: node.rows("backup", "now", *options), WAIT_S, 0.2)[0]


def offline(node: Node, *words: object, fails: str = "") -> str:
    """Runs a command of chronosdb with the settings of a node."""
    done = subprocess.run([*node.command(), *map(str, words)], capture_output=True, text=True, timeout=5 * WAIT_S, check=False)
    assert bool(done.returncode) == bool(fails) and fails in done.stderr and "panicked" not in done.stderr, done.stdout + done.stderr
    return done.stdout + done.stderr


def restored(scratch: Path, settings: list[str], *options: object) -> Node:
    """Returns a restored node, which does not run yet."""
    offline(node := new_node(scratch, settings), "restore", *options)
    return node


def values(node: Node, topic: str, partition: int = 0) -> list[str]:
    """Returns the committed values of a partition."""
    reader = consumer(node.kafka, **{"auto.offset.reset": "earliest"})
    try:
        return [record.value().decode() for record in drain(reader, [(topic, partition, 0)], WAIT_S).values() if record.value()]
    finally:
        reader.close()


def files(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}
