"""DescribeAcls 1-3, CreateAcls 1-3, DeleteAcls 1-3: of brokers that have an authorizer."""

from __future__ import annotations

from typing import Any

from oracle.cases import add, case
from oracle.cases.security_helpers import (
    ALL,
    ALLOW,
    ANY,
    CLUSTER,
    DENY,
    DESCRIBE,
    GROUP,
    LITERAL,
    MATCH,
    PREFIXED,
    READ,
    TOKEN,
    TOPIC,
    TXN,
    USER,
    WRITE,
    Body,
    acl,
    grant,
    matching,
    principal,
    settle,
)
from oracle.talk import Talk

SHOW, CREATE, DELETE = "DescribeAcls", "CreateAcls", "DeleteAcls"


def own(t: Talk, **more: Any) -> Body:
    """Returns a filter for the ACLs of the user of a case."""
    return matching(**{"PrincipalFilter": principal(t), **more})


def remaining(t: Talk) -> None:
    """Compares the ACLs that the user of a case has now."""
    settle(t)
    t.ask(own(t), SHOW, label="remaining")


def creation(label: str, *changes: Body) -> None:
    """Registers a case that creates a valid ACL, and one with each of the changes."""
    def run(t: Talk) -> None:
        valid = acl(READ, TOPIC, t.name(), Principal=principal(t))
        t.ask({"Creations": [{**valid, "Operation": WRITE}, *({**valid, **change} for change in changes)]})
        remaining(t)
    add(CREATE, f"create-{label}", run, secure=True, ends_only=True)


creation("every-operation", *({"Operation": operation} for operation in range(2, 16)))
creation("every-resource-type", *({"ResourceType": kind} for kind in (GROUP, TXN, TOKEN, USER)), {"ResourceType": CLUSTER, "ResourceName": "kafka-cluster"})
creation("same-twice", {}, {})
creation("deny-and-prefixed", {"PermissionType": DENY}, {"ResourcePatternType": PREFIXED})
creation("wildcard-names", {"ResourceName": "*"}, {"ResourceName": "*", "ResourcePatternType": PREFIXED})
creation("names", *({"ResourceName": name} for name in ("", " ", "a b/ä", "x" * 1000)))
creation("cluster-names", *({"ResourceType": CLUSTER, "ResourceName": name, "ResourcePatternType": pattern}
                            for name in ("other", "*", "", "kafka", "kafka-cluster") for pattern in (LITERAL, PREFIXED)))
creation("principals", *({"Principal": name} for name in ("", "a", "*", ":", "User:", ":a", "Group:a", "user:a", "User:a:b")))
creation("hosts", *({"Host": host} for host in ("", "127.0.0.1", "::1", "0:0:0:0:0:0:0:1", "example.invalid", "10.0.0.0/8")))
creation("pattern-match", {"ResourcePatternType": MATCH})
for field in ("ResourceType", "ResourcePatternType", "Operation", "PermissionType"):
    for word, number in {"any": ANY, "unknown": 0, "too-high": 99}.items():
        creation(f"{field}-{word}", {field: number})
add(CREATE, "create-none", lambda t: t.ask({"Creations": []}) and None, secure=True)


@case(CREATE, secure=True)
def create_again(t: Talk) -> None:
    """Creates an ACL that exists."""
    grant(t, acl(READ, TOPIC, t.name()))
    t.ask({"Creations": [acl(READ, TOPIC, t.name(), Principal=principal(t))]})
    remaining(t)


def several(t: Talk) -> None:
    """Gives the user of a case ACLs that differ in each field."""
    grant(t, acl(READ, TOPIC, "ab"), acl(WRITE, TOPIC, "ab"), acl(ALL, TOPIC, "ab", Host="127.0.0.1"), acl(READ, TOPIC, "ab", permission=DENY),
          acl(READ, TOPIC, "a", PREFIXED), acl(READ, TOPIC, "ab", PREFIXED), acl(READ, TOPIC, "abc", PREFIXED), acl(READ, TOPIC, "*"),
          acl(READ, TOPIC, "*", PREFIXED), acl(READ, GROUP, "ab"), acl(WRITE, TXN, "ab"), acl(DESCRIBE, CLUSTER))


VALID_FILTERS: dict[str, Body] = {
    "all": {}, "topics": {"ResourceTypeFilter": TOPIC}, "cluster": {"ResourceTypeFilter": CLUSTER}, "users": {"ResourceTypeFilter": USER},
    **{f"name-{name}-pattern-{pattern}": {"ResourceNameFilter": name, "PatternTypeFilter": pattern}
       for name in ("ab", "*", "", None) for pattern in (ANY, MATCH, LITERAL, PREFIXED)},
    "host": {"HostFilter": "127.0.0.1"}, "host-wildcard": {"HostFilter": "*"}, "host-empty": {"HostFilter": ""},
    "read": {"Operation": READ}, "operation-all": {"Operation": ALL}, "describe": {"Operation": DESCRIBE},
    "deny": {"PermissionType": DENY}, "allow": {"PermissionType": ALLOW},
    "principal-wildcard": {"PrincipalFilter": "User:*", "ResourceNameFilter": "ab"}, "principal-without-type": {"PrincipalFilter": "nobody"},
}
INVALID_FILTERS = {f"{field}-{word}": {field: number} for field in ("ResourceTypeFilter", "PatternTypeFilter", "Operation", "PermissionType")
                   for word, number in {"unknown": 0, "too-high": 99}.items()}


@case(SHOW, secure=True)
def filters(t: Talk) -> None:
    """Describes with each valid filter."""
    several(t)
    for label, change in VALID_FILTERS.items():
        t.ask(own(t, **change), label=label)


def deletion(label: str, *changes: Body) -> None:
    """Registers a case that deletes with a filter for each of the changes."""
    def run(t: Talk) -> None:
        several(t)
        t.ask({"Filters": [own(t, **change) for change in changes]})
        remaining(t)
    add(DELETE, f"delete-{label}", run, secure=True, ends_only=len(changes) > 1)


deletion("all", {})
deletion("no-filter")
deletion("same-filter-twice", VALID_FILTERS["read"], VALID_FILTERS["read"])
deletion("overlapping-filters", *(VALID_FILTERS[label] for label in (f"name-ab-pattern-{MATCH}", "deny", "host", "users", "principal-without-type")))
for label, change in INVALID_FILTERS.items():
    add(SHOW, f"filter-{label}", lambda t, c=change: t.ask(own(t, **c)) and None, secure=True, ends_only=True)
    deletion(label, VALID_FILTERS["deny"], change)
