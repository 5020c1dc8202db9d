"""Runs the cells of cells.py on three nodes. `make test-damage` runs all of them, and the two tiers a sample.

One oracle holds for each cell: clients continue, all replicas have the same batches within a minute, and each leader shows each acked effect once.
"""

from __future__ import annotations

import functools
import json
import secrets
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from harness.clients import create_topic, producer, read_all, send_all
from harness.cluster import NODES, SYNCS, Cluster, library
from harness.disks import Volume
from harness.injection import injecting
from harness.needs import need_programs, need_volumes
from harness.node import DidNotStart, Node
from harness.waiting import wait_until
from share_groups import stored_queue
from share_groups.worker import ACCEPT, Worker

from .cells import DAMAGES, EPOCH, OF_METADATA, OF_NODE, OF_PARTITION, Cell, batches, flip, is_readable, named, overwrite, segments, without_row
from .content import COMPACTED, SETTINGS, WAIT_S, Content
from .removed_ids import QUICK_RETENTION, RemovedIds

MOMENTS = ["running", "stopped", "killed", "power"]
# The same crashes, when the journal cannot restore the latest records. In the last one node 2 has stopped before, so that the victim can be the
# first replica in sync that returns.
WITHOUT_JOURNAL = ["killed-unjournaled", "power-unjournaled", "power-of-two"]
# In "unseen", clients meet the damage before a scrub does.
FAILING_CALLS = {"unsyncable": SYNCS, "unwritable": "pwrite64,pwritev,pwritev2"}
WITH_SCRUBS = ["running", "unreadable", *FAILING_CALLS]
WHILE_RUNNING = [*WITH_SCRUBS, "unseen"]
# The victim is node 1. Two nodes elect a leader before the third one returns.
LATE = [3, 1]
INTERNAL_TOPICS = ["__consumer_offsets", "__transaction_state", "__share_group_state"]
READS = "pread64,preadv,preadv2,sendfile"
# Only a clean stop is sure to leave these files.
WRITTEN_AT_TIMES = ("timers", "append-times", "epochs", "first-of-epoch")
# The journal is used when several logs are written at once.
TOPICS_OF_NODE_CELLS = 8
RESTARTS = "the node restarts to build a damaged index again"
REBUILDS_KEYS = "the index of schedule keys is built again"

Run = Callable[[str, int, list[Cell], list[Cell]], None]


@contextmanager
def new_cluster(scratch: Path, moment: str, *settings: str) -> Iterator[Cluster]:
    """Runs three nodes, on disks that can lose their power if the moment needs that."""
    with ExitStack() as stack:
        disks = None
        if moment.startswith("power"):
            need_volumes()
            disks = {number: stack.enter_context(Volume(scratch, 2048, f"disk-{number}")) for number in NODES}
        scrub = ["log.scrub.interval.ms=1000"] if moment in WITH_SCRUBS else []
        journal = ["flush.journal.bytes=0"] if moment in WITHOUT_JOURNAL else []
        cluster = stack.enter_context(Cluster(scratch, [*scrub, *journal, *settings], disks=disks, base_settings=SETTINGS))
        cluster.formed()
        yield cluster


def end_all(cluster: Cluster, moment: str) -> None:
    """Ends all nodes as the moment says."""
    if moment == "stopped":
        for node in reversed(cluster.nodes):
            assert node.stop(WAIT_S) == 0
    elif moment not in WHILE_RUNNING:
        if moment == "power-of-two":
            assert cluster.node(2).stop(WAIT_S) == 0
        running = [node for node in cluster.nodes if node.running()]
        for node in running:
            node.freeze()
        for node in running:
            if moment.startswith("power"):
                cluster.disks[node.number].lose_power(node)
            node.kill()


def fail_reads(victim: Node, topics: list[str]) -> None:
    """Lets each read of the first or the last segment of the topics fail with EIO, until the node has replaced their logs."""
    files = [segments(victim.partition_dir(topic))[-(number % 2)] for number, topic in enumerate(topics)]
    with injecting(victim, READS, "error=EIO", files):
        wait_until("the logs are replaced", lambda: victim.metric("chronos_cluster_replica_repairs_total") >= len(topics), WAIT_S, 0.1)


def fail_writes(victim: Node, content: Content, calls: str) -> None:
    """Lets these calls on the topics and on the journal fail with EIO, while records are appended."""
    files = [segments(victim.partition_dir(topic))[-1] for topic in content.topics]
    with injecting(victim, calls, "error=EIO", [*files, *victim.data.glob("1/journal/*")]):
        while not victim.log_since(0, "the log is poisoned"):
            content.append(producer(content.cluster.bootstrap), f"unsynced-{len(content.visible)}")


