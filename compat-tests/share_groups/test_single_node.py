"""The stored state and the memory of work queues, on one node."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from harness.clients import create_topic, producer
from harness.fixtures import node_of_fixture
from harness.node import Node
from harness.probes import health
from harness.waiting import WAIT_S, wait_until
from share_groups import stored_queue
from share_groups.steps import SETTINGS, accept
from share_groups.worker import ACCEPT, Worker


def as_cluster(node: Node) -> SimpleNamespace:
    return SimpleNamespace(bootstrap=node.kafka, nodes=[node], leader=lambda *_: node)


def test_the_fixture_keeps_redriven_dead_letters_and_a_copy(scratch: Path) -> None:
    with node_of_fixture("v0.3.0-redriven", scratch, [*SETTINGS, "offsets.topic.num.partitions=1"], lambda node: stored_queue.write(as_cluster(node))) as node:
        assert not stored_queue.wrong(node)
        stored_queue.finish(node)


@pytest.mark.node(SETTINGS)
def test_a_key_with_a_million_records_takes_bounded_memory_and_is_named(node: Node, name: str) -> None:
    create_topic(node.kafka, name)
    sender = producer(node.kafka, **{"compression.type": "lz4", "queue.buffering.max.messages": 0})
    for _ in range(1_000_000):
        sender.produce(name, "v" * 100, "busy")
    assert not sender.flush(WAIT_S)
    worker = Worker(as_cluster(node), name).configure({"chronos.share.key.concurrency": 1}, auto_offset_reset="earliest", record_lock_duration_ms=60_000).join()
    before = node.heap()
    assert worker.take() == {0: 1}
    wait_until("health names the key", lambda: not worker.fetch() and any('the key "busy"' in problem["message"] for problem in health(node)[1]), WAIT_S)
    worker.acknowledge({0: ACCEPT})
    for offset in range(1, 100):
        accept(worker, [offset])
    [progress] = node.rows("group", "describe", name)
    assert progress["lag"] == 999_900 and progress["waiting"] <= 100_000
    # The 100,000 blocked records of chronos.share.parked.max take about 30 MB.
    assert node.heap() - before < 64 << 20
