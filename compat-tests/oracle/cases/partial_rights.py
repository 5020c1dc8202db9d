"""Users that may use some of the resources of a request, and the authorized operations (KIP-430)."""

from __future__ import annotations

from collections.abc import Callable

from oracle.cases import add, case
from oracle.cases import consumer_group_helpers as consumers
from oracle.cases import group_helpers as groups
from oracle.cases import txn_helpers as txns
from oracle.cases.helpers import fetch_body, produce_body, some
from oracle.cases.permissions import GROUP_CONFIG, KINDS, TOPIC_CONFIG, creating, epoch_end, listing_offsets, trim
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
    PREFIXED,
    READ,
    TOPIC,
    TXN,
    WRITE,
    Body,
    acl,
    grant,
    on_own,
    until,
    user,
)
from oracle.talk import Stop, Talk, Topic

SECURE = {"secure": True, "ends_only": True}


def two_topics(t: Talk) -> tuple[Topic, Topic]:
    """Returns two topics with a record each. The cases give rights for the second one only."""
    hidden, own = t.topic("hidden"), t.topic("own")
    for topic in (hidden, own):
        t.produce(topic, some(t))
    return hidden, own


def topics_user(t: Talk) -> Talk:
    """Returns a user with all rights for the topics `own…`, and for the groups and transactions of the case."""
    return user(t, acl(ALL, TOPIC, t.name("own"), PREFIXED), on_own(t, ALL, GROUP), on_own(t, ALL, TXN))


def one_of_two(api: str, field: str, make: Callable[[Talk, Topic], Body], versions: tuple[int, int] | None = None, variant: str = "") -> None:
    """Registers a case whose request names an allowed topic that is missing, a forbidden one, and an allowed one. `field` lists them."""
    def run(t: Talk) -> None:
        bodies = [make(t, topic) for topic in (t.missing("own-missing"), *two_topics(t))]
        topics_user(t).ask({**bodies[0], field: [part for body in bodies for part in body[field]]})
    add(api, f"one-of-two-topics{variant}", run, versions, **SECURE)


def setting(topic: Topic, **more: object) -> Body:
    """Returns a request about the settings of a topic."""
    return {"Resources": [{"ResourceType": TOPIC_CONFIG, "ResourceName": topic.name, **more}]}


one_of_two("Produce", "TopicData", lambda t, x: produce_body(x, some(t)))
one_of_two("Fetch", "Topics", lambda _, x: fetch_body((x, 0, 0)))
one_of_two("ListOffsets", "Topics", lambda _, x: listing_offsets(x.name))
one_of_two("OffsetForLeaderEpoch", "Topics", lambda _, x: epoch_end(x.name))
one_of_two("Metadata", "Topics", lambda _, x: {"Topics": [{"Name": x.name}], "AllowAutoTopicCreation": False, "IncludeTopicAuthorizedOperations": True}, (4, 99))
one_of_two("DescribeTopicPartitions", "Topics", lambda _, x: {"Topics": [{"Name": x.name}]})
one_of_two("DescribeProducers", "Topics", lambda _, x: {"Topics": [{"Name": x.name, "PartitionIndexes": [0]}]})
one_of_two("DeleteRecords", "Topics", lambda _, x: {"Topics": [{"Name": x.name, "Partitions": [{"PartitionIndex": 0, "Offset": 1}]}], "TimeoutMs": 5000})
one_of_two("DeleteTopics", "TopicNames", lambda _, x: {"TopicNames": [x.name], "TimeoutMs": 5000}, (1, 5))
one_of_two("DeleteTopics", "Topics", lambda _, x: {"Topics": [{"Name": None, "TopicId": x.id}], "TimeoutMs": 5000}, (6, 99), "-by-id")
one_of_two("CreatePartitions", "Topics", lambda _, x: {"Topics": [{"Name": x.name, "Count": 2, "Assignments": None}], "TimeoutMs": 5000})
one_of_two("DescribeConfigs", "Resources", lambda _, x: setting(x, ConfigurationKeys=["retention.ms"]))
one_of_two("AlterConfigs", "Resources", lambda _, x: setting(x, Configs=[]))
one_of_two("IncrementalAlterConfigs", "Resources", lambda _, x: setting(x, Configs=[{"Name": "retention.ms", "Value": "100000000"}]))
one_of_two("OffsetCommit", "Topics", lambda t, x: groups.committing(groups.group(t), (x, [groups.offset()])))


