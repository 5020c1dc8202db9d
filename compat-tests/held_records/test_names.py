"""The name of a held record works in a topic with several partitions, or its producer gets an error. Where that is impossible, the health check reports it."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from backups.steps import ctl
from harness.clients import ANY_PARTITIONER, CONNECT_AT_ONCE, create_topic, producer
from harness.cluster import Cluster
from harness.commands import rows
from harness.fixtures import node_of_fixture
from harness.node import Node
from harness.waiting import WAIT_S, now_ms, wait_until

from .test_copied_headers import AFTER, ID, KEY, fail_over, held

CANCEL, PARTITIONER = "chronos-cancel", "chronos.schedule.partitioner"
LEARNED = f"{PARTITIONER}.learned"
JAVA = {"client.id": "shop", "partitioner": "murmur2_random"}
ORDERS = [f"order-{number}" for number in range(30)]
# A record key, headers, and a partition; -1 lets the client choose.
type Record = tuple[str | None, dict[str, str], int]


def refused(kafka: str, topic: str, records: Iterable[Record], **settings: Any) -> int:
    """Sends records, by default with librdkafka's partitioner. Returns how many have got an error."""
    client, errors = producer(kafka, **CONNECT_AT_ONCE, **{"enable.idempotence": False, **settings}), []
    client.list_topics(topic, WAIT_S)
    for key, headers, partition in records:
        client.produce(topic, "v", key, partition, headers=headers, on_delivery=lambda error, _: errors.append(error))
    assert not client.flush(WAIT_S)
    return sum(error is not None for error in errors)


def named(headers: dict[str, str], prefix: str = "") -> list[Record]:
    """Returns a record for each order. With a prefix, its record key differs from its schedule key."""
    return [(prefix + order, {KEY: order, **headers}, -1) for order in ORDERS]


def learned(node: Node, topic: str) -> str:
    settings = json.loads(node.ctl("rpc", "TopicService/GetTopic", json.dumps({"topic": topic})).stdout)["topic"]["settings"]
    return next(setting["value"] for setting in settings if setting["name"] == LEARNED)


def misplaced(node: Node, topic: str) -> str:
    """Returns what the health check says about the keys of a topic."""
    problems = json.loads(node.ctl("rpc", "ClusterService/GetHealth", "{}").stdout).get("problems", [])
    return " ".join(problem["message"] for problem in problems if (problem["reason"], problem["subject"]) == ("KEYS_MISPLACED", topic))


def test_a_topic_learns_its_partitioner_and_refuses_commands_that_would_miss(cluster: Cluster, name: str) -> None:
    kafka, later, cancel = cluster.bootstrap, {AFTER: "1h"}, {CANCEL: "key"}
    create_topic(kafka, name, 6, {"chronos.invalid.headers": "set-aside"})
    assert not refused(kafka, name, named(later))
    fail_over(cluster, name)
    assert refused(kafka, name, named(later), **JAVA) >= 20
    logs = "".join(node.log() for node in cluster.nodes)
    assert "client 'shop' has sent" in logs and "fits the partitioner java, but the topic has the partitioner librdkafka" in logs
    assert refused(kafka, name, [(None, {KEY: "k", **later}, 0), (None, {ID: "1"}, 1)]) == 2
    # Our own writers follow.
    for key in "abcd":
        rows(cluster, "produce", name, "-s", key, "-v", "v", "--deliver-after", "1h")
        rows(cluster, "schedule", "upsert", "-t", name, "-s", key, "-v", "v", "--repeat", "@yearly")
    assert not refused(kafka, name, [(key, {KEY: key, **cancel}, -1) for key in "abcd"])
    assert len(held(cluster, name)) == 30

    # Each partition has a record with the id 0, and this one is of another order.
    assert refused(kafka, name, [("order-0", {CANCEL: "0"}, partition) for partition in range(6)]) == 5
    errors = refused(kafka, name, named(cancel, "customer of "))
    assert errors >= 20 and len(held(cluster, name)) in (errors, errors - 1)

    node = cluster.nodes[0]
    assert "held records with schedule keys" in node.ctl("topic", "grow", name, "7", "--dry-run").stderr
    assert "another partitioner would miss" in node.ctl("topic", "alter", name, "--reset", LEARNED).stderr
    assert "fit the partitioner librdkafka" in node.ctl("topic", "alter", name, "-c", f"{PARTITIONER}=java").stderr
    assert not refused(kafka, name, named(cancel)) and not held(cluster, name)
    assert learned(node, name) == "librdkafka" and not misplaced(node, name)
    rows(cluster, "topic", "grow", name, 7)
    rows(cluster, "topic", "alter", name, "--reset", LEARNED)
    assert learned(node, name) == "java,librdkafka,sarama"
    # An undo finds the newer records of its keys in their new partitions.
    assert not refused(kafka, name, named(later), **JAVA)
    rows(cluster, "schedule", "copy", "-t", name, "--cancelled", "-1h..")
    assert sorted(row["key"] for row in held(cluster, name) if row["key"] in ORDERS) == sorted(ORDERS)


