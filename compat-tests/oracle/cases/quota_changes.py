"""AlterClientQuotas 0-1, and DescribeClientQuotas 0-1 of brokers that have quotas. No quota applies to the clients of the cases."""

from __future__ import annotations

from oracle.cases import add, case, simple, spoiled
from oracle.cases.acls import quotas
from oracle.cases.security_helpers import Body, settle, succeed
from oracle.talk import Talk

ALTER, SHOW = "AlterClientQuotas", "DescribeClientQuotas"
USER, CLIENT, IP = "user", "client-id", "ip"
PRODUCE, FETCH, TIME, MUTATIONS, CONNECTIONS = (
    "producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate", "connection_creation_rate")
EXACT, DEFAULT, SPECIFIED = range(3)
HIGH = 1e9
Entity = list[tuple[str, str | None]]


def entry(entity: Entity, *changes: tuple[str, float | None]) -> Body:
    """Returns the changes of an entity; a value of None removes the quota."""
    return {"Entity": [{"EntityType": kind, "EntityName": name} for kind, name in entity],
            "Ops": [{"Key": key, "Value": value or 0.0, "Remove": value is None} for key, value in changes]}


simple(ALTER, "none", lambda _: {"Entries": []})
spoiled(ALTER, lambda t: {"Entries": [entry([(USER, t.name())], (PRODUCE, HIGH))], "ValidateOnly": True})


def alter(t: Talk, *entries: Body, validate: bool = False) -> None:
    """Compares a change, and the quotas of the user of the case afterwards."""
    t.ask({"Entries": list(entries), "ValidateOnly": validate})
    settle(t)
    t.ask(quotas((USER, EXACT, t.name("u"))), SHOW)


@case(ALTER, secure=True)
def set_change_and_remove(t: Talk) -> None:
    """Removes a quota that does not exist, too; an entity without quotas is gone."""
    own: Entity = [(USER, t.name("u"))]
    alter(t, entry(own, (PRODUCE, 5.0)), validate=True)
    alter(t, entry(own, (PRODUCE, 1000.0), (FETCH, 2000.0), (TIME, 12.5), (MUTATIONS, 0.5)), entry([*own, (CLIENT, None)], (FETCH, 1.0)))
    alter(t, entry(own, (PRODUCE, 3000.0), (FETCH, None)), entry([(CLIENT, "c"), *own], (TIME, None)))
    alter(t, entry(own))
    alter(t, entry(own, (PRODUCE, None), (TIME, None), (MUTATIONS, None)))


for label, changes in {
    "unknown-key": [("nothing", 1.0)], "unknown-key-removed": [("nothing", None)], "empty-key": [("", 1.0)], "key-of-addresses": [(CONNECTIONS, 1.0)],
    "key-twice": [(PRODUCE, 1.0), (PRODUCE, 2.0)], "key-set-and-removed": [(PRODUCE, 1.0), (PRODUCE, None)],
    "valid-then-invalid": [(FETCH, 1.0), (PRODUCE, -1.0)], "invalid-then-valid": [(FETCH, -1.0), (PRODUCE, 1.0)],
    **{f"{key}-{word}": [(key, value)] for key in (PRODUCE, TIME) for word, value in {
        "zero": 0.0, "negative": -1.0, "fraction": 1.5, "nearly-whole": 1.0000001, "huge": 1e19, "infinite": float("inf")}.items()},
}.items():
    add(ALTER, label, lambda t, c=changes: alter(t, entry([(USER, t.name("u"))], *c)), (1, 1), secure=True)


@case(ALTER, secure=True)
def entity_twice(t: Talk) -> None:
    """Names one entity in two entries, beside another entity."""
    own: Entity = [(USER, t.name("u"))]
    alter(t, entry(own, (PRODUCE, 1.0)), entry([*own, (CLIENT, "c")], (TIME, 1.0)), entry(own, (FETCH, 2.0)))


ENTITIES: dict[str, tuple[Entity, str, float]] = {
    "empty": ([], PRODUCE, 1.0), "unknown-type": ([("nobody", "a")], PRODUCE, 1.0), "empty-type": ([("", "a")], PRODUCE, 1.0),
    "user-and-unknown-type": ([(USER, "a"), ("nobody", "a")], PRODUCE, 1.0), "type-twice": ([(USER, "a"), (USER, "b")], PRODUCE, 1.0),
    "empty-user": ([(USER, "")], PRODUCE, 1.0), "empty-client": ([(CLIENT, "")], PRODUCE, 1.0), "odd-user": ([(USER, "<default> ä/%")], PRODUCE, 1.0),
    "address-and-user": ([(IP, "127.0.0.2"), (USER, "a")], CONNECTIONS, 1.0), "address-and-client": ([(IP, None), (CLIENT, "a")], PRODUCE, 1.0),
    "address": ([(IP, "127.0.0.2")], CONNECTIONS, 1.0), "address-v6": ([(IP, "::2")], CONNECTIONS, 1.0), "address-empty": ([(IP, "")], CONNECTIONS, 1.0),
    "address-invalid": ([(IP, "[::x]")], CONNECTIONS, 1.0), "address-as-host-name": ([(IP, "localhost")], CONNECTIONS, 1.0),
    "address-with-key-of-users": ([(IP, "127.0.0.2")], PRODUCE, 1.0), "address-fraction": ([(IP, "127.0.0.2")], CONNECTIONS, 1.5),
    "address-huge": ([(IP, "127.0.0.2")], CONNECTIONS, 3e9), "value-not-a-number": ([(USER, "a")], PRODUCE, float("nan")),
}
for label, (entity, key, value) in ENTITIES.items():
    request = {"Entries": [entry(entity, (key, value))], "ValidateOnly": True}
    add(ALTER, f"entity-{label}", lambda t, body=request: t.ask(body) and None, secure=True)


@case(SHOW, secure=True, alone=True)
def filters(t: Talk) -> None:
    """Describes entities of every form with filters of every form. Defaults apply to all clients, so they are high and are removed."""
    user, client = t.name("u"), t.name("c")
    users: list[Entity] = [[], [(USER, user)], [(USER, None)]]
    clients: list[Entity] = [[], [(CLIENT, client)], [(CLIENT, None)]]
    keys = [(u + c, PRODUCE) for u in users for c in clients if u + c] + [([(IP, address)], CONNECTIONS) for address in ("127.0.0.2", None)]
    succeed(t, ALTER, {"Entries": [entry(entity, (key, HIGH + i)) for i, (entity, key) in enumerate(keys)]})
    settle(t)

    def forms(kind: str, name: str) -> list[list[tuple[str, int, str | None]]]:
        return [[], [(kind, EXACT, name)], [(kind, DEFAULT, None)], [(kind, SPECIFIED, None)], [(kind, EXACT, "other")]]
    for components in [u + c for u in forms(USER, user) for c in forms(CLIENT, client)] + forms(IP, "127.0.0.2")[1:]:
        for strict in (False, True):
            label = ",".join(f"{kind}:{match}{'-other' * (name == 'other')}" for kind, match, name in components) + "-strict" * strict
            if answer := t.ask({**quotas(*components), "Strict": strict}, label=label or "all"):
                names = (user, client, "127.0.0.2", None)  # a Kafka that was started by hand has quotas of earlier runs
                answer["Entries"] = answer["Entries"] and [e for e in answer["Entries"] if all(part["EntityName"] in names for part in e["Entity"])]
    succeed(t, ALTER, {"Entries": [entry(entity, (key, None)) for entity, key in keys]})
    settle(t)
