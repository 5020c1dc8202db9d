"""One request creates, grows or deletes many topics. Each entry gets its own result, and counts for the later ones."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaError

from harness.node import Node
from harness.waiting import WAIT_S
from harness.wire.connection import Connection

# The node allows half as many partitions as files.
FILES, LIMIT = 512, 256
OK, INVALID_NAME, TOO_MANY = 0, KafkaError.TOPIC_EXCEPTION, KafkaError.INVALID_PARTITIONS


def codes(results: list[dict[str, Any]]) -> list[int]:
    return [result["ErrorCode"] for result in results]


def test_the_entries_of_a_request_count_for_the_later_ones(scratch: Path) -> None:
    with Node(scratch / "data", scratch / "node.log", wrapper=["prlimit", f"--nofile={FILES}"]) as node:
        host, port = node.kafka.rsplit(":", 1)
        with closing(Connection(host, int(port), 10 * WAIT_S)) as client:
            # These are more topics than the node proposes at a time. Two entries are refused, and so do not count.
            names = [f"t.{number}" for number in range(130)]
            entries = [*((name, 1) for name in names), ("t_0", 1), ("a_b", LIMIT - len(names) + 1), ("a.b", 1)]
            topics = [{"Name": name, "NumPartitions": count, "ReplicationFactor": 1} for name, count in entries]
            for validate_only in (True, False):
                created = client.ask("CreateTopics", 4, {"Topics": topics, "TimeoutMs": 0, "ValidateOnly": validate_only})
                assert codes(created["Topics"]) == [OK] * len(names) + [INVALID_NAME, TOO_MANY, OK]

            free = LIMIT - len(names) - 1
            topics = [{"Name": name, "Count": 1 + added, "Assignments": None} for name, added in zip(names, (2, free - 1, 1), strict=False)]
            grown = client.ask("CreatePartitions", 1, {"Topics": topics, "TimeoutMs": 600_000})
            assert codes(grown["Results"]) == [OK, TOO_MANY, OK]

            topics = [{"Name": name} for name in ("x.y", "t.0", "x_y", "t.1", "z", "t.2")]
            described = client.ask("Metadata", 4, {"Topics": topics, "AllowAutoTopicCreation": True})["Topics"]
            assert codes(described) == [OK, OK, INVALID_NAME, OK, OK, OK]
            assert [len(topic["Partitions"]) for topic in described] == [1, 3, 0, 1, 1, 2]

            deleted = client.ask("DeleteTopics", 3, {"TopicNames": names, "TimeoutMs": 600_000})
            assert codes(deleted["Responses"]) == [OK] * len(names)
        assert sorted(folder.name for folder in node.data.glob("1/partitions/*-0")) == ["a.b-0", "x.y-0", "z-0"]
