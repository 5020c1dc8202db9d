"""Runs both files of docs/frameworks/mirror-maker.md, between the brokers under test and another Apache Kafka."""

from __future__ import annotations

from functools import cache
from pathlib import Path

from confluent_kafka.admin import ConfigResource

from ecosystem import records
from ecosystem.brokers import Brokers, kafka
from ecosystem.guide import ADDRESS, Guide
from ecosystem.trial import TIMEOUT_S, Trial, expect, jar_version, java
from harness.clients import admin
from harness.environment import REPOSITORY
from harness.processes import run

ORDERS = [f"order-{number}" for number in range(40)]
COMPACTED = {"cleanup.policy": "compact", "retention.ms": "-1", "segment.jitter.ms": "60000"}
SHOWS_IN = f"{len(ORDERS)} records, each once; a compacted topic with segment.jitter.ms keeps its settings; a group skips nothing"
SHOWS_OUT = f"{len(ORDERS)} records, each once; a compacted topic with chronos.* settings keeps the others; a group skips nothing"
# Shorter intervals and fewer partitions than the defaults.
QUICK = [f"{task}.interval.seconds=2" for task in ("refresh.groups", "emit.checkpoints", "sync.group.offsets")]
QUICK += ["offset.storage.partitions=1", "status.storage.partitions=1", "plugin.discovery=service_load"]


@cache
def libraries() -> Path:
    """Returns the folder with Kafka's jars."""
    return Path(run(REPOSITORY / "compat-tests/peers/kafka-peer", "libs").strip())


def version() -> str:
    """Returns the version of MirrorMaker."""
    return jar_version(libraries(), "connect-mirror")


def settings_of(brokers: Brokers, topic: str) -> dict[str, str]:
    """Returns the values that a topic has for the settings of COMPACTED."""
    client = admin(brokers.bootstrap)
    [described] = client.describe_configs([ConfigResource("topic", topic)]).values()
    return {name: entry.value for name, entry in described.result(TIMEOUT_S).items() if name in COMPACTED}


def mirror(trial: Trial, source: Brokers, target: Brokers, settings: str) -> object:
    """Mirrors a topic with a group that is half way, and a compacted one. Returns what the target has."""
    records.create(source, "orders")
    records.create(source, "customers", 3, COMPACTED | ({} if source.is_kafka else {"chronos.dedup.window.ms": "60000", "flush.policy": "ack"}))
    records.send_input(source, "orders", ORDERS)
    records.send(source, "customers", [(name, name, {}) for name in ("ann", "bob", "eve")])
    trial.wait_for("the orders of the source", lambda: records.values(source, "orders"), sorted(ORDERS))
    records.commit(source, "billing", records.read(source, "orders")[len(ORDERS) // 2])
    trial.start("mirror-maker", java(libraries(), "org.apache.kafka.connect.mirror.MirrorMaker", trial.write("mm2.properties", settings, *QUICK)))
    customers = trial.wait_for("the customers", lambda: records.values(target, "customers"), ["ann", "bob", "eve"])
    kept = expect("the settings of the compacted topic", settings_of(target, "customers"), COMPACTED)
    trial.wait_for("the orders", lambda: records.values(target, "orders"), sorted(ORDERS))
    trial.wait_for("partitions with an offset of the group", lambda: list(records.committed(target, "billing", "orders")), [0])
    skipped = set(records.unread(source, "billing", "orders")) - set(records.unread(target, "billing", "orders"))
    expect("orders that the group skips", skipped, set())
    return expect("the orders at the end", records.values(target, "orders"), sorted(ORDERS)), customers, kept


def prepare(trial: Trial) -> tuple[Brokers, list[str]]:
    """Starts the other Kafka. Returns it, and the files of the guide for the way in and the way out."""
    other = trial.cleanup.enter_context(kafka(trial.scratch))
    return other, Guide("frameworks/mirror-maker.md", {ADDRESS: trial.brokers.bootstrap, "localhost:19092": other.bootstrap}).blocks("properties")


def run_in(trial: Trial) -> object:
    """Mirrors from Kafka."""
    other, [common, way_in, _] = prepare(trial)
    return mirror(trial, other, trial.brokers, common + way_in)


def run_out(trial: Trial) -> object:
    """Mirrors to Kafka."""
    other, [common, _, way_out] = prepare(trial)
    return mirror(trial, trial.brokers, other, common + way_out)
