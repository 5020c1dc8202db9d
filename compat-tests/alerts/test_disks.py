"""Full, slow and damaged disks of a single node."""

import itertools
import os
import shutil
from pathlib import Path

import pytest

from damage.removed_ids import TOPIC
from damage.test_lost_ids import FREE, removed_ids
from harness import probes
from harness.clients import producer
from harness.cluster import SYNCS
from harness.disks import SmallDisk
from harness.injection import injecting
from harness.node import Node
from harness.waiting import WAIT_S, wait_until

from .prometheus import Prometheus
from .steps import DISK_BYTES, VICTIM, Background, ctl, damage, restart, send

pytestmark = pytest.mark.long(target="test-alerts")
PRODUCE_BY_GRPC = ("rpc", "TopicService/ProduceRecord", '{"topic":"t"}')


@pytest.mark.node(["log.cleaner.backoff.ms=500"])
def test_a_full_disk(prometheus: Prometheus, watched: Node, small_disk: SmallDisk) -> None:
    compacted = "topic create compacted -c cleanup.policy=compact -c segment.bytes=1048576 -c min.compaction.lag.ms=10000"
    ctl(watched, "topic create t", "topic create held", "topic create source", "topic create copy", compacted)
    sender = producer(watched.kafka)
    send(sender, "source", 1000)
    ctl(watched, "replay start source --into copy --records-per-second 2")
    with Background() as load:
        load.repeat(lambda: probes.is_acked(watched, "t", 0, "v", probes.ALL))
        with prometheus.fault("the disk is full", "DiskNearlyFull", "DiskLow", "RequestErrors", "HeldRecordsOverdue", "ReplayJobStalls", "CompactionFails"):
            send(sender, "compacted", 300, "v" * 10_000)
            send(sender, "held", 5, "v" * 500_000, deliver_after="10s")
            small_disk.leave(0)
        with prometheus.advice("free space", *prometheus.rows):
            small_disk.resize(DISK_BYTES)


def test_a_disk_that_fills_up(prometheus: Prometheus, small_disk: SmallDisk, scratch: Path) -> None:
    with Node(small_disk.path / "data", scratch / "node.log") as node, (small_disk.path / "ballast").open("ab") as ballast, Background() as writer:
        prometheus.watch(node)
        with prometheus.fault("another program writes 2 MB/s to a disk of 200 MB", "DiskFillsUp"):
            writer.repeat(lambda: ballast.write(bytes(1_000_000)))
        with prometheus.advice("stop the writer, free space", "DiskFillsUp"):
            writer.close()
            ballast.truncate(0)


def test_a_slow_disk(prometheus: Prometheus, watched: Node) -> None:
    ctl(watched, "topic create t")
    sender = producer(watched.kafka)
    with Background() as load, Background() as fault:
        load.repeat(lambda: send(sender, "t", deliver_after="1s"))
        load.repeat(lambda: ctl(watched, " ".join(PRODUCE_BY_GRPC)))
        with prometheus.fault("each sync takes 1.2 s", "SyncSlow", "ProduceSlow", "HeldRecordsLate", "AdminSlow"):
            fault.enter_context(injecting(watched, SYNCS, "delay_exit=1200ms"))
        with prometheus.advice("a fast disk", *prometheus.rows):
            fault.close()


def test_a_failed_sync(prometheus: Prometheus, watched: Node) -> None:
    ctl(watched, "topic create t", " ".join(PRODUCE_BY_GRPC))
    with Background() as load:
        load.repeat(lambda: watched.ctl(*PRODUCE_BY_GRPC))
        with Background() as fault, prometheus.fault("the syncs of a log fail", "PartitionOffline", "AdminErrors"):
            fault.enter_context(injecting(watched, SYNCS, "error=EIO"))
        with prometheus.advice("restart the node", *prometheus.rows):
            restart(watched)


def test_a_hanging_metadata_log(prometheus: Prometheus, watched: Node) -> None:
    names = itertools.count()
    with Background() as load, Background() as fault:
        load.repeat(lambda: watched.ctl("topic", "create", f"t{next(names)}"), 2)
        with prometheus.fault("a sync of the metadata log hangs", "RaftApplyLags"):
            fault.enter_context(injecting(watched, SYNCS, f"delay_enter={WAIT_S}s"))
        with prometheus.advice("a fast disk", "RaftApplyLags"):
            fault.close()


