"""The accepted differences, each with its reason, in one place. One that no longer occurs is an error: the list must stay true.

Conservative: only what ChronosDB does not do by design, or not yet by plan (ROADMAP.md), and where Kafka itself fails. Everything
else is to be fixed, so it is not here.
"""

from __future__ import annotations

import fnmatch
from collections import defaultdict
from dataclasses import dataclass, replace


@dataclass
class Difference:
    """`api`, `case` and `path` are patterns (`[` is itself); `kafka` and `chronos` are patterns of the values.

    No pattern excuses an error code: `kafka` and `chronos` must name both codes, or `codes` must have the pair.
    """

    api: str
    case: str
    path: str
    reason: str
    kafka: str = "*"
    chronos: str = "*"
    secure: bool = False  # occurs between the brokers with security
    codes: tuple[tuple[int, int], ...] = ()
    seen: int = 0

    def fits(self, api: str, case: str, path: str, kafka: str, chronos: str) -> bool:
        """Whether a difference is this one."""
        if path.endswith("ErrorCode") and (kafka, chronos) not in [(self.kafka, self.chronos), *((str(a), str(b)) for a, b in self.codes)]:
            return False
        pairs = [(api, self.api), (case, self.case), (path, self.path), (kafka, self.kafka), (chronos, self.chronos)]
        return all(fnmatch.fnmatchcase(value, pattern.replace("[", "[[]")) for value, pattern in pairs)


STALE_JOIN = "if a waiting member joins again, its first join gets NOT_COORDINATOR; Kafka never answers that one"
STREAMS = "streams groups are not supported yet"
UNKNOWN_TO_BROKER = "a setting of the broker that does not exist is refused; Kafka keeps it for plugins to read"
TWICE = "a transaction that a request names twice gets the partitions of both; Kafka takes those of the last for both"
KAFKA_FAILS = "Kafka's handler fails with an exception and never answers"
ELR = "Kafka writes the cluster's default when it switches eligible leader replicas on; here it is the built-in one"
UNHANDLED = "Kafka's handler fails with an exception, and the client gets UNKNOWN_SERVER_ERROR"
LATER = "this setting would have no effect, so it is refused"
WORDS = "a refused batch gets an error message; Kafka sends only the code"
NOT_ACTED_ON = "a setting without an effect is not listed, because its value would mislead"
OUR_BITS = "attribute bits 13 and 14 mark our own frames: a client must not set them"
CHECKED = "every record of every batch is checked, also of an uncompressed one: a consumer must be able to read it"
ONCE = "repeated names are described once: a small request must not cause a response of gigabytes"
STORED = "a share group's start offset is stored at its first fetch and with each acknowledgement; Kafka stores it one acknowledgement later"
RESET = "a share group that was reset or deleted begins anew at once; Kafka's leader keeps its old state here"
ALONE = "records that a closing consumer has not acknowledged come back one at a time"
NO_LOCK = "an acknowledgement without a lock is refused also below the start offset, where the record may be a dead letter"

