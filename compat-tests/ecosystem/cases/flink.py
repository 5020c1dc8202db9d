"""Runs the job of docs/frameworks/flink.md with `flink run`, kills it, and restores it from its last checkpoint."""

from __future__ import annotations

from ecosystem import records
from ecosystem.guide import ADDRESS, Guide
from ecosystem.trial import Trial, installed, jar_version, java
from harness.processes import Process

ORDERS = [f"order-{number}" for number in range(40)]
SHOWS = f"{len(ORDERS)} records into an exactly-once sink of held records, with kill -9 and a restore: each once"


def version() -> str:
    """Returns the versions of Flink and its connector."""
    libraries = installed("flink/deps")
    return f"{jar_version(libraries, 'flink-clients')}, connector {jar_version(libraries, 'flink-connector-kafka')}"


def run(trial: Trial) -> object:
    """Returns the reminders."""
    brokers, libraries = trial.brokers, installed("flink/deps")
    guide = Guide("frameworks/flink.md", {ADDRESS: brokers.bootstrap, "/var/lib/flink": str(trial.scratch)})
    jar = trial.compile(guide.block("java"), libraries)
    trial.write("config.yaml", guide.block("yaml"), "rest.bind-address: 127.0.0.1", "rest.bind-port: 0", "jobmanager.bind-host: 127.0.0.1", "taskmanager.bind-host: 127.0.0.1")

    def start(*options: object) -> Process:
        command = java(libraries, "--add-opens=java.base/java.util=ALL-UNNAMED", "org.apache.flink.client.cli.CliFrontend", "run", "--target", "local")
        return trial.start("flink", [f"FLINK_CONF_DIR={trial.scratch}", *command, *options, "--class", "Reminders", jar])

    for topic in ("orders", "reminders"):
        records.create(brokers, topic, 2)
    before, after = ORDERS[:30], ORDERS[30:]
    records.send_input(brokers, "orders", before)
    job = start()
    records.wait_for_reminders(trial, (f"rate {order}" for order in before))
    records.send(brokers, "orders", [(order, order, {}) for order in after])
    trial.kill(job)
    checkpoints = (metadata.parent for metadata in trial.scratch.glob("checkpoints/*/chk-*/_metadata"))
    start("--fromSavepoint", max(checkpoints, key=lambda checkpoint: int(checkpoint.name.removeprefix("chk-"))))
    trial.wait_for("orders behind the last checkpoint", lambda: records.unread(brokers, "reminders", "orders"), [])
    return records.wait_for_reminders(trial, (f"rate {order}" for order in ORDERS))