def read_keys(victim: Node, topics: list[str]) -> None:
    """Lets the victim read its index of schedule keys, and waits for its restart if that meets damage."""

    def can_list() -> bool:
        return not any(victim.ctl("schedule", "list", "-t", topic, "--recurring").returncode for topic in topics)

    if not can_list():
        wait_until("the index is built again", lambda: victim.log_since(0, REBUILDS_KEYS) and can_list(), WAIT_S, 0.1)


def start_all(cluster: Cluster, late: Node) -> None:
    """Starts the nodes that do not run, one of them after the others."""
    for node in [node.launch() for node in cluster.others(late) if not node.running()]:
        node.wait_ready()
    cluster.start_all()


def start_or_replace(cluster: Cluster, victim: Node) -> None:
    """Starts the nodes. If the victim refuses, follows its advice."""
    for node in [node.launch() for node in cluster.others(victim)]:
        node.wait_ready()
    try:
        victim.start()
    except DidNotStart as refusal:
        if "an empty data folder" not in str(refusal).splitlines()[-1]:
            raise
        shutil.rmtree(victim.data / "1")


def leaders(cluster: Cluster) -> set[int]:
    """Returns the nodes that lead partitions."""
    return {partition.leader for topic in cluster.metadata().topics.values() for partition in topic.partitions.values()}


def offer_leadership(cluster: Cluster, leader: Node) -> None:
    """Drains the other nodes."""
    leader.ctl("cluster", "drain", str(leader.number), "--undo")
    for other in cluster.others(leader):
        leader.ctl("cluster", "drain", str(other.number))


def unequal(cluster: Cluster, topics: list[str]) -> list[str]:
    """Returns the topics whose replicas have different batches. Each replica closes and compacts segments at its own times, so only the scrub verifies those."""

    def stored(files: list[Path], first: int) -> list[bytes]:
        return [batch for segment in files if is_readable(segment) for _, batch in batches(segment) if int.from_bytes(batch[:8]) >= first]

    def is_equal(topic: str) -> bool:
        replicas = [segments(node.partition_dir(topic)) for node in cluster.nodes]
        first = max(int(segment.stem) for files in replicas for segment in files) if topic.startswith(COMPACTED) or topic in INTERNAL_TOPICS else 0
        try:
            return len({b"".join(stored(files, first)) for files in replicas}) == 1
        except FileNotFoundError:
            return False

    return [topic for topic in topics if not is_equal(topic)]


def not_whole(cluster: Cluster, topics: list[str]) -> dict[str, str]:
    """Returns what the replicas of each topic still lack."""
    found = dict.fromkeys(unequal(cluster, [*topics, *INTERNAL_TOPICS]), "the replicas differ")
    for health in cluster.node(2).rows("cluster", "health"):
        found |= {problem["subject"].removesuffix("-0"): problem["message"] for problem in health["problems"] if problem["reason"] != "DISK_LOW"}
    return found


def run_cells(scratch: Path, record: Callable[[str, float], None], moment: str, late: int, of_partitions: list[Cell], of_node: list[Cell]) -> None:
    """Gives each cell of a partition a topic of its name, and damages node 1."""
    topics = [cell.name for cell in of_partitions] or [f"topic-{number}" for number in range(TOPICS_OF_NODE_CELLS)]
    damages_ids = any(cell.name.startswith("ids-") for cell in of_node)
    with new_cluster(scratch, moment, *[QUICK_RETENTION] * damages_ids) as cluster:
        victim, content = cluster.node(1), Content(cluster, topics)
        content.write_old(list(NODES))
        removed = RemovedIds(cluster, list(NODES)) if damages_ids else None
        if removed:
            removed.add()
        cluster.in_sync()
        # The victim leads when it stops, so that it writes checkpoints of its timers, too.
        assert victim.stop(WAIT_S) == 0
        victim.wrapper = ["env", f"LD_PRELOAD={library(scratch, 'unreadable')}"]
        victim.start()
        cluster.in_sync()
        offer_leadership(cluster, victim)
        content.write_new()
        end_all(cluster, moment)
        if moment == "stopped":
            assert not (unknown := without_row(victim.data / "1")), f"these files need cells: {' '.join(unknown)}"
        if moment == "unreadable":
            fail_reads(victim, topics)
        if moment in FAILING_CALLS:
            fail_writes(victim, content, FAILING_CALLS[moment])
        absent = [cell for cell in of_partitions if not cell.apply_if_there(victim.partition_dir(cell.name))]
        assert all(moment != "stopped" and cell.name.startswith(WRITTEN_AT_TIMES) for cell in absent), absent
        absent += [cell for cell in of_node if not cell.apply_if_there(victim.data / "1")]
        record("cells", len(of_partitions + of_node or topics) - len(absent))
        record("absent", len(absent))
        if set(of_node) & set(OF_METADATA):
            start_or_replace(cluster, victim)
        start_all(cluster, cluster.node(late))
        began = time.monotonic()
        offer_leadership(cluster, victim)
        content.write_after_damage()
        if moment == "running" and any(cell.name.startswith("keys-table") for cell in of_node):
            # Otherwise a background task meets the damage, and the victim restarts during one of the commands below.
            read_keys(victim, topics)
        if moment == "unseen":
            assert not content.wrong(cluster.node(2))
            assert victim.stop(WAIT_S) == 0
            victim.start()
        with suppress(TimeoutError):
            wait_until("all replicas are whole", lambda: not not_whole(cluster, topics), WAIT_S, 0.5)
        whole_s, failed = time.monotonic() - began, not_whole(cluster, topics)
        if failed:
            failed |= {topic: f"{failed.get(topic, 'whole')}; {why}" for topic, why in content.wrong(cluster.node(2)).items()}
        for leader in [] if failed else reversed(cluster.nodes):
            offer_leadership(cluster, leader)
            wait_until(f"node {leader.number} leads", lambda leader=leader: leaders(cluster) == {leader.number}, WAIT_S, 0.2)
            failed |= {topic: f"led by node {leader.number}: {why}" for topic, why in content.wrong(leader).items()}
            if removed:
                removed.verify()
        if not failed:
            content.deliver_held(victim)
            failed = content.wrong(victim)
        if not failed:
            stored_queue.finish(victim)
        record("whole_s", whole_s)
        record("failed", len(failed) if of_partitions else 0)
        assert not failed, "\n".join(f"{topic}: {why}" for topic, why in sorted(failed.items()))