SHARE_GROUPS = [
    Difference("*", "*", "*.Configs.errors.deadletterqueue.*", "a setting of Kafka 4.4", "<absent>"),
    Difference("DescribeConfigs", "broker-all", "*.Configs.share.coordinator.state.topic.segment.bytes.Value",
               "the topic is compacted, and small segments shorten a failover", "'104857600'", "'16777216'"),
    Difference("Share*", "*", "*.StartOffset", STORED, "-1", "0"),
    # Kafka has the start offset from before the last acknowledgement.
    *(Difference(api, case, "*.StartOffset", STORED, str(before), str(after)) for api, case, before, after in (
        ("Share*", "accept", 0, 6), ("Share*", "closing", 0, 6), ("Share*", "reject", 0, 3), ("DescribeShareGroupOffsets", "without-members", 0, 6),
        ("ShareAcknowledge", "each-its-own", 0, 1), ("ShareFetch", "until-the-limit", 0, 1),
        ("ShareFetch", "from-the-latest", 6, 7))),
    Difference("Share*", "*", "*.Lag", STORED, "-1", "6"),
    *(Difference(api, case, "6.Responses*Records*", RESET, "<absent>") for api, case in (
        ("*ShareGroupOffsets", "without-members"), ("ShareGroupHeartbeat", "deleted-group"))),
    *(Difference("ShareFetch", case, "*.ErrorCode", UNHANDLED, "-1", code) for case, code in (
        ("unknown-mode", "42"), ("unknown-topic", "0"), ("never-joined", "3"), ("deleted-topic", "0"))),
    Difference("ShareFetch", "deleted-topic", "3.ErrorCode", "the session continues; Kafka refuses its next epoch after the handler has failed", "123", "0"),
    Difference("DescribeShareGroupOffsets", "empty-group-id", "*.Error*", UNHANDLED, codes=((-1, 24),)),
    *(Difference("ShareFetch", "record-limit", f"2.*.AcquiredRecords{path}", "adjacent offsets with the same delivery count are one range", kafka, chronos)
      for path, kafka, chronos in (("[0].LastOffset", "2", "5"), ("[1]", "{'FirstOffset': 3, 'LastOffset': 5,*", "<absent>"))),
    Difference("ShareFetch", "full-window", "*.Responses[0]", "only unfinished records count towards share.partition.max.record.locks"),
    *(Difference("Share*", case, "*.Records*", "a retry is cut out of its batch") for case in ("suspects", "each-its-own")),
    Difference("ShareFetch", "closed-session", "*.DeliveryCount", "the first two consumers that close without acknowledging a record cost it no try", "2", "1"),
    Difference("ShareFetch", "closed-session", "2.*.Records[*]", ALONE, "*", "<absent>"),
    Difference("ShareFetch", "closed-session", "2.*.LastOffset", ALONE, "5", "0"),
    Difference("Share*", "*", "*.CurrentLeader.Leader*", "a refused acknowledgement names no leader; franz-go 1.21 follows Kafka's zeros to a node 0", "0", "-1"),
    Difference("ShareAcknowledge", "twice", "*.Error*", NO_LOCK, codes=((0, 121),)),
    Difference("ShareAcknowledge", "twice", "6.*.Lag", NO_LOCK, "3", "4"),
    Difference("ShareFetch", "read-committed", "*Records*", "markers are not acquired, and batches without an acquired record are not sent"),
    *(Difference("Share*", case, "*.Responses[0]", "a partition without records or acknowledgements gets a result, too", "<absent>") for case in ("no-records", "nothing")),
    *(Difference("ShareAcknowledge", "gap", path, "each acquired offset has a record, so a gap counts as a release", kafka, chronos)
      for path, kafka, chronos in (("3.*.Lag", "0", "6"), ("4.Responses[0]", "<absent>", "{*"))),
    Difference("ShareAcknowledge", "touching-ranges", "2.*.Error*", "ranges that overlap are an invalid request", codes=((121, 42),)),
    *(Difference("ShareGroup*", case, "*Epoch", "a member gets its assignment with the same heartbeat (ADR 18)", kafka, chronos, secure=case == "needed-rights")
      for case, kafka, chronos in (("leave", "2", "3"), ("assigned", "3", "2"), ("needed-rights", "3", "2"), ("needed-rights", "4", "3"))),
    Difference("ShareFetch", "*", "missing.ErrorCode", UNHANDLED, "-1", "0", secure=True),
    Difference("AlterShareGroupOffsets", "all-but-3-topic", "*.TopicId", "a client does not learn the id of a topic that it may not read", "'<id of *", f"'{32 * '0'}'",
               secure=True),
]

