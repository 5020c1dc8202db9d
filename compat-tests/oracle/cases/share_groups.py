"""Share groups at their coordinator: members, start offsets and settings."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from oracle.cases import add, case, simple
from oracle.cases import consumer_group_helpers as consumers
from oracle.cases.group_helpers import group
from oracle.cases.share_helpers import ACCEPT, beating, resetting, setting, worker
from oracle.talk import Talk, Topic

BEAT, DESCRIBE = "ShareGroupHeartbeat", "ShareGroupDescribe"
OFFSETS, ALTER, DELETE = "DescribeShareGroupOffsets", "AlterShareGroupOffsets", "DeleteShareGroupOffsets"


def heartbeat(name: str, **fields: Any) -> None:
    """Adds a case: a member joins, and a heartbeat with these fields follows."""
    def run(t: Talk) -> None:
        epoch = t.ask(beating(group(t), names=["x"]))["MemberEpoch"]
        t.ask({**beating(group(t), epoch=epoch), **fields})
        t.ask(consumers.describing(group(t)), DESCRIBE)
    add(BEAT, name, run)


heartbeat("stay")
heartbeat("leave", MemberEpoch=-1)
heartbeat("same-topics", SubscribedTopicNames=["x"])
heartbeat("other-topics", SubscribedTopicNames=["y"])
heartbeat("no-more-topics", SubscribedTopicNames=[])
heartbeat("rack", RackId="r")
heartbeat("blank-rack", RackId=" ")
heartbeat("join-again", MemberEpoch=0, SubscribedTopicNames=["x"])
heartbeat("second-member", MemberEpoch=0, MemberId="n", SubscribedTopicNames=["x"])
heartbeat("join-without-topics", MemberEpoch=0, SubscribedTopicNames=[])
heartbeat("later-epoch", MemberEpoch=9)
heartbeat("earlier-epoch", MemberEpoch=1)
heartbeat("invalid-epoch", MemberEpoch=-2)
heartbeat("unknown-member", MemberId="n")
heartbeat("unknown-member-leaves", MemberId="n", MemberEpoch=-1)
heartbeat("empty-member", MemberId="")
heartbeat("long-member", MemberId="m" * 37, MemberEpoch=0, SubscribedTopicNames=["x"])
heartbeat("empty-group", GroupId="")
heartbeat("unknown-group", GroupId="no-share-group")
simple(DESCRIBE, "unknown", lambda t: consumers.describing(group(t), ""))


def offsets_of(name: str, topic: Topic) -> dict[str, Any]:
    """Returns a request for the start offset of partition 0."""
    return {"Groups": [{"GroupId": name, "Topics": [{"TopicName": topic.name, "Partitions": [0]}]}]}


def about_offsets(api: str, make: Callable[[str, Topic], dict[str, Any]]) -> None:
    """Adds the cases of a request about the offsets of a group."""
    def with_members(t: Talk) -> None:
        w = worker(t)
        t.ask(make(w.group, w.topic))

    def without_members(t: Talk) -> None:
        w = worker(t).fetch().ack((0, 5, ACCEPT)).leave()
        t.ask(make(w.group, t.missing()))
        t.ask(make(w.group, w.topic))
        w.offsets().colleague().fetch()

    def other_topic(t: Talk) -> None:
        t.ask(make(worker(t).leave().group, t.topic("other")))

    def consumer_group(t: Talk) -> None:
        consumers.Consumer(t, group(t), ["x"]).join()
        t.ask(make(group(t), t.topic()))

    for run in with_members, without_members, other_topic, consumer_group:
        case(api)(run)
    simple(api, "unknown-group", lambda t: make(group(t), t.topic()))
    simple(api, "empty-group-id", lambda t: make("", t.topic()))


about_offsets(OFFSETS, offsets_of)
about_offsets(ALTER, lambda name, topic: resetting(name, topic, 3))
about_offsets(DELETE, lambda name, topic: {"GroupId": name, "Topics": [{"TopicName": topic.name}]})
simple(OFFSETS, "all-of-an-unknown-group", lambda t: {"Groups": [{"GroupId": group(t), "Topics": None}]})
simple(ALTER, "unknown-partition", lambda t: resetting(group(t), t.topic(), 0, 7))
simple(ALTER, "negative-offset", lambda t: resetting(group(t), t.topic(), -5))


@case(DESCRIBE)
def assigned(t: Talk) -> None:
    """A member has its partition."""
    t.ask(consumers.describing(worker(t).group, operations=True))


@case(BEAT)
def in_a_consumer_group(t: Talk) -> None:
    """A group has one type."""
    consumers.Consumer(t, group(t), ["x"]).join()
    t.ask(beating(group(t), names=["x"]))
    t.ask(consumers.describing(group(t)), DESCRIBE)


@case(BEAT)
def requests_of_consumer_groups(t: Talk) -> None:
    """Other APIs name a share group."""
    w = worker(t).leave()
    name, partitions = w.group, [{"PartitionIndex": 0}]
    t.ask(consumers.joining(name), consumers.API)
    t.ask(consumers.describing(name), "ConsumerGroupDescribe")
    t.ask({"Groups": [name]}, "DescribeGroups")
    t.ask({"GroupId": name, "SessionTimeoutMs": 10_000, "ProtocolType": "consumer", "Protocols": [{"Name": "range"}]}, "JoinGroup")
    t.ask({"GroupId": name, "Topics": [{"TopicId": w.topic.id, "Partitions": partitions}]}, "OffsetCommit")
    t.ask({"Groups": [{"GroupId": name, "Topics": None}]}, "OffsetFetch")
    t.ask({"GroupId": name, "Topics": [{"Name": w.topic.name, "Partitions": partitions}]}, "OffsetDelete")
    t.note("listed", [x for x in t.setup("ListGroups", {"TypesFilter": ["share"]})["Groups"] if x["GroupId"] == name])


@case(BEAT)
def deleted_group(t: Talk) -> None:
    """A new group of that name begins anew."""
    w = worker(t).fetch().ack((0, 5, ACCEPT))
    t.ask({"GroupsNames": [w.group]}, "DeleteGroups")
    t.ask({"GroupsNames": [w.leave().group]}, "DeleteGroups")
    w.offsets().colleague().fetch()


@case("IncrementalAlterConfigs")
def share_settings(t: Talk) -> None:
    """Values at and beyond the limits."""
    for name, values in {
        "auto_offset_reset": ["none", "EARLIEST", "by_duration", "by_duration:1h", "by_duration:-PT1H", "by_duration:P1M", "by_duration:pt0.5s"],
        "isolation_level": ["READ_COMMITTED", "read_committed"], "renew_acknowledge_enable": ["no", "FALSE"],
        "delivery_count_limit": ["1", "10", "11", "x"], "record_lock_duration_ms": ["14999", "60000"], "partition_max_record_locks": ["4001"],
    }.items():
        for value in values:
            t.ask(setting(t.name("g"), **{name: value}))
