"""Fills the disk under load again and again, each time a few pages later, and checks that everything continues by itself.

The data lies on a small tmpfs. A round sets the size of this file system to what is in use and a few pages more, so that another write
of the node is the first that fails. Then the disk has room again. Nothing is restarted, and no client gives up.

groups        consumers of both protocols come, commit and leave: see harness/loads.py
transactions  producers commit and abort: see harness/loads.py
held          held records come due meanwhile: each is delivered once and never early; records with a message id that are sent twice are there once
topics        topics are created, changed and deleted: what was acked holds
cleaning      a compacted topic goes on being compacted, and a topic with a small retention goes on losing its old records
"""

import os
import random
import time
from collections import Counter
from pathlib import Path

import pytest
from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from harness.clients import admin, consumer, create_topic, header, producer, read_all
from harness.disks import ROOMY, SmallDisk
from harness.environment import SEED, setting
from harness.loads import TIMEOUT_S, Groups, Part, Transactions, halt_all, highest_versions, working
from harness.node import Node
from harness.waiting import now_ms

# `make soak` has 256.
ROUNDS = setting("CHRONOS_FULL_DISK_ROUNDS", 12)
# A round leaves less than this many pages.
PAGES = 64
# Small logs, and every task that writes by itself runs often.
SETTINGS = [
    "group.initial.rebalance.delay.ms=0",
    "log.segment.bytes=1048576",
    "flush.journal.bytes=8388608",
    "offsets.topic.num.partitions=4",
    "transaction.state.log.num.partitions=4",
    "log.cleaner.backoff.ms=200",
    "log.retention.check.interval.ms=500",
    "dedup.index.interval.ms=500",
]


class Held(Part):
    name = "held"
    TOPIC = "reminders"

    def start(self):
        create_topic(self.bootstrap, self.TOPIC)
        self.acked, self.refused = {}, Counter()
        self.go(self.hold)

    def hold(self):
        p, number = producer(self.bootstrap, **{"message.timeout.ms": 0}), 0
        while not self.stop.is_set():
            number += 1
            value, due = f"{number}", now_ms() + self.rng.choice([50, 300, 1500])

            def answered(error, _, value=value, due=due):
                if error:
                    self.refused[error.name()] += 1
                else:
                    self.acked[value] = due

            headers = [("chronos-deliver-at", str(due).encode())]
            if number % 3 == 0:
                headers = [("chronos-message-id", value.encode())]
            for _ in range(2 if number % 3 == 0 else 1):
                p.produce(self.TOPIC, value.encode(), headers=headers, on_delivery=answered)
            p.poll(0.01)
        if left := p.flush(TIMEOUT_S):
            self.wrong(f"{left} records are not answered")

    def halt(self):
        super().halt()
        if self.refused:
            self.wrong(f"refused for good: {dict(self.refused)}")
        found = {}

        def all_there():
            found.clear()
            found.update(read_all(self.bootstrap, self.TOPIC))
            return len(found) >= len(self.acked)

        self.expect(f"{len(self.acked)} records delivered", all_there)
        times = Counter(m.value().decode() for m in found.values())
        wrong = {v: times[v] for v in self.acked if times[v] != 1}
        if wrong:
            self.wrong(f"{len(wrong)} records are not there once: {dict(list(wrong.items())[:5])}")
        early = [m.value() for m in found.values() if (due := header(m, "chronos-due-at")) and m.timestamp()[1] < int(due)]
        if early:
            self.wrong(f"early: {early[:5]}")
        self.counts["records"] = len(self.acked)