def with_offsets(t: Talk, *topics: Topic) -> str:
    """Returns the name of a group that has an offset for each topic."""
    name = groups.group(t)
    groups.committed(t, name, *((topic, [groups.offset()]) for topic in topics))
    return name


for low, high in ((2, 7), (8, 99)):
    def offsets_of_two_topics(t: Talk) -> None:
        """Asks by name, and for all topics: then the forbidden topic is left out."""
        topics = two_topics(t)
        name, client = with_offsets(t, *topics), topics_user(t)
        client.ask(groups.reading(name, *((topic, [0]) for topic in topics)))
        client.ask(groups.reading(name, everything=True))
    add("OffsetFetch", f"one-of-two-topics-from-v{low}", offsets_of_two_topics, (low, high), **SECURE)


@case("OffsetDelete", **SECURE)
def offsets_of_one_of_two_topics(t: Talk) -> None:
    """Deletes only the offset of the allowed topic."""
    topics = two_topics(t)
    name = with_offsets(t, *topics)
    topics_user(t).ask({"GroupId": name, "Topics": [{"Name": x.name, "Partitions": [{"PartitionIndex": 0}]} for x in topics]})
    t.ask(groups.reading(name, everything=True), "OffsetFetch")


def one_of_two_groups(api: str, make: Callable[[list[str]], Body], versions: tuple[int, int] | None = None) -> None:
    """Registers a case whose request names an allowed group between two forbidden ones."""
    def run(t: Talk) -> None:
        names = [groups.group(t, suffix) for suffix in ("hidden", "own", "missing")]
        topic = t.topic()
        for name in names[:2]:
            groups.committed(t, name, (topic, [groups.offset()]))
        user(t, acl(ALL, GROUP, names[1]), acl(ALL, TOPIC, topic.name)).ask(make(names))
    add(api, "one-of-two-groups", run, versions, **SECURE)


one_of_two_groups("FindCoordinator", lambda names: groups.find(*names), (4, 99))
one_of_two_groups("DescribeGroups", lambda names: {"Groups": names})
one_of_two_groups("ConsumerGroupDescribe", lambda names: consumers.describing(*names))
one_of_two_groups("DeleteGroups", lambda names: {"GroupsNames": names})
one_of_two_groups("ListGroups", lambda _: {})
one_of_two_groups("OffsetFetch", lambda names: {"Groups": [{"GroupId": name, "Topics": None} for name in names]}, (8, 99))
one_of_two_groups("DescribeConfigs", lambda names: {"Resources": [
    {"ResourceType": GROUP_CONFIG, "ResourceName": name, "ConfigurationKeys": ["consumer.session.timeout.ms"]} for name in names]})


@case("Fetch", (12, 99), **SECURE)
def right_withdrawn_in_a_session(t: Talk) -> None:
    """Checks the partitions of a session in each request, also those that the request does not name."""
    topic = t.topic()
    client = user(t, on_own(t, READ, TOPIC))
    session = (client.ask(fetch_body((topic, 0, 0), SessionId=0, SessionEpoch=0)) or {}).get("SessionId", 0)
    grant(t, on_own(t, READ, TOPIC, DENY))
    t.produce(topic, some(t))
    client.ask(fetch_body(SessionId=session, SessionEpoch=1))


@case("Fetch", (13, 13), **SECURE)
def unknown_id_behind_a_forbidden_topic(t: Talk) -> None:
    """Compares the order of the refused topics."""
    user(t).ask(fetch_body((t.topic(), 0, 0), (t.missing(), 0, 0)))


@case("Fetch", (4, 12), **SECURE)
def reader_poses_as_a_follower(t: Talk) -> None:
    """Needs ClusterAction, whatever the rights for the topic are."""
    topic = t.topic()
    user(t, on_own(t, ALL, TOPIC)).ask(fetch_body((topic, 0, 0), ReplicaId=2))


@case("Fetch", (4, 4), **SECURE)
def read_without_describe(t: Talk) -> None:
    """Reads a topic that Metadata does not show."""
    _, topic = two_topics(t)
    client = user(t, on_own(t, READ, TOPIC), on_own(t, DESCRIBE, TOPIC, DENY))
    client.ask(fetch_body((topic, 0, 0)))
    client.ask({"Topics": [{"Name": topic.name}]}, "Metadata")


