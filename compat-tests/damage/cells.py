"""The cells of the table: which bytes of which file are damaged, and how."""

from __future__ import annotations

import os
import stat
import struct
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

SEGMENT_HEADER, BATCH_HEADER, SECTOR = 64, 61, 512
EPOCH = slice(12, 16)


def overwrite(path: Path, at: int, data: bytes) -> None:
    """Changes bytes of a file in place."""
    with path.open("r+b") as file:
        file.seek(at)
        file.write(data)


def flip(path: Path, at: int, bit: int = 1) -> None:
    """Flips a bit."""
    overwrite(path, at, bytes([path.read_bytes()[at] ^ bit]))


def middle(path: Path) -> int:
    """Returns the middle of a file, without the zeros that are written ahead of its end."""
    return len(path.read_bytes().rstrip(b"\0")) // 2


def zero_sector(path: Path) -> None:
    """Zeroes the sector in the middle of a file."""
    at = middle(path) // SECTOR * SECTOR
    overwrite(path, at, bytes(min(SECTOR, path.stat().st_size - at)))


DAMAGES: dict[str, Callable[[Path], None]] = {
    "bit": lambda path: flip(path, middle(path)),
    "sector": zero_sector,
    "shortened": lambda path: os.truncate(path, middle(path)),
    "missing": Path.unlink,
    # See harness/unreadable.c.
    "unreadable": lambda path: path.chmod(path.stat().st_mode | stat.S_ISVTX),
}


def is_readable(path: Path) -> bool:
    """Returns whether a node can read the file."""
    return not path.stat().st_mode & stat.S_ISVTX


def segments(folder: Path) -> list[Path]:
    """Returns the segments of a replica, in order."""
    return sorted(folder.glob("segments/*.log"))


def batches(segment: Path) -> Iterator[tuple[int, bytes]]:
    """Yields the position and the bytes of each batch."""
    data, at = segment.read_bytes(), SEGMENT_HEADER
    while at + BATCH_HEADER <= len(data) and (length := struct.unpack_from(">i", data, at + 8)[0]) > 0:
        yield at, data[at : at + 12 + length]
        at += 12 + length


@dataclass(frozen=True)
class Cell:
    """One damage. `apply` gets the folder of a replica, or that of the node."""

    name: str
    apply: Callable[[Path], None]

    def apply_if_there(self, folder: Path) -> bool:
        """Returns whether the file exists, and was damaged."""
        try:
            self.apply(folder)
        except FileNotFoundError:
            return False
        return True


# The patterns of all files that have cells.
COVERED: set[str] = set()


def of_files(files: dict[str, tuple[str, int | None]]) -> list[Cell]:
    """Returns each damage of each file. A file is given by a pattern and its place among the matches; `None` stands for all of them."""

    def cell(name: str, pattern: str, place: int | None, kind: str) -> Cell:
        def apply(folder: Path) -> None:
            found = sorted(path for path in folder.glob(pattern) if path.is_file() and path.stat().st_size)
            if not found:
                raise FileNotFoundError(f"{folder} has no {pattern}")
            for path in found if place is None else [found[place]]:
                DAMAGES[kind](path)

        return Cell(f"{name}.{kind}", apply)

    COVERED.update(pattern for pattern, _ in files.values())
    return [cell(name, pattern, place, kind) for name, (pattern, place) in files.items() for kind in DAMAGES]


# The position and the bit. Kafka's checksum begins at the attributes.
FIELDS = {
    "offset": (7, 1),
    "offset-high": (7, 16),
    "length": (11, 1),
    "epoch": (15, 1),
    "epoch-2": (15, 2),
    "epoch-middle": (13, 1),
    "epoch-high": (12, 0x40),
    "magic": (16, 1),
    "checksum": (20, 1),
    "attributes": (22, 32),
    "last-offset": (26, 1),
    "base-time": (34, 1),
    "max-time": (42, 1),
    "producer": (50, 1),
    "producer-epoch": (52, 1),
    "sequence": (56, 1),
    "count": (60, 1),
    "body": (63, 1),
}
# The fields of a HOLD, behind the header of its batch.
FRAME_FIELDS = {
    "kind": (61, 2),
    "version": (62, 2),
    "flags": (64, 1),
    "following-bytes": (68, 1),
    "following-frames": (70, 1),
    "answer-offset": (80, 1),
    "id-base": (88, 1),
    "blocks": (92, 1),
}
# The segment and the batch in it, as content.py writes them. The last two lie above the checkpoint, unless the node has stopped cleanly.
BATCHES = {"old": (0, 2), "hold-by-id": (0, -2), "hold": (0, -1), "cancel": (-1, 1), "marker": (-1, 3), "new": (-1, -4), "last": (-1, -1)}


def of_field(batch: str, field: str) -> Cell:
    """Returns the cell with a flipped bit in a field of a batch."""

    def apply(folder: Path) -> None:
        (segment, number), (at, bit) = BATCHES[batch], (FIELDS | FRAME_FIELDS)[field]
        path = segments(folder)[segment]
        flip(path, list(batches(path))[number][0] + at, bit)

    return Cell(f"{batch}.{field}", apply)


