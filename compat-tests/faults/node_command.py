"""The command line that starts a node, for all tests and benchmarks in Python. It needs no client library."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable
from pathlib import Path

ANY_PORT = "127.0.0.1:0"


def binary() -> str:
    """Returns the path of the node: CHRONOSDB_BIN, or the debug build of this repository."""
    path = Path(os.environ.get("CHRONOSDB_BIN") or Path(__file__).resolve().parents[2] / "target/debug/chronosdb")
    if not path.exists():
        sys.exit(f"there is no {path}; build it, or set CHRONOSDB_BIN")
    return str(path)


def node_command(
    data: Path | str, kafka: str | None, settings: Iterable[str] = (), *, http: str = ANY_PORT, grpc: str = ANY_PORT, program: str | None = None
) -> list[str]:
    """Returns the command for a node with settings of the form NAME=VALUE. If `kafka` is None, the settings name its listeners."""
    command = [program or binary(), "--data-dir", str(data), "--http-listen", http, "--grpc-listen", grpc]
    command += ["--listen", kafka] if kafka else []
    return command + [word for setting in settings for word in ("--set", setting)]
