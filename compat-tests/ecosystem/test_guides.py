"""Runs the guides for Spring, the outbox and imports on one node. `make test-ecosystem` also compares with Apache Kafka, and runs the other guides."""

from pathlib import Path

import pytest

from ecosystem.cases import CASES
from ecosystem.run import run_once
from harness.needs import need_clients, need_programs

pytestmark = pytest.mark.slow


def need_postgres() -> None:
    if not Path("/usr/lib/postgresql").exists():
        pytest.skip("PostgreSQL is missing: run scripts/packages.sh tests")


def check(case: str) -> None:
    need_clients(case)
    print(CASES[case].program, CASES[case].version())
    run_once(case, "one-node", None)


def test_spring_retries_a_record_with_a_message_id_until_it_is_a_dead_letter() -> None:
    check("spring")


def test_rows_of_an_outbox_become_held_records_and_an_invalid_one_is_set_aside() -> None:
    need_programs("kcat")
    need_postgres()
    check("outbox")


def test_timers_are_imported_from_a_table_redis_and_quartz() -> None:
    need_programs("jq", "redis-cli")
    need_postgres()
    run_once("migration", "one-node", None)