def zero_new_sector(folder: Path) -> None:
    """Zeroes a sector above the checkpoint, with batches behind it. It lies lower if a power loss has left the latest batches only in the journal."""
    path = segments(folder)[-1]
    overwrite(path, list(batches(path))[-8:][0][0] // SECTOR * SECTOR, bytes(SECTOR))


def lower_epoch(folder: Path) -> None:
    """Gives the first batch of the last leader epoch the epoch before. One bit can do that."""
    path = segments(folder)[-1]
    starts = [(at, before[EPOCH]) for (_, before), (at, batch) in pairwise(batches(path)) if before[EPOCH] != batch[EPOCH]]
    if not starts:
        raise FileNotFoundError(f"{path} has one leader epoch")
    at, earlier = starts[-1]
    overwrite(path, at + EPOCH.start, earlier)


# A node needs no other replica to do without one of these files.
OF_SMALL_FILES = of_files(
    {
        "compacted-state": ("meta/compaction.json", 0),
        "log-start": ("meta/log_start.json", 0),
        "log-start-copy": ("meta/log_start.copy", 0),
        "checkpoint": ("meta/checkpoint.json", 0),
        "producers": ("meta/producers.snapshot", 0),
        "epochs": ("meta/epochs.json", 0),
        "owner": ("meta/partition.json", 0),
        "index": ("index/*.index", 0),
        "frames": ("index/*.frames", 0),
        "counts": ("index/*.counts", 0),
        "append-times": ("index/append-times", 0),
        "append-times-copy": ("index/append-times.copy", 0),
        "manifest": ("index/manifest.json", 0),
        "timers": ("timers/*", None),
    }
)

OF_PARTITION = [
    *OF_SMALL_FILES,
    *(of_field(batch, field) for batch in BATCHES for field in FIELDS),
    *(of_field("hold", field) for field in FRAME_FIELDS),
    Cell("first-of-epoch.earlier", lower_epoch),
    Cell("new.sector", zero_new_sector),
    Cell("segment-header.bit", lambda folder: flip(segments(folder)[0], 20)),
    *of_files(
        {
            "closed-segment": ("segments/*.log", 0),
            "active-segment": ("segments/*.log", -1),
            "compacted-segment": ("segments/*.log", 0),
        }
    ),
]


def side_by_side(*groups: dict[str, tuple[str, int | None]]) -> list[list[Cell]]:
    """Returns the cells of each run: one of each group. The repair of one group must not touch the files of another."""
    return [list(cells) for cells in zip(*map(of_files, groups), strict=True)]


OF_INDEXES = side_by_side(
    {
        "keys-log": ("index/keys/*.log", None),
        "keys-table": ("index/keys/*.sst", None),
        "keys-manifest": ("index/keys/MANIFEST-*", None),
        "keys-current": ("index/keys/CURRENT", 0),
        "keys-count": ("schedule-keys.initialised", 0),
        "keys-marker": ("index/kv.initialised", 0),
    },
    {
        "ids-log": ("index/message-ids/*.log", None),
        "ids-table": ("index/message-ids/*.sst", None),
        "ids-manifest": ("index/message-ids/MANIFEST-*", None),
        "ids-current": ("index/message-ids/CURRENT", 0),
        "ids-filter": ("index/message-ids.filter", 0),
        "ids-count": ("index/message-ids/runs", 0),
    },
)

OF_NODE = [
    *OF_INDEXES,
    *side_by_side(
        {"offsets-topic": ("partitions/__consumer_offsets-*/segments/*.log", None)},
        {"transactions-topic": ("partitions/__transaction_state-*/segments/*.log", None)},
        {"shares-topic": ("partitions/__share_group_state-*/segments/*.log", None)},
    ),
    *side_by_side({"journal": ("journal/*.journal", None)}, {"topics": ("topics/*", None)}),
]

# With these, the node may refuse to start instead.
OF_METADATA = of_files(
    {
        "node": ("node.json", 0),
        "cluster": ("cluster.json", 0),
        "vote": ("raft/hard_state.json", 0),
        "metadata-log": ("kv/*.log", None),
        "metadata-table": ("kv/*.sst", None),
        "metadata-manifest": ("kv/MANIFEST-*", None),
    }
)

# Files without content, earlier and unfinished versions, deleted segments, notes of earlier damage, and those that RocksDB has besides its logs, tables and manifest.
WITHOUT_CELLS = [
    *("lock", "*.new", "*.spare", "*-before", "*.deleted", "*.initialised", "*.lost", "*.suspicious", "unreplayed.bytes"),
    *("CURRENT", "IDENTITY", "LOCK", "LOG", "LOG.old.*", "OPTIONS-*"),
]


def named(*names: str) -> list[Cell]:
    """Returns the cells with these names."""
    cells = {cell.name: cell for group in (OF_PARTITION, *OF_NODE) for cell in group}
    return [cells[name] for name in names]


def without_row(folder: Path) -> list[str]:
    """Returns the files of a node that the table does not know."""
    files = (path for path in folder.rglob("*") if path.is_file())
    return sorted(str(path.relative_to(folder)) for path in files if not any(path.match(pattern) for pattern in [*COVERED, *WITHOUT_CELLS]))
