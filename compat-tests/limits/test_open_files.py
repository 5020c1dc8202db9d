"""Reminders over 30 days have 77 timer files in each partition. They must leave the open files to logs and clients."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness.clients import producer, send_all
from harness.node import Node
from harness.waiting import WAIT_S

FILES, HOUR_MS = 1_024, 3_600_000
DELAYS_MS = [hours * HOUR_MS for hours in (*range(1, 48), *range(48, 721, 24))]


@pytest.mark.parametrize("partitions", [16, pytest.param(512, marks=pytest.mark.long(target="soak"))])
def test_timer_files_do_not_use_up_the_open_files(scratch: Path, partitions: int) -> None:
    with Node(scratch / "data", scratch / "node.log", wrapper=["prlimit", f"--nofile={FILES}"]) as node:
        assert not node.ctl("topic", "create", "t", "-p", str(partitions)).returncode
        client, errors = producer(node.kafka), set()
        for partition in range(partitions):
            for delay_ms in DELAYS_MS:
                client.produce("t", b"v", partition=partition, headers={"chronos-deliver-after": str(delay_ms)}, on_delivery=lambda error, _: errors.add(error))
        assert not client.flush(WAIT_S) and errors == {None}
        # A stop writes the timers of all partitions.
        assert node.stop(10 * WAIT_S) == 0
        assert len(list(node.data.glob("1/partitions/*/timers/*"))) > FILES
        node.start()
        assert len(node.rows("schedule", "list", "-t", "t", "-p", str(partitions - 1), "--limit", "100")) == len(DELAYS_MS)
        assert node.metric('chronos_schedule_pending_messages{topic="t"}') == partitions * len(DELAYS_MS)
        assert isinstance(send_all(node.kafka, "t", [b"v"], timeout_s=WAIT_S)[0], int)
        assert "Too many open files" not in node.log()