@case("Produce", **SECURE)
def refused_without_acks(t: Talk) -> None:
    """Closes the connection, since there is no response to carry the error."""
    topic, client = t.topic(), user(t)
    client.send(produce_body(topic, some(t), acks=0))
    client.note("came", client.next_frame())


@case("Produce", **SECURE)
def transactional_id_without_a_transaction(t: Talk) -> None:
    """Checks the transactional id only for transactional batches, which need one."""
    topic, client = t.topic(), user(t, on_own(t, WRITE, TOPIC))
    client.ask(produce_body(topic, some(t), txn=t.name("x")))
    client.ask(produce_body(topic, txns.records(t, *t.producer_id(), 0)))


@case("CreateTopics", (4, 99), **SECURE)
def create_by_prefix(t: Talk) -> None:
    """Shows the settings of a new topic only to a user that may describe them."""
    client = user(t, acl(CREATE, TOPIC, t.name("own"), PREFIXED), acl(DESCRIBE_CONFIGS, TOPIC, t.name("own-shown")))
    client.ask(creating(t.name("own-1"), t.name("other"), t.name("own-shown"), t.name("own bad"), t.name("other bad")))
    client.ask({**creating(t.name("own-2"), t.name("other")), "ValidateOnly": True})
    client.ask(creating(t.name("other"), t.name("other")))


for label, rights in {"describe": [], "create-topic": [(CREATE, TOPIC)], "create-cluster": [(CREATE, CLUSTER)]}.items():
    def on_demand(t: Talk, rights: list[tuple[int, int]] = rights) -> None:
        """Creates a topic on demand only for a user that may create it."""
        client = user(t, *(on_own(t, *right) for right in [(DESCRIBE, TOPIC), *rights]))
        body = {"Topics": [{"Name": t.name()}, {"Name": t.name("bad name")}], "AllowAutoTopicCreation": True, "IncludeTopicAuthorizedOperations": True}
        if rights:
            client.setup("Metadata", body, t.version)  # Kafka creates the topic after its response
            t.await_topic(t.name(), 4)
        client.ask(body)
    add("Metadata", f"on-demand-with-{label}", on_demand, **SECURE)


@case("Metadata", **SECURE)
def on_demand_without_describe(t: Talk) -> None:
    """Refuses, since Create does not imply Describe."""
    user(t, on_own(t, CREATE, TOPIC), on_own(t, CREATE, CLUSTER)).ask({"Topics": [{"Name": t.name()}], "AllowAutoTopicCreation": True})


@case("DescribeTopicPartitions", **SECURE)
def pages_skip_forbidden_topics(t: Talk) -> None:
    """Checks that the cursor never names a forbidden topic."""
    names = [t.topic(suffix).name for suffix in ("own-a", "own-b", "own-c")]
    client = user(t, on_own(t, DESCRIBE, TOPIC), acl(DESCRIBE, TOPIC, names[1], permission=DENY))
    client.ask({"Topics": [], "ResponsePartitionLimit": 1})
    client.ask({"Topics": [{"Name": name} for name in names], "ResponsePartitionLimit": 1})


for operation in (ALL, READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, CLUSTER_ACTION, DESCRIBE_CONFIGS, ALTER_CONFIGS, IDEMPOTENT_WRITE):
    def authorized_operations(t: Talk, operation: int = operation) -> None:
        """Compares the bits in every API that has them, without and with Describe."""
        topic, name = consumers.one(t, 1), groups.group(t)
        consumers.stable(t, name, topic)
        rights = [acl(operation, TOPIC, topic.name), *(on_own(t, operation, kind) for kind in KINDS)]
        client = user(t, *rights)
        for _ in range(2):
            client.ask({"Topics": [{"Name": topic.name}, {"Name": t.name()}], "AllowAutoTopicCreation": False,
                        "IncludeClusterAuthorizedOperations": True, "IncludeTopicAuthorizedOperations": True})
            client.ask({"IncludeClusterAuthorizedOperations": True}, "DescribeCluster")
            client.ask({"Topics": [{"Name": topic.name}]}, "DescribeTopicPartitions")
            client.ask({"Groups": [t.name("missing")], "IncludeAuthorizedOperations": True}, "DescribeGroups", 5)
            client.ask(consumers.describing(name, operations=True), "ConsumerGroupDescribe")
            grant(t, *({**right, "Operation": DESCRIBE} for right in rights))
    add("Metadata", f"authorized-operations-of-{operation}", authorized_operations, (10, 10), secure=True)


