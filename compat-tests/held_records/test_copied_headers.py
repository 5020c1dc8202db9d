"""Copied headers, message ids of cancels and invalid headers on three nodes."""

from __future__ import annotations

from typing import Any

import pytest
from confluent_kafka import KafkaError
from confluent_kafka.admin import NewTopic

from harness.clients import ANY_PARTITIONER, CONNECT_AT_ONCE, create_topic, header, producer
from harness.cluster import Cluster
from harness.commands import records, refusal, rows
from harness.waiting import WAIT_S, now_ms, wait_until

ID, KEY, AFTER = "chronos-message-id", "chronos-schedule-key", "chronos-deliver-after"

pytestmark = pytest.mark.cluster(["log.retention.check.interval.ms=500"])


def send(cluster: Cluster, topic: str, *batch: tuple[str, Any], partition: int = 0, key: str | None = None, **settings: Any) -> list[KafkaError | None]:
    """Sends values with headers as one batch of a new producer. Returns the error of each."""
    client, errors = producer(cluster.bootstrap, **CONNECT_AT_ONCE, **{"linger.ms": 200, "acks": "all"}, **settings), []
    client.list_topics(topic, WAIT_S)
    if "transactional.id" in settings:
        client.init_transactions(WAIT_S)
        client.begin_transaction()
    for value, headers in batch:
        client.produce(topic, value, key, partition=partition, headers=headers, on_delivery=lambda error, _: errors.append(error))
    assert not client.flush(WAIT_S)
    if "transactional.id" in settings:
        client.commit_transaction(WAIT_S)
    return errors


def values(cluster: Cluster, topic: str) -> list[str]:
    return [message.value().decode() for message in records(cluster, topic)]


def held(cluster: Cluster, topic: str, *options: str) -> list[dict[str, Any]]:
    return rows(cluster, "schedule", "list", "-t", topic, *options)


def fail_over(cluster: Cluster, topic: str) -> None:
    """Lets a follower lead, which knows only what the log has."""
    leader = cluster.leader(topic)
    leader.kill()
    cluster.new_leader(topic, 0, leader)
    cluster.start_all()
    cluster.in_sync()


def test_no_copy_is_dropped_and_a_resend_is(cluster: Cluster, name: str) -> None:
    """The sources are a record that was stored at once, and one that was delivered."""
    source, obeying = f"{name}-source", f"{name}-obeying"
    create_topic(cluster.bootstrap, source)
    create_topic(cluster.bootstrap, name)
    create_topic(cluster.bootstrap, obeying, config={"chronos.copied.headers": "obey"})
    deadline = now_ms() + 5000
    originals = ("now", {ID: "1", KEY: "k", "chronos-deliver-by": str(deadline)}), ("later", {ID: "2", AFTER: "1"})
    assert not any(send(cluster, source, *originals, **{"compression.type": "zstd"}))
    wait_until("both records", lambda: values(cluster, source) == ["now", "later"] and now_ms() > deadline, WAIT_S)
    assert [header(message, ID) for message in records(cluster, source)] == ["1", "2"]
    copies = [(message.value().decode(), message.headers()) for message in records(cluster, source)]
    assert not any(send(cluster, name, ("reminder", {KEY: "k", AFTER: "1h"}), *copies, *copies))
    fail_over(cluster, name)
    assert not any(send(cluster, name, *copies, ("resent", {ID: "1", "trace": "other"}), ("resent", {ID: "2"})))
    assert values(cluster, name) == ["now", "later"] * 3
    assert [row["value"] for row in held(cluster, name)] == ["reminder"]
    assert not any(send(cluster, obeying, copies[1], copies[1]))
    assert values(cluster, obeying) == ["later"]
    assert "COPIES_DROPPED" not in cluster.nodes[0].ctl("cluster", "health").stdout


def test_a_resent_cancel_leaves_the_new_record(cluster: Cluster, name: str) -> None:
    """The cancel has the id of the record that it cancels."""
    create_topic(cluster.bootstrap, name)
    cancel, new = ("", {ID: "old", KEY: "k", "chronos-cancel": "key"}), ("new", {ID: "new", KEY: "k", AFTER: "1h"})
    for record in (("old", {ID: "old", KEY: "k", AFTER: "1h"}), cancel):
        assert not any(send(cluster, name, record))
    assert not held(cluster, name)
    assert not any(send(cluster, name, new) + send(cluster, name, cancel, new))
    fail_over(cluster, name)
    assert not any(send(cluster, name, cancel) + send(cluster, name, new))
    assert [row["value"] for row in held(cluster, name)] == ["new"]
    # The same id may cancel another key.
    assert not any(send(cluster, name, ("other", {KEY: "l", AFTER: "1h"})) + send(cluster, name, ("", cancel[1] | {KEY: "l"})))
    assert [row["value"] for row in held(cluster, name)] == ["new"]
    rows(cluster, "dedup", "forget", name, "old")
    assert not any(send(cluster, name, cancel))
    assert not held(cluster, name)


def test_a_resent_cancel_leaves_the_new_record_on_a_replica_that_began_empty(cluster: Cluster, name: str) -> None:
    """Retention has removed the cancel, and copied the record forward."""
    topic = NewTopic(name, 1, replica_assignment=[[1]], config={"retention.ms": "500", "segment.ms": "500"})
    cluster.admin.create_topics([topic])[name].result(WAIT_S)
    pair = ("", {ID: "cancel", KEY: "k", "chronos-cancel": "key"}), ("new", {ID: "new", KEY: "k", AFTER: "1h"})
    assert not any(send(cluster, name, *pair))
    first = next(cluster.node(1).data.glob(f"*/partitions/{name}-0/segments/*.log"))
    wait_until("the first segment is removed", lambda: not any(send(cluster, name, ("x" * 100_000, {}))) and not first.exists(), WAIT_S)
    rows(cluster, "cluster", "move", f"{name}-0", "--to", "2")
    assert not any(send(cluster, name, *pair))
    assert [row["value"] for row in held(cluster, name)] == ["new"]


