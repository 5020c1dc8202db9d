"""Takes the message ids of removed records from the only replica that has them. None may be stored again unless the operator allows it."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness.clients import admin, create_topic, producer, read_all, send_all
from harness.cluster import Cluster
from harness.disks import ROOMY, SmallDisk
from harness.node import Node
from harness.probes import health
from harness.waiting import wait_until

from .cells import DAMAGES, batches, segments
from .content import WAIT_S
from .removed_ids import QUICK_RETENTION, TOPIC, RemovedIds
from .test_removed_ids import PARTITION, succeed

pytestmark = pytest.mark.cluster([QUICK_RETENTION])
FREE = "chronos.dedup.lost.ids=free"


def removed_ids(node: Node) -> RemovedIds:
    ids = RemovedIds(SimpleNamespace(admin=admin(node.kafka), bootstrap=node.kafka, leader=lambda _: node, node=lambda _: node), [node.number])
    ids.add()
    return ids


def send_once(node: Node, name: str, topic: str = TOPIC) -> int | str:
    return send_all(node.kafka, topic, [name], headers={"chronos-message-id": name}, timeout_s=WAIT_S, **{"enable.idempotence": False, "retries": 0})[0]


def lost(node: Node) -> list[str]:
    return [problem["subject"] for problem in health(node)[1] if problem["reason"] == "IDS_LOST"]


def expect_refusal_until(node: Node, setting: str) -> None:
    wait_until("health names the loss", lambda: lost(node) == [PARTITION], WAIT_S, 0.2)
    (end,) = send_all(node.kafka, TOPIC, ["without an id"], timeout_s=WAIT_S)
    assert send_once(node, "id-0") == "NOT_ENOUGH_REPLICAS"
    succeed(node, "topic", "alter", TOPIC, "-c", setting)
    wait_until("the ids are free", lambda: not lost(node), WAIT_S, 0.2)
    succeed(node, "topic", "alter", TOPIC, "--reset", setting.split("=")[0])
    assert [send_once(node, "id-0") for _ in range(2)] == [end + 1] * 2


@pytest.mark.parametrize("setting", [FREE, "chronos.dedup.window.ms=1000"])
def test_a_single_node_refuses_ids_until_the_lost_ones_do_not_count(scratch: Path, setting: str) -> None:
    with Node(scratch / "data", scratch / "node.log", [QUICK_RETENTION]) as node:
        create_topic(node.kafka, "kept")
        assert send_once(node, "a", "kept") == 0
        removed_ids(node)
        DAMAGES["bit"](node.data / "1/index/message-ids/CURRENT")
        for _ in range(2):
            node.kill()
            node.start()
            assert (send_once(node, "id-0"), send_once(node, "a", "kept")) == ("NOT_ENOUGH_REPLICAS", 0)
        expect_refusal_until(node, setting)


@pytest.mark.parametrize("is_during_swap", [False, True])
def test_the_loss_is_noticed_if_compaction_has_left_no_record_with_an_id(scratch: Path, is_during_swap: bool) -> None:
    with Node(scratch / "data", scratch / "node.log", ["log.cleaner.backoff.ms=100"]) as node:
        create_topic(node.kafka, TOPIC, config={"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})
        sender = producer(node.kafka)
        sender.produce(TOPIC, "first", "key", headers={"chronos-message-id": "id-0"})

        def is_replaced() -> bool:
            sender.produce(TOPIC, "later", "key")
            assert sender.flush(WAIT_S) == 0
            return all(record.value() == b"later" for record in read_all(node.kafka, TOPIC).values())

        wait_until("the first record is removed", is_replaced, WAIT_S, 0.2)
        node.kill()
        if is_during_swap:
            # Without the index of the compacted segment, the checkpoint does not fit.
            (node.partition_dir(TOPIC) / f"index/{0:020}.index").unlink(missing_ok=True)
        shutil.rmtree(node.data / "1/index")
        node.start()
        assert lost(node) == [PARTITION]


@pytest.mark.parametrize("opens_later", [False, True])
def test_giving_up_the_end_of_a_log_does_not_free_the_ids_before_it(scratch: Path, opens_later: bool) -> None:
    with Node(scratch / "data", scratch / "node.log", [QUICK_RETENTION]) as node:
        removed_ids(node).send(["last"])
        assert node.stop(WAIT_S) == 0
        folder = node.partition_dir(TOPIC)
        *_, (at, _) = batches(segments(folder)[-1])
        os.truncate(segments(folder)[-1], at)
        (folder / "meta/checkpoint.json").unlink()
        obstacle = node.data / "1/index/message-ids.lost.new"
        if opens_later:
            obstacle.mkdir()
        node.start()
        if opens_later:
            assert "partition is offline" in node.log(), "the ids stay until their loss is noted"
            obstacle.rmdir()
            wait_until("the ids are dropped", lambda: "message ids of another log" in node.log(), WAIT_S, 0.01)
            node.kill()
            node.start()
        expect_refusal_until(node, FREE)


def test_a_start_on_a_full_disk_keeps_the_ids(small_disk: SmallDisk, scratch: Path) -> None:
    with Node(small_disk.path / "data", scratch / "node.log", [QUICK_RETENTION]) as node:
        removed_ids(node)
        send_all(node.kafka, TOPIC, ["held"], headers={"chronos-deliver-after": "1h", "chronos-schedule-key": "key"})
        for end in [node.kill, lambda: node.stop(WAIT_S)] * 2:
            end()
            small_disk.leave(0)
            node.start()
        small_disk.resize(ROOMY)
        assert send_all(node.kafka, TOPIC, ["again"], headers={"chronos-message-id": "id-0"}, timeout_s=WAIT_S) == [0]


def test_the_only_replica_refuses_ids_and_so_does_the_one_that_it_moves_to(cluster: Cluster) -> None:
    source, target, _ = cluster.nodes
    removed_ids(source)
    source.kill()
    shutil.rmtree(source.data / "1/index")
    source.start()
    wait_until("health names the loss", lambda: lost(target), WAIT_S, 0.2)
    assert send_once(source, "id-0") == "NOT_ENOUGH_REPLICAS"
    succeed(target, "cluster", "move", PARTITION, "--to", "2")
    expect_refusal_until(target, FREE)


@pytest.mark.long(target="test-damage")
def test_a_repair_of_the_only_replica_with_the_ids_does_not_free_them(cluster: Cluster) -> None:
    source, target, other = cluster.nodes
    removed_ids(source).add(2000)
    succeed(other, "cluster", "throttle", "1kB")
    succeed(other, "cluster", "move", PARTITION, "--to", "2,1", "--no-wait")
    wait_until("the new replica is in sync", lambda: len(cluster.metadata().topics[TOPIC].partitions[0].isrs) == 2, WAIT_S, 0.1)
    source.kill()
    DAMAGES["bit"](segments(source.partition_dir(TOPIC))[0])
    source.start()
    expect_refusal_until(target, FREE)
