"""Runs the program of docs/frameworks/schema-registry.md with Confluent's serializers, and the registry of franz-go's package `srfake`."""

from __future__ import annotations

from ecosystem import records
from ecosystem.guide import ADDRESS, Guide
from ecosystem.trial import Trial, expect, installed
from harness import processes
from harness.clients import header

SHOWS = "a record that was held with the first version of its schema is read with the second"


def version() -> str:
    """Returns the version of the serializers."""
    return processes.run(installed("registry/bin/python"), "-c", "import confluent_kafka; print(confluent_kafka.__version__)").strip()


def run(trial: Trial) -> object:
    """Returns what the program prints."""
    brokers, registry = trial.brokers, trial.start("registry", [installed("registry/registry")])
    trial.wait_for("the address of the registry", lambda: registry.log.read_text().endswith("\n"), True)
    guide = Guide("frameworks/schema-registry.md", {ADDRESS: brokers.bootstrap, "http://127.0.0.1:8081": registry.tail()})
    records.create(brokers, "reminders", 2)
    trial.run("program", ["sh", "-c", '"$0" "$1" > output', installed("registry/bin/python"), trial.write("reminders.py", guide.block("python"))])
    was_held = [bool(header(record, "chronos-due-at")) for record in records.read(brokers, "reminders")]
    expect("whether each record was held", was_held, [not brokers.is_kafka])
    return expect("the output", (trial.scratch / "output").read_text(), guide.block("text"))
