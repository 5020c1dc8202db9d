"""Drops packets with nftables, in a network namespace that exists only for one cluster."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
from collections.abc import Iterable, Iterator

from harness.processes import run

# Debian has `nft` and `ip` in folders that only root has in its PATH.
os.environ["PATH"] += ":/usr/sbin:/sbin"
# Runs a command in a new network namespace.
IN_NAMESPACE = ["unshare", "--net", *([] if os.geteuid() == 0 else ["--map-root-user"])]
# Packets are dropped where they arrive. A drop where they leave would give the sender an error.
CHAIN = "add table ip faults; add chain ip faults input { type filter hook input priority 0; }"


def missing() -> str | None:
    """Returns what this machine lacks for a firewall, or None."""
    for tool in ("unshare", "ip", "nft"):
        if not shutil.which(tool):
            return tool
    tried = subprocess.run([*IN_NAMESPACE, "nft", CHAIN], capture_output=True, text=True, check=False)
    return f"nftables in a network namespace: {tried.stderr.strip()}" if tried.returncode else None


def rule(sources: Iterable[str], targets: Iterable[str], port: int) -> str:
    """Returns a rule for the calls from some addresses to a port of others. Calls in the other direction, and their responses, pass."""
    return f"ip saddr {{ {', '.join(sources)} }} ip daddr {{ {', '.join(targets)} }} tcp dport {port}"


def set_up() -> None:
    """Prepares the namespace of a process that was started with IN_NAMESPACE."""
    (loopback,) = json.loads(run("ip", "-json", "link", "show", "lo"))
    if "UP" in loopback["flags"]:
        raise RuntimeError("this network namespace is in use, so its firewall is left alone; start the process with `unshare --net`")
    run("ip", "link", "set", "lo", "up")
    run("nft", CHAIN)


@contextlib.contextmanager
def dropping(rules: Iterable[str]) -> Iterator[None]:
    """Drops the packets that match one of the rules, also those of open connections."""
    run("nft", "; ".join(f"add rule ip faults input {match} drop" for match in rules))
    try:
        yield
    finally:
        run("nft", "flush chain ip faults input")
