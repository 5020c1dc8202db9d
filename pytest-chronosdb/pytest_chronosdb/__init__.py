"""Fixtures for a ChronosDB node and its clock. The manual describes them in docs/using/testing.md."""

import json
import os
import selectors
import shutil
import subprocess
import tempfile
from collections.abc import Generator, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import quote

import pytest

__all__ = ["ChronosDBError", "Clock", "Node", "Settings", "start_node"]

Settings = Mapping[str, str | int | float | bool]

_TIMEOUT_S = 60
_EPOCH = datetime.fromtimestamp(0, UTC)
_MILLISECOND = timedelta(milliseconds=1)


class ChronosDBError(Exception):
    """The node did not start, has failed, or has refused a step of its clock."""


@dataclass(frozen=True)
class Clock:
    """The clock of the node with this HTTP address. It keeps running between steps."""

    http: str

    def now(self) -> datetime:
        """Returns the node's time in UTC."""
        return self._request("GET", "/clock")

    def advance(self, span: str | timedelta | datetime) -> datetime:
        """Moves the clock ahead by a span such as "3d", or to a time with a zone. Returns the new time when all due records are readable."""
        if isinstance(span, timedelta):
            text = f"{span // _MILLISECOND}ms"
        else:
            text = span.isoformat() if isinstance(span, datetime) else str(span)
        return self._request("POST", f"/clock/advance/{quote(text, safe='')}")

    def _request(self, method: str, path: str) -> datetime:
        # Unlike urllib, this client ignores the proxy of the environment.
        with closing(HTTPConnection(self.http)) as connection:
            connection.request(method, path)
            response = connection.getresponse()
            body = response.read().decode()
        if response.status != 200:
            raise ChronosDBError(f"{method} {path}: {body.strip()}")
        return _EPOCH + int(json.loads(body)["now_ms"]) * _MILLISECOND


@dataclass(frozen=True)
class Node:
    """A running node. Its addresses are HOST:PORT; `kafka` is the value for `bootstrap.servers`."""

    kafka: str
    grpc: str
    http: str
    data_dir: Path
    _log_fd: int = field(repr=False)

    @property
    def clock(self) -> Clock:
        """Returns the node's clock."""
        return Clock(self.http)

    def log(self) -> str:
        """Returns the node's log so far."""
        return _read(self._log_fd)


def _read(fd: int) -> str:
    # The node writes at the file's position, so a read must not move it.
    return os.pread(fd, os.fstat(fd).st_size, 0).decode(errors="replace")


def _command(settings: Settings) -> list[str]:
    named = os.environ.get("CHRONOSDB_BIN")
    program = shutil.which(named or "chronosdb")
    if program is None:
        cause = f"CHRONOSDB_BIN={named} is not an executable file" if named else "chronosdb is not on the PATH"
        raise ChronosDBError(f"{cause}; set CHRONOSDB_BIN to the path of the program chronosdb")
    values = {name: str(value).lower() if isinstance(value, bool) else value for name, value in settings.items()}
    return [program, "--for-tests", *(f"--set={name}={value}" for name, value in values.items())]


@contextmanager
def start_node(settings: Settings | None = None) -> Iterator[Node]:
    """Runs a node until the block ends."""
    command = _command(settings or {})
    with tempfile.TemporaryFile() as log, subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log) as process:
        try:
            assert process.stdout is not None
            with selectors.DefaultSelector() as selector:
                selector.register(process.stdout, selectors.EVENT_READ)
                line = process.stdout.readline() if selector.select(_TIMEOUT_S) else b""
            if not line:
                raise ChronosDBError(f"{command[0]} did not start: {_read(log.fileno())}")
            ready = json.loads(line)
            yield Node(ready["kafka"], ready["grpc"], ready["http"], Path(ready["data_dir"]), log.fileno())
        finally:
            process.terminate()
            try:
                process.wait(_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                raise ChronosDBError(f"{command[0]} did not stop within {_TIMEOUT_S} s, and was killed") from None
        if process.wait() != 0:
            raise ChronosDBError(f"{command[0]} has ended with status {process.returncode}:\n{_read(log.fileno())}")


@pytest.fixture
def chronosdb_settings() -> Settings:
    """Returns the settings of the node. Override or parametrize this fixture to change them."""
    return {}


@pytest.fixture
def chronosdb(chronosdb_settings: Settings) -> Iterator[Node]:
    """Runs a new node for this test."""
    with start_node(chronosdb_settings) as node:
        yield node


@pytest.fixture
def chronosdb_clock(chronosdb: Node) -> Clock:
    """Returns the clock of the test's node."""
    return chronosdb.clock


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds the log of each node to the report of a failed test."""
    report = yield
    # After the teardown, the log is closed.
    if report.failed and report.when != "teardown":
        for name, value in getattr(item, "funcargs", {}).items():
            if isinstance(value, Node):
                report.sections.append((f"Captured log of {name}", value.log()))
    return report
