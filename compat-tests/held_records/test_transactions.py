"""Cancels, schedule keys and schedules in transactions. The load `transactional-timers` of the torture checks the same under faults."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import NewTopic

from harness.clients import ANY_PARTITIONER, create_topic, producer
from harness.cluster import Cluster
from harness.commands import records, refusal, rows
from harness.fixtures import node_of_fixture
from harness.node import Node
from harness.waiting import WAIT_S, wait_until

from .test_cancels import CANCEL, offsets
from .test_copied_headers import AFTER, KEY, fail_over, held


def transactional(bootstrap: str, name: str) -> Producer:
    """Returns a producer that can begin a transaction."""
    client = producer(bootstrap, **{"transactional.id": name})
    client.init_transactions(WAIT_S)
    return client


def begin(client: Producer, topic: str, *batch: tuple[str, dict[str, str]]) -> list[int]:
    """Begins a transaction with these values and headers. Returns the offsets of their acks."""
    acked: list[int] = []
    client.begin_transaction()
    for value, headers in batch:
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


def test_an_open_transaction_delays_only_its_own_keys(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name)
    client = transactional(cluster.bootstrap, name)
    (named,) = offsets(cluster.bootstrap, name, ("named", {KEY: "k", AFTER: "1h"}))
    begin(client, name, ("replacing", {KEY: "k", AFTER: "1h"}))
    assert "an open transaction of producer" in cluster.nodes[0].ctl("schedule", "fire", "-t", name, str(named)).stderr
    later = producer(cluster.bootstrap)
    later.produce(name, "", headers={KEY: "k", CANCEL: "key"})
    offsets(cluster.bootstrap, name, ("other", {KEY: "other", AFTER: "300ms"}))
    # This consumer has `read_committed`.
    (delivered,) = wait_until("a record is delivered", lambda: records(cluster, name), WAIT_S)
    assert delivered.value() == b"other" and later.flush(0) == 1
    client.commit_transaction(WAIT_S)
    assert not later.flush(WAIT_S)
    assert not held(cluster, name) and len(records(cluster, name)) == 1


@pytest.mark.cluster(["cluster.session.timeout.ms=20000"])
def test_a_command_that_waits_for_a_transaction_doubles_no_record_of_another_partition(cluster: Cluster, name: str) -> None:
    first, second, frozen = cluster.nodes
    client = transactional(cluster.bootstrap, name)
    cluster.admin.create_topics([NewTopic(name, 2, replica_assignment=[[first.number, frozen.number], [second.number, frozen.number]], config=ANY_PARTITIONER)])[name].result(WAIT_S)
    later = producer(cluster.bootstrap, **{"request.timeout.ms": 200, "socket.timeout.ms": 1000, "batch.num.messages": 1})
    for partition in range(2):
        later.produce(name, "known", partition=partition)
    assert not later.flush(WAIT_S)
    begin(client, name, ("held", {KEY: "k", AFTER: "1h"}))
    frozen.freeze()
    try:
        later.produce(name, "appended and not acked", partition=1)
        later.produce(name, "", partition=0, headers={KEY: "k", CANCEL: "key"})
        later.produce(name, "behind the cancel", partition=0)
        assert later.flush(2.5) == 3
    finally:
        frozen.thaw()
    client.commit_transaction(WAIT_S)
    assert not later.flush(WAIT_S)
    assert sorted(record.value() for record in records(cluster, name, 2)) == [b"appended and not acked", b"behind the cancel", b"known", b"known"]


def test_waiting_commands_keep_their_order_and_end_with_their_connection(cluster: Cluster, name: str) -> None:
    """The first producer has no sequences, and a short timeout. The second one gives up, and leaves."""
    create_topic(cluster.bootstrap, name)
    client = transactional(cluster.bootstrap, name)
    begin(client, name, ("of the transaction", {KEY: "k", AFTER: "1h"}))
    settings = {"enable.idempotence": False, "request.timeout.ms": 100, "batch.num.messages": 1}
    staying, leaving = producer(cluster.bootstrap, **settings), producer(cluster.bootstrap, **settings, **{"message.timeout.ms": 1000})
    staying.produce(name, "cancelled", headers={KEY: "k", AFTER: "1h"})
    staying.produce(name, "", headers={KEY: "k", CANCEL: "key"})
    staying.produce(name, "behind the cancel")
    for key in "k", "other":
        leaving.produce(name, "", headers={KEY: key, CANCEL: "key"})
    leaving.produce(name, "larger than the buffer of a socket" * 25_000)
    assert not leaving.flush(WAIT_S)
    del leaving
    wait_until("the node notices", lambda: "the client has left" in cluster.leader(name).log(), WAIT_S)
    offsets(cluster.bootstrap, name, ("newer", {KEY: "other", AFTER: "1h"}))
    assert len(staying) == 3 and not records(cluster, name)
    client.commit_transaction(WAIT_S)
    assert not staying.flush(WAIT_S)
    assert values(cluster, name) == ["newer"]


def test_an_operator_ends_a_transaction_and_its_record_is_delivered(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name)
    offsets(cluster.bootstrap, name, ("named", {KEY: "k", AFTER: "1h"}))
    client = transactional(cluster.bootstrap, name)
    begin(client, name, ("", {KEY: "k", CANCEL: "key"}))
    rows(cluster, "schedule", "fire", "-t", name, "-s", "k")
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


def test_the_fixture_keeps_settled_commands_and_drops_aborted_ones(scratch: Path) -> None:
    node = node_of_fixture("v0.4.0-commands", scratch, ["transaction.state.log.num.partitions=1"], write_fixture)
    # Only the log has the keys then.
    shutil.rmtree(node.data / "1/index/keys")
    with node:
        transactional(node.kafka, "writer")
        assert [row["value"] for key in "ab" for row in node.rows("schedule", "get", "-t", "t", "-s", key)] == ["committed", "kept"]
        offsets(node.kafka, "t", ("", {KEY: "a", CANCEL: "key"}))
        assert [row["value"] for row in node.rows("schedule", "list", "-t", "t")] == ["kept"]