@case("AddPartitionsToTxn", (0, 3), **SECURE)
def transaction_on_one_of_two_topics(t: Talk) -> None:
    """Adds nothing if one topic is forbidden."""
    topics, producer = two_topics(t), txns.Txn(t)
    topics_user(t).ask(txns.adding(*producer.who, *((topic.name, [0]) for topic in topics)))
    txns.describe(t, producer.name)


@case("TxnOffsetCommit", **SECURE)
def transactional_offsets_of_one_of_two_topics(t: Talk) -> None:
    """Takes the offset of the allowed topic."""
    topics, producer, name = two_topics(t), txns.Txn(t), groups.group(t)
    txns.patiently(t, "AddOffsetsToTxn", txns.offsets_adding(*producer.who, name))
    topics_user(t).ask(txns.offsets_committing(*producer.who, name, *((topic.name, [txns.at()]) for topic in topics)))


@case("DescribeTransactions", **SECURE)
def one_of_two_transactions(t: Talk) -> None:
    """Leaves out the forbidden topic of a transaction, and the forbidden transaction of the list."""
    hidden, own = two_topics(t)
    names = [txns.Txn(t, suffix).add(hidden).add(own).name for suffix in ("hidden", "own")]
    client = user(t, acl(DESCRIBE, TXN, names[1]), acl(DESCRIBE, TOPIC, own.name))
    txns.describe(client, *names)
    client.ask({}, "ListTransactions")


@case("ConsumerGroupHeartbeat", **SECURE)
def subscription_to_one_of_two_topics(t: Talk) -> None:
    """Refuses the whole heartbeat, also of a member that adds the forbidden topic later."""
    hidden, own = two_topics(t)
    client = topics_user(t)
    consumers.new(client, hidden, own).join()
    consumers.new(client, own).join().beat(SubscribedTopicNames=[own.name, hidden.name])


@case("ConsumerGroupHeartbeat", (1, 99), **SECURE)
def regex_skips_forbidden_topics(t: Talk) -> None:
    """Assigns only the topics that the member may describe. Kafka resolves the expression after its response."""
    _, own = two_topics(t)
    member = consumers.new(topics_user(t), asked=False, SubscribedTopicRegex=t.name("").replace(".", r"\.") + ".*")
    member.names = None
    member.join()
    until("an assignment", lambda: member.take() and member.given)
    consumers.settled(t, member)
    if member.given != [(own.id, [0])]:
        raise Stop("the member has a topic that it may not describe")
    [described] = t.setup("ConsumerGroupDescribe", consumers.describing(member.group))["Groups"][0]["Members"]
    t.note("target", [topic["TopicName"] for topic in described["TargetAssignment"]["TopicPartitions"]])


@case("ConsumerGroupDescribe", **SECURE)
def group_on_one_of_two_topics(t: Talk) -> None:
    """Hides a group that is assigned a forbidden topic, but not one that only subscribes to a forbidden name."""
    hidden, own = two_topics(t)
    names = [consumers.stable(t, groups.group(t, suffix), *topics).group
             for suffix, topics in {"both": (hidden, own), "own": (own,), "missing": (own, t.missing())}.items()]
    client = topics_user(t)
    client.ask(consumers.describing(*names, operations=True))
    client.ask({"Groups": names}, "DescribeGroups")


@case("DescribeGroups", (5, 5), **SECURE)
def wildcard_and_a_name_with_a_star(t: Talk) -> None:
    """Denies all groups, and allows one whose name begins with a star."""
    name = f"*{groups.group(t)}"
    user(t, acl(ALL, GROUP, "*", permission=DENY), acl(DESCRIBE, GROUP, name)).ask({"Groups": [name]})


@case("DescribeCluster", (0, 0), **SECURE)
def host_in_another_spelling(t: Talk) -> None:
    """Allows the client's address, written as an IPv6 address."""
    user(t, acl(DESCRIBE, CLUSTER, Host="::ffff:127.0.0.1")).ask({"IncludeClusterAuthorizedOperations": True})


@case("ListGroups", **SECURE)
def cluster_right_outweighs_a_deny(t: Talk) -> None:
    """Lists all groups for a user that may describe the cluster."""
    groups.stable(t, groups.group(t))
    if answer := user(t, on_own(t, DESCRIBE, CLUSTER), on_own(t, ALL, GROUP, DENY)).ask({}):
        trim(t, answer)
