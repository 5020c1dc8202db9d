"""Kafka Streams under exactly_once_v2 against `kill -9` of itself and of the broker.

Streams has the settings of docs/frameworks/streams.md. Lines are written all the while, each with a message id that Streams copies to its words.
In each round, once new totals are seen, Streams and the broker are killed, in random order and with
random pauses, and started again. In a cluster, each round kills another node.

Promises: the input has what was sent, once; a read_committed consumer sees of every word the totals 1, 2, 3 ... up to the number of its
occurrences, each once and in order; no transaction stays open.
"""

import random
import threading
import time
import uuid
from collections import Counter, defaultdict
from pathlib import Path

from confluent_kafka import TopicPartition

from ecosystem.guide import ADDRESS, Guide
from harness.clients import answers, consumer, create_topic, drain, producer
from harness.environment import INSTALLED, SEED
from harness.node import Node
from harness.processes import Process
from harness.waiting import wait_until

INPUT, OUTPUT, PARTITIONS = "lines", "totals", 4
CACHE = INSTALLED / "streams"
# The lines of each round.
LINES = 1500
WORDS = [a + b for a in ("al", "be", "ga", "de", "ep") for b in ("pha", "ta", "mma", "lta", "silon", "mega")]
# What a slow machine may take for anything that must happen.
TIMEOUT_S = 90
# And for totals to go on: Streams asks a minute for a committed offset, then again.
STANDSTILL_S = 200


class Lines(threading.Thread):
    """Writes lines at an even pace, through every restart of the broker; `sent` are the words of those that are acknowledged."""

    def __init__(self, bootstrap, rng):
        super().__init__(daemon=True)
        self.rng, self.left, self.per_second = rng, 0, 1
        self.sent, self.refused, self.lines = Counter(), [], 0
        self.producer = producer(bootstrap, **{"message.timeout.ms": 0, "linger.ms": 5})
        self.over = threading.Event()

    def more(self, lines, seconds):
        self.per_second = lines / seconds
        self.left += lines

    def answered(self, words):
        def callback(error, _):
            if error is not None:
                self.refused.append(error)
            else:
                self.lines += 1
                self.sent.update(words)

        return callback

    def run(self):
        while not self.over.is_set():
            if self.left > 0:
                self.left -= 1
                words = self.rng.choices(WORDS, k=self.rng.randint(1, 6))
                headers = {"chronos-message-id": uuid.uuid4().hex}
                self.producer.produce(INPUT, " ".join(words), key=headers["chronos-message-id"], headers=headers, on_delivery=self.answered(words))
            self.producer.poll(1 / self.per_second)

    def finish(self):
        wait_until("every line is sent", lambda: self.left <= 0, TIMEOUT_S)
        self.over.set()
        self.join()
        left = self.producer.flush(TIMEOUT_S)
        assert left == 0 and not self.refused, (left, self.refused[:3])


class Totals(threading.Thread):
    """Follows the committed totals, all in one consumer through every restart."""

    def __init__(self, bootstrap):
        super().__init__(daemon=True)
        self.consumer = consumer(bootstrap, **{"isolation.level": "read_committed", "enable.partition.eof": False})
        self.consumer.assign([TopicPartition(OUTPUT, p, 0) for p in range(PARTITIONS)])
        self.seen = defaultdict(list)
        self.count = 0
        self.over = threading.Event()

    def run(self):
        while not self.over.is_set():
            for message in self.consumer.consume(1000, 0.1):
                if message.error() is None:
                    self.seen[message.key().decode()].append(int(message.value()))
                    self.count += 1
        self.consumer.close()


def read_again(bootstrap, topic, isolation="read_committed"):
    """All of a topic, from a consumer that saw nothing before, in order per partition."""
    c = consumer(bootstrap, **{"isolation.level": isolation})
    try:
        found = drain(c, [(topic, p, 0) for p in range(PARTITIONS)], TIMEOUT_S)
    finally:
        c.close()
    return [found[at] for at in sorted(found)]


def stable(bootstrap, topic):
    """Whether no transaction is open in a topic: its last stable offsets are its ends."""
    ends = []
    for isolation in ("read_committed", "read_uncommitted"):
        c = consumer(bootstrap, **{"isolation.level": isolation})
        ends.append([c.get_watermark_offsets(TopicPartition(topic, p), timeout=10)[1] for p in range(PARTITIONS)])
        c.close()
    return ends[0] == ends[1]


def differences(seen, expected):
    """Words whose totals are not 1, 2, 3 ... n."""
    found = []
    for word in sorted(set(seen) | set(expected)):
        counts, n = seen.get(word, []), expected.get(word, 0)
        if counts != list(range(1, n + 1)):
            at = next((i for i, c in enumerate(counts) if c != i + 1), len(counts))
            found.append(f"{word}: {n} occurrences, {len(counts)} totals, the last {counts[-1:]}, around the first difference {counts[max(0, at - 2):at + 3]}")
    return found


