"""The programs under test, the installed clients, and the variables that change a run."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
COMPAT_TESTS = REPOSITORY / "compat-tests"
BUILD = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
# scripts/clients.sh fills this folder.
INSTALLED = CACHE / "chronosdb/clients"
# peers/kafka-peer fills this folder with the jars of Apache Kafka.
KAFKA_LIBS = Path(os.environ.get("KAFKA_PEER_LIBS") or CACHE / "kafka-peer-4.3.1")
# In CI, a test fails where it would be skipped.
IS_CI = bool(os.environ.get("CI"))


def setting(name: str, default: int) -> int:
    """Returns a number from an environment variable. With it, the same test can run for a short or a long time."""
    return int(os.environ.get(name) or default)


# A seed repeats the random choices of a test, but not its timing. Each run of a long target sets another one.
SEED = setting("CHRONOS_SEED", 1)


def binary() -> str:
    """Returns the path of the node: CHRONOSDB_BIN, or the debug build of this repository."""
    path = Path(os.environ.get("CHRONOSDB_BIN") or BUILD / "debug/chronosdb")
    if not path.exists():
        sys.exit(f"there is no {path}; build it, or set CHRONOSDB_BIN")
    return str(path.absolute())


def chronosctl() -> str:
    """Returns the path of the chronosctl beside the node."""
    return str(Path(binary()).with_name("chronosctl"))


def last_release() -> str:
    """Returns the path of the node of the last release, which scripts/released.sh builds once."""
    return subprocess.check_output([REPOSITORY / "scripts/released.sh"], text=True).strip() + "/chronosdb"


def prometheus_program() -> str:
    """Returns the path of Prometheus: the one on the PATH, or the one that scripts/packages.sh has unpacked."""
    program = shutil.which("prometheus") or shutil.which(INSTALLED / "prometheus")
    assert program, "prometheus is missing: run scripts/packages.sh tests"
    return program