class Topics(Part):
    name = "topics"

    def start(self):
        self.there = {}
        self.go(self.change)

    def until_done(self, what, ask, done_already):
        """Asks until the answer is success, or says that an earlier attempt had it."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                ask()
                return
            except KafkaException as error:
                name = error.args[0].name()
                self.counts[f"({name})"] += 1
                if name == done_already:
                    return
                if time.monotonic() > deadline:
                    raise TimeoutError(f"{what}: {error}") from error
                time.sleep(0.05)

    def change(self):
        a, number = admin(self.bootstrap), 0
        while not self.stop.is_set():
            number += 1
            name = f"made-{number}"
            new = NewTopic(name, 2, 1)
            self.until_done(f"create {name}", lambda new=new, name=name: a.create_topics([new], request_timeout=5)[name].result(8), "TOPIC_ALREADY_EXISTS")
            entry = ConfigEntry("retention.ms", str(number * 1000), incremental_operation=AlterConfigOpType.SET)
            resource = ConfigResource(ConfigResource.Type.TOPIC, name, incremental_configs=[entry])
            self.until_done(f"alter {name}", lambda r=resource: a.incremental_alter_configs([r], request_timeout=5)[r].result(8), None)
            self.there[name] = str(number * 1000)
            if number > 3:
                gone = f"made-{number - 3}"
                self.until_done(f"delete {gone}", lambda gone=gone: a.delete_topics([gone], request_timeout=5)[gone].result(8), "UNKNOWN_TOPIC_OR_PART")
                del self.there[gone]
            self.counts["changes"] += 1

    def halt(self):
        super().halt()
        a = admin(self.bootstrap)
        made = {t for t in a.list_topics(timeout=10).topics if t.startswith("made-")}
        if made != set(self.there):
            self.wrong(f"there are {sorted(made)}, acked were {sorted(self.there)}")
        for name in made & set(self.there):
            resource = ConfigResource(ConfigResource.Type.TOPIC, name)
            value = a.describe_configs([resource])[resource].result(10)["retention.ms"].value
            if value != self.there[name]:
                self.wrong(f"{name} has retention.ms={value}, acked was {self.there[name]}")


class Cleaning(Part):
    name = "cleaning"

    def start(self):
        compact = {"cleanup.policy": "compact", "segment.ms": "500", "min.cleanable.dirty.ratio": "0.01"}
        create_topic(self.bootstrap, "table", config=compact)
        create_topic(self.bootstrap, "short", config={"retention.bytes": "1000000"})
        self.last = {}
        self.go(self.write)

    def write(self):
        p, number = producer(self.bootstrap, **{"message.timeout.ms": 0}), 0
        while not self.stop.is_set():
            number += 1
            key = str(number % 7)

            def answered(error, _, key=key, number=number):
                if error:
                    self.wrong(f"refused for good: {error}")
                else:
                    self.last[key] = number

            p.produce("table", str(number).encode(), key=key.encode(), partition=0, on_delivery=answered)
            p.produce("short", os.urandom(10_000), partition=0)
            p.poll(0.01)
        if left := p.flush(TIMEOUT_S):
            self.wrong(f"{left} records are not answered")
        self.counts["records"] = number

    def halt(self):
        super().halt()
        found = {}

        def compacted():
            # Only closed segments are compacted: one more record a look closes what is there.
            p = producer(self.bootstrap)
            p.produce("table", b"end", key=b"end", partition=0)
            p.flush(10)
            found.clear()
            found.update(read_all(self.bootstrap, "table"))
            return len(found) < 100

        self.expect("the table is compacted", compacted, pause=0.6)
        latest = {m.key().decode(): m.value().decode() for _, m in sorted(found.items())}
        latest.pop("end", None)
        if latest != {k: str(v) for k, v in self.last.items()}:
            self.wrong(f"the table has {latest}, acked was {self.last}")

        def shortened():
            c = consumer(self.bootstrap)
            try:
                low, high = c.get_watermark_offsets(TopicPartition("short", 0), timeout=5)
            finally:
                c.close()
            return high - low < 400

        self.expect("old records are gone", shortened)


@pytest.mark.slow
def test_the_node_recovers_from_any_write_that_fails_on_a_full_disk(small_disk: SmallDisk, scratch: Path) -> None:
    rng, started = random.Random(SEED), time.monotonic()
    with Node(small_disk.path / "data", scratch / "node.log", SETTINGS) as node:
        parts = [Groups(node.kafka, rng, highest_versions(node.kafka)), *(part(node.kafka, rng) for part in (Transactions, Held, Topics, Cleaning))]
        with working(parts):
            # All topics and groups are there before the first round.
            time.sleep(2)
            for number in range(ROUNDS):
                if number % PAGES == 0:
                    order = rng.sample(range(PAGES), PAGES)
                small_disk.leave(order[number % PAGES])
                time.sleep(rng.uniform(0.2, 1.2))
                small_disk.resize(ROOMY)
                time.sleep(rng.uniform(0.1, 0.6))
                assert node.running(), "the node has ended by itself"
            anomalies = halt_all(parts)
    print(f"rounds {ROUNDS} seed {SEED}, {time.monotonic() - started:.0f} s\nanomalies = {len(anomalies)}")
    assert not anomalies
