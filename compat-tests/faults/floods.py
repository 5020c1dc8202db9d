#!/usr/bin/env python3
"""Opens ten times the connections that each port takes, on a node with logins and 1,024 open files, while a producer and an operator use it."""

from __future__ import annotations

import resource
import socket
import subprocess
import tempfile
import time
import urllib.request
from contextlib import ExitStack
from pathlib import Path

from common import Broker, free_port, producer, wait_until

FILES = 1024
CONNECTIONS_MAX = {"Kafka": 256, "gRPC": 64, "HTTP": 64}
LOGIN = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "admin", "sasl.password": "password"}
SETTINGS = ["authorizer.class.name=StandardAuthorizer", "bootstrap.user=admin", "bootstrap.password=password", "log.roll.ms=100"]
# With Kafka's default of 50, the kernel drops connections of the flood, and each of them waits a second.
BACKLOG = "socket.listen.backlog.size=4096"
WAIT_S = 30


def connect(address: str) -> socket.socket:
    """Opens a connection."""
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), WAIT_S)


def is_open(connection: socket.socket) -> bool:
    """Returns whether the node has not closed a connection."""
    connection.setblocking(False)
    try:
        while connection.recv(4096):
            pass
    except BlockingIOError:
        return True
    except OSError:
        pass
    return False


def flood(node: Broker, name: str, address: str, login: Path) -> None:
    """Floods one port with silent connections."""
    errors: list[object] = []
    p = producer(node.kafka, **LOGIN)
    p.produce("t", "before")
    assert p.flush(WAIT_S) == 0
    limit = CONNECTIONS_MAX[name]
    with ExitStack() as stack:
        began, silent = time.monotonic(), []
        for _ in range(10 * limit):
            silent.append(stack.enter_context(connect(address)))
            p.produce("t", "during", on_delivery=lambda error, _: error and errors.append(error))
        # The node would close them after 30 s anyway.
        wait_until(f"{name} has {limit} connections at most", lambda: sum(map(is_open, silent)) <= limit, 15)
        took = time.monotonic() - began
        assert p.flush(WAIT_S) == 0
        assert not errors, errors
        ctl = [str(Path(node.binary).with_name("chronosctl")), "--bootstrap", node.kafka, "--admin", node.grpc, "--command-config", str(login)]
        for command in (["cluster", "info"], ["produce", "t", "-v", "after"]):
            subprocess.run([*ctl, *command], check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, timeout=WAIT_S)
        assert urllib.request.urlopen(f"http://{node.http}/readyz", timeout=WAIT_S).status == 200
    print(f"{name}: {10 * limit} connections, at most {limit} left after {took:.2f} s; {node.rss() >> 20} MiB; no error of the producer")


def main() -> None:
    """Floods the ports in turn."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with tempfile.TemporaryDirectory(prefix="floods-") as folder, ExitStack() as stack:
        scratch = Path(folder)
        login = scratch / "admin.properties"
        login.write_text("".join(f"{name}={value}\n" for name, value in LOGIN.items()))
        settings = [*SETTINGS, BACKLOG, "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT"]
        node = Broker(scratch / "data", scratch / "node.log", settings, ["prlimit", f"--nofile={FILES}", f"--data={1 << 30}"])
        node.grpc = f"127.0.0.1:{free_port()}"
        stack.callback(node.kill)
        node.start()
        # prlimit has replaced itself with the node.
        node.wrapper = []
        for name, address in (("Kafka", node.kafka), ("gRPC", node.grpc), ("HTTP", node.http)):
            flood(node, name, address, login)
        log = node.log_path.read_text()
        assert "the port takes 64 connections" in log, node.log_tail()
        assert "Too many open files" not in log, node.log_tail()


if __name__ == "__main__":
    main()
