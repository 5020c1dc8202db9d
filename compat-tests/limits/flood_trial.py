"""The setup of test_floods.py: a node with little memory and few files, its users, a well-behaved producer, and the rows of the table."""

from __future__ import annotations

import base64
import re
import socket
import subprocess
import tempfile
import threading
import time
import traceback
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from confluent_kafka import Producer

from harness.clients import producer
from harness.grpc_client import Channel, Headers
from harness.node import Node
from harness.waiting import wait_until
from harness.wire import scram
from harness.wire.connection import Closed, Connection

KIB, MIB = 1 << 10, 1 << 20
FILES, MEMORY = 1024, 1024 * MIB
TIMEOUT_S = 60
SETTINGS = [
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
    "authorizer.class.name=StandardAuthorizer",
    "bootstrap.user=admin",
    f"bootstrap.password={scram.PASSWORD}",
    "log.retention.check.interval.ms=1000",
    # With Kafka's default of 50, the kernel drops connections of a flood, and each of them waits a second.
    "socket.listen.backlog.size=4096",
]
# Kafka's numbers of resource types and operations.
TOPIC, GROUP, CLUSTER = 2, 3, 4
READ, WRITE, CREATE, ALTER, ALTER_CONFIGS = 3, 4, 5, 7, 11
# The ACLs of each user: the type of a resource, the prefix of its name, and operations.
ACLS = {
    "producer": [(TOPIC, "orders", [READ, WRITE])],
    "app": [(TOPIC, "app", [READ, WRITE])],
    "worker": [(TOPIC, "app", [READ]), (GROUP, "app", [READ])],
    "creator": [(TOPIC, "new", [CREATE])],
    "tuner": [(TOPIC, "app", [ALTER_CONFIGS]), (GROUP, "app", [ALTER_CONFIGS]), (CLUSTER, "kafka-cluster", [ALTER_CONFIGS])],
    "jobs": [(TOPIC, "app", [READ, WRITE]), (CLUSTER, "kafka-cluster", [ALTER])],
}
# A user, or None for a client without a login.
User = str | None
CLIENTS: list[User] = [None, "app"]


def login(user: str) -> dict[str, str]:
    """Returns the settings with which librdkafka logs in."""
    return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": scram.SHA_256, "sasl.username": user, "sasl.password": scram.PASSWORD}


def authorization(user: User) -> Headers:
    """Returns the headers with which gRPC and HTTP log in."""
    return [("authorization", "Basic " + base64.b64encode(f"{user}:{scram.PASSWORD}".encode()).decode())] if user else []


class Row(ExitStack):
    """One limit and one client. The connections of a row stay open until its end."""

    def __init__(self, node: Node, user: User) -> None:
        super().__init__()
        self.node, self.user = node, user
        self.began = time.monotonic()
        self.slowest: float | None = None

    def connect(self, address: str) -> socket.socket:
        """Opens a connection."""
        host, port = address.split(":")
        connection = self.enter_context(socket.create_connection((host, int(port)), TIMEOUT_S))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def grpc(self, *, reads: bool = True) -> Channel:
        """Opens a gRPC connection."""
        return Channel(self.connect(self.node.grpc), authorization(self.user), reads=reads)

    def kafka(self) -> Connection:
        """Opens a Kafka connection, and logs in if the row has a user."""
        connection = Connection("127.0.0.1", self.node.port, TIMEOUT_S)
        self.callback(connection.close)
        if self.user:
            connection.log_in(self.user)
        return connection

    def ask(self, api: str, version: int, body: dict[str, Any]) -> str:
        """Sends a Kafka request on a new connection. Returns the response as text."""
        connection = self.kafka()
        self.start_clock()
        try:
            return str(connection.ask(api, version, body))
        except Closed:
            return "connection closed"
        finally:
            connection.close()

    def start_clock(self) -> None:
        """Notes that the next request begins now."""
        self.began = time.monotonic()

    def stop_clock(self) -> None:
        """Notes that the node has refused the request."""
        self.slowest = max(self.slowest or 0, time.monotonic() - self.began)

    def refused(self, outcome: str, limit: str) -> None:
        """Checks that a refusal matches the pattern `limit`. Without a login, the login may be refused or the connection closed instead."""
        self.stop_clock()
        pattern = limit if self.user else f"{limit}|LOGIN_REQUIRED|^connection closed"
        assert re.search(pattern, outcome), f"expected {pattern!r}, but got {outcome[:400]!r}"

    def logged(self, limit: str) -> None:
        """Checks that the log names the limit for which a connection was closed."""
        wait_until(f"the log has {limit!r}", lambda: re.search(limit, self.node.log()), 10)


