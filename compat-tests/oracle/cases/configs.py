"""DescribeConfigs 1-4, AlterConfigs 0-2, IncrementalAlterConfigs 0-1, ListConfigResources 0-1."""

from __future__ import annotations

from typing import Any

from oracle.cases import add, case, simple, spoiled
from oracle.talk import Talk, Topic

SHOW, SET, CHANGE, LIST = "DescribeConfigs", "AlterConfigs", "IncrementalAlterConfigs", "ListConfigResources"
TOPIC, BROKER, LOGGER, METRICS, GROUP = 2, 4, 8, 16, 32


def show(kind: int, name: str, keys: list[str] | None = None, synonyms: bool = False, docs: bool = False) -> dict[str, Any]:
    """One resource."""
    return {"IncludeSynonyms": synonyms, "IncludeDocumentation": docs,
            "Resources": [{"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": keys}]}


def plain(t: Talk) -> Topic:
    """A topic without settings."""
    return t.shared("plain", lambda t, name: t.topic(whole_name=name))


def tuned(t: Talk) -> Topic:
    """A topic with settings."""
    return t.shared("tuned", lambda t, name: t.topic(whole_name=name, message_timestamp_before_max_ms="1000", max_message_bytes="5000"))


simple(SHOW, "topic-all", lambda t: show(TOPIC, plain(t).name))
simple(SHOW, "topic-all-with-synonyms", lambda t: show(TOPIC, plain(t).name, synonyms=True))
simple(SHOW, "topic-all-with-documentation", lambda t: show(TOPIC, plain(t).name, docs=True))
simple(SHOW, "topic-tuned", lambda t: show(TOPIC, tuned(t).name))
simple(SHOW, "topic-tuned-with-synonyms", lambda t: show(TOPIC, tuned(t).name, ["message.timestamp.before.max.ms", "max.message.bytes"], synonyms=True))
simple(SHOW, "topic-some-keys", lambda t: show(TOPIC, plain(t).name, ["retention.ms", "cleanup.policy"]))
simple(SHOW, "topic-unknown-key", lambda t: show(TOPIC, plain(t).name, ["no.such.key"]))
simple(SHOW, "topic-no-keys", lambda t: show(TOPIC, plain(t).name, []))
simple(SHOW, "topic-key-twice", lambda t: show(TOPIC, plain(t).name, ["retention.ms", "retention.ms"]))
simple(SHOW, "topic-unknown", lambda t: show(TOPIC, "missing-topic"))
simple(SHOW, "topic-invalid-name", lambda t: show(TOPIC, "a b"))
simple(SHOW, "topic-empty-name", lambda t: show(TOPIC, ""))
simple(SHOW, "topic-known-and-unknown", lambda t: {"Resources": [
    show(TOPIC, n, ["retention.ms"])["Resources"][0] for n in (plain(t).name, "missing-topic")]})
simple(SHOW, "topic-twice", lambda t: {"Resources": [show(TOPIC, plain(t).name, ["retention.ms"])["Resources"][0]] * 2})
for key in ("num.partitions", "message.max.bytes", "auto.create.topics.enable", "default.replication.factor", "log.retention.ms",
            "log.retention.hours", "node.id", "broker.id", "compression.type", "min.insync.replicas", "delete.topic.enable",
            "log.message.timestamp.type", "log.segment.bytes", "socket.request.max.bytes", "max.connections"):
    simple(SHOW, f"broker-{key.replace('.', '-')}", lambda t, k=key: show(BROKER, "1", [k], synonyms=True))
