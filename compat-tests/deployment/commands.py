"""Runs programs and waits for conditions."""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
TIMEOUT_S = 180


class Failure(Exception):
    """A command or a check has failed."""


def check(condition: object, message: object) -> None:
    """Fails with the message unless the condition is true."""
    if not condition:
        raise Failure(message)


def run(*command: str | Path, stdin: str = "") -> str:
    """Runs a command, which must succeed, and returns its standard output."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=2 * TIMEOUT_S)
    check(done.returncode == 0, f"{' '.join(map(str, command))}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


def check_start(names: list[str], cases: Collection[str]) -> None:
    """Exits unless all names are cases, and the user may run containers."""
    if not set(names) <= set(cases):
        sys.exit(f"allowed cases: {', '.join(cases)}")
    if os.geteuid() != 0:
        sys.exit("the test runs containers, so it needs root")


def run_in_namespaces(command: list[str], variables: dict[str, str]) -> int:
    """Runs a command with its own network, mounts and process ids, and returns its exit code. The command must call `prepare_namespaces`."""
    # The shell is the first process of the namespace, and reaps those that podman leaves.
    unshare = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child", "bash", "-c", '"$@"; exit $?', "-"]
    return subprocess.run([*unshare, *command], env=variables).returncode


def prepare_namespaces() -> None:
    """Prepares the new namespaces of this process for podman."""
    run("ip", "link", "set", "lo", "up")
    # Podman keeps locks and network namespaces in these folders.
    for path in ("/run", "/dev/shm"):
        run("mount", "-t", "tmpfs", "tmpfs", path)


def eventually[T](attempt: Callable[[], T]) -> T:
    """Repeats the attempt until it does not fail, and returns its result."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return attempt()
        except (Failure, OSError):
            if time.monotonic() > deadline:
                raise
            time.sleep(1)


@contextmanager
def fails_with(text: str) -> Iterator[None]:
    """Checks that the block fails with an error that has this text."""
    try:
        yield
    except Failure as failure:
        check(text in str(failure), f"expected an error with {text!r}, got: {failure}")
    else:
        raise Failure(f"expected an error with {text!r}, got none")


@contextmanager
def server(log: Path, *command: str | Path) -> Iterator[None]:
    """Runs a program until the block ends."""
    with log.open("w") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        yield
    finally:
        if process.poll() is not None:
            print(f"{command[0]} has ended early:\n{log.read_text()[-2000:]}")
        process.kill()
        process.wait()