LISTED = [
    *SHARE_GROUPS,
    *(Difference("ApiVersions", "*", f"*.{where}.{feature}", reason, "{*", "<absent>") for feature, reason in (
        ("streams.version", STREAMS),
        ("eligible.leader.replicas.version", "there are no eligible leader replicas (KIP-966)")) for where in ("SupportedFeatures", "FinalizedFeatures")),
    *(Difference("JoinGroup", f"new-member-with-{what}", "2", KAFKA_FAILS, "'silent'") for what in ("one-protocol-twice", "endless-subscription")),
    Difference("JoinGroup", "member-joins-again-while-it-waits", "2", STALE_JOIN, "'silent'"),
    Difference("Produce", "records-null", "1", KAFKA_FAILS, "'silent'"),
    Difference("AddPartitionsToTxn", "no-transactions", "1", KAFKA_FAILS, "'silent'"),
    Difference("DeleteRecords", "records-of-an-open-transaction", "6.*.Offset", "the last stable offset is never before the log's start", "1", "2"),
    Difference("WriteTxnMarkers", "same-partition-twice", "1", KAFKA_FAILS, "'silent'"),
    Difference("AddPartitionsToTxn", "same-transaction-twice", "*", TWICE),
    Difference("AlterConfigs", "same-resource-twice", "1", KAFKA_FAILS, "'silent'"),
    *(Difference("*", "*", f"*.Configs.{name}", "a setting that only ChronosDB has", "<absent>") for name in ("chronos.*", "flush.policy")),
    *(Difference("*", "*", f"*.Configs.min.insync.replicas.{field}", ELR, kafka, chronos) for field, kafka, chronos in (
        ("ConfigSource", "3", "5"), ("Synonyms[0].Source", "3", "5"), ("Synonyms[1]", "{*", "<absent>"))),
    *(Difference(f"{api}AlterConfigs", "broker-unknown-key", "*.Responses.4/*", UNKNOWN_TO_BROKER, kafka, chronos)
      for api in ("", "Incremental") for kafka, chronos in (("0", "42"), ("None", "'Unknown broker config*"))),
    Difference("DescribeConfigs", "group", "*.Results.32/*.Configs.streams.*", STREAMS, "*", "<absent>"),
    Difference("DescribeConfigs", "group", "*.Results.32/*.Configs.share.assignment.interval.ms", NOT_ACTED_ON, "*", "<absent>"),
    *(Difference(api, "*", "*.ErrorMessage", WORDS, "None", f"{quote}*") for api, quote in (
        ("Produce", "'"), ("Produce", '"'), ("IncrementalAlterConfigs", "'"))),
    Difference("Produce", "unused-attribute-bits", "*.ErrorCode", OUR_BITS, "0", "87"),
    Difference("Produce", "offset-deltas-*", "*.ErrorCode", CHECKED, "0", "87"),
    *(Difference("Produce", f"codec-{codec}", "*.ErrorCode", UNHANDLED, "-1", "76") for codec in (5, 6, 7)),
    Difference("Produce", "*-broken", "*.ErrorCode", UNHANDLED, "-1", "87"),
    *(Difference("Fetch", case, path, UNHANDLED, "-1", "0") for case, path in (
        ("isolation-level-unknown", "*.ErrorCode"), ("max-bytes-negative", "*.ErrorCode"), ("partition-max-negative", "*.ErrorCode"))),
    *(Difference("ListOffsets", f"*-isolation-{kind}", "*.ErrorCode", UNHANDLED, "-1", "0") for kind in ("unknown", "negative")),
    Difference("DescribeTopicPartitions", "name-empty", "*.ErrorCode", UNHANDLED, "-1", "17"),
    *(Difference(api, case, "*", ONCE, "{*", "<absent>") for api, case in (
        ("DescribeConfigs", "topic-twice"), ("DescribeGroups", "same-twice"), ("ConsumerGroupDescribe", "same-unknown-twice"),
        ("ConsumerGroupDescribe", "stable-group"), ("OffsetFetch", "same-partition-twice"), ("DescribeTransactions", "ids-out-of-the-ordinary"))),
    Difference("Metadata", "zero-id-null-name", "*", UNHANDLED, codes=((-1, 0), (-1, 100))),
    *(Difference("Metadata", case, "*.ErrorCode", "an automatically created topic is ready at once, without a second request", "3", "0")
      for case in ("auto-creation", "unknown-topic", "one-known-one-not", "body-with-bytes-left-over", "body-with-unknown-tag")),
    *(Difference("IncrementalAlterConfigs", f"operation-{kind}", "*.ErrorCode", UNHANDLED, "-1", "42") for kind in ("unknown", "negative")),
    *(Difference("CreateTopics", f"timeout-{kind}", "*.ErrorCode", "the topic is created, and the response says so", "7", "0") for kind in ("zero", "negative")),
    Difference("CreateTopics", "names-collide-in-one-request", "*.Error*", "colliding names are refused within one request, too", codes=((0, 17),)),
    *(Difference("DescribeConfigs", "broker-all", f"*.Configs.{field}", "addresses and folders differ between the two brokers")
      for field in ("listeners.Value", "advertised.listeners.Value", "advertised.listeners.ConfigSource", "log.dirs.Value")),
    *(Difference("DescribeConfigs", "broker-all", f"*.Configs.{name}.Value", "a text without a default is empty", "None", "''")
      for name in ("broker.rack", "replica.selector.class", "sasl.oauthbearer.*", "ssl.*")),
    *(Difference("DescribeConfigs", "broker-all", f"*.Configs.listener.security.protocol.map.{field}", "Kafka needs an entry for the listener of its controller")
      for field in ("Value", "ConfigSource")),
    Difference("DescribeConfigs", "broker-all", "*.Configs.sasl.enabled.mechanisms.Value", "there is no Kerberos", "'GSSAPI'"),
    Difference("DescribeConfigs", "broker-all", "*.Configs.ssl.*store.type.Value", "keys and certificates are PEM only", "'JKS'", "'PEM'"),
    *(Difference("DescribeConfigs", "broker-all", f"*.Configs.{name}.ConfigType", "a list is described as a text", "7", "2")
      for name in ("sasl.*", "listeners", "advertised.listeners", "log.dirs")),
    *(Difference("DescribeConfigs", "broker-all", f"*.Configs.ssl.*certificate*.{field}", "certificates are public, so they are shown", kafka, chronos)
      for field, kafka, chronos in (("IsSensitive", "True", "False"), ("ConfigType", "9", "2"))),
    Difference("DescribeConfigs", "broker-all", "*.Configs.replica.lag.time.max.ms.Value", "a lagging replica delays producers for a shorter time", "'30000'", "'10000'"),
    Difference("DescribeConfigs", "broker-all", "*.Configs.*.ReadOnly", LATER, "False", "True"),
    Difference("DescribeConfigs", "broker-all", "*.Configs.*", NOT_ACTED_ON, "{*", "<absent>"),
    Difference("DescribeConfigs", "broker-all", "*.Configs.*", "a setting that only ChronosDB has", "<absent>", "{*"),
    Difference("DescribeConfigs", "broker-node-id", "*.Synonyms[1]", "node.id has a default here", "<absent>"),
    Difference("DescribeConfigs", "broker-broker-id", "*.broker.id", "Kafka's older name of node.id is not a setting here", "{*", "<absent>"),
    *(Difference("ConsumerGroupHeartbeat", f"offset-fetch-v{v}", "12.*.ErrorCode", UNHANDLED, "-1", "25") for v in (9, 10)),
]

