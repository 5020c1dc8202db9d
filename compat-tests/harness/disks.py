"""File systems of their own for nodes: one that can be filled, and one that can lose its power."""

import fcntl
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from harness.processes import run
from harness.waiting import wait_until

PAGE = 4096
ROOMY = 192 << 20


class Volume:
    """An ext4 file system in a sparse file, on a loop device. Detached whatever happens, if used as a context."""

    IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2

    def __init__(self, scratch, mib=512, label="volume"):
        self.image, self.path = Path(scratch) / f"{label}.img", Path(scratch) / label
        self.mib, self.loop = mib, None

    @staticmethod
    def missing():
        """What this machine lacks for it, or None."""
        if os.geteuid() != 0:
            return "root, for mounts on loop devices"
        for tool in ["mkfs.ext4", "losetup", "mount", "umount"]:
            if not shutil.which(tool):
                return tool
        try:
            with tempfile.TemporaryDirectory() as scratch, Volume(scratch, 16):
                return None
        except (OSError, subprocess.CalledProcessError) as error:
            return f"mounts on loop devices: {error}"

    def __enter__(self):
        self.path.mkdir()
        with open(self.image, "wb") as f:
            f.truncate(self.mib << 20)
        run("mkfs.ext4", "-q", "-F", "-m", "0", "-E", "lazy_itable_init=0,lazy_journal_init=0", self.image)
        self.loop = run("losetup", "--find", "--show", self.image).strip()
        try:
            self.mount()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        if os.path.ismount(self.path):
            subprocess.run(["umount", self.path], check=False, capture_output=True)
        if os.path.ismount(self.path):
            subprocess.run(["umount", "-l", self.path], check=False)
        if self.loop:
            subprocess.run(["losetup", "--detach", self.loop], check=False)
        self.image.unlink(missing_ok=True)

    def mount(self):
        run("mount", "-t", "ext4", self.loop, self.path)

    def unmount(self):
        # A process that was killed a moment ago may still hold files.
        wait_until("unmounted", lambda: subprocess.run(["umount", self.path], capture_output=True).returncode == 0)

    def power_off(self):
        """From here on nothing reaches the disk, not even the journal."""
        fd = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(fd, self.IOC_SHUTDOWN, self.NO_LOG_FLUSH.to_bytes(4, sys.byteorder))
        finally:
            os.close(fd)

    def lose_power(self, broker):
        """Freezes the broker first: a shutdown beside a running fdatasync lets it return success falsely."""
        broker.freeze()
        self.power_off()
        broker.kill()
        self.unmount()
        self.mount()

    def fill(self, leave=0):
        """Takes what is left with one file, and returns the file."""
        ballast = self.path / "ballast"
        with open(ballast, "ab") as f:
            for size in [64 << 20, 8 << 20, 1 << 20, 64 << 10, 4096]:
                try:
                    while True:
                        os.posix_fallocate(f.fileno(), f.tell(), size)
                        f.seek(0, os.SEEK_END)
                except OSError:
                    f.seek(0, os.SEEK_END)
        if leave:
            os.truncate(ballast, ballast.stat().st_size - leave)
        os.sync()
        return ballast


class SmallDisk:
    """A tmpfs whose size changes while it is in use."""

    def __init__(self, path, size=ROOMY):
        self.path, self.size = Path(path), size

    @staticmethod
    def can_mount() -> bool:
        """Returns whether this process may mount one."""
        with tempfile.TemporaryDirectory() as folder:
            is_mounted = subprocess.run(["mount", "-t", "tmpfs", "tmpfs", folder], capture_output=True, check=False).returncode == 0
            return is_mounted and subprocess.run(["umount", folder], check=True).returncode == 0

    def __enter__(self):
        self.path.mkdir()
        done = subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={self.size}", "tmpfs", self.path], capture_output=True, text=True)
        if done.returncode:
            pytest.skip(f"mounting a small file system needs root: {done.stderr.strip()}")
        return self

    def __exit__(self, *_):
        subprocess.run(["umount", "-l", self.path], check=False)

    def used(self):
        stat = os.statvfs(self.path)
        return (stat.f_blocks - stat.f_bfree) * stat.f_frsize

    def resize(self, size):
        return subprocess.run(["mount", "-o", f"remount,size={size}", self.path], capture_output=True).returncode == 0

    def leave(self, pages):
        """Leaves so many pages free. The kernel refuses a size below what is in use, which may have grown meanwhile."""
        while not self.resize(self.used() + pages * PAGE):
            pass


def unmount_below(folder: Path) -> None:
    """Unmounts all file systems in a folder, and frees their loop devices."""
    mounted = [Path(line.split()[1]) for line in Path("/proc/self/mounts").read_text().splitlines()]
    for path in reversed(mounted):
        if path.is_relative_to(folder):
            subprocess.run(["umount", "--lazy", "--detach-loop", path], check=False)