def test_a_failed_write_of_the_metadata(prometheus: Prometheus, watched: Node) -> None:
    with Background() as fault, prometheus.fault("the disk is full at a sync of the metadata log", "RaftNoLeader", "RaftApplyLags"):
        fault.enter_context(injecting(watched, SYNCS, "error=ENOSPC"))
        names = itertools.count()
        wait_until("a change fails", lambda: watched.ctl("topic", "create", f"t{next(names)}").returncode, WAIT_S, 0.5)
    with prometheus.advice("free space, restart the node", *prometheus.rows):
        restart(watched)


@pytest.mark.node(["log.scrub.interval.ms=1000"])
def test_damaged_records(prometheus: Prometheus, watched: Node) -> None:
    ctl(watched, "topic create t", "topic create held", f"produce t -v {VICTIM}", "produce t -v intact")
    with prometheus.fault("a bit of a record flips", "LogDamaged"):
        damage(watched, "t")
    with prometheus.advice("`topic trim`", "LogDamaged"):
        ctl(watched, "topic trim t -p 0 --before 2")
    with prometheus.fault("a bit of a held record flips", "HeldRecordsCannotFire", "HeldRecordsOverdue"):
        ctl(watched, f"produce held -v {VICTIM} --deliver-after 10s")
        damage(watched, "held")
    with prometheus.advice("`schedule cancel`", "HeldRecordsOverdue"):
        ctl(watched, "schedule cancel -t held 0")


def test_a_lost_index(prometheus: Prometheus, watched: Node) -> None:
    removed_ids(watched)
    with prometheus.fault("the index is lost after records with ids were removed", "MessageIdsLost"):
        watched.kill()
        shutil.rmtree(watched.data / "1/index")
        watched.start()
    with prometheus.advice(f"`{FREE}`", "MessageIdsLost"):
        ctl(watched, f"topic alter {TOPIC} -c {FREE}")


@pytest.mark.node(["dedup.index.interval.ms=500"])
def test_an_index_that_accepts_no_writes(prometheus: Prometheus, watched: Node) -> None:
    ctl(watched, "topic create t")
    sender, rounds = producer(watched.kafka), itertools.count()
    with Background() as load, Background() as fault:
        load.repeat(lambda: send(sender, "t", 100, message_id=f"{next(rounds)}-{{}}"))
        prometheus.wait_for("chronos_dedup_window_entries > 1000")
        with prometheus.fault("the index cannot add files: no space left", "MessageIdsStayInMemory"):
            fault.enter_context(injecting(watched, "?link,linkat", "error=ENOSPC"))
        with prometheus.advice("free space", "MessageIdsStayInMemory"):
            fault.close()


def test_a_slow_index(prometheus: Prometheus, watched: Node) -> None:
    ctl(watched, "topic create t")
    sender, ids = producer(watched.kafka), itertools.count()
    send(sender, "t", 50_000, message_id="{}")
    # The start empties the cache of the index.
    restart(watched)
    index = watched.data / "1/index"
    tables = list(index.glob("message-ids/*.sst"))
    with Background() as load, Background() as fault:
        load.repeat(lambda: send(sender, "t", message_id=str(next(ids))))
        with prometheus.fault("each read of the index takes 0.3 s", "IndexNotMerged"):
            fault.enter_context(injecting(watched, "pread64", "delay_exit=300ms", tables))
        with prometheus.advice("a fast disk", "IndexNotMerged"):
            fault.close()
    with prometheus.fault("reads of the saved filter take 30 s after a start", "MessageIdFilterMissing"):
        saved = index / "message-ids.filter"
        watched.wrapper = ["strace", "-D", "-f", "-qq", "-o", os.devnull, "-P", str(saved), "-e", "inject=read,pread64:delay_exit=30s:when=1"]
        restart(watched)
    with prometheus.advice("wait for the filter", "MessageIdFilterMissing"):
        pass