def test_a_topic_that_cannot_refuse_reports(node: Node, scratch: Path) -> None:
    for topic in "missed", "everywhere", "grown":
        create_topic(node.kafka, topic, 2, {**ANY_PARTITIONER, "chronos.schedule.partition.check": "false"})
        ctl(node, "produce", topic, "-p", 0, "-s", "k", "-v", "v", "--deliver-after", "1h")
    for topic, partition in ("everywhere", 1), ("everywhere", 0), ("missed", 1):
        ctl(node, "produce", topic, "-p", partition, "-s", "k", "-H", f"{CANCEL}=key")
    ctl(node, "topic", "grow", "grown", 3)
    assert "partitions were added" in wait_until("the growth is reported", lambda: misplaced(node, "grown"), WAIT_S, 0.2)
    cancelled = node.ctl("schedule", "cancel", "-t", "grown", "-s", "k")
    assert not cancelled.returncode and "grown[0] cancelled, schedule id 0; it was due at " in cancelled.stdout, cancelled.stderr

    with Node(scratch / "source", scratch / "source.log") as source:
        create_topic(source.kafka, "t", 6, {"chronos.schedule.enable": "false"})
        ctl(node, "pull", "start", "t", "--from", source.kafka)
        assert not refused(source.kafka, "t", [*named({AFTER: "1h"}), (None, {AFTER: "1h"}, 0)])
        wait_until("all are held", lambda: len(node.rows("schedule", "list", "-t", "t")) == 31, WAIT_S, 0.2)
        assert not misplaced(node, "t")
        assert not refused(source.kafka, "t", named({CANCEL: "key"}), **JAVA)
        assert "=auto" not in wait_until("the cancels are reported", lambda: misplaced(node, "t"), WAIT_S, 0.2)
        assert "a producer has sent" in node.ctl("pull", "status").stdout
        assert not node.ctl("pull", "stop", "--force").returncode
        assert refused(node.kafka, "t", named({AFTER: "1h"}, "new "), **JAVA)
        assert "held records with schedule keys" in node.ctl("topic", "grow", "t", "7").stderr

    create_topic(node.kafka, "unanswered", 2)
    assert not refused(node.kafka, "unanswered", [(None, {ID: "1"}, 0)], acks=0)
    assert "without a record key" in wait_until("the record is reported", lambda: misplaced(node, "unanswered"), WAIT_S, 0.2)

    assert "partition 0 holds its record" in wait_until("the cancel is reported", lambda: misplaced(node, "missed"), WAIT_S, 0.2)
    assert not misplaced(node, "everywhere") and not misplaced(node, "grown")


def test_a_topic_does_not_grow_while_that_would_break_a_name(node: Node, scratch: Path) -> None:
    def obstacle(topic: str) -> str:
        return node.ctl("topic", "grow", topic, "2").stderr

    for topic in "ids", "imported", "ended", "open":
        create_topic(node.kafka, topic)
    assert not refused(node.kafka, "ids", [(None, {ID: "1"}, -1)])
    assert "message ids of producers" in obstacle("ids") and "schedule export" in obstacle("ids")
    ctl(node, "dedup", "forget", "ids", "1")
    assert not obstacle("ids")
    (scratch / "file").write_text(json.dumps({"message_id": "1", "due": now_ms() + 3_600_000}))
    ctl(node, "schedule", "import", "-t", "imported", "-f", scratch / "file")
    assert "message ids of producers" in obstacle("imported")

    client = producer(node.kafka, **CONNECT_AT_ONCE, **{"transactional.id": "t"})
    client.init_transactions(WAIT_S)
    client.begin_transaction()
    client.produce("open", "v", headers={KEY: "k", AFTER: "1h"})
    assert not client.flush(WAIT_S)
    assert "open transactions" in obstacle("open")
    client.abort_transaction(WAIT_S)
    wait_until("the abort is written", lambda: not obstacle("open"), WAIT_S, 0.1)

    ctl(node, "produce", "ended", "-s", "k", "-v", "v", "--repeat", "@every 1s", "--count", 1)
    wait_until("the schedule has ended", lambda: "ended schedules" in obstacle("ended"), WAIT_S, 0.2)

    # After an unchecked growth, an upsert still reaches its schedule.
    ctl(node, "topic", "alter", "ended", "-c", "chronos.schedule.partition.check=false")
    upserts = [("schedule", "upsert", "-t", "ended", "-s", key, "--repeat", "@yearly", "-v", "v") for key in "abc"]
    for command in [*upserts, ("topic", "grow", "ended", 50), *upserts]:
        ctl(node, *command)
    assert [row["partition"] for row in node.rows("schedule", "list", "-t", "ended")] == [0, 0, 0]


def write_fixture(node: Node) -> None:
    """Leaves each kind of change of what a topic has learned."""
    create_topic(node.kafka, "t", 2)
    ctl(node, "topic", "alter", "t", "-c", f"{LEARNED}=java,librdkafka")
    assert not refused(node.kafka, "t", named({CANCEL: "key"}))
    ctl(node, "topic", "grow", "t", 3)
    assert not refused(node.kafka, "t", named({AFTER: "3000d"}, "customer of "))


def test_the_fixture_keeps_what_its_topic_has_learned(scratch: Path) -> None:
    with node_of_fixture("v0.5.0-partitioner", scratch, [], write_fixture) as node:
        assert learned(node, "t") == "librdkafka"
        # The keys of the held records differ, so these cancels ask the other partitions.
        assert refused(node.kafka, "t", named({CANCEL: "key"}))