def streams_command(bootstrap: str, scratch: Path, store: str) -> list[str]:
    """Returns the command that runs the word count, with its files in `scratch`."""
    settings = scratch / "word-count.properties"
    settings.write_text(Guide("frameworks/streams.md", {ADDRESS: bootstrap}).block("properties"))
    java = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
    java += ["-Dorg.slf4j.simpleLogger.showDateTime=true", "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS"]
    return [*java, "-cp", f"{CACHE}/classes:{CACHE}/deps/*", "WordCount", str(settings), str(scratch / "state"), store, INPUT, OUTPUT]


def count_words(brokers: list[Node], scratch: Path, store: str, count: int) -> None:
    """Runs `count` rounds against running nodes, and checks the promises."""
    bootstrap = ",".join(broker.kafka for broker in brokers)
    streams = Process("streams", streams_command(bootstrap, scratch, store), scratch / "streams.log")
    print(f"seed {SEED} rounds {count} lines {LINES} a round, store {store}", flush=True)
    try:
        run(count, bootstrap, brokers, streams)
    except Exception:
        if streams.log.exists():
            print(f"streams:\n{streams.tail(40)}")
        raise
    finally:
        streams.kill()


def run(count, bootstrap, brokers, streams):
    rng, started = random.Random(SEED), time.monotonic()
    for topic in (INPUT, OUTPUT):
        create_topic(bootstrap, topic, PARTITIONS)
    streams.start()
    lines, totals = Lines(bootstrap, random.Random(rng.random())), Totals(bootstrap)
    lines.start()
    totals.start()
    kills, by_themselves, rounds = Counter(), Counter(), []
    for number in range(1, count + 1):
        began, before = time.monotonic(), totals.count
        lines.more(LINES, 8)
        wait_until("new totals", lambda: totals.count > before, TIMEOUT_S)
        time.sleep(rng.uniform(0, 2))
        broker = brokers[number % len(brokers)]
        victims = rng.sample([("broker", broker, broker.launch), ("streams", streams, streams.start)], 2)
        for name, victim, start in victims:
            (kills if victim.kill() else by_themselves)[name] += 1
            time.sleep(rng.choice([0, rng.uniform(0, 0.3), rng.uniform(0, 2)]))
            if rng.random() < 0.5:
                start()
        for _, victim, start in victims:
            if not victim.running():
                start()
        rounds.append(time.monotonic() - began)

    answers(bootstrap, TIMEOUT_S)
    lines.finish()
    expected = sum(lines.sent.values())
    try:
        while (before := totals.count) < expected:
            wait_until("more totals", lambda b=before: totals.count > b, STANDSTILL_S)
    except TimeoutError as error:
        print(f"{error}: {totals.count} of {expected}\n{streams.tail(40)}")
    time.sleep(1)  # For what would be too much.
    by_themselves["streams"] += not streams.kill()
    totals.over.set()
    totals.join()

    # Its open transactions end by their timeout.
    opened = []
    internal = [f"word-count-{topic}" for topic in ("words-repartition", "counts-changelog")]
    for topic in [OUTPUT, *internal]:
        try:
            wait_until("stable", lambda t=topic: stable(bootstrap, t), TIMEOUT_S, 0.5)
        except TimeoutError:
            opened.append(topic)
    written = Counter(word for m in read_again(bootstrap, INPUT) for word in m.value().decode().split())
    again = defaultdict(list)
    for message in read_again(bootstrap, OUTPUT):
        again[message.key().decode()].append(int(message.value()))
    wrong = {"input": [] if written == lines.sent else [f"sent {lines.sent - written} more, {written - lines.sent} less than written"]}
    wrong |= {"followed": differences(totals.seen, lines.sent), "read again": differences(again, lines.sent)}
    wrong |= {"transaction open": opened}
    for what, found in wrong.items():
        for line in found[:5]:
            print(f"{what}: {line}")
    # Streams deletes what it has taken from its repartition topic.
    c = consumer(bootstrap)
    purged = sum(c.get_watermark_offsets(TopicPartition(internal[0], p), timeout=10)[0] for p in range(PARTITIONS))
    c.close()
    replaced = streams.log.read_text(errors="replace").count("replaced: ")
    print(
        f"rounds {count} kills: streams {kills['streams']} broker {kills['broker']}, ended by itself: streams {by_themselves['streams']} "
        f"broker {by_themselves['broker']}, threads replaced {replaced}, slowest round {max(rounds, default=0):.0f} s"
    )
    print(
        f"lines {lines.lines} words {expected} totals {sum(map(len, again.values()))} words that differ {len(wrong['read again'])} "
        f"open {len(opened)} purged {purged}, {time.monotonic() - started:.0f} s"
    )
    assert not any(wrong.values()) and not by_themselves["broker"]
