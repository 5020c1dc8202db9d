"""A member of a share group that sends each request itself, so that a test knows when it was sent and which node has answered."""

from __future__ import annotations

import contextlib
import uuid
from typing import Any

from harness.cluster import Cluster
from harness.waiting import WAIT_S, wait_until
from harness.wire.connection import Closed, Connection, Silent

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
TOPIC, GROUP = 2, 32
TARGET, TARGET_ENABLE = "errors.deadletterqueue.topic.name", "errors.deadletterqueue.group.enable"


class Refused(Exception):
    """A node has returned an error, or no response."""


class Worker:
    """A member that works on one partition of a topic. By default, its group has the topic's name."""

    def __init__(self, cluster: Cluster, topic: str, group: str = "", partition: int = 0) -> None:
        self.cluster, self.name, self.group, self.id = cluster, topic, group or topic, str(uuid.uuid4())
        self.topic_id, self.epoch, self.partition = "", 0, partition
        self.connection: Connection | None = None

    def ask_all(self, api: str, version: int, body: dict[str, Any], part: str = "") -> Any:
        """Asks the nodes in turn until one succeeds. Returns its response, or the first element of a `part` of it."""
        def succeeded() -> Any:
            for node in self.cluster.nodes:
                with contextlib.suppress(OSError, Closed, Silent), contextlib.closing(connect(node.kafka)) as connection:
                    response = connection.ask(api, version, body)
                    response = response[part][0] if part else response
                    if not response["ErrorCode"]:
                        return response
            return None
        return wait_until(f"{api} succeeds", succeeded, WAIT_S, 0.1)

    def configure(self, settings: dict[str, Any] | None = None, **values: object) -> Worker:
        """Changes settings of the group. The names of `values` lack `share.`, and have `_` for `.`."""
        named = {f"share.{name.replace('_', '.')}": value for name, value in values.items()}
        self.ask_all("IncrementalAlterConfigs", 1, alter_request(GROUP, self.group, named | (settings or {})), "Responses")
        return self

    def heartbeat(self, epoch: int) -> Any:
        """Joins or leaves the group."""
        return self.ask_all("ShareGroupHeartbeat", 1, {"GroupId": self.group, "MemberId": self.id, "MemberEpoch": epoch, "SubscribedTopicNames": [self.name]})

    def join(self) -> Worker:
        """Joins the group, and waits for the partition."""
        self.ask_all("FindCoordinator", 3, {"Key": self.group})
        self.topic_id = wait_until("an assignment", lambda: self.heartbeat(0)["Assignment"]["TopicPartitions"], WAIT_S)[0]["TopicId"]
        return self

    def reset(self, offset: int) -> Worker:
        """Leaves the group, sets its start offset, and joins again."""
        self.heartbeat(-1)
        self.ask_all("AlterShareGroupOffsets", 0, {"GroupId": self.group, "Topics": [{"TopicName": self.name, "Partitions": [{"StartOffset": offset}]}]})
        return self.join()

    def progress(self) -> tuple[int, int] | None:
        """Returns the start offset and the lag of the group."""
        topics = self.ask_all("DescribeShareGroupOffsets", 1, {"Groups": [{"GroupId": self.group, "Topics": None}]}, "Groups")["Topics"]
        return next(((p["StartOffset"], p["Lag"]) for topic in topics for p in topic["Partitions"]), None)

    def disconnect(self) -> None:
        """Drops the connection, as a crash does."""
        if self.connection:
            self.connection.close()
        self.connection, self.epoch = None, 0

    def close(self) -> None:
        """Closes the session, if there is one."""
        if self.connection:
            self.send("ShareAcknowledge", {}, ShareSessionEpoch=-1)
        self.disconnect()

    def send(self, api: str, acks: dict[int, int], **more: Any) -> list[Any]:
        """Sends the next request of the session. After an error, the next one opens a session with the leader."""
        batches = [{"FirstOffset": offset, "LastOffset": offset, "AcknowledgeTypes": [ack]} for offset, ack in sorted(acks.items())]
        body = {"GroupId": self.group, "MemberId": self.id, "ShareSessionEpoch": self.epoch, "IsRenewAck": RENEW in acks.values(),
                "Topics": [{"TopicId": self.topic_id, "Partitions": [{"PartitionIndex": self.partition, "AcknowledgementBatches": batches}]}], **more}
        try:
            self.connection = self.connection or connect(self.cluster.leader(self.name, self.partition).kafka)
            response = self.connection.ask(api, 2, body)
        except (OSError, Closed, Silent, LookupError, StopIteration) as error:
            response = {"ErrorCode": repr(error), "Responses": []}
        results = [result for topic in response["Responses"] for result in topic["Partitions"]]
        self.epoch += 1
        if errors := [result["ErrorCode"] for result in [response, *results] if result["ErrorCode"]]:
            self.disconnect()
            raise Refused(errors[0])
        return results

    def fetch(self, count: int = 100, wait_ms: int = 300) -> dict[int, int]:
        """Returns the offsets of the acquired records, with their delivery counts."""
        results = self.send("ShareFetch", {}, MaxWaitMs=wait_ms, MaxRecords=count, BatchSize=count, ShareAcquireMode=1)
        return {offset: r["DeliveryCount"] for result in results for r in result["AcquiredRecords"] for offset in range(r["FirstOffset"], r["LastOffset"] + 1)}

    def try_fetch(self, count: int = 100) -> dict[int, int]:
        """Fetches, and takes an error for an empty response."""
        with contextlib.suppress(Refused):
            return self.fetch(count)
        return {}

    def take(self, count: int = 100) -> dict[int, int]:
        """Fetches until there are records."""
        return dict(wait_until("records arrive", lambda: self.try_fetch(count), WAIT_S))

    def acknowledge(self, acks: dict[int, int]) -> None:
        """Acknowledges offsets."""
        self.send("ShareAcknowledge", acks)


def backoff(first_ms: int, multiplier: int = 1) -> dict[str, Any]:
    """Returns the settings of a back-off without jitter."""
    return {"chronos.share.retry.backoff.ms": first_ms, "chronos.share.retry.backoff.multiplier": multiplier, "chronos.share.retry.backoff.jitter": 0}


def alter_request(kind: int, name: str, settings: dict[str, Any]) -> dict[str, Any]:
    """Returns the body of IncrementalAlterConfigs for a topic or a group."""
    return {"Resources": [{"ResourceType": kind, "ResourceName": name, "Configs": [{"Name": key, "Value": str(value)} for key, value in settings.items()]}]}


def connect(address: str) -> Connection:
    """Connects to a node."""
    host, port = address.rsplit(":", 1)
    return Connection(host, int(port), 10)
