"""The topic settings that delay records without headers, and take record keys as schedule keys, on three nodes."""

from __future__ import annotations

import hashlib

from harness.clients import CONNECT_AT_ONCE, create_topic, producer
from harness.cluster import Cluster
from harness.commands import records, refusal, rows
from harness.probes import CHANGE_S, ask
from harness.waiting import WAIT_S, now_ms, wait_until
from harness.wire.batch import Record, batch

from .test_copied_headers import AFTER, fail_over, held

DELAY, KEY = "chronos.deliver.after.ms", "chronos.key.is.schedule.key"
DEBOUNCING = {DELAY: "3600000", KEY: "true"}
LONG = "x" * 1000


def held_values(cluster: Cluster, topic: str) -> list[str]:
    return sorted(row["value"] for row in held(cluster, topic))


def stored(cluster: Cluster, topic: str) -> list[tuple[bytes, bytes | None]]:
    return [(message.key(), message.value()) for message in records(cluster, topic)]


def test_a_topic_debounces_the_records_of_producers_only(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name, config=DEBOUNCING)
    client = producer(cluster.bootstrap, **CONNECT_AT_ONCE, **{"compression.type": "zstd"})
    for key, value in ("a", "a1"), ("b", "b1"), ("c", "c1"), (LONG, "long1"), (None, "no key"), (None, "no key"):
        client.produce(name, value, key)
    client.produce(name, "at once", "d", headers={AFTER: "0"})
    assert not client.flush(WAIT_S)
    fail_over(cluster, name)

    client = producer(cluster.bootstrap, **CONNECT_AT_ONCE, **{"transactional.id": name})
    client.init_transactions(WAIT_S)
    for changes, end in ({"a": "a2", "b": None, LONG: "long2"}, client.commit_transaction), ({"a": "aborted", "c": None}, client.abort_transaction):
        client.begin_transaction()
        for key, value in changes.items():
            client.produce(name, value, key)
        assert not client.flush(WAIT_S)
        end(WAIT_S)
    expected = ["a2", "c1", "long2", "no key", "no key"]
    wait_until("only the committed changes have acted", lambda: held_values(cluster, name) == expected, WAIT_S, 0.1)
    rows(cluster, "schedule", "fire", "-t", name, "-s", f"sha256:{hashlib.sha256(LONG.encode()).hexdigest()}")
    delivered = [(b"d", b"at once"), (b"b", None), (LONG.encode(), b"long2")]
    wait_until("the record is delivered", lambda: stored(cluster, name) == delivered, WAIT_S, 0.1)

    create_topic(cluster.bootstrap, target := f"{name}-target", config=DEBOUNCING)
    assert rows(cluster, "produce", target, "-k", "d", "-v", "newer")[0]["effect"] == "held"
    rows(cluster, "replay", "start", name, "--into", target, "--job", name)
    wait_until("the replay job is not delayed", lambda: stored(cluster, target) == delivered, WAIT_S, 0.1)
    assert held_values(cluster, target) == ["newer"]
    assert "schedule.max.delay.ms" in refusal(cluster, "topic", "alter", name, "-c", f"{DELAY}={10**15}")


def test_a_retry_acts_once_although_the_settings_have_changed(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name)
    leader = cluster.leader(name)
    identity = ask(leader, "InitProducerId", 1, {"TransactionalId": None, "TransactionTimeoutMs": -1}, CHANGE_S)
    assert identity and not identity["ErrorCode"], identity
    sent_ms = now_ms()

    def send(sequence: int) -> int:
        data = batch([Record(b"k", str(sequence).encode())], timestamp=sent_ms, producer_id=identity["ProducerId"], producer_epoch=identity["ProducerEpoch"], sequence=sequence)
        response = ask(leader, "Produce", 7, {"TransactionalId": None, "Acks": -1, "TimeoutMs": 5000, "TopicData": [{"Name": name, "PartitionData": [{"Index": 0, "Records": data}]}]})
        assert response and not (ack := response["Responses"][0]["PartitionResponses"][0])["ErrorCode"], response
        return ack["BaseOffset"]

    def set_delay(ms: int) -> None:
        rows(cluster, "topic", "alter", name, "-c", f"{DELAY}={ms}", "-c", f"{KEY}={bool(ms)}")
        wait_until("the leader has the setting", lambda: rows(cluster, "produce", name, "-k", "probe", "-v", "probe")[0]["held"] == bool(ms), WAIT_S)

    offsets = [send(0)]
    set_delay(3_600_000)
    offsets += send(1), send(2)
    assert [send(0), send(1)] == offsets[:2]
    set_delay(0)
    assert [send(sequence) for sequence in range(3)] == offsets
    assert [value for key, value in stored(cluster, name) if key == b"k"] == [b"0"]
    assert held_values(cluster, name) == ["2", "probe"]
