"""The checks of level 4 in test_upgrade.py: new settings, the schedule ids of duplicates, and compressed held records. Release 0.3.0 has none, so they need `finish-upgrade`."""

from __future__ import annotations

from confluent_kafka import KafkaError

from harness.clients import send_all
from harness.cluster import Cluster
from harness.commands import rows
from harness.node import Node
from harness.probes import CHANGE_S, PARTITIONS, ask
from held_records.test_cancels import offsets
from share_groups.worker import TOPIC, alter_request

ADVICE = "chronosctl cluster finish-upgrade"
SETTINGS = ({"chronos.schedule.partitioner": "java"}, {"chronos.schedule.ended": "forget"}, {"chronos.deliver.after.ms": "0"}, {"chronos.key.is.schedule.key": "false"})


def alter(node: Node, name: str, settings: dict[str, str], kind: int = TOPIC) -> tuple[int, str | None]:
    """Changes settings of a topic or a group. Returns the error code and the message."""
    response = ask(node, "IncrementalAlterConfigs", 1, alter_request(kind, name, settings), CHANGE_S)
    assert response, f"node {node.number} does not answer {settings}"
    return response["Responses"][0]["ErrorCode"], response["Responses"][0]["ErrorMessage"]


def expect_settings_refused(node: Node, topic: str, *, is_new: bool) -> None:
    """Expects that a node refuses the settings of level 4. A node of the new release must say what to do."""
    for settings in SETTINGS:
        code, why = alter(node, topic, settings)
        assert code == KafkaError.INVALID_CONFIG and (not is_new or ADVICE in str(why)), f"node {node.number} answers {settings} with {code}: {why}"


def expect_settings_accepted(node: Node, topic: str) -> None:
    """Expects that a node accepts the settings of level 4."""
    for settings in SETTINGS:
        code, why = alter(node, topic, settings)
        assert not code, f"node {node.number} answers {settings} with {code}: {why}"


def held_after_cancels_of_resends(cluster: Cluster, topic: str) -> int:
    """Resends a held record among new ones in each partition, and cancels it by the offset in that ack. Returns how many stay held."""
    for partition in PARTITIONS:
        record = ("resent", {"chronos-message-id": "resent", "chronos-deliver-after": "1h"})
        offsets(cluster.bootstrap, topic, record, partition=partition)
        _, resent = offsets(cluster.bootstrap, topic, ("new", {}), record, partition=partition)
        offsets(cluster.bootstrap, topic, ("", {"chronos-cancel": str(resent)}), partition=partition)
    return len(rows(cluster, "schedule", "list", "-t", topic))


def compressed_held_records(cluster: Cluster, topic: str, mark: str) -> int:
    """Holds a record of a compressed batch in each partition, and cancels it. Returns how many of them the logs have only compressed."""
    value, compressed = f"{mark} " * 100, 0
    for partition in PARTITIONS:
        [held] = send_all(cluster.bootstrap, topic, [value], partition, headers={"chronos-deliver-after": "1h"}, **{"compression.type": "zstd"})
        offsets(cluster.bootstrap, topic, ("", {"chronos-cancel": str(held)}), partition=partition)
        segments = (segment for node in cluster.nodes for segment in node.partition_dir(topic, partition).glob("segments/*.log"))
        compressed += not any(value.encode() in segment.read_bytes() for segment in segments)
    return compressed
