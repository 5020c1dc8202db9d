"""Held records take little disk if their producer compresses, and a list finds those of one key among many."""

from __future__ import annotations

import base64
import json
import shutil
from pathlib import Path

from harness.clients import create_topic, producer, read_all
from harness.fixtures import node_of_fixture
from harness.node import Node
from harness.waiting import WAIT_S, wait_until

from .test_copied_headers import AFTER, KEY

CODECS = ("none", "zstd")
RECORDS = 60


def text(number: int) -> str:
    return f"reminder {number} " * 40


def write_fixture(node: Node) -> None:
    """Holds one batch in a topic for each codec. Its records are due in reverse order, and each 20th has the record key `rare`."""
    for codec in CODECS:
        create_topic(node.kafka, codec)
        client = producer(node.kafka, **{"compression.type": codec, "linger.ms": 200})
        client.list_topics(codec, WAIT_S)
        for number in range(RECORDS):
            client.produce(codec, text(number), "common" if number % 20 else "rare", headers={KEY: f"k{number}", AFTER: f"{3_000 - number}d"})
        assert not client.flush(WAIT_S)


def test_held_records_are_compressed_like_their_batch(scratch: Path) -> None:
    with Node(scratch / "data", scratch / "node.log", []) as node:
        write_fixture(node)
        plain, compressed = (len(next((node.partition_dir(codec) / "segments").iterdir()).read_bytes().rstrip(b"\0")) for codec in CODECS)
        assert compressed < plain / 4


def test_the_fixture_lists_and_delivers_records_of_all_blocks(scratch: Path) -> None:
    node = node_of_fixture("v0.4.0-blocks", scratch, [], write_fixture)
    # Only the log has the keys and the timers then.
    shutil.rmtree(node.data / "1/index/keys")

    def pages_of_rare_key(topic: str, size: int) -> list[list[int]]:
        request, pages = {"filter": {"topic": topic, "key": base64.b64encode(b"rare").decode()}, "pageSize": size}, []
        while request.get("pageToken") != "":
            page = json.loads(node.ctl("rpc", "ScheduleService/ListScheduledMessages", json.dumps(request)).stdout)
            pages.append([int(message.get("scheduleId", 0)) for message in page.get("messages", [])])
            request["pageToken"] = page.get("nextPageToken", "")
        return pages

    with node:
        for topic in CODECS:
            assert [row["value"] for row in node.rows("schedule", "list", "-t", topic)] == [text(number) for number in reversed(range(RECORDS))]
            assert pages_of_rare_key(topic, 3) == [[40, 20, 0]]
            assert pages_of_rare_key(topic, 2) == [[40, 20], [0]]
            assert [row["event"] for row in node.rows("schedule", "history", "-t", topic, "-s", "k47")] == ["held"]
            node.rows("schedule", "fire", "-t", topic, "-s", "k47")
            wait_until("the delivery", lambda topic=topic: [record.value().decode() for record in read_all(node.kafka, topic, [0], WAIT_S).values()] == [text(47)], WAIT_S)
