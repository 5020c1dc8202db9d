"""Stops a node whose disk is slow."""

from pathlib import Path

import pytest

from harness.clients import create_topic, producer
from harness.cluster import SYNCS
from harness.injection import injecting
from harness.node import Node

from .cells import segments
from .content import WAIT_S


@pytest.mark.long(target="test-damage")
def test_a_stop_does_not_wait_for_each_new_segment_in_turn(scratch: Path) -> None:
    with Node(scratch / "data", scratch / "node.log", []) as node:
        create_topic(node.kafka, "t", config={"segment.ms": "1"})
        sender = producer(node.kafka)
        while len(segments(node.partition_dir("t"))) < 400:
            sender.produce("t", "record")
            assert sender.flush(WAIT_S) == 0
        # In turn, the 800 syncs of their indexes would take 80 s.
        with injecting(node, SYNCS, "delay_exit=100ms"):
            assert node.stop(60) == 0