simple(SHOW, "broker-all", lambda t: show(BROKER, "1"))
simple(SHOW, "broker-default", lambda t: show(BROKER, "", ["num.partitions"]))
simple(SHOW, "broker-unknown", lambda t: show(BROKER, "9", ["num.partitions"]))
simple(SHOW, "broker-not-a-number", lambda t: show(BROKER, "x", ["num.partitions"]))
simple(SHOW, "logger-unknown-key", lambda t: show(LOGGER, "1", ["no.such.logger"]))
simple(SHOW, "logger-not-a-number", lambda t: show(LOGGER, "x"))
simple(SHOW, "logger-unknown-broker", lambda t: show(LOGGER, "9"))
simple(SHOW, "logger-empty-name", lambda t: show(LOGGER, ""))
simple(SHOW, "metrics-unknown", lambda t: show(METRICS, "no-such-subscription"))
simple(SHOW, "metrics-empty-name", lambda t: show(METRICS, ""))
simple(SHOW, "group", lambda t: show(GROUP, "some-group", synonyms=True))
simple(SHOW, "group-empty-name", lambda t: show(GROUP, ""))
for number in (0, 1, 3, 64, -1):
    simple(SHOW, f"type-{number}", lambda t, n=number: show(n, "x"))
simple(SHOW, "nothing", lambda t: {"Resources": []})
spoiled(SHOW, lambda t: show(TOPIC, "missing-topic"))


def setting(kind: int, name: str, *pairs: tuple[str, str | None], validate: bool = False) -> dict[str, Any]:
    """AlterConfigs: the whole set."""
    return {"ValidateOnly": validate, "Resources": [{
        "ResourceType": kind, "ResourceName": name, "Configs": [{"Name": k, "Value": v} for k, v in pairs]}]}


def change(kind: int, name: str, *steps: tuple[str, int, str | None], validate: bool = False) -> dict[str, Any]:
    """IncrementalAlterConfigs: 0 set, 1 delete, 2 append, 3 subtract."""
    return {"ValidateOnly": validate, "Resources": [{"ResourceType": kind, "ResourceName": name, "Configs": [
        {"Name": k, "ConfigOperation": o, "Value": v} for k, o, v in steps]}]}


NUMBER = "message.timestamp.before.max.ms"  # any setting that is a number and that both brokers have
WATCHED = [NUMBER, "cleanup.policy", "segment.bytes"]


def known(t: Talk, kind: int, name: str, key: str, value: str) -> None:
    """Waits until a setting is told to have this value."""
    for _ in range(500):
        seen = t.setup(SHOW, show(kind, name, [key]))["Results"][0]
        if any(c["Value"] == value for c in seen.get("Configs", [])):
            break


def settle(t: Talk, name: str, keys: list[str] | None = WATCHED, mark: str = "777777", synonyms: bool = False) -> None:
    """What is set afterwards, once a last change of something else shows that all before is known."""
    t.setup(CHANGE, change(TOPIC, name, ("max.message.bytes", 0, mark)))
    known(t, TOPIC, name, "max.message.bytes", mark)
    t.ask(show(TOPIC, name, keys, synonyms), SHOW, label="then")


def altered(api: str, label: str, make: Any, alone: bool = False) -> None:
    """A case: a change of a topic that has NUMBER=1000 and max.message.bytes=5000, and what is set then."""
    def run(t: Talk) -> None:
        topic = t.topic(message_timestamp_before_max_ms="1000", max_message_bytes="5000")
        t.ask(make(topic.name))
        settle(t, topic.name)
    add(api, label, run, alone=alone)


def topic_set(label: str, *pairs: tuple[str, str | None], validate: bool = False) -> None:
    """AlterConfigs of a topic."""
    altered(SET, label, lambda n: setting(TOPIC, n, *pairs, validate=validate))


topic_set("replaces-all", (NUMBER, "2000"))
topic_set("empties", validate=False)
topic_set("validate-only", (NUMBER, "2000"), validate=True)
topic_set("unknown-key", ("no.such.key", "1"))
topic_set("bad-value", (NUMBER, "soon"))
topic_set("null-value", (NUMBER, None))
topic_set("key-twice", (NUMBER, "1"), (NUMBER, "2"))
topic_set("empty-key", ("", "2"))
topic_set("good-and-bad", (NUMBER, "2000"), ("cleanup.policy", "burn"))


