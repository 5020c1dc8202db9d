"""Runs other programs, and ends those that a test has left behind."""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from harness.environment import COMPAT_TESTS

PR_SET_CHILD_SUBREAPER = 36


def run(*command):
    return subprocess.run([str(c) for c in command], check=True, capture_output=True, text=True).stdout


class Process:
    """A command in a process group of its own, that can be killed and started again."""

    def __init__(self, name, command, log):
        self.name, self.command, self.log = name, command, Path(log)
        self.process = None

    def start(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0)

    def running(self):
        return self.process is not None and self.process.poll() is None

    def kill(self):
        """Kills the command. Returns whether it was still running."""
        there = self.running()
        if there:
            os.killpg(self.process.pid, signal.SIGKILL)
        if self.process is not None:
            self.process.wait()
        return there

    def tail(self, lines=15):
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-lines:])


def python_command(module: str, *arguments: object) -> list[str]:
    """Returns the command that runs a module of compat-tests with this Python."""
    return ["env", f"PYTHONPATH={COMPAT_TESTS}", sys.executable, "-B", "-m", module, *map(str, arguments)]


def run_to_end(name: str, command: list[object], seconds: float) -> int:
    """Runs a command that has nodes of its own, and ends it after `seconds`. Returns its exit status."""
    process = subprocess.Popen([str(word) for word in command], stdin=subprocess.DEVNULL)
    try:
        return process.wait(seconds)
    except subprocess.TimeoutExpired:
        print(f"{name}: FAILED, it does not end", flush=True)
        return 1
    finally:
        if process.poll() is None:
            # It ends its nodes itself.
            process.send_signal(signal.SIGTERM)
            process.wait(60)


def clean_up_on_sigterm() -> None:
    """Lets SIGTERM act as Ctrl-C does, so that nodes and mounts are cleaned up."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def adopt_orphans() -> None:
    """Makes this process the parent of each descendant whose own parent ends, so that `kill_descendants` finds it."""
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0):
        raise OSError(ctypes.get_errno(), "cannot adopt orphaned processes")


def children_of(parent: int) -> list[int]:
    """Returns the ids of the processes that a process has started."""
    found = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        # A process may end meanwhile.
        with contextlib.suppress(OSError, IndexError):
            if int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1]) == parent:
                found.append(int(pid))
    return found


@contextlib.contextmanager
def frozen(pids: list[int]) -> Iterator[None]:
    """Stops processes for the time of a block. Ignores those that have ended."""

    def send(number: signal.Signals) -> None:
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    send(signal.SIGSTOP)
    try:
        yield
    finally:
        send(signal.SIGCONT)


def kill_descendants() -> None:
    """Kills all processes that this process has started, and those that they have started."""
    while children := children_of(os.getpid()):
        for child in children:
            with contextlib.suppress(ProcessLookupError):
                os.kill(child, signal.SIGKILL)
        for child in children:
            with contextlib.suppress(ChildProcessError):
                os.waitpid(child, 0)
