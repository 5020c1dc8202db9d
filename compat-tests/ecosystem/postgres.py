"""Runs a PostgreSQL server for a trial."""

from __future__ import annotations

import os
import signal
import tempfile
from pathlib import Path

from ecosystem.trial import Failed, Trial
from harness.addresses import free_port
from harness.processes import run

NOBODY = 65_534


def programs() -> Path:
    """Returns the folder with the programs of Debian's package, which are not on the PATH."""
    if not (found := sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))):
        raise Failed("PostgreSQL is missing; run `scripts/packages.sh tests`")
    return found[-1].parent


class Postgres:
    """A server with logical replication. It ends with the trial."""

    def __init__(self, trial: Trial) -> None:
        self.port, folder = free_port(), trial.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="postgres-"))
        user = ["env", "-C", folder]
        # PostgreSQL refuses to run as root.
        if os.geteuid() == 0:
            os.chown(folder, NOBODY, NOBODY)
            user += ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]
        trial.run("initdb", [*user, programs() / "initdb", "--auth=trust", "--username=postgres", "--no-sync", "-D", "data"])
        options = ["-h", "127.0.0.1", "-p", self.port, "-k", "", "-c", "wal_level=logical", "-c", "fsync=off"]
        server = trial.start("postgres", [*user, programs() / "postgres", "-D", "data", *options])
        # The server's children have process groups of their own, so only the server can end them.
        trial.cleanup.callback(server.process.wait)
        trial.cleanup.callback(server.process.send_signal, signal.SIGQUIT)
        trial.wait_for("the response of PostgreSQL", lambda: self.query("SELECT 1"), "1")

    def query(self, sql: str) -> str:
        """Runs SQL, and returns its result."""
        return run(programs() / "psql", "-h", "127.0.0.1", "-p", self.port, "-U", "postgres", "-XAt", "-v", "ON_ERROR_STOP=1", "-c", sql).strip()
