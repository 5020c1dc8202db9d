"""Starts an Apache Kafka for a test."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterable
from pathlib import Path

from .environment import COMPAT_TESTS

SCRIPT = COMPAT_TESTS / "peers/kafka-peer"
HEAP = "512m"
# The compiler that starts quickly: a test is over before the other one has paid for itself.
JAVA_OPTIONS = "-XX:TieredStopAtLevel=1"


def launch(folder: Path, port: int, settings: Iterable[str], wrapper: Iterable[str] = ()) -> subprocess.Popen[bytes]:
    """Returns the Java process of a broker that has its data and the file `log` in a folder. Its controller takes the next port."""
    command = [*wrapper, str(SCRIPT), "start", str(folder), str(port), HEAP, *settings]
    with (folder / "log").open("ab") as log:
        return subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | {"JAVA_TOOL_OPTIONS": JAVA_OPTIONS})
