"""The logs of all nodes that this process has started. They stay open, so they can be read after their folders are removed."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import BinaryIO

PANIC = "panicked"

_logs: dict[tuple[int, int], BinaryIO] = {}


def without_colors(log: bytes) -> str:
    """Returns a log as plain text."""
    return re.sub(r"\x1b\[[0-9;]*m", "", log.decode(errors="replace"))


def watch(path: Path) -> None:
    """Adds a log, unless it is known."""
    stat = path.stat()
    if (stat.st_dev, stat.st_ino) not in _logs:
        _logs[stat.st_dev, stat.st_ino] = path.open("rb")


def texts() -> list[tuple[Path, str]]:
    """Returns the path and the text of each log."""
    return [(Path(log.name), without_colors(os.pread(log.fileno(), os.fstat(log.fileno()).st_size, 0))) for log in list(_logs.values())]


def panics() -> list[str]:
    """Returns the lines that report a panic."""
    return [f"{path.name}: {line}" for path, text in texts() if PANIC in text for line in text.splitlines() if PANIC in line]


def forget() -> None:
    """Closes all logs."""
    while _logs:
        _logs.popitem()[1].close()
