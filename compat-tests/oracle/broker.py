"""Starts the two brokers that are compared, and connects to them."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

from harness.addresses import free_port
from harness.kafka_peer import launch
from harness.node import DidNotStart, Node
from harness.wire import codec
from harness.wire.connection import Closed, Connection, Silent

WAIT = 60.0
# In memory if possible: thousands of small topics are made, and what is asked here does not hang on the disk.
FOLDERS = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
# The listeners that a broker with security has beside PLAINTEXT. Logins on the second one expire.
SASL, EXPIRING = SASL_LISTENERS = ("SASL", "EXPIRING")


class Broker:
    """One broker: an address, the versions it lists, and the process if we started it."""

    def __init__(self, name: str, host: str, port: int, process: subprocess.Popen[bytes] | None = None, folder: str | None = None) -> None:
        self.name, self.host, self.port = name, host, port
        self.process, self.folder = process, folder
        self.sasl_ports: dict[str, int] = {}
        self.versions: dict[str, tuple[int, int]] = {}
        self.lock = threading.Lock()
        self.shared: dict[str, Any] = {}  # what cases that only read have in common

    def connect(self, timeout: float = 15.0, listener: str | None = None) -> Connection:
        """Opens a connection to the PLAINTEXT listener, or to one of `SASL_LISTENERS`."""
        return Connection(self.host, self.sasl_ports[listener] if listener else self.port, timeout)

    def ask(self, api: str, version: int, body: dict) -> dict:
        """One question on a connection of its own, for our own housekeeping."""
        connection = self.connect()
        try:
            return connection.ask(api, version, body)
        finally:
            connection.close()

    def wait_ready(self, names: dict[int, str]) -> None:
        """Until the broker answers and calls itself alive; then notes the versions that it lists."""
        end = time.monotonic() + WAIT
        while True:
            if self.process and self.process.poll() is not None:
                raise SystemExit(f"{self.name} ended with {self.process.returncode}:\n{self._log()}")
            try:
                listed = self.ask("ApiVersions", 0, {})["ApiKeys"]
                if self.ask("Metadata", 1, {"Topics": []})["Brokers"]:
                    break
            except (OSError, Closed, Silent, codec.Malformed):
                pass
            if time.monotonic() > end:
                raise SystemExit(f"{self.name} is not ready after {WAIT:.0f} s:\n{self._log()}")
            time.sleep(0.05)
        self.versions = {names[k["ApiKey"]]: (k["MinVersion"], k["MaxVersion"]) for k in listed if k["ApiKey"] in names}

    def _log(self) -> str:
        """The end of what it wrote, since its folder goes away."""
        return Path(self.folder, "log").read_text(errors="replace")[-2000:] if self.folder else ""

    def stop(self) -> None:
        """Ends what we started, and removes its folder."""
        if self.process:
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(5)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
        if self.folder:
            shutil.rmtree(self.folder, ignore_errors=True)


def _sasl_ports(port: int) -> dict[str, int]:
    """Returns the ports of a Kafka's SASL listeners: they follow the controller's."""
    return {name: port + 2 + i for i, name in enumerate(SASL_LISTENERS)}


def _listeners(ports: dict[str, int]) -> dict[str, str]:
    """Returns the settings for listeners on these ports."""
    return {"listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items()),
            "listener.security.protocol.map": ",".join(f"{name}:{'SASL_' * (name in SASL_LISTENERS)}PLAINTEXT" for name in ports)}


def start_kafka(settings: dict[str, str], sasl: bool = False) -> Broker:
    """Starts a real Kafka, and does not wait for it."""
    # The controller and the SASL listeners take the next three ports.
    folder, port = tempfile.mkdtemp(prefix="oracle-kafka-", dir=FOLDERS), free_port(4)
    if sasl:
        ports = {"PLAINTEXT": port, **_sasl_ports(port)}
        settings = {**settings, **_listeners({**ports, "CONTROLLER": port + 1}), "advertised.listeners": _listeners(ports)["listeners"]}
    process = launch(Path(folder), port, [f"{k}={v}" for k, v in settings.items()], ["setsid", "nice", "-n", "5"])
    broker = Broker("kafka", "127.0.0.1", port, process, folder)
    broker.sasl_ports = _sasl_ports(port) if sasl else {}
    return broker


def start_chronos(settings: dict[str, str], sasl: bool = False) -> Broker:
    """ChronosDB, from `CHRONOSDB_BIN` or the debug build; it names its port in its ready line."""
    folder = tempfile.mkdtemp(prefix="oracle-chronos-", dir=FOLDERS)
    listeners = _listeners(dict.fromkeys(("PLAINTEXT", *SASL_LISTENERS), 0)) if sasl else {}
    node = Node(f"{folder}/d", f"{folder}/log", (f"{key}={value}" for key, value in {**settings, **listeners}.items()), ["nice", "-n", "5"])
    if sasl:
        node.kafka = None
    try:
        line = node.launch().wait_ready(WAIT).ready_line
    except DidNotStart:
        shutil.rmtree(folder)
        raise
    host, port = line.split("kafka=")[1].split()[0].rsplit(":", 1)
    broker = Broker("chronos", host, int(port), node.process, folder)
    broker.sasl_ports = {name: int(at) for name, at in re.findall(r"(\w+)://[^,]+:(\d+)", line) if name in SASL_LISTENERS}
    return broker


def at(name: str, address: str, sasl: bool = False) -> Broker:
    """A broker that somebody else runs; its SASL listeners have the ports that `start_kafka` would give them."""
    host, port = address.rsplit(":", 1)
    broker = Broker(name, host, int(port))
    broker.sasl_ports = _sasl_ports(int(port)) if sasl else {}
    return broker