def topic_change(label: str, *steps: tuple[str, int, str | None], validate: bool = False, alone: bool = False) -> None:
    """IncrementalAlterConfigs of a topic."""
    altered(CHANGE, label, lambda n: change(TOPIC, n, *steps, validate=validate), alone)


topic_change("set", (NUMBER, 0, "2000"))
topic_change("set-padded", (NUMBER, 0, " 2000 "))
topic_change("set-validate-only", (NUMBER, 0, "2000"), validate=True)
topic_change("delete", (NUMBER, 1, None))
topic_change("delete-with-value", (NUMBER, 1, "5"))
topic_change("delete-unset", ("segment.bytes", 1, None))
topic_change("append-to-list", ("cleanup.policy", 2, "compact"))
topic_change("append-same", ("cleanup.policy", 2, "delete"))
topic_change("subtract-from-list", ("cleanup.policy", 3, "delete"))
topic_change("subtract-absent", ("cleanup.policy", 3, "compact"))
topic_change("append-to-number", (NUMBER, 2, "1"))
topic_change("subtract-from-number", (NUMBER, 3, "1"))
# Kafka's controller resigns over these, and is elected again after more than a second.
topic_change("operation-unknown", (NUMBER, 9, "1"), alone=True)
topic_change("operation-negative", (NUMBER, -1, "1"), alone=True)
topic_change("set-null", (NUMBER, 0, None))
topic_change("append-null", ("cleanup.policy", 2, None))
topic_change("set-unknown-key", ("no.such.key", 0, "1"))
topic_change("delete-unknown-key", ("no.such.key", 1, None))
topic_change("set-bad-value", (NUMBER, 0, "soon"))
topic_change("set-out-of-range", (NUMBER, 0, "-2"))
topic_change("same-key-twice", (NUMBER, 0, "1"), (NUMBER, 0, "2"))
topic_change("same-key-set-and-delete", (NUMBER, 0, "1"), (NUMBER, 1, None))
topic_change("good-and-bad", (NUMBER, 0, "2000"), ("cleanup.policy", 0, "burn"))
topic_change("crossed-lags", ("min.compaction.lag.ms", 0, "6"), ("max.compaction.lag.ms", 0, "5"))
topic_change("policy-twice", ("cleanup.policy", 0, "delete,delete"))
topic_change("no-steps")
topic_change("throttle-list", ("leader.replication.throttled.replicas", 2, "0:1"))

for api, make in ((SET, lambda k, n: setting(k, n, (NUMBER, "1"))), (CHANGE, lambda k, n: change(k, n, (NUMBER, 0, "1")))):
    simple(api, "topic-unknown", lambda t, m=make: m(TOPIC, "missing-topic"))
    simple(api, "topic-invalid-name", lambda t, m=make: m(TOPIC, "a b"))
    simple(api, "topic-empty-name", lambda t, m=make: m(TOPIC, ""))
    simple(api, "broker-unknown-key", lambda t, m=make: m(BROKER, "1"))
    simple(api, "broker-unknown", lambda t, m=make: m(BROKER, "9"))
    simple(api, "broker-not-a-number", lambda t, m=make: m(BROKER, "x"))
    simple(api, "metrics-bad-key", lambda t, m=make: m(METRICS, "sub"))
    simple(api, "group-bad-key", lambda t, m=make: m(GROUP, "some-group"))
    simple(api, "logger-unknown-key", lambda t, m=make: m(LOGGER, "1"))
    for number in (0, 1, 3, 64, -1):
        simple(api, f"type-{number}", lambda t, n=number, m=make: m(n, "x"))
    simple(api, "nothing", lambda t: {"Resources": []})
    spoiled(api, lambda t, m=make: m(TOPIC, "missing-topic"))


