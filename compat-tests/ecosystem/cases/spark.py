"""Runs the job of docs/frameworks/spark.md with `spark-submit`, and makes it repeat a batch."""

from __future__ import annotations

from ecosystem import records
from ecosystem.guide import ADDRESS, Guide
from ecosystem.trial import Trial, installed, jar_version, java

ORDERS = [f"order-{number}" for number in range(40)]
SHOWS = f"{len(ORDERS)} records with copied headers become held records, each once; ChronosDB stores nothing of a repeated batch"
# spark-submit opens these packages.
OPENS = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("java.lang", "java.lang.invoke", "java.nio", "java.util", "sun.nio.ch")]
SETTINGS = ["spark.ui.enabled=false", "spark.driver.host=127.0.0.1", "spark.log.level=WARN"]


def version() -> str:
    """Returns the version of Spark."""
    return jar_version(installed("spark/deps"), "spark-sql_2.13")


def run(trial: Trial) -> object:
    """Returns the reminders."""
    brokers, libraries = trial.brokers, installed("spark/deps")
    guide = Guide("frameworks/spark.md", {ADDRESS: brokers.bootstrap, "/var/lib/spark": str(trial.scratch)})
    command = ["SPARK_LOCAL_IP=127.0.0.1", "SPARK_LOCAL_HOSTNAME=localhost", *java(libraries, *OPENS, "org.apache.spark.deploy.SparkSubmit")]
    command += ["--master", "local[2]", *(word for setting in SETTINGS for word in ("--conf", setting))]
    command += ["--class", "Reminders", trial.compile(guide.block("java"), libraries)]
    for topic in ("orders", "reminders"):
        records.create(brokers, topic, 2)
    records.send_input(brokers, "orders", ORDERS[:-1])
    # The node refuses a message id without a record key, so the job must give this order one.
    records.send(brokers, "orders", [("", ORDERS[-1], {})])
    trial.wait_for("the orders", lambda: records.values(brokers, "orders"), sorted(ORDERS))
    job, commit = trial.start("spark", command), trial.scratch / "reminders/commits/0"
    trial.wait_for("the commit of the first batch", commit.exists, True)
    reminders = records.wait_for_reminders(trial, (f"rate {order}" for order in ORDERS))
    if brokers.is_kafka:
        return reminders
    # Without its commit, the checkpoint is that of a job which was killed right after it had written the batch.
    trial.kill(job)
    for file in commit.parent.iterdir():
        file.unlink()
    trial.start("spark", command)
    trial.wait_for("the commit of the repeated batch", commit.exists, True)
    trial.wait_for("duplicates", lambda: records.duplicates(brokers, "reminders"), len(ORDERS))
    return records.wait_for_reminders(trial, reminders)