def test_a_bad_record_is_set_aside_and_its_neighbors_are_stored(cluster: Cluster, name: str) -> None:
    """The operator delivers one such record, and cancels the others."""
    create_topic(cluster.bootstrap, name, config={"chronos.invalid.headers": "set-aside"})
    batch = ("before", {ID: "1"}), ("bad", {ID: "2", "chronos-deliver-at": "tomorrow"}), ("after", {ID: "3"})
    assert not any(send(cluster, name, *batch, ("held", {AFTER: "3650d"})))
    assert not any(send(cluster, name, ("keyed", {KEY: "k", AFTER: "soon"}), **{"transactional.id": name}))
    wait_until("the marker", lambda: len(held(cluster, name)) == 3, WAIT_S)
    fail_over(cluster, name)
    assert not any(send(cluster, name, *batch))
    assert values(cluster, name) == ["before", "after"]
    assert "61 * * * *" in refusal(cluster, "schedule", "upsert", "-t", name, "-s", "s", "--repeat", "61 * * * *", "-v", "v")
    bad, keyed = held(cluster, name, "--set-aside")
    assert "'tomorrow' is neither" in bad["set_aside"] and "'soon'" in keyed["set_aside"]
    assert "'tomorrow' is neither" in cluster.nodes[0].ctl("schedule", "list", "-t", name).stdout
    assert cluster.leader(name).metric(f'chronos_schedule_set_aside_messages{{topic="{name}"}}') == 2
    for node in cluster.nodes:
        assert f"set aside: 2; see chronosctl schedule list -t {name}" in node.ctl("cluster", "health").stdout
    rows(cluster, "schedule", "reschedule", "-t", name, bad["schedule_id"], "+1s")
    wait_until("the corrected record", lambda: values(cluster, name) == ["before", "after", "bad"], WAIT_S)
    assert header(records(cluster, name)[-1], "set-aside.chronos-deliver-at") == "tomorrow"
    assert not any(send(cluster, name, ("still bad", {ID: "2", "chronos-deliver-at": "1830000000"})))
    assert [row["value"] for row in held(cluster, name, "--set-aside")] == ["keyed", "still bad"]
    assert [row["matched"] for row in rows(cluster, "schedule", "cancel", "-t", name, "--all", "--dry-run")] == [1]
    for _ in range(2):
        assert not any(send(cluster, name, ("bad cancel", {ID: "3", "chronos-cancel": "all"})))
    assert [row["value"] for row in held(cluster, name, "--set-aside")] == ["keyed", "still bad", "bad cancel"]
    rows(cluster, "schedule", "cancel", "-t", name, "--set-aside")
    assert [row["value"] for row in held(cluster, name)] == ["held"]
    assert "SET_ASIDE" not in cluster.nodes[0].ctl("cluster", "health").stdout


def test_a_cancel_in_another_partition_than_its_schedule_changes_nothing(cluster: Cluster, name: str) -> None:
    """With any partitioner, a program may send a cancel to each partition, and a one-time record may be in any partition."""
    create_topic(cluster.bootstrap, name, 3, ANY_PARTITIONER)
    [schedule] = rows(cluster, "schedule", "upsert", "-t", name, "-s", "daily", "--repeat", "0 9 1 1 *", "--key", "ann", "--value", "v")
    cancel = {"chronos-cancel": "key"}
    for partition in {0, 1, 2} - {schedule["partition"]}:
        for key in ("ann", "daily", None):
            assert not any(send(cluster, name, ("", cancel | {KEY: "daily"}), partition=partition, key=key))
        for headers in ({AFTER: "1h"}, cancel, cancel):
            assert not any(send(cluster, name, ("once", headers | {KEY: "once"}), partition=partition, key="ann"))
        for headers in ({AFTER: "1h"}, cancel):
            assert not any(send(cluster, name, ("once", headers | {KEY: "daily"}), partition=partition, key="ann"))
    assert len(held(cluster, name)) == 1
    assert not any(send(cluster, name, ("", cancel | {KEY: '"daily"'}), partition=schedule["partition"]))
    assert not held(cluster, name)
    # A resent cancel is a duplicate, also if its key has moved to another partition since.
    [moved] = rows(cluster, "schedule", "upsert", "-t", name, "-s", "moved", "--repeat", "0 9 1 1 *", "--key", "ann", "--value", "v")
    resent = ("", cancel | {KEY: "moved", ID: "1"})
    assert not any(send(cluster, name, resent, partition=moved["partition"], key="ann"))
    [new] = rows(cluster, "schedule", "upsert", "-t", name, "-s", "moved", "--repeat", "0 9 1 1 *", "--key", "bob", "--value", "v")
    assert new["partition"] != moved["partition"]
    assert not any(send(cluster, name, resent, partition=moved["partition"], key="ann"))
    assert len(held(cluster, name)) == 1
    # The key of a schedule that has ended.
    [ended] = rows(cluster, "schedule", "upsert", "-t", name, "-s", "ended", "--repeat", "@every 1s", "--count", "1", "--key", "ann", "--value", "v")
    wait_until("the schedule has ended", lambda: len(held(cluster, name)) == 1, WAIT_S)
    assert not any(send(cluster, name, ("", cancel | {KEY: "ended"}), partition=(ended["partition"] + 1) % 3, key="bob"))
