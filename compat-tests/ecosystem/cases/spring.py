"""Runs the program of docs/frameworks/spring.md."""

from __future__ import annotations

import re
from collections import Counter

from ecosystem import records
from ecosystem.guide import ADDRESS, Guide
from ecosystem.trial import Trial, expect, installed, jar_version, java

ATTEMPTS = 4
# Each half has each kind of input record.
UNPAID, PAID = ([f"{state}-{number}" for number in range(4)] for state in ("unpaid", "paid"))
SHOWS = f"@RetryableTopic with message ids: {ATTEMPTS} tries and one dead letter for each of {len(UNPAID)} records; each held output once"


def version() -> str:
    """Returns the versions of Spring Kafka and Spring Boot."""
    libraries = installed("spring/deps")
    return f"{jar_version(libraries, 'spring-kafka')}, Boot {jar_version(libraries, 'spring-boot')}"


def run(trial: Trial) -> object:
    """Returns the calls of the listeners, the dead letters and the reminders."""
    brokers, libraries = trial.brokers, installed("spring/deps")
    guide = Guide("frameworks/spring.md", {ADDRESS: brokers.bootstrap})
    for topic in ("orders", "reminders"):
        records.create(brokers, topic, 6)
    records.send_input(brokers, "orders", UNPAID + PAID)
    trial.write("application.properties", guide.block("properties"), "logging.level.root=warn")
    program = trial.start("spring", java(libraries, "shop.Shop", jar=trial.compile(guide.block("java"), libraries)))

    def calls() -> Counter[str]:
        return Counter(re.findall(r"^(?:trying|giving up) .*", program.log.read_text(), re.MULTILINE))

    expected = Counter([f"trying {order}" for order in UNPAID * ATTEMPTS + PAID] + [f"giving up {order}" for order in UNPAID])
    trial.wait_for("the calls of the listeners", calls, expected)
    reminders = records.wait_for_reminders(trial, (f"rate {order}" for order in PAID))
    return expect("the calls at the end", calls(), expected), expect("the dead letters", records.values(brokers, "orders-dlt"), UNPAID), reminders
