"""Users and ACLs for the cases that run on the brokers with security.

A case prepares as a super user on the PLAINTEXT listener. `user` gives it a second talk, which is logged in on a SASL listener.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from harness.wire import scram
from oracle.broker import SASL
from oracle.talk import Stop, Talk

ANY = 1  # in every field of a filter
TOPIC, GROUP, CLUSTER, TXN, TOKEN, USER = range(2, 8)
MATCH, LITERAL, PREFIXED = 2, 3, 4
DENY, ALLOW = 2, 3
ALL, READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, CLUSTER_ACTION, DESCRIBE_CONFIGS, ALTER_CONFIGS, IDEMPOTENT_WRITE = range(2, 13)
CLUSTER_NAME = "kafka-cluster"
Body = dict[str, Any]


def acl(operation: int, kind: int, name: str = CLUSTER_NAME, pattern: int = LITERAL, permission: int = ALLOW, **more: Any) -> Body:
    """Returns an ACL as CreateAcls takes it."""
    return {"ResourceType": kind, "ResourceName": name, "ResourcePatternType": pattern, "Principal": "User:a", "Host": "*",
            "Operation": operation, "PermissionType": permission, **more}


def on_own(t: Talk, operation: int, kind: int, permission: int = ALLOW) -> Body:
    """Returns an ACL for the cluster, or for all resources of a kind that have names of this case."""
    return acl(operation, kind, permission=permission) if kind == CLUSTER else acl(operation, kind, t.name(""), PREFIXED, permission)


def matching(kind: int = ANY, **more: Any) -> Body:
    """Returns a filter for all ACLs of a kind of resource."""
    return {"ResourceTypeFilter": kind, "ResourceNameFilter": None, "PatternTypeFilter": ANY, "PrincipalFilter": None, "HostFilter": None,
            "Operation": ANY, "PermissionType": ANY, **more}


def principal(t: Talk) -> str:
    """Returns the principal of the user of a case."""
    return f"User:{t.name('u')}"


def until(what: str, done: Callable[[], Any]) -> None:
    """Waits for a condition. Kafka's broker learns of a change after its controller has answered."""
    end = time.monotonic() + 10
    while not done():
        if time.monotonic() > end:
            raise Stop(f"setup: waited in vain for {what}")
        time.sleep(0.01)


def succeed(t: Talk, api: str, body: Body) -> None:
    """Sends a request that prepares, and must succeed."""
    if failed := codes(t.setup(api, body)) - {0}:
        raise Stop(f"setup: {api}: {failed}")


def codes(value: Any) -> set[int]:
    """Returns the error codes of a response. A code of 0 counts only if there is no other code below it."""
    if isinstance(value, list):
        return set().union(*map(codes, value))
    if not isinstance(value, dict):
        return set()
    own = {value[key] for key in ("ErrorCode", "PartitionErrorCode") if key in value}
    return own - {0} or codes(list(value.values())) or own


def settle(t: Talk) -> None:
    """Waits until the broker has applied all earlier changes of ACLs, users and quotas: it applies them in order, and ACLs last."""
    marker = acl(READ, TOPIC, f"marker-{time.monotonic_ns()}", Principal="User:marker")
    succeed(t, "CreateAcls", {"Creations": [marker]})
    await_acl(t, marker)


def await_acl(t: Talk, one: Body) -> None:
    """Waits until the broker knows an ACL."""
    wanted = matching(one["ResourceType"], ResourceNameFilter=one["ResourceName"], PatternTypeFilter=one["ResourcePatternType"],
                      PrincipalFilter=one["Principal"], Operation=one["Operation"], PermissionType=one["PermissionType"])
    until("an ACL", lambda: t.setup("DescribeAcls", wanted)["Resources"])


def grant(t: Talk, *acls: Body) -> None:
    """Gives ACLs to the user of a case."""
    own = [{**one, "Principal": principal(t)} for one in acls]
    succeed(t, "CreateAcls", {"Creations": own})
    await_acl(t, own[-1])


def add_user(t: Talk, name: str, mechanism: str = scram.SHA_256, password: str = scram.PASSWORD) -> str:
    """Creates a user, and returns its name."""
    succeed(t, "AlterUserScramCredentials", {"Upsertions": [scram.upsertion(name, mechanism, password)]})
    settle(t)
    return name


def user(t: Talk, *acls: Body) -> Talk:
    """Creates the user of a case with these ACLs, and returns a talk that is logged in."""
    succeed(t, "AlterUserScramCredentials", {"Upsertions": [scram.upsertion(t.name("u"))]})
    if acls:
        grant(t, *acls)
    else:
        settle(t)
    return t.client(SASL, t.name("u"))
