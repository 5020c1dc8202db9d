"""Held records leave only when an operator names them, and cancelled ones really leave the disk."""

from __future__ import annotations

import pytest
from confluent_kafka import KafkaException

from backups.steps import SMALL, ctl
from harness.clients import admin, create_topic, send_all
from harness.cluster import Cluster
from harness.node import Node
from harness.waiting import WAIT_S, wait_until

LATER = {"chronos-deliver-after": "365d"}


@pytest.mark.shares_cluster
def test_a_topic_with_held_records_is_deleted_only_by_their_name(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name, 3)
    for partition in range(3):
        send_all(cluster.bootstrap, name, ["a", "b"], partition, headers=LATER)
    client = admin(cluster.bootstrap)
    with pytest.raises(KafkaException, match="POLICY_VIOLATION"):
        client.delete_topics([name])[name].result(WAIT_S)
    assert "6 held records" in cluster.nodes[1].ctl("topic", "delete", name).stderr
    deleted = cluster.nodes[0].ctl("topic", "delete", name, "--with-held")
    assert not deleted.returncode and "discarded 6 held records" in deleted.stderr, deleted.stderr


@pytest.mark.node([*SMALL, "log.retention.check.interval.ms=50", "log.segment.delete.delay.ms=0"])
def test_a_trim_erases_a_cancelled_record_between_held_ones(node: Node) -> None:
    def is_on_disk(text: bytes) -> bool:
        try:
            return any(text in path.read_bytes() for path in node.partition_dir("t").glob("segments/*"))
        except FileNotFoundError:
            return True

    create_topic(node.kafka, "t")
    [kept, *_, erased] = send_all(node.kafka, "t", [*["stays"] * 20, "erase me"], headers=LATER)
    send_all(node.kafka, "t", [""], headers={"chronos-cancel": str(erased)})
    assert is_on_disk(b"erase me")
    ctl(node, "topic", "trim", "t", "-p", 0)
    wait_until("the record is erased", lambda: not is_on_disk(b"erase me"), WAIT_S)
    node.kill()
    node.start()
    ctl(node, "schedule", "cancel", "-t", "t", kept)
    assert len(ctl(node, "schedule", "list", "-t", "t")) == 19


@pytest.mark.node(SMALL)
def test_a_cancel_by_filter_forgets_an_ended_schedule(node: Node) -> None:
    create_topic(node.kafka, "t")
    for key in "ann", "bob":
        ctl(node, "schedule", "upsert", "-t", "t", "-s", key, "-k", key, "--repeat", "@every 1h", "--count", 1, "--value", "v")
        ctl(node, "schedule", "fire", "-t", "t", "-s", key)
    wait_until("the schedules have ended", lambda: not node.rows("schedule", "list", "-t", "t"), WAIT_S)
    assert ctl(node, "schedule", "cancel", "-t", "t", "-k", "ann", "--recurring")[0]["cancelled"] == 1
    exported = node.ctl("schedule", "export", "-t", "t").stdout
    assert "bob" in exported and "ann" not in exported, exported
