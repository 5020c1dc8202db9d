"""Damage of a log without another replica reaches no consumer, is never silent, and harms no other partition."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from harness.clients import ReadFailed, create_topic, producer, read_all, send_all
from harness.node import Node
from harness.probes import health
from harness.waiting import WAIT_S, wait_until

from .cells import flip, overwrite, segments

ONE_BY_ONE = {"batch.num.messages": 1, "linger.ms": 0}


def damaged(node: Node) -> dict[str, str]:
    """Returns what the health check says about partitions."""
    return {problem["subject"]: problem["message"] for problem in health(node)[1] if problem["reason"] in ("DAMAGED", "PARTITION_OFFLINE")}


def values_before_error(node: Node) -> list[bytes]:
    """Reads the topic t, which must fail."""
    with pytest.raises(ReadFailed) as failure:
        read_all(node.kafka, "t", seconds=3, **{"check.crcs": False})
    return [record.value() for record in failure.value.found.values()]


def test_a_consumer_that_checks_no_checksums_gets_no_damaged_record(node: Node) -> None:
    create_topic(node.kafka, "t")
    sent = [b"amount-%d" % number for number in range(9)]
    send_all(node.kafka, "t", sent, **ONE_BY_ONE)
    (segment,) = segments(node.partition_dir("t"))
    flip(segment, segment.read_bytes().index(sent[5]))
    assert wait_until("the intact records arrive", lambda: values_before_error(node), WAIT_S) == sent[:5]
    assert list(damaged(node)) == ["t-0"]


@pytest.mark.node(["flush.journal.bytes=0"])
def test_a_cut_that_looks_like_damage_is_reported_until_it_is_confirmed(node: Node) -> None:
    create_topic(node.kafka, "t")
    send_all(node.kafka, "t", [os.urandom(3_000) for _ in range(9)], **ONE_BY_ONE)
    node.kill()
    overwrite(segments(node.partition_dir("t"))[0], 8_192, bytes(512))
    for _ in range(2):
        node.start()
        report = damaged(node)["t-0"]
        assert "acked records may be lost" in report and len(read_all(node.kafka, "t")) == 2
        assert node.stop() == 0
    node.start()
    Path(report.rsplit(" ", 1)[1]).unlink()
    assert not damaged(node)


def test_a_segment_that_cannot_take_the_journal_stops_only_its_partition(node: Node) -> None:
    create_topic(node.kafka, "t", 4)
    client = producer(node.kafka, **{"linger.ms": 0})
    rounds = 0

    def has_journal() -> bool:
        """Appends to several logs at once, for which the node uses the journal."""
        nonlocal rounds
        rounds += 1
        for partition in range(4):
            client.produce("t", b"round %d of %d;" % (rounds, partition), partition=partition)
        assert not client.flush(WAIT_S)
        return any(b"round %d of 0;" % rounds in file.read_bytes() for file in node.data.glob("1/journal/*.journal"))

    wait_until("the journal has a record", has_journal, WAIT_S, 0)
    node.kill()
    flip(segments(node.partition_dir("t"))[0], 20)
    for _ in range(2):
        node.start()
        assert list(damaged(node)) == ["t-0"] and len(read_all(node.kafka, "t", (1, 2, 3))) == 3 * rounds
        node.kill()
    assert b"round %d of 0;" % rounds in (node.partition_dir("t") / "meta/unreplayed.bytes").read_bytes()
