"""Reports properties of the machine that affect the results of benchmarks."""

import mmap
import os
import pathlib
import re
import threading
import time


def processor() -> str:
    """Returns the model of the processor."""
    model = re.search(r"^model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return model[1] if model else "unknown processor"


class Machine:
    """Counts the time that the host of a virtual machine gives its processors to others. Everything that waits for a processor is late by
    that time."""

    def __init__(self):
        self.before = self._ticks()

    def taken(self):
        """Returns the share of processor time that the host has given to others since the last call."""
        before, self.before = self.before, self._ticks()
        (stolen, total) = (now - then for now, then in zip(self.before, before))
        return stolen / total if total else 0

    @staticmethod
    def _ticks():
        # user, nice, system, idle, iowait, irq, softirq, steal: see proc_stat(5).
        ticks = [int(word) for word in pathlib.Path("/proc/stat").read_text().split("\n", 1)[0].split()[1:9]]
        return ticks[7], sum(ticks)


_MACHINE = Machine()


def say(text, file=None):
    """Prints a line with the time. If the host took at least one percent of the processor time since the last line, the line says so."""
    taken = _MACHINE.taken()
    note = f" [the host took {taken:.0%} of the cores]" if taken >= 0.01 else ""
    print(time.strftime("%H:%M:%S"), text + note, file=file, flush=True)


class WarmMemory:
    """Keeps the free memory of the machine allocated, and releases it in pieces as others need it. So a broker gets pages that were in use
    a moment ago, as on a machine that has been running for days.

    The host of a virtual machine takes back memory that is free for two seconds. The first write to such a page costs up to a CPU second
    per GB, which counts for the writing process. This is as much as all other work of a broker, and happens only in some runs.
    """

    PIECE = 32 << 20
    # This is enough for the memory that others allocate between two checks.
    LEFT_FREE = 384 << 20
    # Before a run, more memory is allocated and released at once, because the memory that was free until then may be
    # slow. With less free memory than this, the kernel would shrink the page cache.
    LEFT_FREE_BEFORE = 224 << 20
    LOOKS_EVERY = 0.05
    TAKEN_BACK_AFTER = 10
    # These constants are in linux/mman.h, but not in the module mmap.
    MAP_NORESERVE, MADV_POPULATE_WRITE = 0x4000, 23

    def __init__(self):
        self.pieces = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // self.PIECE
        self.memory = mmap.mmap(-1, self.pieces * self.PIECE, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | self.MAP_NORESERVE)
        # Huge pages are released as a whole. Single pages of 4 KB could not become huge pages of other processes.
        self.memory.madvise(mmap.MADV_HUGEPAGE)
        self.held = 0
        self.lock = threading.Lock()
        threading.Thread(target=self._give_back, daemon=True).start()

    def take(self):
        """Allocates the memory that the previous run has left free."""
        with self.lock:
            while self.held < self.pieces and self._free() > self.LEFT_FREE_BEFORE + self.PIECE:
                try:
                    self.memory.madvise(self.MADV_POPULATE_WRITE, self.held * self.PIECE, self.PIECE)
                except OSError:
                    return  # Linux before 5.14.
                self.held += 1

    def release(self) -> None:
        """Frees all memory, and waits until the host may have taken it back."""
        with self.lock:
            self.memory.madvise(mmap.MADV_DONTNEED)
            self.held = 0
        time.sleep(self.TAKEN_BACK_AFTER)

    def _give_back(self):
        while True:
            time.sleep(self.LOOKS_EVERY)
            with self.lock:
                while self.held and self._free() < self.LEFT_FREE:
                    self.held -= 1
                    self.memory.madvise(mmap.MADV_DONTNEED, self.held * self.PIECE, self.PIECE)

    @staticmethod
    def _free():
        """Returns the free memory of the largest zone. The kernel uses other zones only if this one has no free memory left."""
        zones = re.findall(r"pages free +(\d+).*?managed +(\d+)", pathlib.Path("/proc/zoneinfo").read_text(), re.DOTALL)
        free, _ = max(zones, key=lambda zone: int(zone[1]))
        return int(free) * os.sysconf("SC_PAGE_SIZE")


def rss_mb(pid):
    lines = pathlib.Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmRSS")) / 1e3
