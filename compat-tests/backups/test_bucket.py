"""Backups to an S3 server that fails."""

from __future__ import annotations

import contextlib
import itertools
import os
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from backups.s3 import S3, Request, writes
from backups.steps import back_up, ctl, new_node, offline, restored, values
from backups.test_restores import CLEANING, is_stored
from harness.clients import create_topic
from harness.cluster import Cluster
from harness.node import Node
from harness.probes import health
from harness.waiting import WAIT_S, wait_until
from held_records.test_copies import AFTER, LATER, held, send

# Only the first round runs without a request.
RARELY = "backup.interval.ms=3600000"
FORBIDDEN = "403 Forbidden"


@pytest.fixture
def s3() -> Iterator[S3]:
    with contextlib.closing(S3()) as server:
        yield server


def hang_at(s3: S3, is_hit) -> tuple[threading.Event, threading.Event]:
    """Stops the first such request. Returns the events of its arrival and of its release."""
    arrived, released = threading.Event(), threading.Event()

    def before(request: Request) -> None:
        if is_hit(request) and not arrived.is_set():
            arrived.set()
            released.wait(5 * WAIT_S)

    s3.before = before
    return arrived, released


def test_a_bucket_that_cannot_be_used_is_named_and_stops_nothing(s3: S3, scratch: Path) -> None:
    s3.before = lambda _: FORBIDDEN
    with new_node(scratch, [*s3.settings, RARELY]) as node:
        send(node, "t", {"kept": {}})
        assert "403" in node.ctl("backup", "now").stderr and node.ctl("backup", "status").returncode == 1
        assert "BACKUP_LATE" in [problem["reason"] for problem in health(node)[1]] and node.metric("chronos_backup_age_seconds") > 0
        s3.before = lambda request: request.pop("HTTP_IF_NONE_MATCH", None) and None
        assert "ignores conditional writes" in node.ctl("backup", "now").stderr
        s3.before = lambda request: "507 Insufficient Storage" if writes(request, "packs") else None
        assert "cannot write" in node.ctl("backup", "now").stderr
        offline(new_node(scratch, s3.settings), "restore", fails="no complete point")
        # The response to the next point is lost.
        lost = iter(["500 Lost"])
        s3.before, s3.after = lambda _: None, lambda request: next(lost, None) if writes(request, "points") else None
        assert not ctl(node, "backup", "now")[0]["late"] and "sesame" not in node.log()
        s3.before = lambda request: FORBIDDEN if request["REQUEST_METHOD"] == "GET" and not request["QUERY_STRING"] else None
        assert "cannot read" in node.ctl("backup", "now").stderr
        s3.before = lambda _: None
        assert len(back_up(node)["generations"]) == 1
    offline(new_node(scratch, s3.settings), "restore", "s3://missing", fails="NoSuchBucket")
    with restored(scratch, s3.settings) as node:
        assert values(node, "t") == ["kept"]


@pytest.mark.slow
def test_a_bucket_that_hangs_delays_no_delivery_and_keeps_no_file(s3: S3, scratch: Path) -> None:
    def removed_files(node: Node) -> list[str]:
        found = []
        for link in Path(f"/proc/{node.pid}/fd").iterdir():
            with contextlib.suppress(OSError):
                found.append(os.readlink(link))
        return [path for path in found if path.endswith("(deleted)") and "/segments/" in path]

    with new_node(scratch, [*s3.settings, "backup.interval.ms=200", "backup.max.bytes.per.second=100000"]) as node:
        arrived, released = hang_at(s3, lambda request: writes(request, "packs"))
        send(node, "old", {"v" * 200_000: {}})
        assert arrived.wait(WAIT_S)
        ctl(node, "topic", "delete", "old")
        wait_until("the upload keeps the removed file", lambda: removed_files(node), WAIT_S)
        send(node, "t", {"later": {AFTER: "100"}})
        wait_until("the delivery", lambda: values(node, "t"), WAIT_S)
        assert removed_files(node), "the upload has ended before the delivery"
        wait_until("the files are freed", lambda: not removed_files(node), 60 + WAIT_S, 0.5)
        released.set()
        back_up(node)


@pytest.mark.slow
def test_a_kill_after_each_write_to_the_bucket_leaves_a_backup(s3: S3, scratch: Path) -> None:
    with new_node(scratch, [*s3.settings, RARELY, "backup.retention.ms=0"]) as node:
        for step in itertools.count():
            send(node, "t", {f"{step} before": {}})
            back_up(node)
            send(node, "t", {f"{step} during": {}})
            count = itertools.count(-step)
            s3.after = lambda request, count=count: "500 Killed" if request["REQUEST_METHOD"] not in ("GET", "HEAD") and not next(count) and node.kill() else None
            if node.rows("backup", "now", "--full"):
                break
            wait_until("the node is gone", lambda: not node.process, WAIT_S)
            offline(node, "restore", "--dry-run")
            node.start()
        s3.after = lambda _: None
        assert step >= 4 and len(back_up(node)["generations"]) == 1
        expected = values(node, "t")
    node = new_node(scratch, s3.settings)
    arrived, released = hang_at(s3, lambda request: "/packs/" in request["PATH_INFO"])
    with subprocess.Popen([*node.command(), "restore"]) as first:
        assert arrived.wait(WAIT_S)
        offline(node, "restore", fails="in use")
        first.kill()
    released.set()
    offline(node, "start", fails="a restore has not finished")
    offline(node, "restore")
    with node:
        assert values(node, "t") == expected


def test_a_late_point_of_a_replaced_controller_changes_nothing(s3: S3, scratch: Path) -> None:
    with Cluster(scratch, [*s3.settings, "backup.interval.ms=500"]) as cluster:
        cluster.formed()
        send(cluster.nodes[0], "t", {"first": {}})
        back_up(cluster.nodes[0])
        arrived, released = hang_at(s3, lambda request: writes(request, "points"))
        assert arrived.wait(WAIT_S)
        old = cluster.controller()
        old.freeze()
        other = cluster.others(old)[0]
        send(other, "t", {"second": {}})
        back_up(other)
        released.set()
        old.thaw()
        wait_until("the old controller loses", lambda: any("another controller has written" in node.log() for node in cluster.nodes), WAIT_S)
    with restored(scratch, s3.settings) as node:
        assert values(node, "t") == ["first", "second"]


def test_retention_and_copy_forward_during_an_upload_change_no_point(s3: S3, scratch: Path) -> None:
    with new_node(scratch, [*s3.settings, *CLEANING, RARELY, "backup.max.bytes.per.second=1000000"]) as node, ThreadPoolExecutor() as pool:
        create_topic(node.kafka, "t", 1, {"segment.bytes": "1048576"})
        back_up(node)
        for number in "01234":
            send(node, "t", {f"held {number}": LATER, number * 600_000: {}})
        before = held(node, "t")
        arrived, released = hang_at(s3, lambda request: writes(request, "packs"))
        first = pool.submit(back_up, node)
        assert arrived.wait(WAIT_S)
        ctl(node, "topic", "alter", "t", "-c", "retention.bytes=500000")
        wait_until("segments are removed before their upload", lambda: not is_stored(node, "t", b"3" * 100), WAIT_S)
        released.set()
        points = {"01234": first.result()["point_ms"], "4": back_up(node)["point_ms"]}
    for numbers, point_ms in points.items():
        with restored(scratch, s3.settings, "--drill", "--at", point_ms) as node:
            assert ("".join(value[0] for value in values(node, "t")), held(node, "t")) == (numbers, before)
