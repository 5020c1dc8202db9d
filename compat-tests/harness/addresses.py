"""Gives out ports and loopback addresses that no other test gets, in this process or another.

A process keeps each of them until it ends. So a node can be started again at its address, and a client that an earlier test has left open reaches no later node.
"""

from __future__ import annotations

import random
import socket

# The system gives out ports from 32768 on by itself, and the Rust tests and the benchmarks use those from 20000 on.
PORTS = range(10_000, 20_000)
# The second byte of an address. Addresses from 127.128.0.0 on belong to the Rust tests.
NETWORKS = range(1, 128)
ATTEMPTS = 1_000

_claims: list[socket.socket] = []


def _claim(name: str) -> bool:
    """Returns whether this process is the first to claim a name. The kernel frees the name of an abstract socket when its process ends."""
    claim = socket.socket(socket.AF_UNIX)
    try:
        claim.bind(f"\0chronosdb-tests/{name}")
    except OSError:
        claim.close()
        return False
    _claims.append(claim)
    return True


def _is_unused(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_port(count: int = 1) -> int:
    """Returns the first of `count` adjacent ports of 127.0.0.1."""
    for _ in range(ATTEMPTS):
        first = random.choice(PORTS[:-count])
        if all(_claim(f"port/{port}") and _is_unused(port) for port in range(first, first + count)):
            return first
    raise RuntimeError(f"no port from {PORTS.start} to {PORTS.stop} is free")


def free_network() -> str:
    """Returns the first three bytes of loopback addresses, for example `127.5.9`."""
    for _ in range(ATTEMPTS):
        network = f"127.{random.choice(NETWORKS)}.{random.randrange(256)}"
        if _claim(f"network/{network}"):
            return network
    raise RuntimeError("no loopback network is free")