@case(SHOW)
def lists_with_blanks_and_twice_the_same(t: Talk) -> None:
    """They are told as they were read, also among the synonyms."""
    name = t.topic().name
    for n, value in enumerate(("delete, delete", " compact , delete", "delete,compact,delete", " ")):
        t.ask(change(TOPIC, name, ("cleanup.policy", 0, value), (NUMBER, 0, f" {n} ")), CHANGE)
        settle(t, name, ["cleanup.policy", NUMBER], f"77777{n}", synonyms=True)


@case(CHANGE)
def lag_crosses_one_that_was_set(t: Talk) -> None:
    """Each is good by itself; the second is held against the first."""
    topic = t.topic(max_compaction_lag_ms="5")
    t.ask(change(TOPIC, topic.name, ("min.compaction.lag.ms", 0, "6")))
    t.ask(setting(TOPIC, topic.name, ("min.compaction.lag.ms", "6")), SET, label="in its place")


def twice(api: str, make: Any) -> None:
    """The same resource twice, and a good one beside a bad one."""
    def run(t: Talk) -> None:
        name = t.topic().name
        t.patience = 2.0  # Kafka's handler of AlterConfigs fails, and nobody answers
        t.reconnect()
        t.ask({"Resources": make(name)["Resources"] * 2})

    def mixed(t: Talk) -> None:
        t.ask({"Resources": make(t.topic().name)["Resources"] + make("missing-topic")["Resources"]})
    add(api, "same-resource-twice", run)
    add(api, "known-and-unknown-topic", mixed)


twice(SET, lambda n: setting(TOPIC, n, (NUMBER, "5")))
twice(CHANGE, lambda n: change(TOPIC, n, (NUMBER, 0, "5")))

simple(CHANGE, "broker-read-only-key", lambda t: change(BROKER, "1", ("node.id", 0, "5")))
simple(CHANGE, "broker-bad-value", lambda t: change(BROKER, "1", ("message.max.bytes", 0, "x")))
for label, name in (("broker", "1"), ("broker-default", "")):  # text that only the broker as a whole can judge
    simple(CHANGE, f"{label}-bad-text", lambda t, n=name: change(BROKER, n, ("max.connections.per.ip.overrides", 0, "foo")))
simple(CHANGE, "broker-bad-overrides", lambda t: change(BROKER, "1", ("max.connections.per.ip.overrides", 0, "x"), validate=True))
simple(CHANGE, "broker-above-its-limit", lambda t: change(BROKER, "1", ("group.consumer.assignment.interval.ms", 0, "15001"), validate=True))
simple(CHANGE, "broker-delete-read-only-key", lambda t: change(BROKER, "1", ("node.id", 1, None)))
simple(CHANGE, "broker-delete-unknown-key", lambda t: change(BROKER, "1", ("no.such.key", 1, None), ("message.max.bytes", 1, None)))
simple(CHANGE, "broker-validate-only", lambda t: change(BROKER, "1", ("message.max.bytes", 0, "2000000"), validate=True))
simple(CHANGE, "broker-default-validate-only", lambda t: change(BROKER, "", ("message.max.bytes", 0, "2000000"), validate=True))
simple(CHANGE, "logger-bad-level", lambda t: change(LOGGER, "1", ("root", 0, "LOUD")))
simple(CHANGE, "logger-append", lambda t: change(LOGGER, "1", ("root", 2, "INFO")))

