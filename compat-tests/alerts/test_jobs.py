"""Faults of replay, forward and pull jobs, and of the backup."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.clients import producer
from harness.disks import SmallDisk
from harness.node import Node

from .prometheus import Prometheus
from .steps import SETTINGS, Background, ctl, restart, send

pytestmark = pytest.mark.long(target="test-alerts")


def test_the_other_cluster_is_down(prometheus: Prometheus, watched: Node, scratch: Path) -> None:
    config = scratch / "node.properties"
    config.write_text("forward.retention.ms=60000\n")
    watched.wrapper = ["sh", "-c", 'exec "$@" --config "$0"', str(config)]
    restart(watched)
    with Node(scratch / "other", scratch / "other.log", SETTINGS) as other:
        ctl(other, "topic create inbox", "topic create out")
        ctl(watched, "topic create out", f"forward start out --to {other.kafka} --all-records", f"pull start inbox --from {other.kafka}", "produce out -v v")
        prometheus.wait_for("chronos_forward_records_total > 0")
        with prometheus.fault("the other cluster is killed; `forward.retention.ms` is a minute", "ForwardWaits", "ForwardLosesRecords", "PullWaits"):
            other.kill()
            ctl(watched, "produce out -v v")
        with prometheus.advice("raise the setting, `config reload`", "ForwardLosesRecords"):
            config.write_text("forward.retention.ms=3600000\n")
            ctl(watched, "config reload")
        with prometheus.advice("start the other cluster", "ForwardWaits", "PullWaits"):
            other.start()
        with Background() as load, prometheus.fault("records arrive while the job is paused", "PullLags"):
            ctl(watched, "pull pause inbox")
            # The worker may pull another record before it sees the pause.
            load.repeat(lambda: ctl(other, "produce inbox -v v"), 3)
        with prometheus.advice("`pull resume`", "PullLags"):
            ctl(watched, "pull resume inbox")


@pytest.fixture
def other(watched: Node, scratch: Path) -> Iterator[Node]:
    """Returns a cluster from which the watched node pulls, and which refuses large records on the way back."""
    with Node(scratch / "other", scratch / "other.log", SETTINGS) as node:
        ctl(node, "topic create inbox -c chronos.schedule.enable=false", "topic create out -c max.message.bytes=500", "topic create dlq.out.back")
        ctl(watched, "topic create out", f"pull start inbox --from {node.kafka} --into out --back")
        yield node


def test_dead_letters_of_a_forward_job(prometheus: Prometheus, watched: Node, other: Node) -> None:
    with prometheus.fault("the other cluster refuses a large record", "JobDeadLetters"):
        ctl(other, f"produce inbox -v {'x' * 1000}")
    with prometheus.advice("raise its limit, `forward redrive`", "JobDeadLetters"):
        ctl(other, "topic alter out -c max.message.bytes=5000")
        ctl(watched, "forward redrive out.back")


def test_dead_letters_of_a_pull_job(prometheus: Prometheus, watched: Node, other: Node) -> None:
    with prometheus.fault("a record of the inbox has an invalid delay", "JobDeadLetters"):
        ctl(other, "produce inbox -v v -H chronos-deliver-after=soon")
    with prometheus.advice("`pull redrive --discard`", "JobDeadLetters"):
        ctl(watched, "pull redrive --discard")


def test_a_failed_replay_job(prometheus: Prometheus, watched: Node) -> None:
    ctl(watched, "topic create t", "topic create copy")
    send(producer(watched.kafka), "t", 1000)
    ctl(watched, "replay start t --into copy --job j --records-per-second 2")
    with prometheus.fault("the target of a job is deleted", "ReplayJobFailed"):
        ctl(watched, "topic delete copy")
    with prometheus.advice("`replay delete`", "ReplayJobFailed"):
        ctl(watched, "replay delete j")


def test_a_late_backup(prometheus: Prometheus, watched: Node, scratch: Path) -> None:
    with SmallDisk(scratch / "backups") as disk:
        restart(watched, f"backup.url=file://{disk.path}", "backup.interval.ms=1000")
        ctl(watched, "topic create t", "backup now")
        with prometheus.fault("the disk of the backup is full", "BackupLate"):
            disk.leave(0)
            send(producer(watched.kafka), "t", value=os.urandom(100_000).hex())
        with prometheus.advice("free space", "BackupLate"):
            disk.resize(disk.size)
