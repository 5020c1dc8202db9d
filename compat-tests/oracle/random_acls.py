"""Random sets of ACLs, judged by Kafka's StandardAuthorizer and by a running ChronosDB.

Kafka's authorizer runs as a plain object (`peers/AclDecisions.java`), since its broker would take minutes to apply the sets one by one.
ChronosDB gets each set by CreateAcls, and a user that is logged in reads its decisions from the responses. Each set is judged with
`allow.everyone.if.no.acl.found` off and on.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import random
import subprocess
import sys
import time

from harness.environment import COMPAT_TESTS
from harness.wire import scram
from oracle import broker as brokers
from oracle import jar
from oracle.cases.permissions import CLUSTER_REFUSED, TOPIC_REFUSED, creating
from oracle.cases.security_helpers import (
    ALL,
    ALLOW,
    CLUSTER,
    CLUSTER_NAME,
    DENY,
    DESCRIBE,
    GROUP,
    IDEMPOTENT_WRITE,
    LITERAL,
    PREFIXED,
    READ,
    TOPIC,
    TXN,
    WRITE,
    Body,
    acl,
    codes,
    matching,
)

USER = "alice"
# Names that are prefixes of each other, so that the ACLs of a set overlap.
NAMES = ("a", "ab", "abc", "b")
GROUPS = (*NAMES, "*")  # no longer name with a star in front: see the case wildcard-and-a-name-with-a-star
# Kafka begins its search for "any topic" with a topic named "hardcode".
ACL_NAMES = (*NAMES, *NAMES, "*", "*", "*", "aa", "abcd", "h", "hardcode")
RESOURCES = [*((TOPIC, name) for name in NAMES), *((GROUP, name) for name in GROUPS), (CLUSTER, CLUSTER_NAME)]
SHOWN = 5  # so many sets that differ are printed
Decisions = dict[str, int]


def random_set(rng: random.Random) -> list[Body]:
    """Returns 1 to 12 different ACLs. Half of the sets are about topics only, so that their ACLs conflict often."""
    kinds = rng.choice([(TOPIC,), (TOPIC, TOPIC, GROUP, GROUP, CLUSTER, TXN)])
    acls = {}
    for _ in range(rng.randint(1, 12)):
        kind = rng.choice(kinds)
        one = acl(rng.choice([ALL, ALL, WRITE, WRITE, DESCRIBE, *range(ALL, IDEMPOTENT_WRITE + 1)]), kind,
                  CLUSTER_NAME if kind == CLUSTER else rng.choice(ACL_NAMES), rng.choice([LITERAL, PREFIXED]), rng.choice([ALLOW, ALLOW, DENY]),
                  Principal=rng.choice([*[f"User:{USER}"] * 5, "User:*", "User:*", "User:bob", "User:ali", f"Group:{USER}", "Group:*"]),
                  Host=rng.choice(["*", "*", "*", "*", "127.0.0.1", "127.0.0.1", "127.0.0.10"]))
        acls[as_text(one)] = one
    return list(acls.values())


def as_text(one: Body) -> str:
    """Returns an ACL as `AclDecisions.java` reads it."""
    return ",".join(map(str, one.values()))


def kafkas_decisions(sets: list[list[Body]], if_no_acl: str) -> list[Decisions]:
    """Returns what Kafka's broker would show of its authorizer's decisions."""
    peers = COMPAT_TESTS / "peers"
    command = [str(peers / "kafka-peer"), "run", str(peers / "AclDecisions.java"), USER, if_no_acl, *(f"{kind}:{name}" for kind, name in RESOURCES)]
    text = "".join(" ".join(map(as_text, acls)) + "\n" for acls in sets)
    found = []
    for line in subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines():
        *operations, any_topic = map(int, line.split())
        bits = dict(zip(RESOURCES, operations, strict=True))
        found.append({
            **{f"{kind}:{name}": some if some >> DESCRIBE & 1 else 0 for (kind, name), some in bits.items()},  # shown only with Describe
            **{f"read {name}": bits[TOPIC, name] >> READ & 1 for name in NAMES},
            "idempotent": any_topic | bits[CLUSTER, CLUSTER_NAME] >> IDEMPOTENT_WRITE & 1,
        })
    return found


def observe(user: brokers.Connection) -> Decisions:
    """Returns the decisions that a user can see in the responses."""
    metadata = user.ask("Metadata", 8, {"Topics": [{"Name": name} for name in NAMES], "AllowAutoTopicCreation": False,
                                        "IncludeClusterAuthorizedOperations": True, "IncludeTopicAuthorizedOperations": True})
    groups = user.ask("DescribeGroups", 3, {"Groups": list(GROUPS), "IncludeAuthorizedOperations": True})["Groups"]
    read = user.ask("DescribeProducers", 0, {"Topics": [{"Name": name, "PartitionIndexes": [0]} for name in NAMES]})["Topics"]
    producer = user.ask("InitProducerId", 0, {"TransactionalId": None, "TransactionTimeoutMs": 1000})
    return {
        **{f"{TOPIC}:{x['Name']}": max(x["TopicAuthorizedOperations"], 0) for x in metadata["Topics"]},
        **{f"{GROUP}:{x['GroupId']}": max(x["AuthorizedOperations"], 0) for x in groups},
        f"{CLUSTER}:{CLUSTER_NAME}": metadata["ClusterAuthorizedOperations"],
        **{f"read {x['Name']}": int(TOPIC_REFUSED not in codes(x)) for x in read},
        "idempotent": int(producer["ErrorCode"] != CLUSTER_REFUSED),
    }


def our_decisions(sets: list[list[Body]], settings: dict[str, str]) -> list[Decisions]:
    """Starts a node, and returns its decisions about each set."""
    with contextlib.ExitStack() as started:
        node = brokers.start_chronos(settings, sasl=True)
        started.callback(node.stop)
        node.wait_ready(jar.keys())
        admin, user = (started.enter_context(contextlib.closing(node.connect(listener=name))) for name in (None, brokers.SASL))

        def change(api: str, version: int, body: Body) -> None:
            if codes(answer := admin.ask(api, version, body)) != {0}:
                raise SystemExit(f"{api} failed: {answer}")
        change("CreateTopics", 4, creating(*NAMES))
        change("AlterUserScramCredentials", 0, {"Upsertions": [scram.upsertion(USER)]})
        user.log_in(USER)
        end = time.monotonic() + brokers.WAIT
        while codes(admin.ask("DescribeGroups", 3, {"Groups": list(GROUPS)})) != {0} and time.monotonic() < end:
            admin.ask("FindCoordinator", 0, {"Key": "a"})
            time.sleep(0.01)
        found = []
        for acls in sets:
            change("CreateAcls", 1, {"Creations": acls})
            found.append(observe(user))
            change("DeleteAcls", 1, {"Filters": [matching()]})
        return found


def judge(sets: list[list[Body]], settings: dict[str, str], if_no_acl: str) -> bool:
    """Prints the counts and the first differences for one value of the setting. Returns whether all decisions agree."""
    kafka = kafkas_decisions(sets, if_no_acl)
    chronos = our_decisions(sets, {**settings, "allow.everyone.if.no.acl.found": if_no_acl})
    differing = [(acls, left, right) for acls, left, right in zip(sets, kafka, chronos, strict=True) if left != right]
    out = [f"random ACL sets, allow.everyone.if.no.acl.found={if_no_acl}: sets {len(sets)} agreed {len(sets) - len(differing)}; "
           f"distinct outcomes {len({tuple(one.values()) for one in kafka})}"]
    for acls, left, right in sorted(differing, key=lambda one: len(one[0]))[:SHOWN]:
        out.append(f"  {' '.join(map(as_text, acls))}")
        out += [f"    {key}: {value} | {right.get(key)}" for key, value in left.items() if value != right.get(key)]
    print("\n".join(out), flush=True)
    return not differing


def compare(count: int, seed: int, settings: dict[str, str]) -> bool:
    """Judges so many sets. Returns whether all decisions agree."""
    begin, rng = time.monotonic(), random.Random(seed)
    sets = [random_set(rng) for _ in range(count)]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        agreed = list(pool.map(lambda if_no_acl: judge(sets, settings, if_no_acl), ("false", "true")))
    print(f"took {time.monotonic() - begin:.0f} s", file=sys.stderr)
    return all(agreed)