I32, I64 = 2**31 - 1, 2**63 - 1
# Settings of a topic: a good value, the least and the most that Kafka takes, and the default.
ACTING: dict[str, tuple[Any, Any, Any, Any]] = {
    "cleanup.policy": ("compact", None, None, "delete"),
    "compression.gzip.level": (5, 1, 9, -1),
    "compression.lz4.level": (5, 1, 17, 9),
    "compression.type": ("zstd", None, None, "producer"),
    "compression.zstd.level": (5, -131072, 22, 3),
    "delete.retention.ms": (5, 0, I64, 86400000),
    "file.delete.delay.ms": (5, 0, I64, 60000),
    "flush.messages": (5, 1, I64, I64),
    "flush.ms": (5, 0, I64, I64),
    "follower.replication.throttled.replicas": ("0:1", None, None, ""),
    "index.interval.bytes": (5, 0, I32, 4096),
    "leader.replication.throttled.replicas": ("0:1", None, None, ""),
    "max.compaction.lag.ms": (5, 1, I64, I64),
    "max.message.bytes": (5, 0, I32, 1048588),
    "message.timestamp.after.max.ms": (5, 0, I64, 3600000),
    "message.timestamp.before.max.ms": (5, 0, I64, I64),
    "message.timestamp.type": ("LogAppendTime", None, None, "CreateTime"),
    "min.cleanable.dirty.ratio": (0.3, 0, 1, 0.5),
    "min.compaction.lag.ms": (5, 0, I64, 0),
    "min.insync.replicas": (2, 1, I32, 1),
    "retention.bytes": (5, -I64 - 1, I64, -1),
    "retention.ms": (5, -1, I64, 604800000),
    "segment.bytes": (2000000, 1048576, I32, 1073741824),
    "segment.ms": (5, 1, I64, 604800000),
}
# Most of these are only stored. Of remote.storage.enable, only the default is allowed.
LATER: dict[str, tuple[Any, Any, Any, Any]] = {
    "local.retention.bytes": (5, -2, I64, -2),
    "local.retention.ms": (5, -2, I64, -2),
    "preallocate": ("true", None, None, "false"),
    "remote.log.copy.disable": ("true", None, None, "false"),
    "remote.log.delete.on.disable": ("true", None, None, "false"),
    "remote.storage.enable": ("true", None, None, "false"),
    "segment.index.bytes": (5, 4, I32, 10485760),
    "segment.jitter.ms": (5, 0, I64, 0),
    "unclean.leader.election.enable": ("true", None, None, "false"),
}


def values(good: Any, least: Any, most: Any, default: Any) -> dict[str, Any]:
    """What a setting is tried with; without bounds some of it is left out."""
    tried = {"good": good, "default": default, "word": "soon", "empty": "", "padded": f" {good} ", "twice": f"{good},{good}"}
    return tried if least is None else {**tried, "least": least, "below": least - 1, "most": most, "above": most + 1}


def judged(t: Talk, key: str) -> None:
    """Each value for a topic of its own, all in one question that changes nothing."""
    tried = values(*{**ACTING, **LATER}[key])
    topics = t.shared("settings", lambda t, name: tuple(t.topic(whole_name=f"{name}.{word}") for word in values(0, 0, 0, 0)))
    of = {topic.name.rsplit(".", 1)[1]: topic.name for topic in topics}
    resources = [change(TOPIC, of[word], (key, 0, str(value)))["Resources"][0] for word, value in tried.items()]
    t.ask({"ValidateOnly": True, "Resources": resources})


for key in (*ACTING, *LATER):
    add(CHANGE, f"values-of-{key.replace('.', '-')}", lambda t, k=key: judged(t, k))


# Settings of a broker where Kafka takes less than its types would, or more.
OF_BROKERS: dict[str, tuple[str, ...]] = {
    "compression.gzip.level": ("0", "-1", "9"),
    "log.cleaner.dedupe.buffer.size": ("0", "1048576", "1048577"),
    "log.cleanup.policy": ("delete, delete", "delete,", ""),
    "log.retention.ms": ("0", "1", "-1", " 5 ", ""),
    "max.connections": ("0", "1"),
    "max.connections.per.ip": ("0", "1"),
    "max.connections.per.ip.overrides": (
        "localhost:5", "no.such.host.invalid:5", "127.0.0.1:0", "127.0.0.1:-1", "::1:5", " 127.0.0.1 : 5 ,", "", "a:b", "127.0.0.1:",
        "127.0.0.1:99999999999"),
}


def judged_of_brokers(t: Talk, key: str) -> None:
    """Each value for one broker and for all; nothing is changed."""
    for name in ("1", ""):
        for value in OF_BROKERS[key]:
            t.ask(change(BROKER, name, (key, 0, value), validate=True))