@pytest.fixture
def run(scratch: Path, record_property: Callable[[str, float], None]) -> Run:
    """Returns `run_cells`, whose figures conftest.py adds up."""
    return functools.partial(run_cells, scratch, record_property)


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["unseen", "killed", "power", "power-of-two"])
def test_a_sample_of_damaged_logs_costs_nothing(run: Run, moment: str) -> None:
    names = ["old.epoch", "first-of-epoch.earlier", "hold.body", "hold-by-id.offset", "new.epoch-high", "last.epoch", "last.epoch-2", "last.epoch-middle", "last.checksum", "new.sector", "active-segment.sector", "active-segment.shortened", "closed-segment.missing"]
    run(moment, 3, named(*names), named("offsets-topic.bit"))


@pytest.mark.slow
@pytest.mark.parametrize(("moment", "cell"), [("stopped", "keys-log.sector"), ("power", "journal.sector")])
def test_a_sample_of_damaged_files_of_the_node_costs_nothing(run: Run, moment: str, cell: str) -> None:
    run(moment, 3, [], named(cell))


@pytest.mark.long(target="test-damage")
@pytest.mark.parametrize("moment", ["unreadable", *FAILING_CALLS])
def test_errors_of_the_disk_cost_nothing(run: Run, moment: str) -> None:
    need_programs("strace")
    run(moment, 3, [], [])


@pytest.mark.long(target="test-damage")
@pytest.mark.parametrize("index", ["keys", "message-ids"])
def test_a_damaged_block_of_a_large_index_costs_nothing(scratch: Path, index: str) -> None:
    """A start does not read this block, and no cache has it. Only lookups meet it."""
    with new_cluster(scratch, "unseen") as cluster:
        victim, names, errors = cluster.node(1), [secrets.token_hex(64) for _ in range(30_000)], []
        create_topic(cluster.bootstrap, "large")

        def send(headers: Callable[[str], dict[str, str]]) -> None:
            offer_leadership(cluster, victim)
            sender = producer(cluster.bootstrap, **{"linger.ms": 50})
            for name in names:
                sender.produce("large", name, headers=headers(name), on_delivery=lambda error, _: error and errors.append(error))
            assert sender.flush(WAIT_S) == 0 and not errors, errors[:1]

        send(lambda name: {"chronos-message-id": name})
        send(lambda name: {"chronos-deliver-after": "24h", "chronos-schedule-key": name})
        # Without a checkpoint, the node writes all keys again after its start, and lookups do not reach the damaged block.
        wait_until("the timers have a checkpoint", (victim.partition_dir("large") / "timers/manifest").exists, WAIT_S)
        assert victim.stop(WAIT_S) == 0
        victim.start()
        cluster.in_sync()
        DAMAGES["bit"](max(victim.data.glob(f"1/index/{index}/*.sst"), key=lambda table: table.stat().st_size))
        send(lambda name: {"chronos-message-id": name})
        send(lambda name: {"chronos-cancel": "key", "chronos-schedule-key": name})
        assert victim.log_since(0, RESTARTS)
        cluster.in_sync()
        assert len(read_all(cluster.bootstrap, "large", seconds=WAIT_S)) == len(names)
        assert not cluster.node(2).rows("schedule", "list", "-t", "large")