class Trial(ExitStack):
    """A node and its producer."""

    def __init__(self) -> None:
        super().__init__()
        self.table: list[str] = []
        self.failures: list[str] = []
        self.producer_errors: list[object] = []

    def start(self, settings: list[str]) -> None:
        """Starts the node, creates its users and topics, and starts the producer."""
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="floods-")))
        self.node = Node(self.folder / "data", self.folder / "node.log", SETTINGS + settings, ["prlimit", f"--nofile={FILES}", f"--data={MEMORY}"])
        self.callback(self.node.kill)
        self.node.start()
        (self.folder / "admin.properties").write_text("".join(f"{name}={value}\n" for name, value in login("admin").items()))
        self.administer("AlterUserScramCredentials", 0, {"Upsertions": [scram.upsertion(user) for user in ACLS]})
        acls = [
            {"Principal": f"User:{user}", "Host": "*", "ResourceType": kind, "ResourceName": name, "Operation": operation}
            | {"ResourcePatternType": 3 if kind == CLUSTER else 4, "PermissionType": 3}
            for user, rows in ACLS.items()
            for kind, name, operations in rows
            for operation in operations
        ]
        self.administer("CreateAcls", 2, {"Creations": acls})
        # Each new segment needs a free file, and keeps it until retention removes the segment.
        self.create_topic("orders", {"segment.ms": "200", "retention.ms": "1000", "file.delete.delay.ms": "0"})
        self.create_topic("app")
        self.producer = producer(self.node.kafka, **login("producer"), error_cb=self.producer_errors.append)
        self.produce()
        stop = threading.Event()

        def keep_producing() -> None:
            while not stop.wait(0.05) and self.node.running():
                self.produce()

        thread = threading.Thread(target=keep_producing)
        thread.start()
        self.callback(thread.join)
        self.callback(stop.set)

    def administer(self, api: str, version: int, body: dict[str, Any]) -> None:
        """Sends a Kafka request as the super user."""
        with Row(self.node, "admin") as row:
            response = row.ask(api, version, body)
        assert set(re.findall(r"'ErrorCode': (-?\d+)", response)) == {"0"}, response

    def create_topic(self, name: str, settings: dict[str, str] | None = None) -> None:
        """Creates a topic with one partition."""
        configs = [{"Name": key, "Value": value} for key, value in (settings or {}).items()]
        self.administer("CreateTopics", 5, {"Topics": [{"Name": name, "NumPartitions": 1, "ReplicationFactor": 1, "Configs": configs}]})

    def fill(self, topic: str, count: int, value: bytes, headers: dict[str, str] | None = None) -> None:
        """Creates a topic with records."""
        self.create_topic(topic)
        client = producer(self.node.kafka, **login("app"))
        self._send(client, topic, [value] * count, headers)
        client.close()

    def produce(self) -> None:
        """Produces a batch above 64 KiB as the well-behaved user, and waits for its ack."""
        self._send(self.producer, "orders", [b"small", bytes(70 * KIB)])

    def _send(self, client: Producer, topic: str, values: list[bytes], headers: dict[str, str] | None = None) -> None:
        results: list[object] = []
        for value in values:
            client.produce(topic, value, headers=headers, on_delivery=lambda error, _: results.append(error))
        deadline = time.monotonic() + TIMEOUT_S
        while len(results) < len(values) and self.node.running() and time.monotonic() < deadline:
            client.poll(0.01)
        self.producer_errors += filter(None, results) if len(results) == len(values) else ["no ack"]

    def chronosctl(self, *arguments: str) -> None:
        """Runs a command as the operator, on new connections."""
        options = ["--bootstrap", self.node.kafka, "--admin", self.node.grpc, "--command-config", str(self.folder / "admin.properties")]
        command = [str(Path(self.node.binary).with_name("chronosctl")), *options, *arguments]
        subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, timeout=TIMEOUT_S)

    def peak(self) -> int:
        """Returns the most resident bytes of the node in this row."""
        return int(Path(f"/proc/{self.node.pid}/status").read_text().split("VmHWM:")[1].split()[0]) * KIB

    @contextmanager
    def row(self, limit: str, user: User) -> Iterator[Row]:
        """Adds a row to the table. After a failure, the trial continues if the node runs."""
        client = "ordinary user" if user else "no login"
        Path(f"/proc/{self.node.pid}/clear_refs").write_text("5")
        with Row(self.node, user) as row:
            try:
                yield row
                self.produce()
                assert not self.producer_errors, f"errors of the producer: {self.producer_errors[:5]}"
                assert self.peak() < MEMORY
                took = "no refusal" if row.slowest is None else f"{row.slowest * 1000:,.0f} ms"
            except Exception:
                self.failures.append(f"{limit}, {client}:\n{traceback.format_exc(-2)}")
                self.producer_errors.clear()
                took = "FAILED"
            assert self.node.running(), f"{limit}, {client}: the node has ended\n{self.node.log_tail()}"
            self.table.append(f"| {limit} | {client} | {took} | {self.peak() // MIB} MiB |")
