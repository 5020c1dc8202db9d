"""Members of share groups (KIP-932), and their requests."""

from __future__ import annotations

import time
from collections.abc import Iterable
from typing import Any

from oracle.cases.group_helpers import group
from oracle.cases.helpers import some
from oracle.talk import Stop, Talk, Topic

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
Ack = tuple[int, ...]  # first offset, last offset, types


def setting(name: str, **values: str) -> dict[str, Any]:
    """Returns a request that changes a group's settings. Their names lack `share.`, and have `_` for `.`."""
    configs = [{"Name": f"share.{key.replace('_', '.')}", "ConfigOperation": 0, "Value": value} for key, value in values.items()]
    return {"Resources": [{"ResourceType": 32, "ResourceName": name, "Configs": configs}]}


def configured(t: Talk, **values: str) -> str:
    """Returns the name of a group that begins at the first record, unless `values` say otherwise."""
    name = group(t)
    result = t.setup("IncrementalAlterConfigs", setting(name, **{"auto_offset_reset": "earliest", **values}))["Responses"][0]
    if result["ErrorCode"]:
        raise Stop(f"setup: {result}")
    return name


def beating(name: str, member: str = "m", epoch: int = 0, names: Iterable[str] | None = None, **more: Any) -> dict[str, Any]:
    """Returns a heartbeat."""
    return {"GroupId": name, "MemberId": member, "MemberEpoch": epoch, "SubscribedTopicNames": None if names is None else list(names), **more}


def fetching(name: str, topic: Topic, *acks: Ack, partition: int = 0, **more: Any) -> dict[str, Any]:
    """Returns a ShareFetch request that opens a session. ShareAcknowledge uses a part of its fields."""
    batches = [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types} for first, last, *types in acks]
    return {"GroupId": name, "MemberId": "m", "ShareSessionEpoch": 0, "MaxWaitMs": 700, "MinBytes": 1, "MaxBytes": 1 << 20, "MaxRecords": 500,
            "BatchSize": 500, "Topics": [{"TopicId": topic.id, "Partitions": [{"PartitionIndex": partition, "AcknowledgementBatches": batches}]}], **more}


def resetting(name: str, topic: Topic, offset: int, partition: int = 0) -> dict[str, Any]:
    """Returns a request that sets a start offset."""
    return {"GroupId": name, "Topics": [{"TopicName": topic.name, "Partitions": [{"PartitionIndex": partition, "StartOffset": offset}]}]}


class Worker:
    """A member that has its assignment, and a connection of its own. Its fetches and acknowledgements are compared."""

    def __init__(self, t: Talk, name: str, topic: Topic, member: str = "m") -> None:
        self.t, self.group, self.topic, self.id = t.client(t.listener, t.user), name, topic, member
        self.epoch = self.session_epoch = 0
        end = time.monotonic() + 60
        while time.monotonic() < end:
            answer = t.setup("ShareGroupHeartbeat", beating(name, member, self.epoch, [topic.name]))
            self.epoch = answer["MemberEpoch"]
            if answer["Assignment"] and answer["Assignment"]["TopicPartitions"]:
                return
            time.sleep(0.1)
        raise Stop("setup: no assignment")

    def send(self, api: str, *acks: Ack, **more: Any) -> Worker:
        """Sends the next request of the session."""
        body = fetching(self.group, self.topic, *acks, **{"MemberId": self.id, "ShareSessionEpoch": self.session_epoch, **more})
        if api == "ShareAcknowledge":
            body = {key: value for key, value in body.items() if not key.startswith(("Max", "Min", "Batch"))}
        answer = self.t.ask(body, api)
        if answer and answer["ErrorCode"] == 0:
            self.session_epoch = body["ShareSessionEpoch"] + 1
        return self

    def fetch(self, *acks: Ack, **more: Any) -> Worker:
        """Acknowledges and fetches."""
        return self.send("ShareFetch", *acks, **more)

    def ack(self, *acks: Ack, **more: Any) -> Worker:
        """Acknowledges."""
        return self.send("ShareAcknowledge", *acks, **more)

    def offsets(self) -> Worker:
        """Compares the start offsets and the lag of the group."""
        self.t.ask({"Groups": [{"GroupId": self.group, "Topics": None}]}, "DescribeShareGroupOffsets")
        return self

    def leave(self) -> Worker:
        """Closes the session, and leaves the group."""
        self.t.setup("ShareAcknowledge", {"GroupId": self.group, "MemberId": self.id, "ShareSessionEpoch": -1})
        self.t.setup("ShareGroupHeartbeat", beating(self.group, self.id, -1))
        return self

    def colleague(self, member: str = "n") -> Worker:
        """Returns another member of the group."""
        return Worker(self.t, self.group, self.topic, member)


def worker(t: Talk, batches: Iterable[int] = (1, 2, 3), **values: str) -> Worker:
    """Returns the first member of a new group, whose topic has batches of so many records."""
    name, topic = configured(t, **values), t.topic()
    for count in batches:
        t.produce(topic, some(t, count))
    return Worker(t, name, topic)
