"""Runs docs/using/migrate.md with PostgreSQL, the tables of Quartz, and Redis."""

from __future__ import annotations

import shutil
from typing import Any

from ecosystem import records
from ecosystem.guide import Guide
from ecosystem.postgres import Postgres, programs
from ecosystem.trial import Failed, Trial, expect
from harness.addresses import free_port
from harness.processes import run as output_of
from harness.waiting import now_ms

SHOWS = "the timers of a table, a sorted set and Quartz are held with their times, rules and pauses; a second import changes nothing"
DAY_MS = 86_400_000
TEXT = 'Zoë said: "pay",\ntoday'
TABLE = """CREATE TABLE reminders (id int, remind_at timestamp, payload text, sent_at timestamp);
    INSERT INTO reminders VALUES (1, to_timestamp({due_s}) AT TIME ZONE 'Europe/Berlin', '{text}', NULL), (2, '2027-01-01', 'overdue', NULL), (3, '2027-01-01', 'sent', now())"""
# The columns of Quartz's tables that the page reads.
QUARTZ = """CREATE TABLE qrtz_triggers (sched_name text, trigger_name text, trigger_group text, job_name text, job_group text,
        next_fire_time bigint, trigger_state text, trigger_type text, end_time bigint);
    CREATE TABLE qrtz_cron_triggers (sched_name text, trigger_name text, trigger_group text, cron_expression text, time_zone_id text);
    CREATE TABLE qrtz_simple_triggers (sched_name text, trigger_name text, trigger_group text, repeat_count bigint, repeat_interval bigint, times_triggered bigint);
    INSERT INTO qrtz_triggers SELECT 's', name, 'g', 'mail', 'jobs', {due_ms}, state, type, 0
        FROM (VALUES ('cron', 'PAUSED', 'CRON'), ('once', 'WAITING', 'SIMPLE'), ('five', 'WAITING', 'SIMPLE'), ('endless', 'WAITING', 'SIMPLE')) t (name, state, type);
    INSERT INTO qrtz_cron_triggers VALUES ('s', 'cron', 'g', '0 15 10 ? * MON-FRI', 'America/New_York');
    INSERT INTO qrtz_simple_triggers VALUES ('s', 'once', 'g', 0, 60000, 0), ('s', 'five', 'g', 4, 60000, 2), ('s', 'endless', 'g', -1, 60000, 9)"""


def version() -> str:
    """Returns the versions of PostgreSQL and Redis."""
    return f"PostgreSQL {programs().parent.name}, {output_of('redis-cli', '--version').strip()}"


def start_redis(trial: Trial) -> int:
    """Starts a server, and returns its port. Debian's redis-tools have the server under another name, without a service."""
    if not (program := shutil.which("redis-server") or shutil.which("redis-check-rdb")):
        raise Failed("Redis is missing; run `scripts/packages.sh tests`")
    (server := trial.scratch / "redis-server").symlink_to(program)
    trial.start("redis", [server, "--bind", "127.0.0.1", "--port", port := free_port(), "--save", ""])
    trial.wait_for("the response of Redis", lambda: output_of("redis-cli", "-p", port, "PING").strip(), "PONG")
    return port


def timers(trial: Trial, topic: str, *fields: str) -> dict[str, tuple[Any, ...]]:
    """Returns some fields of each held record, by its schedule key."""
    keys = [row["schedule_key"] for row in trial.rows(f"schedule export -t {topic}")]
    return {row["schedule_key"]: tuple(row[field] for field in fields) for key in keys for row in trial.rows(f"schedule get -t {topic} -s {key}")}


def run(trial: Trial) -> object:
    """Runs the commands of the page, and its imports twice."""
    database, redis = Postgres(trial), start_redis(trial)
    # At noon, no local time occurs twice.
    due_ms = now_ms() // DAY_MS * DAY_MS + 5 * DAY_MS // 2
    database.query(TABLE.format(due_s=due_ms // 1000, text=TEXT))
    database.query(QUARTZ.format(due_ms=due_ms))
    output_of("redis-cli", "-p", redis, "ZADD", "jobs", due_ms / 1000 + 0.25, "007")
    output_of("redis-cli", "-p", redis, "HSET", "payloads", "007", TEXT)
    guide = Guide("using/migrate.md", {"$ psql": f"$ psql -X -h 127.0.0.1 -p {database.port} -U postgres", "$ redis-cli": f"$ redis-cli -p {redis}"})
    trial.write("triggers.sql", guide.block("sql"))
    trial.write("reports.jsonl", guide.block("json"))
    for command, _ in guide.commands():
        trial.shell(f"cd {trial.scratch} && {command}")
        if command.startswith("chronosctl schedule import"):
            again = trial.shell(f"cd {trial.scratch} && {command} -o json")
            expect(f"whether `{command}` copies nothing again", '"copied":0' in again, True)
    expect("the table", timers(trial, "reminders", "next_ms"), {"reminder-1": (due_ms,)})
    expect("the sorted set", timers(trial, "jobs", "next_ms"), {"007": (due_ms + 250,)})
    expect("the values", [row["value"] for topic in ("reminders", "jobs") for row in trial.rows(f"schedule export -t {topic}")], [TEXT] * 2)
    exported = [row for topic in ("reminders", "jobs", "triggers") for row in trial.rows(f"schedule export -t {topic}")]
    expect("the record keys", [row["key"] for row in exported], [row["schedule_key"] for row in exported])
    triggers = {
        "g/cron": ("0 15 10 ? * MON-FRI", "America/New_York", "paused", None),
        "g/once": (None, None, "one-time", None),
        "g/five": ("@every 60000ms", None, "active", 3),
        "g/endless": ("@every 60000ms", None, "active", None),
    }
    for topic in "triggers", "triggers-2":
        expect(topic, timers(trial, topic, "rule", "zone", "state", "count"), triggers)
    expect("the reports", timers(trial, "reports", "rule"), {"report/daily": ("0 9 * * MON-FRI",), "report/hourly": ("@every 1h",)})
    return trial.wait_for("the overdue reminder", lambda: records.values(trial.brokers, "reminders"), ["overdue"])
