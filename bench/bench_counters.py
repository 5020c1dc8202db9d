"""Counts what a node does, independently of the load on the machine: reads, system calls, allocations, tasks and bytes on disk."""

from __future__ import annotations

import ctypes
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench_brokers import Chronos, Failed

PERF, PERF_COUNTS = ["perf", "stat", "-x", ","], r"^(\d+),"


@dataclass(frozen=True)
class Reads:
    """The read calls of a process and their bytes, from the page cache or the disk. Receiving from a socket does not count."""

    calls: int
    size: int

    @staticmethod
    def of(pid: int) -> Reads:
        """Returns the reads since the start of a process."""
        fields = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
        return Reads(int(fields["syscr"]), int(fields["rchar"]))

    def __sub__(self, earlier: Reads) -> Reads:
        return Reads(self.calls - earlier.calls, self.size - earlier.size)


def check_count(what: str, found: int, wanted: int) -> None:
    """Fails a measure whose work was not done."""
    if found != wanted:
        raise Failed(f"expected {wanted:,} {what}, and got {found:,}")


def metric(node: Chronos, name: str) -> int:
    """Returns the sum of a metric over its labels. The node reads files to answer, so do not call this while reads are counted."""
    with urllib.request.urlopen(f"http://{node.listener_address('http')}/metrics", timeout=60) as response:
        values = re.findall(rf"^{name}(?:{{.*}})? (\S+)$", response.read().decode(), re.MULTILINE)
    return round(sum(map(float, values)))


def exact_cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process. /proc/PID/stat rounds it to 10 ms, which is too coarse for a short measure."""
    clock = ctypes.c_int()
    if ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise Failed(f"process {pid} has ended")
    return time.clock_gettime(clock.value)


def peak_rss_bytes(pid: int) -> int:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) * 1024


def wait_until_idle(node: Chronos, timeout: float = 60) -> None:
    """Waits until a node hardly computes or reads, or for `timeout` seconds. It sends no request to the node."""
    deadline = time.monotonic() + timeout
    while time.monotonic() < deadline:
        cpu, reads = node.cpu_seconds(), Reads.of(node.pid)
        time.sleep(0.4)
        if node.cpu_seconds() - cpu < 0.025 and (Reads.of(node.pid) - reads).calls < 50:
            return


def files_in(folder: Path) -> list[Path]:
    return [path for path in folder.rglob("*") if path.is_file()]


def disk_bytes(folder: Path) -> int:
    """Returns the size of the files in a folder, without holes and without space that is reserved behind their ends."""
    total = 0
    for path in files_in(folder):
        try:
            status = path.stat()
        except FileNotFoundError:
            continue
        total += min(status.st_size, status.st_blocks * 512)
    return total


def evict(folder: Path) -> None:
    """Removes the files in a folder from the page cache. The files of other processes stay cached."""
    for path in files_in(folder):
        try:
            with path.open("rb") as file:
                # The kernel keeps dirty pages.
                os.fsync(file.fileno())
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        except FileNotFoundError:
            continue


def count_with(command: list[str], counts: str, pids: Sequence[int], work: Callable[[], object]) -> int | None:
    """Attaches a tool to processes during `work`. Returns the sum of the numbers that `counts` finds in its output; None if it cannot count."""
    if shutil.which(command[0]) is None:
        return None
    attach = ["-p", ",".join(map(str, pids))]
    with tempfile.NamedTemporaryFile("r") as output, subprocess.Popen([*command, "-o", output.name, *attach], stderr=subprocess.DEVNULL) as tool:
        try:
            # The tool needs time to attach. It ends if it lacks the permission.
            time.sleep(1)
            if tool.poll() is not None:
                return None
            work()
        finally:
            tool.send_signal(signal.SIGINT)
        tool.wait()
        found = re.findall(counts, Path(output.name).read_text(), re.MULTILINE)
    return sum(map(int, found)) if found else None


def system_calls(pids: Sequence[int], work: Callable[[], object]) -> int | None:
    """Returns the system calls of all threads of processes during `work`, or None if neither perf nor strace can count them.

    perf comes first, because strace slows the threads, which changes how often they sleep.
    """
    by_perf = count_with([*PERF, "-e", "raw_syscalls:sys_enter"], PERF_COUNTS, pids, work)
    return by_perf or count_with(["strace", "-q", "-c", "-f", "-U", "calls,name"], r"^ *(\d+) total", pids, work)


def addresses(pid: int, names: str) -> list[int]:
    """Returns the addresses in a process of its program's symbols that match a pattern."""
    program = os.readlink(f"/proc/{pid}/exe")
    maps = Path(f"/proc/{pid}/maps").read_text().splitlines()
    start = next(int(line.split("-")[0], 16) for line in maps if line.endswith(program))
    symbols = subprocess.run(["nm", "--demangle", program], capture_output=True, text=True, check=False).stdout
    return [start + int(found, 16) for found in re.findall(rf"^([0-9a-f]+) \w (?:{names})$", symbols, re.MULTILINE)]


def hits(names: str, access: str, pids: Sequence[int], work: Callable[[], object]) -> int | None:
    """Counts the accesses to symbols with the breakpoints of the processor, which has four. Repeats `work` for each process, because their
    addresses differ. Returns None if a program lacks the symbols, or if perf cannot count."""
    total = 0
    for pid in pids:
        events = [f"--event=mem:{address:#x}:{access}" for address in addresses(pid, names)]
        if not events or (count := count_with([*PERF, *events], PERF_COUNTS, [pid], work)) is None:
            return None
        total += count
    return total


def allocations(pids: Sequence[int], work: Callable[[], object]) -> int | None:
    """Returns how often nodes call their allocator during `work`."""
    return hits("mi_malloc|mi_zalloc|mi_realloc|mi_malloc_aligned", "x", pids, work)


def spawned_tasks(pids: Sequence[int], work: Callable[[], object]) -> int | None:
    """Returns how many ids of tasks tokio draws in nodes during `work`."""
    return hits(r"\S*tokio::runtime::task::id::Id\S*::next::NEXT_ID\S*", "w", pids, work)
