"""Starts a node, for all tests and benchmarks in Python. It needs no client library."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import threading
import urllib.error
import urllib.request
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Self

from harness import logs
from harness.addresses import free_port
from harness.environment import binary, chronosctl
from harness.waiting import wait_until

ANY_PORT = "127.0.0.1:0"
# The ports of Kafka, HTTP and gRPC.
USUAL_PORTS = (9092, 9644, 9095)
# A node of a cluster waits for the others, which share the cores of the machine with it.
READY_S, CLUSTER_READY_S = 30, 120
CTL_S = 60


def node_command(
    data: Path | str, kafka: str | None, settings: Iterable[str] = (), *, http: str = ANY_PORT, grpc: str = ANY_PORT, program: str | None = None
) -> list[str]:
    """Returns the command for a node with settings of the form NAME=VALUE. If `kafka` is None, the settings name its listeners."""
    command = [program or binary(), "--data-dir", str(data), "--http-listen", http, "--grpc-listen", grpc]
    command += ["--listen", kafka] if kafka else []
    return command + [word for setting in settings for word in ("--set", setting)]


class DidNotStart(Exception):
    """A node has ended, or was killed, before it was ready."""


class Node:
    """A chronosdb process that keeps its ports when it is started again. As a context, it is started and killed.

    A node of a cluster has a `host` of its own, with the usual ports. `wrapper` is a command that replaces itself with the node, or, with
    `is_child`, runs it as its child. The log must lie outside of the data.
    """

    def __init__(
        self, data: Path | str, log: Path | str, settings: Iterable[str] = (), wrapper: Iterable[str] = (), *, host: str = "", number: int = 1, is_child: bool = False
    ) -> None:
        self.data, self.log_path, self.number = Path(data), Path(log), number
        self.settings, self.wrapper, self.is_child = list(settings), list(wrapper), is_child
        self.host, self.ready_s = host or "127.0.0.1", CLUSTER_READY_S if host else READY_S
        ports = USUAL_PORTS if host else [free_port() for _ in USUAL_PORTS]
        self.port = ports[0]
        self.kafka, self.http, self.grpc = (f"{self.host}:{port}" for port in ports)
        self.binary, self.ready_line, self.is_frozen = binary(), "", False
        self.process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.kill()

    def command(self) -> list[str]:
        """Returns the command line without the wrapper."""
        return node_command(self.data, self.kafka, self.settings, http=self.http, grpc=self.grpc, program=self.binary)

    def accepts_ready_line(self) -> bool:
        """Returns whether the first line of the output says that the node is ready. A subclass takes its addresses from the line here."""
        return self.ready_line.startswith("ready ")

    def launch(self) -> Self:
        """Starts the node, and does not wait until it is ready."""
        with self.log_path.open("ab") as log:
            logs.watch(self.log_path)
            self.process = subprocess.Popen([*self.wrapper, *self.command()], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, process_group=0)
        return self

    def wait_ready(self, seconds: float | None = None) -> Self:
        """Waits until the node serves clients. Kills it if that takes too long."""
        timer = threading.Timer(seconds or self.ready_s, self.process.kill)
        timer.start()
        try:
            self.ready_line = self.process.stdout.readline().decode()
        finally:
            timer.cancel()
        if not self.accepts_ready_line():
            if self.ready_line:
                self.process.kill()
            raise DidNotStart(f"status {self.process.wait()}, said {self.ready_line!r}\n{self.log_tail()}")
        return self

    def start(self) -> Self:
        """Starts the node, and waits until it serves clients."""
        return self.launch().wait_ready()

    @property
    def pid(self) -> int:
        """The process id of the node itself, not that of its wrapper."""
        assert self.process, "the node does not run"
        if not self.is_child:
            return self.process.pid
        return int(Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()[0])

    def running(self) -> bool:
        """Returns whether the node was started and has not ended."""
        return self.process is not None and self.process.poll() is None

    def kill(self) -> bool:
        """Kills the node, frozen or not. Returns whether it was still running."""
        if was_running := self.running():
            os.killpg(self.process.pid, signal.SIGKILL)
        if self.process:
            self.process.wait()
            self.process.stdout.close()
        self.process, self.is_frozen = None, False
        return was_running

    def stop(self, seconds: float = 20) -> int:
        """Stops the node with SIGTERM. Returns its exit status."""
        os.kill(self.pid, signal.SIGTERM)
        status = self.process.wait(seconds)
        self.process.stdout.close()
        self.process = None
        return status

    def freeze(self) -> None:
        """Stops all threads of the node, as a machine does that is paused."""
        pid = self.pid
        os.kill(pid, signal.SIGSTOP)

        def is_stopped() -> bool:
            return all(stat.read_text().rpartition(")")[2].split()[0] in "TZ" for stat in Path(f"/proc/{pid}/task").glob("*/stat"))

        wait_until("every thread is stopped", is_stopped, pause=0.001)
        self.is_frozen = True

    def thaw(self) -> None:
        """Lets a frozen node continue."""
        if self.is_frozen and self.running():
            os.kill(self.pid, signal.SIGCONT)
        self.is_frozen = False

    def rss(self) -> int:
        """Returns the resident memory in bytes."""
        return int(Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * 4096

    def heap(self) -> int:
        """Returns the resident memory without mapped files, such as the code."""
        resident, shared = Path(f"/proc/{self.pid}/statm").read_text().split()[1:3]
        return (int(resident) - int(shared)) * 4096

    def log(self) -> str:
        """Returns everything that the node has logged."""
        return logs.without_colors(self.log_path.read_bytes()) if self.log_path.exists() else ""

    def log_tail(self, lines: int = 12) -> str:
        """Returns the last lines of the log."""
        return "\n".join(self.log().splitlines()[-lines:])

    def log_since(self, mark: int, pattern: str = "WARN|ERROR|panic") -> list[str]:
        """Returns the lines that match, behind the first `mark` characters of the log."""
        return [line for line in self.log()[mark:].splitlines() if re.search(pattern, line)]

    def partition_dir(self, topic: str, partition: int = 0) -> Path:
        """Returns the folder of a replica."""
        return self.data / f"{self.number}/partitions/{topic}-{partition}"

    def readiness(self, query: str = "") -> int | None:
        """Returns the HTTP status of /readyz, or None if the node does not respond."""
        try:
            return urllib.request.urlopen(f"http://{self.http}/readyz{query}", timeout=2).status
        except urllib.error.HTTPError as error:
            return error.code
        except OSError:
            return None

    def is_ready(self) -> bool:
        """Returns whether the node says that it serves clients."""
        return self.readiness() == 200

    def metric(self, name: str) -> float:
        """Returns a metric without labels; 0 if the node does not have it."""
        lines = urllib.request.urlopen(f"http://{self.http}/metrics", timeout=10).read().decode().splitlines()
        return sum(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))

    def ctl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs the chronosctl of the build under test against this node, whether it succeeds or fails."""
        command = [chronosctl(), "--bootstrap", self.kafka, "--admin", self.grpc, *arguments]
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=CTL_S, check=False)

    def rows(self, *arguments: str) -> list[dict[str, Any]]:
        """Returns the JSON output of a command of chronosctl."""
        return [json.loads(line) for line in self.ctl(*arguments, "-o", "json").stdout.splitlines()]
