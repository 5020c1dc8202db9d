"""Producers, consumers and admin clients of librdkafka, with settings for tests."""

import time
import zlib

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from harness.node import READY_S
from harness.waiting import wait_until

# Without this setting, a new producer often waits a second for its id.
CONNECT_AT_ONCE = {"enable.sparse.connections": False}
# The setting of a topic for a test that chooses the partitions of schedule keys or message ids itself.
ANY_PARTITIONER = {"chronos.schedule.partitioner": "any"}


def crc(value):
    return zlib.crc32(value or b"")


QUIET = {"log_level": 0, "error_cb": lambda _: None}
QUICK = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 100, "topic.metadata.refresh.fast.interval.ms": 20}


def producer(kafka, **settings):
    base = {"bootstrap.servers": kafka, "enable.idempotence": True, "linger.ms": 2, "retry.backoff.ms": 20, "retry.backoff.max.ms": 100}
    return Producer({**base, "topic.metadata.refresh.interval.ms": 1000, **QUICK, **QUIET, **settings})


def consumer(kafka, **settings):
    base = {"bootstrap.servers": kafka, "group.id": "unused", "enable.auto.commit": False, "check.crcs": True}
    base |= {"enable.partition.eof": True, "auto.offset.reset": "error", "fetch.wait.max.ms": 20}
    return Consumer({**base, "fetch.error.backoff.ms": 20, **QUICK, **QUIET, **settings})


def admin(kafka):
    return AdminClient({"bootstrap.servers": kafka, **QUICK, **QUIET})


def answers(bootstrap, seconds=READY_S):
    """Waits until a broker answers."""

    def asked():
        try:
            return admin(bootstrap).list_topics(timeout=2)
        except Exception:
            return None

    wait_until("the broker answers", asked, seconds, 0.1)


def create_topic(kafka, topic, partitions=1, config=None):
    a = admin(kafka)
    a.create_topics([NewTopic(topic, partitions, -1, config=config or {})])[topic].result(10)


def send_all(kafka, topic, values, partition=0, timeout_s=10, headers=None, **settings):
    """Produces; per value the offset, or the error's name."""
    p = producer(kafka, **{"message.timeout.ms": int(timeout_s * 1000), **settings})
    answers = [None] * len(values)

    def answered(index):
        def callback(error, message):
            answers[index] = message.offset() if error is None else error.name()

        return callback

    for index, value in enumerate(values):
        p.produce(topic, value, partition=partition, headers=headers, on_delivery=answered(index))
        p.poll(0)
    p.flush(timeout_s + 5)
    return answers


def read_from(kafka, starts, seconds=10, **settings):
    """Reads [(topic, partition, offset)] to the end: {(partition, offset): message}; errors other than the end are raised."""
    c = consumer(kafka, **settings)
    try:
        return drain(c, starts, seconds)
    finally:
        c.close()


class ReadFailed(Exception):
    def __init__(self, error, found):
        super().__init__(str(error))
        self.error, self.found = error, found


RETRIED = {KafkaError._TRANSPORT, KafkaError._ALL_BROKERS_DOWN, KafkaError._TIMED_OUT, KafkaError._RESOLVE}


def drain(c, starts, seconds=10):
    """As `read_from`, with a consumer that is there."""
    c.assign([TopicPartition(t, p, o) for t, p, o in starts])
    found, open_ends = {}, {p for _, p, _ in starts}
    deadline = time.monotonic() + seconds
    while open_ends:
        if time.monotonic() > deadline:
            raise ReadFailed(f"no end within {seconds} s of partitions {sorted(open_ends)}", found)
        for message in c.consume(5_000, 0.05):
            error = message.error()
            if error is None:
                found[message.partition(), message.offset()] = message
            elif error.code() == KafkaError._PARTITION_EOF:
                open_ends.discard(message.partition())
            elif error.code() not in RETRIED:
                raise ReadFailed(error, found)
    return found


def read_all(kafka, topic, partitions=(0,), seconds=10, **settings):
    # Looking the beginning up costs librdkafka half a second; no topic here begins elsewhere.
    return read_from(kafka, [(topic, p, 0) for p in partitions], seconds, **settings)


def header(message, name):
    values = [v for k, v in message.headers() or [] if k == name]
    return values[-1].decode() if values else None
