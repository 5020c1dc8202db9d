"""Runs the cells of cells.py on a single node. It has no second copy: it builds derived files again, and names any other damage."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from harness.cluster import library
from harness.node import Node
from harness.probes import health
from harness.waiting import wait_until
from share_groups import stored_queue

from .cells import OF_INDEXES, OF_PARTITION, OF_SMALL_FILES, Cell, named
from .content import COMPACTED, PADDING, SETTINGS, WAIT_S, Content


def run(scratch: Path, of_partitions: list[Cell], of_node: list[Cell]) -> None:
    """Damages a node after a clean stop, so that no damage lies above a checkpoint."""
    preload = ["env", f"LD_PRELOAD={library(scratch, 'unreadable')}"]
    with Node(scratch / "data", scratch / "node.log", [*SETTINGS, "log.scrub.interval.ms=1000"], preload) as node:
        content = Content(SimpleNamespace(bootstrap=node.kafka, nodes=[node], leader=lambda *_: node), ["intact", *(cell.name for cell in of_partitions)])
        content.write_old([node.number])
        assert node.stop(WAIT_S) == 0
        node.start()
        content.write_new()
        assert node.stop(WAIT_S) == 0
        for cell in of_partitions:
            cell.apply(node.partition_dir(cell.name))
        for cell in of_node:
            cell.apply_if_there(node.data / "1")
        node.start()
        wait_until("a scrub has ended", lambda: node.metric("chronos_log_scrubs_total") >= 1, WAIT_S, 0.2)
        reported = {problem["subject"].removesuffix("-0") for problem in health(node)[1]}
        assert not reported & {"intact", *(cell.name for cell in OF_SMALL_FILES)}
        for cell in [cell for cell in of_partitions if cell.name in reported and "-segment." not in cell.name and cell.name != "new.sector"]:
            dumped = node.ctl("wal", "dump", "--records", str(node.partition_dir(cell.name))).stdout
            assert len([value for value in [*content.visible, *content.held] if value + PADDING not in dumped]) <= 1, f"{cell.name}: intact records cannot be saved"
        for cell in [cell for cell in of_partitions if cell.name.endswith(("-segment.missing", "active-segment.shortened")) and not cell.name.startswith(COMPACTED)]:
            assert node.ctl("wal", "dump", str(node.partition_dir(cell.name))).returncode == 1, f"{cell.name}: the dump seems complete"
        content.topics = [topic for topic in content.topics if topic not in reported]
        content.write_after_damage()
        assert not content.wrong(node)
        content.deliver_held(node)
        assert not content.wrong(node)
        stored_queue.finish(node)


@pytest.mark.slow
def test_a_sample_of_damage_is_named_or_has_no_effect(scratch: Path) -> None:
    run(scratch, named("old.length", "hold.offset-high", "segment-header.bit", "active-segment.shortened", "active-segment.missing", "closed-segment.missing", "log-start.bit", "log-start.missing", "timers.unreadable"), named("keys-log.sector"))


@pytest.mark.long(target="test-damage")
def test_damage_of_a_partition_is_named_or_has_no_effect(scratch: Path) -> None:
    # A single node has one leader epoch.
    run(scratch, [cell for cell in OF_PARTITION if not cell.name.startswith(("epochs.", "first-of-epoch."))], [])


@pytest.mark.long(target="test-damage")
@pytest.mark.parametrize("cells", OF_INDEXES, ids=lambda cells: "+".join(cell.name for cell in cells))
def test_damaged_indexes_are_built_again(scratch: Path, cells: list[Cell]) -> None:
    run(scratch, [], cells)
