"""Installs the pytest plugin outside of the checkout, and tests it as its users do."""

import contextlib
import os
import time
from pathlib import Path

import pytest

from for_tests.project import BINARY, Project, output_of

NODES = 100
NODE_FOR_EACH_TEST = f"""
import pytest
from confluent_kafka import Producer

@pytest.mark.parametrize("number", range({NODES}))
def test_has_a_new_node(chronosdb, number):
    producer, offsets = Producer({{"bootstrap.servers": chronosdb.kafka, "linger.ms": 0}}), []
    producer.produce("orders", "paid", on_delivery=lambda error, record: offsets.append(error or record.offset()))
    producer.flush(60)
    assert offsets == [0]
"""
FIXTURES = """
import subprocess
from datetime import UTC, datetime, timedelta, timezone

import pytest
from pytest_chronosdb import ChronosDBError, start_node

DAY = timedelta(days=1)

def days_ahead(time):
    return round((time - datetime.now(UTC)) / DAY)

def test_steps_add_up(chronosdb_clock):
    assert days_ahead(chronosdb_clock.now()) == 0
    assert days_ahead(chronosdb_clock.advance("3d")) == 3
    assert days_ahead(chronosdb_clock.advance(2 * DAY)) == 5
    assert days_ahead(chronosdb_clock.advance(timedelta())) == 5
    assert days_ahead(chronosdb_clock.now()) == 5
    assert days_ahead(chronosdb_clock.advance(datetime.now(timezone(timedelta(hours=9))) + 7 * DAY)) == 7

@pytest.mark.parametrize("span", ["", "3", "three days", "1d/2", "-1d", -DAY, timedelta.max, datetime(2100, 1, 1), datetime(2020, 1, 1, tzinfo=UTC)])
def test_a_bad_step_leaves_the_clock(chronosdb_clock, span):
    with pytest.raises(ChronosDBError):
        chronosdb_clock.advance(span)
    assert days_ahead(chronosdb_clock.now()) == 0

@pytest.mark.parametrize("chronosdb_settings", [{"num.partitions": 47, "auto.create.topics.enable": False}])
def test_settings_apply(chronosdb):
    for name, value in [("num.partitions", "47"), ("auto.create.topics.enable", "false")]:
        assert value in subprocess.check_output(["chronosctl", "-b", chronosdb.kafka, "--admin", chronosdb.grpc, "config", "get", name], text=True)

def test_a_restart_keeps_the_clock(tmp_path):
    with start_node({"log.dirs": str(tmp_path)}) as node:
        node.clock.advance("3d")
    with start_node({"log.dirs": str(tmp_path)}) as node:
        assert (node.data_dir, days_ahead(node.clock.now())) == (tmp_path, 3)
"""
FAILS = "def test_fails(chronosdb_clock): assert False"
MISSPELLED_SETTING = """
import pytest

@pytest.fixture
def chronosdb_settings():
    return {"num.partitons": 4}

def test_does_not_run(chronosdb): pass
"""
KILLS_PYTEST = "import os\ndef test_kills_pytest(chronosdb): os.kill(os.getpid(), 9)"


def check_fails(project: Project, source: str, texts: list[str], **variables: str) -> None:
    """Checks that pytest fails, and that its report has the texts."""
    done = project.pytest(source, **variables)
    assert done.returncode == 1 and all(text in done.stdout for text in texts), f"expected {texts} in:\n{done.stdout}"


def leftovers(project: Project) -> list[str]:
    """Returns the nodes' folders, and the processes that run in the project's folder."""
    found = [str(path) for path in project.temporary.glob("chronosdb*")]
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (process / "cwd").samefile(project.folder):
                found.append(str(process))
    return found


@pytest.fixture
def project(scratch: Path) -> Project:
    """Returns a project that has the plugin."""
    project = Project(scratch)
    project.install_plugin()
    return project


def test_the_package_has_its_types(project: Project) -> None:
    assert (project.folder / "site/pytest_chronosdb/py.typed").exists()


@pytest.mark.slow
def test_each_test_has_a_node_that_leaves_nothing_behind(project: Project) -> None:
    started = time.monotonic()
    report = output_of(project.pytest(NODE_FOR_EACH_TEST))
    assert f"{NODES} passed" in report, report
    print(f"{NODES} tests, each with its own node and one record: {time.monotonic() - started:.1f} s in all")
    assert not (left := leftovers(project)), left


def test_the_fixtures_move_the_clock_and_apply_settings(project: Project) -> None:
    output_of(project.pytest(FIXTURES))
    assert not (left := leftovers(project)), left


def test_a_failure_names_its_cause(project: Project) -> None:
    check_fails(project, FAILS, ["Captured log of chronosdb", "INFO"], RUST_LOG="info", CHRONOSDB_BIN=str(BINARY), PATH=os.devnull)
    check_fails(project, MISSPELLED_SETTING, ["did not start", "did you mean num.partitions?"])
    check_fails(project, FAILS, ["chronosdb is not on the PATH; set CHRONOSDB_BIN"], PATH=os.devnull)
    check_fails(project, FAILS, ["CHRONOSDB_BIN=missing is not an executable file"], CHRONOSDB_BIN="missing")
    assert not (left := leftovers(project)), left


def test_nothing_is_left_after_pytest_is_killed(project: Project) -> None:
    assert project.pytest(KILLS_PYTEST).returncode == -9
    deadline = time.monotonic() + 60
    while left := leftovers(project):
        assert time.monotonic() < deadline, left
        time.sleep(0.05)
