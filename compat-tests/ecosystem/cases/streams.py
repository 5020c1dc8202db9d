"""Runs docs/frameworks/streams.md: its settings with the word count, and then its program."""

from __future__ import annotations

from collections import defaultdict

from ecosystem import records
from ecosystem.guide import ADDRESS, Guide
from ecosystem.trial import Trial, expect, installed, jar_version, java
from streams import word_count

LINES = 8
SHOWS = f'{LINES} times "to be or not to be" with message ids: to={2 * LINES} be={2 * LINES} or={LINES} not={LINES}; each held output once'


def version() -> str:
    """Returns the version of Kafka Streams."""
    return jar_version(installed("streams/deps"), "kafka-streams")


def count_words(trial: Trial) -> dict[str, list[int]]:
    """Returns the totals of each word. All words of a line reach the repartition topic with the line's headers."""
    brokers = trial.brokers

    def totals() -> dict[str, list[int]]:
        found = defaultdict(list)
        for record in records.read(brokers, word_count.OUTPUT):
            found[record.key().decode()].append(int(record.value()))
        return dict(found)

    for topic in (word_count.INPUT, word_count.OUTPUT):
        records.create(brokers, topic, 2)
    records.send_input(brokers, word_count.INPUT, ["to be or not to be"] * LINES)
    program = trial.start("word-count", word_count.streams_command(brokers.bootstrap, trial.scratch, "rocksdb"))
    expected = {word: list(range(1, count * LINES + 1)) for word, count in {"to": 2, "be": 2, "or": 1, "not": 1}.items()}
    trial.wait_for("the totals", totals, expected)
    trial.wait_for("lines that are not counted", lambda: records.unread(brokers, "word-count", word_count.INPUT), [])
    trial.kill(program)
    return expect("the totals at the end", totals(), expected)


def hold_reminders(trial: Trial) -> list[str]:
    """Runs the program of the guide, which makes two held records of each order."""
    brokers, libraries, orders = trial.brokers, installed("streams/deps"), [f"order-{number}" for number in range(8)]
    guide = Guide("frameworks/streams.md", {ADDRESS: brokers.bootstrap})
    for topic in ("orders", "reminders"):
        records.create(brokers, topic, 2)
    records.send_input(brokers, "orders", orders)
    settings = trial.write("streams.properties", guide.block("properties"), f"state.dir={trial.scratch}/state")
    trial.start("reminders", java(libraries, "Reminders", settings, jar=trial.compile(guide.block("java"), libraries)))
    return records.wait_for_reminders(trial, (f"{verb} {order}" for order in orders for verb in ("rate", "review")))


def run(trial: Trial) -> object:
    """Runs both programs."""
    return count_words(trial), hold_reminders(trial)
