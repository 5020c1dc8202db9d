"""DescribeAcls 1-3, CreateAcls 1-3, DeleteAcls 1-3, DescribeClientQuotas 0-1, DescribeUserScramCredentials 0: of brokers that have none."""

from __future__ import annotations

from typing import Any

from oracle.cases import simple, spoiled
from oracle.cases.security_helpers import READ, TOPIC, acl, matching

SHOW, CREATE, DELETE = "DescribeAcls", "CreateAcls", "DeleteAcls"


def granting(name: str) -> dict[str, Any]:
    """Somebody may read a topic."""
    return acl(READ, TOPIC, name)


simple(SHOW, "any", lambda _: matching())
simple(SHOW, "topics", lambda _: matching(TOPIC))
simple(CREATE, "one", lambda t: {"Creations": [granting(t.name())]})
simple(CREATE, "none", lambda _: {"Creations": []})
simple(CREATE, "same-twice", lambda t: {"Creations": [granting(t.name())] * 2})
simple(DELETE, "one", lambda _: {"Filters": [matching()]})
simple(DELETE, "none", lambda _: {"Filters": []})
simple(DELETE, "same-twice", lambda _: {"Filters": [matching()] * 2})
spoiled(SHOW, lambda _: matching())
spoiled(CREATE, lambda t: {"Creations": [granting(t.name())]})
spoiled(DELETE, lambda _: {"Filters": [matching()]})

QUOTAS, USERS = "DescribeClientQuotas", "DescribeUserScramCredentials"


def quotas(*components: tuple[str, int, str | None]) -> dict[str, Any]:
    """A filter: the entity's type, how to match, and its name."""
    return {"Components": [{"EntityType": kind, "MatchType": match, "Match": name} for kind, match, name in components], "Strict": False}


for label, components in {
    "all": (), "user": (("user", 0, "a"),), "default-user": (("user", 1, None),), "any-user-and-client": (("user", 2, None), ("client-id", 2, None)),
    "unknown-entity": (("nobody", 2, None),), "empty-entity": (("", 2, None),), "entity-twice": (("user", 2, None), ("user", 0, "a")),
    "unknown-match": (("user", 9, None),), "exact-without-name": (("user", 0, None),), "default-with-name": (("user", 1, "a"),),
    "any-with-name": (("user", 2, "a"),), "address-and-user": (("ip", 2, None), ("user", 2, None)), "address": (("ip", 0, "127.0.0.1"),),
}.items():
    simple(QUOTAS, label, lambda _, c=components: quotas(*c))
spoiled(QUOTAS, lambda _: quotas())

for label, users in {"all": None, "none": [], "unknown": ["a"], "twice-and-another": ["a", "a", "b"], "empty-name": [""]}.items():
    simple(USERS, label, lambda _, names=users: {"Users": names if names is None else [{"Name": name} for name in names]})
spoiled(USERS, lambda _: {"Users": None})
