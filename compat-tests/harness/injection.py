"""Delays or fails the system calls of a running node, with strace."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path

from harness.node import Node


@contextlib.contextmanager
def injecting(node: Node, calls: str, effect: str, files: Iterable[Path] = ()) -> Iterator[None]:
    """Applies an effect such as `error=EIO` to system calls; with `files`, only to the calls on those."""
    paths = [word for file in files for word in ("-P", str(file))]
    command = ["strace", "-f", "-qq", "-o", os.devnull, *paths, "-e", f"trace={calls}", "-e", f"inject={calls}:{effect}", "-p", str(node.pid)]
    with subprocess.Popen(command) as tracer:
        try:
            yield
        finally:
            tracer.terminate()
