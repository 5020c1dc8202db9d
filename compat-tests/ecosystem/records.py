"""Writes the input of the programs, and reads their output."""

from __future__ import annotations

import re
import urllib.request
from collections.abc import Iterable, Sequence

from confluent_kafka import OFFSET_BEGINNING, Consumer, Message, TopicPartition
from confluent_kafka.admin import NewTopic

from ecosystem.brokers import Brokers
from ecosystem.trial import TIMEOUT_S, Failed, Trial, expect
from harness.clients import admin, consumer, drain, header, producer
from harness.waiting import now_ms

DAY_MS = 86_400_000
Record = tuple[str, str, dict[str, str]]


def create(brokers: Brokers, topic: str, partitions: int = 1, settings: dict[str, str] | None = None) -> None:
    """Creates a topic."""
    client = admin(brokers.bootstrap)
    client.create_topics([NewTopic(topic, partitions, -1, config=settings or {})])[topic].result(TIMEOUT_S)


def send(brokers: Brokers, topic: str, records: Iterable[Record], transaction: str | None = None) -> None:
    """Sends records with a key, a value and headers. `transaction` is "commit" or "abort"."""
    client, errors = producer(brokers.bootstrap, **({"transactional.id": f"input-{topic}"} if transaction else {})), []
    if transaction:
        client.init_transactions(TIMEOUT_S)
        client.begin_transaction()
    for key, value, headers in records:
        client.produce(topic, value, key, headers=headers, on_delivery=lambda error, _: errors.append(error))
    expect(f"records for {topic} without a response", client.flush(TIMEOUT_S), 0)
    expect(f"errors of records for {topic}", set(errors) - {None}, set())
    if transaction:
        (client.commit_transaction if transaction == "commit" else client.abort_transaction)(TIMEOUT_S)


def send_input(brokers: Brokers, topic: str, values: Sequence[str]) -> None:
    """Sends each value with a message id, and with our other headers in turn. A read_committed consumer gets each value once.

    ChronosDB also gets records that no consumer may see, so its output must equal that of Kafka without them.
    """

    def record(number: int) -> Record:
        kinds: list[dict[str, str]] = [
            {},
            {"chronos-deliver-after": "1s"},
            {"chronos-schedule-key": f"schedule-{number}"},
            {"chronos-deliver-at": str(now_ms() - 1000), "chronos-deliver-by": str(now_ms() + DAY_MS)},
        ]
        return f"key-{number}", values[number], {"chronos-message-id": f"id-{number}", **kinds[number % len(kinds)]}

    records = [record(number) for number in range(len(values))]
    send(brokers, topic, records[:2], "commit")
    send(brokers, topic, [("key-0", "aborted", {}), ("key-1", "aborted", {"chronos-deliver-after": "1s"})], "abort")
    send(brokers, topic, records[2:])
    if not brokers.is_kafka:
        send(brokers, topic, records)
        cancelled = {"chronos-schedule-key": "cancelled"}
        send(brokers, topic, [("key-0", "cancelled", cancelled | {"chronos-deliver-after": "24h"}), ("key-0", "", cancelled | {"chronos-cancel": "key"})])
        send(brokers, topic, [(key, "tomorrow", {"chronos-deliver-after": "24h"}) for key, _, _ in records])


def partitions_of(client: Consumer, topic: str) -> list[int]:
    """Returns the partitions of a topic that must exist."""
    described = client.list_topics(timeout=10).topics
    if topic not in described or not described[topic].partitions:
        raise Failed(f"there is no topic {topic}")
    return list(described[topic].partitions)


def read(brokers: Brokers, topic: str) -> list[Message]:
    """Returns the committed records of a topic, partition by partition."""
    client = consumer(brokers.bootstrap, **{"isolation.level": "read_committed"})
    try:
        found = drain(client, [(topic, partition, OFFSET_BEGINNING) for partition in partitions_of(client, topic)], TIMEOUT_S)
    finally:
        client.close()
    return [found[position] for position in sorted(found)]


def values(brokers: Brokers, topic: str) -> list[str]:
    """Returns the values of a topic's committed records, sorted."""
    return sorted(record.value().decode() for record in read(brokers, topic))


def committed(brokers: Brokers, group: str, topic: str) -> dict[int, int]:
    """Returns the offsets that a group has committed, by partition."""
    client = consumer(brokers.bootstrap, **{"group.id": group})
    try:
        offsets = client.committed([TopicPartition(topic, partition) for partition in partitions_of(client, topic)], 30)
    finally:
        client.close()
    return {offset.partition: offset.offset for offset in offsets if offset.offset >= 0}


def unread(brokers: Brokers, group: str, topic: str) -> list[str]:
    """Returns the values behind the committed offsets of a group."""
    offsets = committed(brokers, group, topic)
    return [record.value().decode() for record in read(brokers, topic) if record.offset() >= offsets.get(record.partition(), 0)]


def commit(brokers: Brokers, group: str, last: Message) -> None:
    """Commits the offset behind a record, as a consumer does that has processed it."""
    client = consumer(brokers.bootstrap, **{"group.id": group})
    try:
        client.commit(message=last, asynchronous=False)
    finally:
        client.close()


def duplicates(brokers: Brokers, topic: str) -> int:
    """Returns how many duplicates the nodes have dropped in a topic."""
    metrics = "".join(urllib.request.urlopen(f"http://{node.http}/metrics", timeout=30).read().decode() for node in brokers.nodes)
    series = re.findall(r"^chronos_dedup_checks_total\{(.*)\} (\d+)", metrics, re.MULTILINE)
    return sum(int(count) for labels, count in series if set(labels.split(",")) == {f'topic="{topic}"', 'result="hit"'})


def wait_for_reminders(trial: Trial, expected: Iterable[str]) -> list[str]:
    """Waits until the topic `reminders` has exactly these values, and checks that ChronosDB has held each of them for 5 s."""
    found = trial.wait_for("the reminders", lambda: values(trial.brokers, "reminders"), sorted(expected))
    if not trial.brokers.is_kafka:
        delays = {int(header(record, "chronos-due-at") or 0) - int(header(record, "chronos-created-at") or 0) for record in read(trial.brokers, "reminders")}
        # A reminder can have the timestamp of its input, so its delay can seem longer.
        expect("delays below 5,000 ms", {delay for delay in delays if delay < 5000}, set())
        trial.wait_for("reminders that are still held", lambda: trial.rows("schedule list -t reminders"), [])
        expect("the reminders after the last delivery", values(trial.brokers, "reminders"), found)
    return found
