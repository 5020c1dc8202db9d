"""Runs docs/clients/outbox.md with PostgreSQL, Kafka Connect and Debezium. Then inserts 100 rows, of which one has a malformed time."""

from __future__ import annotations

import re

from ecosystem import records
from ecosystem.guide import ADDRESS, Guide
from ecosystem.postgres import Postgres, programs
from ecosystem.trial import Trial, expect, installed, jar_version, java

SHOWS = "a malformed time in row 50 of 100: 99 arrive, one is listed with its reason and can be delivered; none twice after kill -9"
ROWS = sorted(f"row-{number}" for number in range(1, 101))
# Debezium writes this time as the word "infinity".
INSERT = """INSERT INTO outbox (aggregatetype, aggregateid, payload, deliver_at)
    SELECT 'invoices', 'invoice-' || n, 'row-' || n, CASE WHEN n = 50 THEN 'infinity' WHEN n % 2 = 0 THEN now() + interval '2 seconds' END
    FROM generate_series(1, 100) n"""
WORKER = ["listeners=http://127.0.0.1:0", "offset.storage.file.filename=offsets", "plugin.discovery=service_load"]
WORKER += [f"{part}.converter=org.apache.kafka.connect.storage.StringConverter" for part in ("key", "value")]
# The worker saves no position, so it sends all rows again after a restart.
WORKER += ["offset.flush.interval.ms=3600000"]


def version() -> str:
    """Returns the versions of Connect, Debezium and PostgreSQL."""
    libraries = installed("outbox/deps")
    return f"{jar_version(libraries, 'connect-runtime')}, Debezium {jar_version(libraries, 'debezium-connector-postgres')}, PostgreSQL {programs().parent.name}"


def check_holding(trial: Trial, database: Postgres) -> None:
    """Checks that the record of a row is held until the row's time."""
    insert = "INSERT INTO outbox (aggregatetype, aggregateid, deliver_at) VALUES ('renewals', 'order-7', date_trunc('second', now() + interval '2 years'))"
    due_s = database.query(f"WITH inserted AS ({insert} RETURNING deliver_at) SELECT extract(epoch FROM deliver_at)::bigint FROM inserted")
    trial.wait_for("the due times", lambda: [row["due_ms"] for row in trial.rows("schedule list -t renewals")], [int(due_s) * 1000])


def name_of_bad_row(trial: Trial) -> str:
    """Checks that only row 50 is set aside, with its reason. Returns the arguments with its partition and schedule id."""
    listed = trial.rows("schedule list -t invoices --set-aside")
    expect("the rows that are set aside", [row["value"] for row in listed], ["row-50"])
    reason = listed[0]["set_aside"]
    expect(f"what the reason `{reason}` lacks", [word for word in ("chronos-deliver-at", "infinity") if word not in reason], [])
    return f"-p {listed[0]['partition']} {listed[0]['schedule_id']}"


def run(trial: Trial) -> object:
    """Returns the records of the guide's rows, and of the 100 rows."""
    brokers, database = trial.brokers, Postgres(trial)
    guide = Guide("clients/outbox.md", {ADDRESS: brokers.bootstrap, "database.port=5432": f"database.port={database.port}"})
    [table, rows], connector = guide.blocks("sql"), guide.block("properties")
    if brokers.is_kafka:
        connector = re.sub(r"topic\.creation\.default\.chronos\..*\n", "", connector)
    files = trial.write("worker.properties", f"bootstrap.servers={brokers.bootstrap}", *WORKER), trial.write("outbox.properties", connector)
    command = java(installed("outbox/deps"), "org.apache.kafka.connect.cli.ConnectStandalone", *files)
    database.query(table)
    connect = trial.start("connect", command)
    # Debezium reads changes only from the creation of its replication slot on.
    trial.wait_for("replication streams", lambda: database.query("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"), "1")
    database.query(rows)
    mails = trial.wait_for("the mails", lambda: records.values(brokers, "mails"), ["Please rate your order", "Thank you for your order"])
    database.query(INSERT)
    if not brokers.is_kafka:
        (consume, shown), (list_set_aside, _), (reschedule, _) = guide.commands()
        expect("the output of kcat", trial.shell(consume), shown)
        check_holding(trial, database)
        good = trial.wait_for("the good rows", lambda: records.values(brokers, "invoices"), [row for row in ROWS if row != "row-50"])
        trial.kill(connect)
        trial.start("connect", command)
        trial.wait_for("rows that were sent again", lambda: min(records.duplicates(brokers, "invoices"), len(ROWS)), len(ROWS))
        expect("the good rows after the restart", records.values(brokers, "invoices"), good)
        print(f"{len(good)} of {len(ROWS)} rows have arrived\n$ {list_set_aside}\n{trial.shell(list_set_aside)}", end="", flush=True)
        trial.shell(reschedule.replace("-p 0 49", name_of_bad_row(trial)))
    return mails, trial.wait_for("the rows", lambda: records.values(brokers, "invoices"), ROWS)
