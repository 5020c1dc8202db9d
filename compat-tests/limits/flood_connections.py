"""Exceeds the limits of connections: their number and their idle time."""

from __future__ import annotations

import socket
import time
import urllib.request
from contextlib import suppress

from harness.grpc_client import API, OK
from harness.waiting import wait_until
from limits.flood_trial import CLIENTS, TIMEOUT_S, Closed, Row, Trial, authorization

CONNECTIONS_MAX = {"Kafka": 256, "gRPC": 64, "HTTP": 64}
IDLE_S, LOGIN_GRACE_S = 5, 3
VERSION = API + "MaintenanceService/GetVersion"
# The node closes connections without a login after 30 s anyway.
CLOSE_TIMEOUT_S = 15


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


def connect(row: Row, port: str) -> socket.socket:
    """Opens a connection that logs in if the row has a user, and then stays silent."""
    if port == "Kafka":
        return row.kafka().socket
    if port == "gRPC" and not row.user:
        return row.connect(row.node.grpc)
    if port == "gRPC":
        channel = row.grpc()
        assert channel.call(VERSION, b"").outcome == OK
        return channel.socket
    connection = row.connect(row.node.http)
    for name, value in authorization(row.user):
        connection.sendall(f"GET /readyz HTTP/1.1\r\n{name}: {value}\r\n\r\n".encode())
        assert connection.recv(4096).startswith(b"HTTP/1.1 200")
    return connection


def flood(row: Row, port: str, limit: int) -> None:
    """Opens ten times the connections of a limit, and waits until the node has closed those above it."""
    connections = []
    for _ in range(10 * limit):
        row.start_clock()
        with suppress(Closed):
            connections.append(connect(row, port))
    wait_until(f"{port} has {limit} connections at most", lambda: sum(map(is_open, connections)) <= limit, CLOSE_TIMEOUT_S)
    row.stop_clock()


def operate(trial: Trial) -> None:
    """Checks that an operator can connect to each port."""
    trial.chronosctl("cluster", "info")
    trial.chronosctl("produce", "orders", "-v", "operator")
    assert urllib.request.urlopen(f"http://{trial.node.http}/readyz", timeout=TIMEOUT_S).status == 200


def ports(trial: Trial) -> None:
    """Floods the ports in turn."""
    for port, limit in CONNECTIONS_MAX.items():
        for user in CLIENTS:
            with trial.row(f"{limit} {port} connections", user) as row:
                flood(row, port, limit)
                row.logged(f"(?i){'PLAINTEXT' if port == 'Kafka' else port}.*the port takes {limit} connections")
                if not user:
                    # The flood comes from the operator's address, and its connections keep their place for a moment.
                    time.sleep(LOGIN_GRACE_S)
                operate(trial)


def max_connections(trial: Trial) -> None:
    """Floods Kafka's port while one of Kafka's settings limits it."""
    limit = 20
    for setting in ("max.connections", "max.connections.per.ip"):
        for user in CLIENTS:
            with trial.row(f"`{setting}={limit}`", user) as row:
                # The connection is opened first, because it is needed while the port is full.
                admin = row.enter_context(Row(trial.node, "admin")).kafka()
                change = {"ResourceType": 4, "ResourceName": "", "Configs": [{"Name": setting, "ConfigOperation": 0, "Value": str(limit)}]}
                assert admin.ask("IncrementalAlterConfigs", 1, {"Resources": [change]})["Responses"][0]["ErrorCode"] == 0
                row.callback(admin.ask, "IncrementalAlterConfigs", 1, {"Resources": [change | {"Configs": [{"Name": setting, "ConfigOperation": 1}]}]})
                flood(row, "Kafka", limit)
                row.logged(rf"{setting}(?!\.per).* closed|closed.*{setting}(?!\.per)")
                # As in Kafka, connections with a login are not replaced.
                if not user:
                    with Row(trial.node, "app") as other:
                        other.kafka()


def wait_for_close(row: Row) -> None:
    """Opens a silent connection to each port, and waits until the node has closed them."""
    connections = [connect(row, port) for port in CONNECTIONS_MAX]
    row.start_clock()
    # An HTTP/2 server announces the end with GOAWAY, and the client closes the connection.
    if row.user:
        grpc = connections.pop(1)
        wait_until("gRPC sends GOAWAY", lambda: b"\0\0\x08\x07\0\0\0\0\0" in grpc.recv(4096), TIMEOUT_S)
    wait_until("the node closes the connections", lambda: not any(map(is_open, connections)), TIMEOUT_S)
    row.stop_clock()


def idle_time(trial: Trial) -> None:
    """Stays silent on a node with a short `connections.max.idle.ms`."""
    for user in CLIENTS:
        with trial.row(f"`connections.max.idle.ms={IDLE_S * 1000}`, each port", user) as row:
            wait_for_close(row)


def login_time(trial: Trial) -> None:
    """Neither logs in nor completes a request."""
    with Row(trial.node, "app") as stalled:
        channel = stalled.grpc()
        call = channel.start(VERSION, b"\0", ends=False)
        channel.wait(lambda: True)
        with trial.row("30 s until the login, each port", None) as row:
            wait_for_close(row)
        with trial.row("30 s to send a gRPC request", "app") as row:
            row.began = stalled.began
            channel.wait(lambda: call.outcome)
            row.refused(call.outcome, "has not arrived within 30s")