def test_a_restart_for_a_damaged_index_waits_for_running_jobs(scratch: Path) -> None:
    with new_cluster(scratch, "unseen") as cluster:
        victim = cluster.node(1)
        create_topic(cluster.bootstrap, "jobs")

        def lead() -> None:
            """Only a leader writes the keys at once, and a busy node is not chosen at once."""
            offer_leadership(cluster, victim)
            wait_until("the victim leads", lambda: cluster.leader("jobs") is victim, WAIT_S)

        lead()
        sender = producer(cluster.bootstrap)
        sender.produce("jobs", "running")
        sender.produce("jobs", "held", headers={"chronos-deliver-after": "24h", "chronos-schedule-key": "key"})
        assert sender.flush(WAIT_S) == 0
        # A start writes the keys to a table file.
        assert victim.stop(WAIT_S) == 0
        victim.start()
        cluster.in_sync()
        lead()
        worker = Worker(cluster, "jobs").configure(auto_offset_reset="earliest").join()
        assert worker.take() == {0: 1}
        tables = list(victim.data.glob("1/index/keys/*.sst"))
        assert tables
        for table in tables:
            flip(table, 0)
        assert victim.ctl("schedule", "list", "-t", "jobs", "--recurring").returncode
        wait_until("the node begins to stop", lambda: victim.log_since(0, RESTARTS), WAIT_S)
        # The job takes longer than a handover waits.
        time.sleep(1)
        worker.acknowledge({0: ACCEPT})
        wait_until("the index is built", lambda: victim.log_since(0, REBUILDS_KEYS), WAIT_S)
        cluster.in_sync()
        described = cluster.node(2).ctl("group", "describe", "jobs", "-o", "json")
        assert described.returncode == 0, described.stderr
        assert [json.loads(line)["lag"] for line in described.stdout.splitlines()] == [0]


@pytest.mark.long(target="test-damage")
@pytest.mark.parametrize(("moment", "late"), [("unseen", 3), *((moment, late) for moment in MOMENTS + WITHOUT_JOURNAL for late in LATE if (moment, late) != ("running", 1))])
def test_no_damaged_file_of_a_partition_costs_anything(run: Run, moment: str, late: int) -> None:
    run(moment, late, OF_PARTITION, [])


@pytest.mark.long(target="test-damage")
@pytest.mark.parametrize("cells", OF_NODE, ids=lambda cells: "+".join(cell.name for cell in cells))
@pytest.mark.parametrize("moment", MOMENTS)
def test_no_damaged_file_of_the_node_costs_anything(run: Run, moment: str, cells: list[Cell]) -> None:
    run(moment, 3, [], cells)


@pytest.mark.long(target="test-damage")
@pytest.mark.parametrize("cell", OF_METADATA, ids=lambda cell: cell.name)
@pytest.mark.parametrize("moment", ["stopped", "power"])
def test_no_damaged_metadata_costs_anything(run: Run, moment: str, cell: Cell) -> None:
    run(moment, 3, [], [cell])


@pytest.mark.cluster(["flush.journal.bytes=0"])
def test_a_replica_that_differs_from_two_others_is_copied_again_and_kept(cluster: Cluster) -> None:
    """The last batch gets a later epoch on two nodes, as if one had copied it from the other. The third one has it in its checkpoint."""
    create_topic(cluster.bootstrap, "t")
    odd, others = cluster.node(3), cluster.nodes[:2]
    for leader in others:
        offer_leadership(cluster, leader)
    assert send_all(cluster.bootstrap, "t", ["a", "b"], timeout_s=WAIT_S, **{"batch.num.messages": 1}) == [0, 1]
    offer_leadership(cluster, odd)
    assert odd.stop(WAIT_S) == 0
    end_all(cluster, "killed")
    for node in others:
        for checkpoint in node.partition_dir("t").glob("meta/checkpoint.json*"):
            checkpoint.unlink()
        segment = segments(node.partition_dir("t"))[0]
        *_, (at, batch) = batches(segment)
        overwrite(segment, at + EPOCH.start, (int.from_bytes(batch[EPOCH]) + 1).to_bytes(4))
    for node in [node.launch() for node in others]:
        node.wait_ready()
    assert send_all(cluster.bootstrap, "t", ["c"], timeout_s=WAIT_S) == [2]
    odd.start()
    cluster.in_sync()
    assert not unequal(cluster, ["t"]) and list(odd.data.glob("3/partitions/.damaged/*.kept-*/segments/*.log"))