for key in OF_BROKERS:
    add(CHANGE, f"broker-values-of-{key.replace('.', '-')}", lambda t, k=key: judged_of_brokers(t, k))


@case(CHANGE, alone=True)
def no_connections_but_for_some_addresses(t: Talk) -> None:
    """None at all is refused, whichever of the two settings would bring it about."""
    per_ip, overrides = "max.connections.per.ip", "max.connections.per.ip.overrides"
    t.ask(change(BROKER, "1", (per_ip, 0, "0"), (overrides, 0, "127.0.0.1:1000")))
    known(t, BROKER, "1", per_ip, "0")
    t.ask(change(BROKER, "1", (overrides, 1, None)))
    t.ask(change(BROKER, "1", (per_ip, 1, None)))
    known(t, BROKER, "1", per_ip, str(I32))
    t.ask(change(BROKER, "1", (overrides, 1, None)))
    known(t, BROKER, "1", overrides, "")


@case(CHANGE)
def all_settings_at_once(t: Talk) -> None:
    """Set and described, then deleted and described."""
    name = t.topic().name
    t.ask(change(TOPIC, name, *((key, 0, str(row[0])) for key, row in ACTING.items())))
    settle(t, name, None)
    t.ask(change(TOPIC, name, *((key, 1, None) for key in ACTING)))
    settle(t, name, None, "777778")


def broker_settings(label: str, name: str) -> None:
    """A case: settings of one broker or of all are set, described for both, and deleted, since others see them."""
    marks = {"message.max.bytes": "2000000", "compression.type": "gzip", "log.cleaner.delete.retention.ms": " 5000 ",
             "max.connections.per.ip.overrides": "127.0.0.9:5", "log.cleanup.policy": "delete, delete"}

    def run(t: Talk) -> None:
        t.ask(change(BROKER, name, *((key, 0, value) for key, value in marks.items())))
        known(t, BROKER, "1", "message.max.bytes", "2000000")
        for of in ("1", ""):
            t.ask(show(BROKER, of, list(marks), synonyms=True), SHOW)
        t.ask(change(BROKER, name, *((key, 1, None) for key in marks)))
        known(t, BROKER, "1", "message.max.bytes", "1048588")
        t.ask(show(BROKER, "1", list(marks), synonyms=True), SHOW)
    add(CHANGE, label, run, alone=True)


broker_settings("settings-of-one-broker", "1")
broker_settings("settings-of-all-brokers", "")


@case(CHANGE, alone=True)
def group_settings(t: Talk) -> None:
    """Of one group, over the broker's; afterwards there are none, since others list them."""
    name, keys = t.name("g"), [f"consumer.{what}.ms" for what in ("session.timeout", "heartbeat.interval", "assignment.interval")]
    for key, value in (("consumer.session.timeout.ms", "50000"), ("consumer.session.timeout.ms", "5"), ("consumer.heartbeat.interval.ms", "16000"),
                       ("consumer.heartbeat.interval.ms", "soon"), ("consumer.assignment.interval.ms", "0"), ("no.such.key", "1")):
        t.ask(change(GROUP, name, (key, 0, value)))
    t.ask(show(GROUP, name, keys, synonyms=True), SHOW)
    t.ask({"ResourceTypes": [GROUP]}, LIST)
    t.ask(change(GROUP, "", (keys[0], 0, "50000")))
    for key in (keys[0], keys[2]):
        t.ask(change(GROUP, name, (key, 1, None)))
    t.ask({"ResourceTypes": [GROUP]}, LIST)


