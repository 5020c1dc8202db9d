"""AlterUserScramCredentials 0, and DescribeUserScramCredentials 0 of brokers that have users."""

from __future__ import annotations

from collections.abc import Callable

from harness.wire.scram import SHA_256, SHA_512, upsertion
from oracle.cases import add, case, simple, spoiled
from oracle.cases.security_helpers import Body, add_user, settle
from oracle.talk import Talk

ALTER, SHOW = "AlterUserScramCredentials", "DescribeUserScramCredentials"


def deletion(name: str, mechanism: int = 1) -> Body:
    """Returns the part of a request that removes a password."""
    return {"Name": name, "Mechanism": mechanism}


def naming(*names: str) -> Body:
    """Returns a request that describes users."""
    return {"Users": [{"Name": name} for name in names]}


simple(ALTER, "none", lambda _: {})
spoiled(ALTER, lambda t: {"Deletions": [deletion(t.name())]})


def change(label: str, make: Callable[[str, str], Body]) -> None:
    """Registers a case. `make` gets the names of a user with a SHA-256 password and of a new user; both are described afterwards."""
    def run(t: Talk) -> None:
        old, new = add_user(t, t.name("old")), t.name("new")
        t.ask(make(old, new))
        settle(t)
        t.ask(naming(old, new), SHOW)
    add(ALTER, label, run, secure=True)


change("create-and-add-a-mechanism", lambda old, new: {"Upsertions": [upsertion(new), upsertion(old, SHA_512, Iterations=8192)]})
change("replace", lambda old, _: {"Upsertions": [upsertion(old, Iterations=5000)]})
change("both-mechanisms", lambda _, new: {"Upsertions": [upsertion(new, SHA_256), upsertion(new, SHA_512)]})
change("both-mechanisms-one-deleted", lambda old, _: {"Deletions": [deletion(old)], "Upsertions": [upsertion(old, SHA_512)]})
change("same-mechanism-twice", lambda old, new: {"Upsertions": [upsertion(new), upsertion(new), upsertion(old, Iterations=5000)]})
change("delete", lambda old, _: {"Deletions": [deletion(old)]})
change("delete-twice", lambda old, _: {"Deletions": [deletion(old)] * 2})
change("delete-and-set", lambda old, _: {"Deletions": [deletion(old)], "Upsertions": [upsertion(old)]})
change("delete-missing", lambda old, new: {"Deletions": [deletion(old, 2), deletion(new)]})
change("delete-empty-name", lambda *_: {"Deletions": [deletion("")]})
change("empty-name", lambda _, new: {"Upsertions": [upsertion(""), upsertion(new)]})
for number in (0, 3, -1):
    change(f"mechanism-{number}", lambda old, new, n=number: {"Deletions": [deletion(old, n)], "Upsertions": [upsertion(new, Mechanism=n)]})
for number in (-1, 0, 4095, 16384, 16385):
    change(f"iterations-{number}", lambda old, new, n=number: {"Upsertions": [upsertion(old, SHA_512, Iterations=n), upsertion(new, Iterations=n)]})
for label, more in {"salt-empty": {"Salt": b""}, "password-empty": {"SaltedPassword": b""}, "password-short": {"SaltedPassword": b"abc"}}.items():
    change(label, lambda _, new, m=more: {"Upsertions": [upsertion(new, **m)]})


@case(SHOW, secure=True)
def existing_users(t: Talk) -> None:
    """Describes users by name, twice, and all of them."""
    one, two = add_user(t, t.name("a")), add_user(t, t.name("b"))
    add_user(t, two, SHA_512)
    t.ask(naming(two, t.name("missing"), one))
    t.ask(naming(one, one, two))
    for users in (None, []):
        if answer := t.ask({"Users": users}):
            answer["Results"] = [result for result in answer["Results"] if result["User"].startswith(t.name(""))]
