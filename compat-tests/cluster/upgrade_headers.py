"""The checks of level 3 in test_upgrade.py: copied headers, and records that are set aside. Release 0.2.0 has neither, so they need `finish-upgrade`."""

from __future__ import annotations

import uuid

from confluent_kafka import KafkaError

from harness.clients import create_topic, read_all, send_all
from harness.cluster import Cluster
from harness.node import Node
from harness.probes import CHANGE_S, PARTITIONS, ask
from harness.waiting import WAIT_S
from share_groups.worker import TOPIC, alter_request

ADVICE = "chronosctl cluster finish-upgrade"
ID = "chronos-message-id"
SETTINGS = ({"chronos.copied.headers": "ignore"}, {"chronos.invalid.headers": "set-aside"})


def alter(node: Node, name: str, settings: dict[str, str], kind: int = TOPIC) -> tuple[int, str | None]:
    """Changes settings of a topic or a group. Returns the error code and the message."""
    response = ask(node, "IncrementalAlterConfigs", 1, alter_request(kind, name, settings), CHANGE_S)
    assert response, f"node {node.number} does not answer {settings}"
    return response["Responses"][0]["ErrorCode"], response["Responses"][0]["ErrorMessage"]


def expect_settings_refused(node: Node, topic: str, *, is_new: bool) -> None:
    """Expects that a node refuses the settings of level 3. A node of the new release must say what to do."""
    for settings in SETTINGS:
        code, why = alter(node, topic, settings)
        assert code == KafkaError.INVALID_CONFIG and (not is_new or ADVICE in str(why)), f"node {node.number} answers {settings} with {code}: {why}"


def expect_settings_accepted(node: Node, topic: str) -> None:
    """Expects that a node accepts the settings of level 3."""
    for settings in SETTINGS:
        code, why = alter(node, topic, settings)
        assert not code, f"node {node.number} answers {settings} with {code}: {why}"


def send_twice(cluster: Cluster, topic: str, partition: int, value: str, headers: list[tuple[str, bytes]]) -> list[list[tuple[str, bytes]]]:
    """Sends a record twice, each time with a new producer. Returns the headers of each stored record."""
    for _ in range(2):
        (offset,) = send_all(cluster.bootstrap, topic, [value], partition, WAIT_S, headers)
        assert isinstance(offset, int), f"a record of {topic}-{partition} is not acked: {offset}"
    return [record.headers() for record in read_all(cluster.bootstrap, topic, (partition,), WAIT_S).values() if record.value().decode() == value]


def expect_copies(cluster: Cluster, expected: dict[str, int]) -> None:
    """Copies a record with a message id twice to each partition of some topics, and expects so many stored copies. A resend is always a duplicate."""
    name = f"source-{uuid.uuid4()}"
    create_topic(cluster.bootstrap, name, len(PARTITIONS))
    sent = [(ID, name.encode())]
    for partition in PARTITIONS:
        stored = send_twice(cluster, name, partition, name, sent)
        # A leader of the new release adds chronos-applied at any level. One of the last release gets it in copies.
        assert [headers[:1] for headers in stored] == [sent], f"a record that was sent twice to partition {partition} is stored as {stored}"
        for topic, count in expected.items():
            # Another node leads this partition.
            target = (partition + 1) % len(PARTITIONS)
            copies = send_twice(cluster, topic, target, name, stored[0])
            assert len(copies) == count, f"{topic}-{target} has {len(copies)} of two copies, not {count}"
    cluster.delete_topic(name)
