"""One run of a program against one kind of brokers: its folder, its processes, and the waits for its results."""

from __future__ import annotations

import json
import os
import re
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaException

from ecosystem.brokers import Brokers
from harness.environment import INSTALLED, binary
from harness.processes import Process, run

# A JVM needs minutes to start on a small machine that has other work.
TIMEOUT_S = 300
JVM_OPTIONS = ["-Xmx600m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]


class Failed(Exception):
    """A program is missing or has a wrong result."""


def installed(path: str) -> Path:
    """Returns a file or folder that scripts/clients.sh has installed."""
    if not (INSTALLED / path).exists():
        raise Failed(f"{INSTALLED / path} is missing; run `scripts/clients.sh ecosystem`")
    return INSTALLED / path


def jar_version(libraries: Path, artifact: str) -> str:
    """Returns the version of a jar in a folder."""
    for jar in libraries.glob(f"{artifact}-[0-9]*.jar"):
        return jar.stem.removeprefix(f"{artifact}-")
    raise Failed(f"{libraries} has no jar of {artifact}; run `scripts/clients.sh ecosystem`")


def expect[T](what: str, found: T, expected: T) -> T:
    """Returns `found` if it is what was expected."""
    if found != expected:
        raise Failed(f"{what}: expected {expected!r}, found {found!r}")
    return found


@dataclass
class Trial:
    """The brokers and the folder of a run. `cleanup` ends its processes."""

    brokers: Brokers
    scratch: Path
    cleanup: ExitStack
    running: list[Process] = field(default_factory=list)

    def write(self, name: str, *lines: str) -> Path:
        """Writes a file in the folder of the run."""
        path = self.scratch / name
        path.write_text("\n".join(lines) + "\n")
        return path

    def start(self, name: str, command: Sequence[object]) -> Process:
        """Starts a program in the folder of the run. Its output goes to NAME.log."""
        process = Process(name, ["env", "-C", str(self.scratch), *map(str, command)], self.scratch / f"{name}.log")
        process.start()
        self.cleanup.callback(process.kill)
        self.running.append(process)
        return process

    def kill(self, process: Process) -> None:
        """Kills a program with SIGKILL."""
        self.running.remove(process)
        process.kill()

    def run(self, name: str, command: Sequence[object]) -> None:
        """Runs a program to its end."""
        expect(f"the exit status of {name}", (process := self.start(name, command)).process.wait(TIMEOUT_S), 0)
        self.running.remove(process)

    def compile(self, source: str, libraries: Path) -> Path:
        """Compiles the Java program of a guide, and returns its jar."""
        [name] = re.findall(r"^public class (\w+)", source, re.MULTILINE)
        options = [f"-J{option}" for option in JVM_OPTIONS]
        self.run("javac", ["javac", *options, "-parameters", "-proc:none", "-cp", f"{libraries}/*", "-d", name, self.write(f"{name}.java", source)])
        run("jar", "--create", "--file", self.scratch / f"{name}.jar", "-C", self.scratch / name, ".")
        return self.scratch / f"{name}.jar"

    def shell(self, command: str) -> str:
        """Runs a command of a guide, in which chronosctl asks the first node. Returns its output."""
        node = self.brokers.nodes[0]
        environment = {"PATH": f"{Path(binary()).resolve().parent}:{os.environ['PATH']}", "XDG_CONFIG_HOME": str(self.scratch)}
        environment |= {"CHRONOS_BOOTSTRAP": node.kafka, "CHRONOS_ADMIN": node.grpc, "CHRONOS_HTTP": node.http}
        ended = subprocess.run(["bash", "-c", command], env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_S)
        if ended.returncode:
            raise Failed(f"`{command}` has failed: {ended.stderr}")
        return ended.stdout

    def rows(self, arguments: str) -> list[dict[str, Any]]:
        """Returns the JSON output of a command of chronosctl."""
        return [json.loads(line) for line in self.shell(f"chronosctl {arguments} -o json").splitlines()]

    def wait_for[T](self, what: str, look: Callable[[], T], expected: T) -> T:
        """Waits until `look` returns what is expected. Fails at once if a program has ended."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                return expect(what, look(), expected)
            except (Failed, KafkaException, OSError, subprocess.CalledProcessError) as error:
                if ended := [process.name for process in self.running if process.process.poll() is not None]:
                    raise Failed(f"{ended[0]} has ended; {error}") from error
                if time.monotonic() > deadline:
                    raise Failed(f"after {TIMEOUT_S} s: {error}") from error
            time.sleep(0.5)


def java(libraries: Path, *arguments: object, jar: Path | None = None) -> list[object]:
    """Returns the command for a small JVM with a folder of jars, and the jar of a guide."""
    return ["java", *JVM_OPTIONS, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{libraries}/*" + (f":{jar}" if jar else ""), *arguments]