OUT_OF_ORDER = "another request during a login closes the connection; Kafka first answers it with ILLEGAL_SASL_STATE"
TOLD_WHY = "a login that fails gets an error before the connection is closed"
ONE_ACL = "an invalid ACL or filter fails alone, with INVALID_REQUEST; Kafka closes the connection or fails the whole request"
FINITE = "a quota is a finite number"
BOTH = "one request may change both mechanisms of a user"

LISTED += [replace(one, secure=True) for one in (
    Difference("SaslAuthenticate", "scram-unknown-user*", "failed-at",
               "an unknown user fails at the second message, like a wrong password: a stranger does not learn which users exist", "1", "2"),
    *(Difference("SaslAuthenticate", "plain-with-a-scram-user", path, "PLAIN checks the passwords of the SCRAM users; Kafka has a list in its settings",
                 codes=((58, 0),))
      for path in ("2.*", "probe 3")),
    Difference("SaslAuthenticate", "order-versions-twice", "2", "ApiVersions may be repeated a few times before a login", "'closed'", "{'ErrorCode': 0}"),
    Difference("SaslAuthenticate", "order-handshake-twice", "2", OUT_OF_ORDER, "{*'ErrorCode': 34*", "'closed'"),
    *(Difference("SaslAuthenticate", f"*-after-{step}", "?", OUT_OF_ORDER, "{*'ErrorCode': 34*", "'closed'") for step in ("handshake", "challenge")),
    Difference("SaslAuthenticate", "scram-final-short-proof", "3", TOLD_WHY, "'closed'", "{'ErrorCode': 58,*"),
    Difference("SaslAuthenticate", "reauth-other-mechanism", "last", TOLD_WHY, "'closed'", "58"),
    Difference("SaslAuthenticate", "reauth-unknown-mechanism", "2", TOLD_WHY, "'closed'", "{'ErrorCode': 33,*"),
    Difference("DescribeAcls", "filter-*-unknown", "1", "a filter with the code UNKNOWN finds nothing; Kafka closes the connection", "'closed'", "*'Resources': {}}"),
    *(Difference("CreateAcls", case, "*", ONE_ACL, codes=((-1, 0), (-1, 42))) for case in ("create-*-any", "create-*-unknown", "create-pattern-match")),
    Difference("DeleteAcls", "delete-*-unknown", "*", ONE_ACL),
    Difference("DescribeGroups", "wildcard-and-a-name-with-a-star", "*.ErrorCode",
               "an ACL for `*` applies to every name; Kafka skips it for longer names that begin with a star, even if it denies", "0", "30"),
    Difference("DescribeCluster", "host-in-another-spelling", "*.ClusterAuthorizedOperations",
               "the host of an ACL is compared as an address, so every IPv6 spelling counts; Kafka compares text", "0", "256"),
    *(Difference("AlterClientQuotas", case, "*", FINITE, codes=((0, 42),)) for case in ("request_percentage-infinite", "entity-value-not-a-number")),
    Difference("AlterClientQuotas", "entity-twice", "2.Entries.*", "an entity that is refused is not changed; Kafka applies its first entry", "{*", "<absent>"),
    Difference("AlterClientQuotas", "entity-address-as-host-name", "*.Error*", "a quota for an `ip` takes an address: the node resolves no names", codes=((0, 42),)),
    Difference("AlterUserScramCredentials", "both-mechanisms*", "*", BOTH, codes=((92, 0), (91, 0))),
    *(Difference("AlterUserScramCredentials", "password-empty", f"1.*.{field}", UNHANDLED, kafka, chronos)
      for field, kafka, chronos in (("ErrorCode", "-1", "93"), ("ErrorMessage", "None", "'*"))),
    *(Difference("AlterConfigs", "needed-rights-all-brokers", f"*.{field}", ELR, kafka, chronos)
      for field, kafka, chronos in (("ErrorCode", "40", "0"), ("ErrorMessage", "'*ELR*", "None"))),
    Difference("UpdateFeatures", "needed-rights", "*.ErrorMessage", "a result without an error has no message", "'NONE'", "None"),
    Difference("Fetch", "unknown-id-behind-a-forbidden-topic", "1.Responses[?].*", "refused topics keep the order of the request; Kafka lists unknown ids first",
               codes=((100, 29), (29, 100))),
)]


