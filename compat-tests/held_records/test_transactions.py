"""Cancels, schedule keys and schedules in transactions. The load `transactional-timers` of the torture checks the same under faults."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import KafkaException, Producer

from harness.clients import ANY_PARTITIONER, create_topic, producer
from harness.cluster import Cluster
from harness.commands import records, refusal, rows
from harness.fixtures import node_of_fixture
from harness.node import Node
from harness.waiting import WAIT_S, now_ms, wait_until
from harness.wire.batch import Record, batch
from harness.wire.connection import Closed, Connection

from .test_cancels import CANCEL, offsets
from .test_copied_headers import AFTER, ID, KEY, fail_over, held

PER_SECOND = "chronos.schedule.max.deliveries.per.second"


def transactional(bootstrap: str, name: str) -> Producer:
    """Returns a producer that can begin a transaction."""
    client = producer(bootstrap, **{"transactional.id": name})
    client.init_transactions(WAIT_S)
    return client


def begin(client: Producer, topic: str, *commands: tuple[str, dict[str, str]]) -> list[int]:
    """Begins a transaction with these values and headers. Returns the offsets of their acks."""
    acked: list[int] = []
    client.begin_transaction()
    for value, headers in commands:
        client.produce(topic, value, partition=0, headers=headers, on_delivery=lambda error, message: acked.append(error or message.offset()))
        assert not client.flush(WAIT_S)
    return acked


def values(cluster: Cluster, topic: str) -> list[str]:
    """Returns the values of the held records, sorted."""
    return sorted(row["value"] for row in held(cluster, topic))


def test_commands_act_at_the_commit_on_the_next_leader_and_an_abort_leaves_no_trace(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name)
    before = ["by id", "by key", "replaced"]
    by_id, *_ = offsets(cluster.bootstrap, name, *((key, {KEY: key, AFTER: "1h"}) for key in before))
    commands = [
        ("", {CANCEL: str(by_id)}),
        ("", {KEY: "by key", CANCEL: "key"}),
        ("own", {KEY: "own", AFTER: "1ms"}),
        ("", {KEY: "own", CANCEL: "key"}),
        ("schedule", {KEY: "schedule", "chronos-repeat": "@every 1h"}),
        ("replacing", {KEY: "replaced", AFTER: "1h"}),
    ]
    client = transactional(cluster.bootstrap, name)
    begin(client, name, *commands)
    client.abort_transaction(WAIT_S)
    assert values(cluster, name) == before
    *_, replacing = begin(client, name, *commands)
    fail_over(cluster, name)
    assert values(cluster, name) == before
    client.commit_transaction(WAIT_S)
    assert rows(cluster, "schedule", "get", "-t", name, "-s", "replaced")[0]["value"] == "replacing"
    assert values(cluster, name) == ["replacing", "schedule"]
    offsets(cluster.bootstrap, name, ("", {CANCEL: str(replacing)}))
    assert values(cluster, name) == ["schedule"] and not records(cluster, name)


def test_a_cancel_outside_a_transaction_does_not_wait_and_wins_on_the_next_leader(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name)
    keys = ("by header", "by command", "replaced", "kept")
    offsets(cluster.bootstrap, name, *(("old", {KEY: key, AFTER: "1h"}) for key in keys))
    client = transactional(cluster.bootstrap, name)
    begin(client, name, *((f"{key} in the transaction", {KEY: key, AFTER: "1h"}) for key in keys))
    offsets(cluster.bootstrap, name, ("", {KEY: "by header", CANCEL: "key"}), ("outside", {KEY: "replaced", AFTER: "1h"}), ("other", {KEY: "other", AFTER: "300ms"}))
    rows(cluster, "schedule", "cancel", "-t", name, "-s", "by command")
    # This consumer has `read_committed`.
    assert [record.value() for record in wait_until("a record is delivered", lambda: records(cluster, name), WAIT_S)] == [b"other"]
    fail_over(cluster, name)
    client.commit_transaction(WAIT_S)
    assert values(cluster, name) == ["kept in the transaction", "outside"]


def test_a_reschedule_waits_for_the_transaction_and_moves_its_record(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name)
    offsets(cluster.bootstrap, name, ("old", {KEY: "k", AFTER: "1h"}))
    client = transactional(cluster.bootstrap, name)
    begin(client, name, ("new", {KEY: "k", AFTER: "1h"}))
    with ThreadPoolExecutor() as pool:
        fired = pool.submit(rows, cluster, "schedule", "fire", "-t", name, "-s", "k")
        with pytest.raises(TimeoutError):
            fired.result(1)
        client.commit_transaction(WAIT_S)
        fired.result(WAIT_S)
    assert [record.value() for record in wait_until("the record is delivered", lambda: records(cluster, name), WAIT_S)] == [b"new"]


def test_an_upsert_right_behind_a_committed_cancel_begins_anew(node: Node) -> None:
    create_topic(node.kafka, "t")
    client = transactional(node.kafka, "t")
    plain = producer(node.kafka, **{"linger.ms": 0})
    schedule = {KEY: "z", "chronos-repeat": "@yearly"}
    plain.produce("t", "old", headers=schedule)
    assert not plain.flush(WAIT_S)
    node.rows("schedule", "pause", "-t", "t", "-s", "z")
    client.begin_transaction()
    # So many keys take longer to settle than the ack of the commit waits, and the last one stays undecided longest.
    for key in [*map(str, range(30_000)), "z"]:
        client.produce("t", "", headers={KEY: key, CANCEL: "key"})
    client.commit_transaction(WAIT_S)
    plain.produce("t", "new", headers=schedule)
    assert not plain.flush(WAIT_S)
    assert [row["value"] for row in node.rows("schedule", "list", "-t", "t")] == ["new"] and not node.rows("schedule", "list", "-t", "t", "--paused")


def test_a_request_without_sequences_that_waits_in_vain_appends_nothing(node: Node) -> None:
    create_topic(node.kafka, "t", 2, ANY_PARTITIONER)
    client = transactional(node.kafka, "t")
    begin(client, "t", ("aborted", {ID: "x"}))
    partitions = [{"Index": 1, "Records": batch([Record(None, b"plain")], timestamp=now_ms())}, {"Index": 0, "Records": batch([Record(None, b"waits", ((ID.encode(), b"x"),))], timestamp=now_ms())}]
    body = {"TransactionalId": None, "Acks": -1, "TimeoutMs": 200, "TopicData": [{"Name": "t", "PartitionData": partitions}]}
    with closing(Connection(node.host, node.port, WAIT_S)) as connection, pytest.raises(Closed):
        connection.ask("Produce", 7, body)
    wait_until("the node says why", lambda: "has waited in vain for a transaction" in node.log(), WAIT_S)
    client.abort_transaction(WAIT_S)
    with closing(Connection(node.host, node.port, WAIT_S)) as connection:
        connection.ask("Produce", 7, {**body, "TimeoutMs": 30_000})
    assert sorted(row["value"] for row in node.rows("consume", "t") if row["value"] != "aborted") == ["plain", "waits"]


def test_a_waiting_batch_and_those_behind_it_end_with_their_connection(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name)
    client = transactional(cluster.bootstrap, name)
    begin(client, name, ("aborted", {ID: "x", AFTER: "1h"}))
    leaving = producer(cluster.bootstrap, **{"enable.idempotence": False, "batch.num.messages": 1, "message.timeout.ms": 1000})
    leaving.produce(name, "waits", headers={ID: "x", AFTER: "1h"})
    leaving.produce(name, "", headers={KEY: "k", CANCEL: "key"})
    leaving.produce(name, "larger than the buffer of a socket" * 25_000)
    assert not leaving.flush(WAIT_S)
    del leaving
    wait_until("the node notices", lambda: "the client has left" in cluster.leader(name).log(), WAIT_S)
    offsets(cluster.bootstrap, name, ("newer", {KEY: "k", AFTER: "1h"}))
    client.abort_transaction(WAIT_S)
    assert values(cluster, name) == ["newer"] and not records(cluster, name)


def test_an_operator_ends_a_transaction_and_its_record_is_delivered(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name, config={PER_SECOND: "0"})
    offsets(cluster.bootstrap, name, ("named", {KEY: "k", AFTER: "0"}))
    client = transactional(cluster.bootstrap, name)
    begin(client, name, ("", {KEY: "k", CANCEL: "key"}), ("overdue", {AFTER: "0"}))
    rows(cluster, "topic", "alter", name, "--reset", PER_SECOND)
    assert "an open transaction of producer" in cluster.nodes[0].ctl("schedule", "get", "-t", name, "-s", "k").stderr
    # The topic was paused, so both overdue records are held.
    assert not cluster.nodes[0].rows("consume", name)
    assert rows(cluster, "txn", "terminate", name)[0]["fenced"]
    assert wait_until("the record is delivered", lambda: records(cluster, name), WAIT_S)[0].value() == b"named"
    with pytest.raises(KafkaException):
        client.commit_transaction(WAIT_S)
    assert "has no open transaction" in refusal(cluster, "txn", "terminate", name)


def test_an_undo_returns_what_a_commit_has_cancelled(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name)
    offsets(cluster.bootstrap, name, *((f"old {key}", {KEY: key, AFTER: "1h"}) for key in ("cancelled", "replaced", "both")))
    client = transactional(cluster.bootstrap, name)
    holds = [(f"new {key}", {KEY: key, AFTER: "1h"}) for key in ("replaced", "both")]
    begin(client, name, *holds, *(("", {KEY: key, CANCEL: "key"}) for key in ("cancelled", "both")))
    client.commit_transaction(WAIT_S)
    begin(client, name, ("aborted", {KEY: "cancelled", AFTER: "1h"}))
    client.abort_transaction(WAIT_S)
    begin(client, name, *[("open", {KEY: "debounced", AFTER: "1h"})] * 2)
    rows(cluster, "schedule", "copy", "-t", name, "--cancelled", "-1h..")
    assert values(cluster, name) == ["new both", "new replaced", "old cancelled"]
    client.abort_transaction(WAIT_S)


def write_fixture(node: Node) -> None:
    """Commits the replacement of one key, and leaves a transaction with commands for it and for another key open."""
    years = {AFTER: "3000d"}
    create_topic(node.kafka, "t")
    offsets(node.kafka, "t", ("replaced", {KEY: "a", **years}), ("kept", {KEY: "b", **years}))
    client = transactional(node.kafka, "writer")
    begin(client, "t", ("committed", {KEY: "a", **years}))
    client.commit_transaction(WAIT_S)
    begin(client, "t", ("open", {KEY: "a", **years}), ("", {KEY: "b", CANCEL: "key"}))


def write_changes(node: Node) -> None:
    """Overtakes the command of an open transaction, cancels a record twice, and gives a schedule with overdue occurrences another rule."""
    years = {AFTER: "3000d"}
    rule = {KEY: "s", "chronos-repeat-missed": "all"}
    create_topic(node.kafka, "t", config={PER_SECOND: "0", "chronos.dedup.window.ms": str(1 << 50)})
    offsets(node.kafka, "t", ("undone", years), ("cancelled twice", years), ("", {**rule, "chronos-repeat": "@every 1s", "chronos-deliver-at": str(now_ms() - 2500), "chronos-repeat-count": "2"}))
    node.rows("schedule", "cancel", "-t", "t", "0", "1")
    begin(transactional(node.kafka, "writer"), "t", ("overtaken", {KEY: "k", **years}))
    offsets(node.kafka, "t", ("outside", {KEY: "k", **years}), ("", {CANCEL: "1"}), ("overdue", {**rule, "chronos-repeat": "0 0 29 2 *", "chronos-repeat-count": "2"}))


def test_the_fixture_keeps_overtaking_commands_cancels_and_a_backlog(scratch: Path) -> None:
    node = node_of_fixture("v0.5.0-changes", scratch, ["transaction.state.log.num.partitions=1"], write_changes)
    shutil.rmtree(node.data / "1/index/keys")
    with node:
        (counts,) = node.rows("schedule", "copy", "-t", "t", "0", "1")
        assert (counts["copied"], counts["key_changed"]) == (1, 1)
        node.rows("topic", "alter", "t", "--reset", PER_SECOND)
        wait_until("the backlog is delivered", lambda: [row["value"] for row in node.rows("consume", "t")] == ["overdue"] * 2, WAIT_S)
        assert sorted(row["value"] for row in node.rows("schedule", "list", "-t", "t")) == ["outside", "undone"]


def test_the_fixture_keeps_settled_commands_and_drops_aborted_ones(scratch: Path) -> None:
    node = node_of_fixture("v0.4.0-commands", scratch, ["transaction.state.log.num.partitions=1"], write_fixture)
    # Only the log has the keys then.
    shutil.rmtree(node.data / "1/index/keys")
    with node:
        transactional(node.kafka, "writer")
        assert [row["value"] for key in "ab" for row in node.rows("schedule", "get", "-t", "t", "-s", key)] == ["committed", "kept"]
        offsets(node.kafka, "t", ("", {KEY: "a", CANCEL: "key"}))
        assert [row["value"] for row in node.rows("schedule", "list", "-t", "t")] == ["kept"]
