"""The rights that each API needs: a row for every API that ChronosDB lists.

A row gives these cases, in the lowest and the highest version. Each sends the request for resources that exist and for missing ones, and
compares the whole responses:

- `no-rights`: a user without any ACL gets what the row says, and changes nothing.
- `describe-only`: a user may describe everything; this changes nothing either.
- `needed-rights`: a user with exactly the rights of the row is not refused.
- `all-but-…`: a user with all rights, and a Deny for one right of the row, is refused or is shown less.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from dataclasses import dataclass

from harness.wire import scram
from oracle.cases import add, case
from oracle.cases import consumer_group_helpers as consumers
from oracle.cases import group_helpers as groups
from oracle.cases import share_helpers as shares
from oracle.cases import txn_helpers as txns
from oracle.cases.acls import quotas
from oracle.cases.features_off import NEW_VOTER, SHARE_STATE, VOTER
from oracle.cases.helpers import fetch_body, produce_body, some
from oracle.cases.quota_changes import PRODUCE, entry
from oracle.cases.security_helpers import (
    ALL,
    ALTER,
    ALTER_CONFIGS,
    CLUSTER,
    CLUSTER_ACTION,
    CREATE,
    DELETE,
    DENY,
    DESCRIBE,
    DESCRIBE_CONFIGS,
    GROUP,
    IDEMPOTENT_WRITE,
    READ,
    TOPIC,
    TXN,
    WRITE,
    Body,
    acl,
    codes,
    matching,
    on_own,
    user,
)
from oracle.talk import Stop, Talk, Topic

TOPIC_REFUSED, GROUP_REFUSED, CLUSTER_REFUSED, TXN_REFUSED = REFUSALS = (29, 30, 31, 53)
ILLEGAL_SASL_STATE, DELEGATION_TOKEN_AUTH_DISABLED, UNKNOWN_TOPIC_ID = 34, 61, 100
KINDS = {TOPIC: "topic", GROUP: "group", TXN: "txn", CLUSTER: "cluster"}
TOPIC_CONFIG, BROKER_CONFIG, LOGGER_CONFIG, METRICS_CONFIG, GROUP_CONFIG = 2, 4, 8, 16, 32
Right = tuple[int, int]  # an operation and a kind of resource


class Missing:
    """Names of resources that do not exist."""

    def __init__(self, t: Talk) -> None:
        self.t = t
        self.topic = t.missing()
        self.group = self.idle_group = self.consumer_group = self.share_group = self.idle_share_group = groups.group(t, "missing-group")
        self.member = (self.group, 1, groups.NOBODY)
        self.txn = (txns.txn(t, "missing-txn"), 999_999, 0)


class Existing:
    """Resources that the super user creates when a request first names them."""

    def __init__(self, t: Talk) -> None:
        self.t = t

    @functools.cached_property
    def topic(self) -> Topic:
        """Returns a topic with a record."""
        topic = self.t.topic()
        self.t.produce(topic, some(self.t))
        return topic

    @functools.cached_property
    def member(self) -> tuple[str, int, str]:
        """Returns the name, the generation and the member of a stable classic group."""
        member = groups.stable(self.t, groups.group(self.t))
        return member.group, member.generation, member.id

    @property
    def group(self) -> str:
        """Returns the name of the stable classic group."""
        return self.member[0]

    @functools.cached_property
    def idle_group(self) -> str:
        """Returns the name of a group that has an offset and no members."""
        name = groups.group(self.t, "idle")
        groups.committed(self.t, name, (self.topic, [groups.offset(at=1)]))
        return name

    @functools.cached_property
    def consumer_group(self) -> str:
        """Returns the name of a stable group of the consumer protocol."""
        return consumers.stable(self.t, groups.group(self.t, "consumers"), self.topic).group

    @functools.cached_property
    def share_group(self) -> str:
        """Returns the name of a share group with a member."""
        return shares.Worker(self.t, groups.group(self.t, "shares"), self.topic).group

    @functools.cached_property
    def idle_share_group(self) -> str:
        """Returns the name of a share group whose member has left."""
        return shares.Worker(self.t, groups.group(self.t, "idle-shares"), self.topic).leave().group

    @functools.cached_property
    def txn(self) -> tuple[str, int, int]:
        """Returns the transactional id, the producer id and the epoch of an open transaction on the topic."""
        return txns.Txn(self.t).add(self.topic).who

    def state(self) -> list[Body]:
        """Returns what a super user sees of everything that the requests of the rows could change."""
        t = self.t
        topics = [t.name(), t.missing().name]
        names = [t.name(suffix) for suffix in ("g", "idle", "consumers", "missing-group")]
        return [t.setup(api, body) for api, body in [
            ("DescribeTopicPartitions", {"Topics": [{"Name": name} for name in topics]}),
            *(("ListOffsets", listing_offsets(t.name(), at)) for at in (-1, -2)),
            ("DescribeConfigs", {"Resources": [{"ResourceType": TOPIC_CONFIG, "ResourceName": t.name(), "ConfigurationKeys": ["retention.ms"]}]}),
            ("DescribeGroups", {"Groups": names}),
            ("ConsumerGroupDescribe", consumers.describing(*names)),
            ("OffsetFetch", {"Groups": [{"GroupId": name, "Topics": None} for name in names], "RequireStable": True}),
            ("DescribeTransactions", {"TransactionalIds": [t.name("x"), t.name("missing-txn")]}),
            ("DescribeAcls", matching(ResourceNameFilter=t.name())),
            ("DescribeClientQuotas", quotas(("user", 0, t.name()))),
            ("DescribeUserScramCredentials", {"Users": [{"Name": t.name()}]}),
        ]]


World = Existing | Missing


@dataclass(frozen=True)
class Refused:
    """Every part of the response has this error code."""

    code: int

    def holds(self, answer: Body) -> bool:
        """Returns whether a response is as expected."""
        return codes(answer) == {self.code}


@dataclass(frozen=True)
class Hidden:
    """The request succeeds, and this list of the response is empty."""

    field: str

    def holds(self, answer: Body) -> bool:
        """Returns whether a response is as expected."""
        return codes(answer) <= {0} and answer[self.field] == []


@dataclass(frozen=True)
class Open:
    """The request succeeds for everybody."""

    def holds(self, answer: Body) -> bool:
        """Returns whether a response is as expected."""
        return codes(answer) == {0}


Expectation = Refused | Hidden | Open
# The refusal of a feature that is off needs no rights: see features_off.py.
APIS_WITH_A_ROW: set[str] = {"StreamsGroupHeartbeat", "StreamsGroupDescribe"}


def trim(t: Talk, answer: Body) -> None:
    """Removes the resources of other cases from a response that lists the whole cluster."""
    field, name = {"Metadata": ("Topics", "Name"), "DescribeTopicPartitions": ("Topics", "Name"), "ListGroups": ("Groups", "GroupId"),
                   "ListTransactions": ("TransactionStates", "TransactionalId"),
                   "ListConfigResources": ("ConfigResources", "ResourceName")}.get(t.api, (None, ""))
    if field:
        answer[field] = [one for one in answer[field] if not one[name] or one[name].startswith(t.name(""))]


def row(api: str, without_rights: Expectation, needs: list[Right], make: Callable[[World], Body], variant: str = "",
        versions: tuple[int, int] | None = None, if_missing: Expectation | None = None, alternatives: tuple[Right, ...] = ()) -> None:
    """Registers the cases of a row. `if_missing` is the expectation for missing resources, if that is another. Each right of
    `alternatives` is enough instead of `needs`."""
    APIS_WITH_A_ROW.add(api)

    def register(name: str, acls: Callable[[Talk], list[Body]], check: Callable[[str, Body], bool], changes_nothing: bool = False) -> None:
        def run(t: Talk) -> None:
            existing = Existing(t)
            bodies = {"existing": make(existing), "missing": make(Missing(t))}
            client = user(t, *acls(t))
            before = changes_nothing and existing.state()
            for label, body in bodies.items():
                if label == "missing" and body == bodies["existing"]:
                    continue
                answer = client.ask(body, label=label)
                if answer is None or not check(label, answer):
                    raise Stop(f"{label}: the response is not what the row says")
                trim(t, answer)
            if changes_nothing and existing.state() != before:
                raise Stop("the request has changed something")
        add(api, f"{name}-{variant}".strip("-"), run, versions, secure=True, ends_only=True)

    def is_allowed(label: str, answer: Body) -> bool:
        return label == "missing" or not codes(answer) & set(REFUSALS)

    def is_restricted(label: str, answer: Body) -> bool:
        return label == "missing" or not is_allowed(label, answer) or without_rights.holds(answer)

    expected = {"existing": without_rights, "missing": if_missing or without_rights}
    register("no-rights", lambda _: [], lambda label, answer: expected[label].holds(answer), changes_nothing=True)
    if not needs:
        return
    if any(operation != DESCRIBE for operation, _ in needs):
        register("describe-only", lambda t: [on_own(t, DESCRIBE, kind) for kind in KINDS], is_restricted, changes_nothing=True)
    register("needed-rights", lambda t: [on_own(t, *right) for right in needs], is_allowed)
    for right in alternatives:
        register(f"other-right-{right[0]}-{KINDS[right[1]]}", lambda t, r=right: [on_own(t, *r)], is_allowed)
    for right in needs:
        register(f"all-but-{right[0]}-{KINDS[right[1]]}",
                 lambda t, r=right: [on_own(t, ALL, kind) for kind in KINDS] + [on_own(t, *denied, DENY) for denied in (r, *alternatives)],
                 is_restricted)


@case("ApiVersions", (0, 0), secure=True)
def every_api_has_a_row(t: Talk) -> None:
    """Fails for an API that both brokers list and that has no row. An API that Kafka does not list is a difference of ApiVersions."""
    if without := sorted(set(t.common) - APIS_WITH_A_ROW):
        raise Stop(f"add a row to cases/permissions.py for {without}")


def listing_offsets(name: str, at: int = -1) -> Body:
    """Returns a ListOffsets request."""
    return {"ReplicaId": -1, "Topics": [{"Name": name, "Partitions": [{"PartitionIndex": 0, "Timestamp": at}]}]}


def creating(*names: str) -> Body:
    """Returns a CreateTopics request."""
    return {"Topics": [{"Name": name, "NumPartitions": 1, "ReplicationFactor": 1} for name in names], "TimeoutMs": 5000}


def listing(body: Body, resource: str) -> Callable[[World], Body]:
    """Returns the request of a row that lists the whole cluster, in which this resource exists."""
    return lambda w: getattr(w, resource) and body


def epoch_end(name: str) -> Body:
    """Returns an OffsetForLeaderEpoch request."""
    return {"ReplicaId": -1, "Topics": [{"Topic": name, "Partitions": [{"Partition": 0, "LeaderEpoch": 0}]}]}


BY_TOPIC, BY_GROUP, BY_CLUSTER, BY_TXN = map(Refused, REFUSALS)

# Records
row("Produce", BY_TOPIC, [(WRITE, TOPIC)], lambda w: produce_body(w.topic, some(w.t)), versions=(3, 12))
row("Produce", BY_TOPIC, [(WRITE, TOPIC)], lambda w: produce_body(w.topic, some(w.t)), "by-id", (13, 99), Refused(UNKNOWN_TOPIC_ID))
row("Produce", BY_TXN, [(WRITE, TXN), (WRITE, TOPIC)], lambda w: produce_body(w.topic, txns.records(w.t, *w.txn[1:], 0), txn=w.txn[0]), "transactional")
row("Fetch", BY_TOPIC, [(READ, TOPIC)], lambda w: fetch_body((w.topic, 0, 0)), versions=(4, 12))
row("Fetch", BY_TOPIC, [(READ, TOPIC)], lambda w: fetch_body((w.topic, 0, 0)), "by-id", (13, 99), Refused(UNKNOWN_TOPIC_ID))
row("Fetch", BY_TOPIC, [], lambda w: fetch_body((w.topic, 0, 0), ReplicaId=2), "as-a-follower", (4, 12))
row("ListOffsets", BY_TOPIC, [(DESCRIBE, TOPIC)], lambda w: listing_offsets(w.topic.name))
row("OffsetForLeaderEpoch", BY_TOPIC, [(DESCRIBE, TOPIC)], lambda w: epoch_end(w.topic.name), alternatives=((CLUSTER_ACTION, CLUSTER),))
row("DeleteRecords", BY_TOPIC, [(DELETE, TOPIC)],
    lambda w: {"Topics": [{"Name": w.topic.name, "Partitions": [{"PartitionIndex": 0, "Offset": 1}]}], "TimeoutMs": 5000})
row("DescribeProducers", BY_TOPIC, [(READ, TOPIC)], lambda w: {"Topics": [{"Name": w.topic.name, "PartitionIndexes": [0]}]})

# Topics
row("Metadata", BY_TOPIC, [(DESCRIBE, TOPIC)], lambda w: {"Topics": [{"Name": w.topic.name}], "AllowAutoTopicCreation": True})
row("Metadata", BY_TOPIC, [(DESCRIBE, TOPIC)], lambda w: {"Topics": [{"Name": None, "TopicId": w.topic.id}]}, "by-id", (12, 99), Refused(UNKNOWN_TOPIC_ID))
row("Metadata", Hidden("Topics"), [(DESCRIBE, TOPIC)], lambda w: w.topic and {"Topics": None if w.t.version else []}, "all")
row("DescribeTopicPartitions", BY_TOPIC, [(DESCRIBE, TOPIC)], lambda w: {"Topics": [{"Name": w.topic.name}]})
row("DescribeTopicPartitions", Hidden("Topics"), [(DESCRIBE, TOPIC)], listing({"Topics": []}, "topic"), "all")
row("CreateTopics", BY_TOPIC, [(CREATE, TOPIC)], lambda w: creating(w.topic.name), alternatives=((CREATE, CLUSTER),))
row("DeleteTopics", BY_TOPIC, [(DELETE, TOPIC)], lambda w: {"Topics": [{"Name": w.topic.name}], "TopicNames": [w.topic.name], "TimeoutMs": 5000},
    alternatives=((DELETE, CLUSTER),))
row("DeleteTopics", BY_TOPIC, [(DELETE, TOPIC)], lambda w: {"Topics": [{"Name": None, "TopicId": w.topic.id}], "TimeoutMs": 5000}, "by-id", (6, 99),
    Refused(UNKNOWN_TOPIC_ID), ((DELETE, CLUSTER),))
row("CreatePartitions", BY_TOPIC, [(ALTER, TOPIC)], lambda w: {"Topics": [{"Name": w.topic.name, "Count": 2, "Assignments": None}], "TimeoutMs": 5000})

# Settings. Only those of topics are really changed.
for variant, kind, refused, resource, name_of, key, value in (
    ("topic", TOPIC_CONFIG, BY_TOPIC, TOPIC, lambda w: w.topic.name, "retention.ms", "100000000"),
    ("group", GROUP_CONFIG, BY_GROUP, GROUP, lambda w: w.idle_group, "consumer.session.timeout.ms", "50000"),
    ("broker", BROKER_CONFIG, BY_CLUSTER, CLUSTER, lambda _: "1", "message.max.bytes", "2000000"),
    ("all-brokers", BROKER_CONFIG, BY_CLUSTER, CLUSTER, lambda _: "", "message.max.bytes", "2000000"),
    ("client-metrics", METRICS_CONFIG, BY_CLUSTER, CLUSTER, lambda w: w.t.name(), "interval.ms", "1000"),
):
    row("DescribeConfigs", refused, [(DESCRIBE_CONFIGS, resource)],
        lambda w, k=kind, n=name_of, c=key: {"Resources": [{"ResourceType": k, "ResourceName": n(w), "ConfigurationKeys": [c]}]}, variant)
    for api in ("AlterConfigs", "IncrementalAlterConfigs"):
        row(api, refused, [(ALTER_CONFIGS, resource)], lambda w, k=kind, n=name_of, c=key, v=value: {
            "Resources": [{"ResourceType": k, "ResourceName": n(w), "Configs": [{"Name": c, "Value": v}]}], "ValidateOnly": k != TOPIC_CONFIG}, variant)
row("DescribeConfigs", BY_CLUSTER, [(DESCRIBE_CONFIGS, CLUSTER)],
    lambda _: {"Resources": [{"ResourceType": LOGGER_CONFIG, "ResourceName": "1", "ConfigurationKeys": ["nothing"]}]}, "loggers")
row("IncrementalAlterConfigs", BY_CLUSTER, [(ALTER_CONFIGS, CLUSTER)],
    lambda _: {"Resources": [{"ResourceType": LOGGER_CONFIG, "ResourceName": "1", "Configs": []}], "ValidateOnly": True}, "loggers")
row("ListConfigResources", BY_CLUSTER, [(DESCRIBE_CONFIGS, CLUSTER)], listing({"ResourceTypes": [TOPIC_CONFIG]}, "topic"))

# Groups
row("FindCoordinator", BY_GROUP, [(DESCRIBE, GROUP)], lambda w: groups.find(w.group))
row("FindCoordinator", BY_TXN, [(DESCRIBE, TXN)], lambda w: groups.find(w.txn[0], kind=1), "transaction", (1, 99))
row("JoinGroup", BY_GROUP, [(READ, GROUP)], lambda w: groups.joining(w.group, w.member[2]))
row("SyncGroup", BY_GROUP, [(READ, GROUP)], lambda w: groups.syncing(*w.member))
row("Heartbeat", BY_GROUP, [(READ, GROUP)], lambda w: groups.beating(*w.member))
row("LeaveGroup", BY_GROUP, [(READ, GROUP)], lambda w: groups.leaving(w.group, (w.member[2], None)))
row("DescribeGroups", BY_GROUP, [(DESCRIBE, GROUP)], lambda w: {"Groups": [w.group], "IncludeAuthorizedOperations": True})
row("ListGroups", Hidden("Groups"), [(DESCRIBE, GROUP)], listing({}, "group"), alternatives=((DESCRIBE, CLUSTER),))
row("DeleteGroups", BY_GROUP, [(DELETE, GROUP)], lambda w: {"GroupsNames": [w.idle_group]})
row("OffsetCommit", BY_GROUP, [(READ, GROUP), (READ, TOPIC)], lambda w: groups.committing(w.idle_group, (w.topic, [groups.offset()])))
row("OffsetFetch", BY_GROUP, [(DESCRIBE, GROUP), (DESCRIBE, TOPIC)], lambda w: groups.reading(w.idle_group, (w.topic, [0])))
row("OffsetDelete", BY_GROUP, [(DELETE, GROUP), (READ, TOPIC)],
    lambda w: {"GroupId": w.idle_group, "Topics": [{"Name": w.topic.name, "Partitions": [{"PartitionIndex": 0}]}]})
row("ConsumerGroupHeartbeat", BY_GROUP, [(READ, GROUP), (DESCRIBE, TOPIC)], lambda w: consumers.joining(w.consumer_group, "new", [w.topic.name]))
row("ConsumerGroupDescribe", BY_GROUP, [(DESCRIBE, GROUP), (DESCRIBE, TOPIC)], lambda w: consumers.describing(w.consumer_group, operations=True))
row("ShareGroupHeartbeat", BY_GROUP, [(READ, GROUP), (DESCRIBE, TOPIC)], lambda w: shares.beating(w.share_group, "new", names=[w.topic.name]))
row("ShareGroupDescribe", BY_GROUP, [(DESCRIBE, GROUP), (DESCRIBE, TOPIC)], lambda w: consumers.describing(w.share_group, operations=True))
row("ShareFetch", BY_GROUP, [(READ, GROUP), (READ, TOPIC)], lambda w: shares.fetching(w.share_group, w.topic))
row("ShareAcknowledge", BY_GROUP, [(READ, GROUP)], lambda w: {"GroupId": w.share_group, "MemberId": "m", "ShareSessionEpoch": 1})
row("DescribeShareGroupOffsets", BY_GROUP, [(DESCRIBE, GROUP), (DESCRIBE, TOPIC)],
    lambda w: {"Groups": [{"GroupId": w.share_group, "Topics": [{"TopicName": w.topic.name, "Partitions": [0]}]}]})
row("AlterShareGroupOffsets", BY_GROUP, [(READ, GROUP), (READ, TOPIC)], lambda w: shares.resetting(w.idle_share_group, w.topic, 0))
row("DeleteShareGroupOffsets", BY_GROUP, [(DELETE, GROUP), (READ, TOPIC)], lambda w: {"GroupId": w.idle_share_group, "Topics": [{"TopicName": w.topic.name}]})

# Transactions
row("InitProducerId", BY_CLUSTER, [(WRITE, TOPIC)], lambda _: txns.initing(None), alternatives=((IDEMPOTENT_WRITE, CLUSTER),))
row("InitProducerId", BY_TXN, [(WRITE, TXN)], lambda w: txns.initing(w.txn[0]), "transactional")
row("AddPartitionsToTxn", BY_TXN, [(WRITE, TXN), (WRITE, TOPIC)], lambda w: txns.adding(*w.txn, (w.topic.name, [0])), versions=(0, 3))
row("AddPartitionsToTxn", BY_CLUSTER, [(CLUSTER_ACTION, CLUSTER)], lambda w: {"Transactions": [
    {"TransactionalId": w.txn[0], "ProducerId": w.txn[1], "ProducerEpoch": w.txn[2], "Topics": txns.topics_of([(w.topic.name, [0])])}]}, "as-a-broker", (4, 99))
row("AddOffsetsToTxn", BY_TXN, [(WRITE, TXN), (READ, GROUP)], lambda w: txns.offsets_adding(*w.txn, w.idle_group))
row("TxnOffsetCommit", BY_TXN, [(WRITE, TXN), (READ, GROUP), (READ, TOPIC)],
    lambda w: txns.offsets_committing(*w.txn, w.idle_group, (w.topic.name, [txns.at()])))
row("EndTxn", BY_TXN, [(WRITE, TXN)], lambda w: txns.ending(*w.txn, commit=True))
row("WriteTxnMarkers", BY_CLUSTER, [(ALTER, CLUSTER)], lambda w: {"Markers": [
    {"ProducerId": w.txn[1], "ProducerEpoch": w.txn[2], "Topics": [{"Name": w.topic.name, "PartitionIndexes": [0]}]}]}, alternatives=((CLUSTER_ACTION, CLUSTER),))
row("DescribeTransactions", BY_TXN, [(DESCRIBE, TXN)], lambda w: {"TransactionalIds": [w.txn[0]]})
row("ListTransactions", Hidden("TransactionStates"), [(DESCRIBE, TXN)], listing({}, "txn"))

# The cluster
row("ApiVersions", Open(), [], lambda _: {"ClientSoftwareName": "oracle", "ClientSoftwareVersion": "1"})
row("DescribeCluster", Open(), [], lambda _: {"IncludeClusterAuthorizedOperations": True})
row("DescribeQuorum", BY_CLUSTER, [(DESCRIBE, CLUSTER)], lambda _: {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]})
row("DescribeLogDirs", BY_CLUSTER, [(DESCRIBE, CLUSTER)], lambda w: {"Topics": [{"Topic": w.topic.name, "Partitions": [0]}]}, versions=(3, 99))
row("DescribeLogDirs", Hidden("Results"), [(DESCRIBE, CLUSTER)], lambda w: {"Topics": [{"Topic": w.topic.name, "Partitions": [0]}]}, "without-a-code", (1, 2))
row("AlterReplicaLogDirs", BY_CLUSTER, [(ALTER, CLUSTER)], lambda w: {"Dirs": [{"Path": "/nowhere", "Topics": [{"Name": w.topic.name, "Partitions": [0]}]}]})
row("ElectLeaders", BY_CLUSTER, [(ALTER, CLUSTER)], lambda w: {"TopicPartitions": [{"Topic": w.topic.name, "Partitions": [0]}], "TimeoutMs": 5000})
row("AlterPartitionReassignments", BY_CLUSTER, [(ALTER, CLUSTER)],
    lambda w: {"Topics": [{"Name": w.topic.name, "Partitions": [{"PartitionIndex": 0, "Replicas": [1]}]}]})
row("ListPartitionReassignments", BY_CLUSTER, [(DESCRIBE, CLUSTER)], lambda w: {"Topics": [{"Name": w.topic.name, "PartitionIndexes": [0]}]})
row("UpdateFeatures", BY_CLUSTER, [(ALTER, CLUSTER)], lambda _: {"FeatureUpdates": [{"Feature": "group.version", "MaxVersionLevel": 1}]})
row("UnregisterBroker", BY_CLUSTER, [(ALTER, CLUSTER)], lambda _: {"BrokerId": 77})
row("AddRaftVoter", BY_CLUSTER, [(ALTER, CLUSTER)], lambda _: NEW_VOTER)
row("RemoveRaftVoter", BY_CLUSTER, [(ALTER, CLUSTER)], lambda _: VOTER)
# With the right, Kafka's response depends on whether another case has used a share group.
for action in ("Initialize{}", "Read{}", "Write{}", "Delete{}", "Read{}Summary"):
    row(action.format("ShareGroupState"), BY_CLUSTER, [], lambda _: SHARE_STATE)
for action in ("Create", "Renew", "Expire", "Describe"):
    row(f"{action}DelegationToken", Refused(DELEGATION_TOKEN_AUTH_DISABLED), [], lambda _: {})

# Security. A user that is logged in cannot begin another login unless logins expire.
row("SaslHandshake", Refused(ILLEGAL_SASL_STATE), [], lambda _: {"Mechanism": scram.SHA_256})
row("SaslAuthenticate", Refused(ILLEGAL_SASL_STATE), [], lambda _: {"AuthBytes": b""})
row("DescribeAcls", BY_CLUSTER, [(DESCRIBE, CLUSTER)], lambda w: matching(ResourceNameFilter=w.t.name()))
row("CreateAcls", BY_CLUSTER, [(ALTER, CLUSTER)], lambda w: {"Creations": [acl(READ, TOPIC, w.t.name())]})
row("DeleteAcls", BY_CLUSTER, [(ALTER, CLUSTER)], lambda w: {"Filters": [matching(ResourceNameFilter=w.t.name())]})
row("DescribeClientQuotas", BY_CLUSTER, [(DESCRIBE_CONFIGS, CLUSTER)], lambda w: quotas(("user", 0, w.t.name())))
row("AlterClientQuotas", BY_CLUSTER, [(ALTER_CONFIGS, CLUSTER)], lambda w: {"Entries": [entry([("user", w.t.name())], (PRODUCE, 1.0))]})
row("DescribeUserScramCredentials", BY_CLUSTER, [(DESCRIBE, CLUSTER)], lambda w: {"Users": [{"Name": w.t.name("u")}]})
row("AlterUserScramCredentials", BY_CLUSTER, [(ALTER, CLUSTER)],
    lambda w: {"Upsertions": [scram.upsertion(w.t.name())], "Deletions": [{"Name": w.t.name("missing"), "Mechanism": 1}]})