METRICS_STEPS = [
    ("interval.ms", 0, " 10000 "), ("interval.ms", 0, "99"), ("interval.ms", 0, "3600001"), ("interval.ms", 0, "soon"), ("interval.ms", 0, ""),
    ("interval.ms", 0, None), ("interval.ms", 2, "1"), ("metrics", 0, "org.apache.kafka.producer., b,b"), ("metrics", 0, "a,,b"), ("metrics", 2, "c"),
    ("metrics", 3, "b"), ("match", 0, "client_id=a.*, client_software_name = Java"), ("match", 0, "client_id"), ("match", 0, "client_id="),
    ("match", 0, "client_id=a="), ("match", 0, "client_id=a=b"), ("match", 0, "=a"), ("match", 0, "client_id=["), ("match", 0, "someone=a"),
    ("no.such.key", 0, "1"), ("no.such.key", 1, None),
]


def listed(t: Talk, name: str, there: bool) -> None:
    """Waits until a subscription is listed, or no longer: in Kafka the list follows the settings."""
    for _ in range(500):
        seen = t.setup(LIST, {"ResourceTypes": [METRICS]})["ConfigResources"]
        if any(r["ResourceName"] == name for r in seen) == there:
            break


@case(CHANGE, alone=True)
def client_metrics_settings(t: Talk) -> None:
    """Of one subscription; afterwards there are none, since others list them."""
    name = t.name("m")
    for step in METRICS_STEPS:
        t.ask(change(METRICS, name, step))
    t.ask(change(METRICS, name, ("interval.ms", 0, "5000"), validate=True))
    t.ask(change(METRICS, "", ("interval.ms", 0, "5000")))
    t.setup(CHANGE, change(METRICS, name, ("interval.ms", 0, "20000")))
    known(t, METRICS, name, "interval.ms", "20000")
    t.ask(show(METRICS, name, synonyms=True), SHOW)
    t.ask(setting(METRICS, name, ("interval.ms", "99")), SET)
    t.ask(setting(METRICS, name, ("interval.ms", "30000")), SET)
    known(t, METRICS, name, "interval.ms", "30000")
    t.ask(show(METRICS, name, synonyms=True), SHOW)
    t.ask(change(METRICS, name, ("interval.ms", 1, None)))
    listed(t, name, there=False)
    t.ask(show(METRICS, name, synonyms=True), SHOW)


@case(LIST, alone=True)
def a_client_metrics_subscription(t: Talk) -> None:
    """Also in version 0, which knows nothing else."""
    name = t.name("m")
    for value, there in (("5000", True), (None, False)):
        t.setup(CHANGE, change(METRICS, name, ("interval.ms", 0 if there else 1, value)))
        listed(t, name, there)
        t.ask({"ResourceTypes": [METRICS]})


# Longer than Kafka's strings are, which only a compact length can say.
simple(CHANGE, "value-too-long", lambda t: change(METRICS, "sub", ("metrics", 0, "a" * 0x8000)), (1, 1))
simple(CHANGE, "delete-unknown-key-of-group", lambda t: change(GROUP, "some-group", ("no.such.key", 1, None)))


@case(LIST)
def topics_and_brokers(t: Talk) -> None:
    """The resources that have or could have settings; only those of this case, and no topics of others."""
    topic = t.topic()
    body = {"ResourceTypes": [TOPIC, BROKER, METRICS, GROUP]}
    answer = t.setup(LIST, body, t.version)
    t.note("error", answer["ErrorCode"])
    t.note("own", sorted((r["ResourceType"], r["ResourceName"]) for r in answer["ConfigResources"]
                         if r.get("ResourceType", METRICS) != TOPIC or r["ResourceName"] == topic.name))


simple(LIST, "brokers", lambda t: {"ResourceTypes": [BROKER]})
simple(LIST, "loggers", lambda t: {"ResourceTypes": [LOGGER]})
simple(LIST, "metrics", lambda t: {"ResourceTypes": [METRICS]})
simple(LIST, "groups", lambda t: {"ResourceTypes": [GROUP]})
for number in (0, 1, 3, 64, -1):
    simple(LIST, f"type-{number}", lambda t, n=number: {"ResourceTypes": [n]}, (1, 1))
spoiled(LIST, lambda t: {"ResourceTypes": [METRICS]})