def find(api: str, case: str, path: str, kafka: str, chronos: str) -> Difference | None:
    """The listed difference that this is, if any; counted."""
    for one in LISTED:
        if one.fits(api, case, path, kafka, chronos):
            one.seen += 1
            return one
    return None


def stale(secure: bool) -> list[Difference]:
    """Listed differences that did not occur in a whole run of one pair of brokers."""
    return [d for d in LISTED if d.secure == secure and not d.seen]


def page() -> str:
    """Returns the text of DIFFERENCES.md, with a row for each API and reason."""
    rows: dict[tuple[str, str], list[str]] = defaultdict(list)
    for one in LISTED:
        word = f"{one.case}: `{one.path}`"
        if word not in rows[one.api, one.reason]:
            rows[one.api, one.reason].append(word)
    lines = ["# Accepted differences", "",
             "`compat-tests/oracle` sends the same requests to Apache Kafka 4.3.1 and compares the decoded responses. "
             "A row names the cases and the fields (`*`: any) that may differ.", "", "| API | where | why |", "|---|---|---|"]
    for (api, reason), words in sorted(rows.items()):
        joined = ", ".join(words).replace("|", "\\|")
        lines.append(f"| {'any' if api == '*' else api} | {joined} | {reason} |")
    return "\n".join(lines)
