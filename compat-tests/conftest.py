"""The fixtures of the Python tests, and the rules that hold for each test.

- A panic in the log of a node fails the test that has started the node.
- With `CI` set, a skip is a failure.
- No process, mount or file of a test outlasts it, even after its timeout. Tests that share a cluster count as one test here.
"""

from __future__ import annotations

import contextlib
import faulthandler
import gc
import os
import shutil
import signal
import sys
import tempfile
import threading
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

# The failed assertions of these packages show their values, too. This must come before their first import.
pytest.register_assert_rewrite("harness", "backups", "console", "share_groups")

from harness import logs, processes  # noqa: E402
from harness.cluster import Cluster, Links  # noqa: E402
from harness.disks import SmallDisk, Volume, unmount_below  # noqa: E402
from harness.environment import IS_CI, SEED, binary  # noqa: E402
from harness.needs import need_programs, need_volumes  # noqa: E402
from harness.node import Node  # noqa: E402

# With several workers, the process that prints the summaries loads no conftest.py of a folder.
pytest_plugins = ["runner.rust_tests", "runner.tiers", "alerts.summary", "damage.summary"]

# How long a test may take to end after its timeout, and pytest after its last test.
GRACE_S = 60
LOG_LINES = 25

TEMPORARY = pytest.StashKey[Path]()
WATCHDOG = pytest.StashKey[threading.Timer]()
# The cluster that the previous test has left running.
SHARED_CLUSTER = pytest.StashKey[Cluster]()
# Whether a test leaves its cluster to the next one.
LEAVES_CLUSTER = pytest.StashKey[bool]()


@pytest.fixture
def scratch() -> Path:
    """Returns an empty folder."""
    return Path(tempfile.mkdtemp(prefix="scratch-"))


@pytest.fixture
def name(request: pytest.FixtureRequest) -> str:
    """Returns the name of the test without `test_`, for its topics and groups."""
    return request.node.originalname.removeprefix("test_")


@pytest.fixture
def node(request: pytest.FixtureRequest, scratch: Path) -> Iterator[Node]:
    """Runs a single node with the settings of the mark `node`."""
    mark = request.node.get_closest_marker("node", pytest.mark.node.mark)
    with Node(scratch / "data", scratch / "node.log", *mark.args) as started:
        yield started


@pytest.fixture
def cluster(request: pytest.FixtureRequest, scratch: Path) -> Iterator[Cluster]:
    """Runs three nodes with the arguments of the mark `cluster`, and waits until all of them vote."""
    with contextlib.ExitStack() as stack:
        if started := request.config.stash.get(SHARED_CLUSTER, None):
            del request.config.stash[SHARED_CLUSTER]
            stack.push(started)
        else:
            mark = request.node.get_closest_marker("cluster", pytest.mark.cluster.mark)
            options = mark.kwargs | ({"cuttable": True} if "links" in request.fixturenames else {})
            if options.keys() & {"cuttable", "speed"}:
                need_programs("cc")
            started = stack.enter_context(Cluster(scratch, *mark.args, **options))
            started.formed()
        yield started
        if request.node.stash[LEAVES_CLUSTER]:
            request.config.stash[SHARED_CLUSTER] = started
            stack.pop_all()


@pytest.fixture
def links(cluster: Cluster) -> Links:
    """Returns the connections between the nodes of `cluster`, which can be cut and delayed."""
    assert cluster.links
    return cluster.links


@pytest.fixture
def small_disk(scratch: Path) -> Iterator[SmallDisk]:
    """Mounts a file system whose size can change."""
    with SmallDisk(scratch / "disk") as disk:
        yield disk


@pytest.fixture
def volume(scratch: Path) -> Iterator[Volume]:
    """Mounts a file system that can lose its power."""
    need_volumes()
    with Volume(scratch) as mounted:
        yield mounted


@pytest.fixture(autouse=True)
def leave_nothing_behind(pytestconfig: pytest.Config) -> Iterator[None]:
    """Cleans up after all other fixtures of a test."""
    yield
    if SHARED_CLUSTER not in pytestconfig.stash:
        clean_up(pytestconfig.stash[TEMPORARY])
        logs.forget()
    # Clients that a test has left open would keep calling its nodes.
    gc.collect()


def clean_up(temporary: Path) -> None:
    """Ends all processes of the tests, and removes their mounts and files."""
    processes.kill_descendants()
    unmount_below(temporary)
    for path in temporary.iterdir():
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path, ignore_errors=True)
        else:
            path.unlink()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--keep-logs", type=Path, metavar="DIR", help="copy the nodes' logs of each failed test into this folder")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.collectonly:
        return
    try:
        # All workers, and the programs that tests start, inherit this variable.
        os.environ["CHRONOSDB_BIN"] = binary()
    except SystemExit as error:
        raise pytest.UsageError(error) from error
    temporary = config.stash[TEMPORARY] = Path(tempfile.mkdtemp(prefix="tests-"))
    # PostgreSQL runs as another user.
    temporary.chmod(0o755)
    os.environ["TMPDIR"] = tempfile.tempdir = str(temporary)
    if hasattr(config, "workerinput"):
        # Linux shares the cores equally between sessions. In one session, the threads of the admin API, which have `nice` 19, would wait for all other tests.
        os.setsid()
    processes.adopt_orphans()
    processes.clean_up_on_sigterm()


def pytest_collection_finish() -> None:
    # The garbage collection after each test would spend a tenth of a second on the modules and the collected tests.
    gc.freeze()


def pytest_unconfigure(config: pytest.Config) -> None:
    if temporary := config.stash.get(TEMPORARY, None):
        clean_up(temporary)
        shutil.rmtree(temporary, ignore_errors=True)
    # A client of a failed test can hang while Python exits.
    signal.alarm(GRACE_S)


def pytest_report_header() -> str:
    return f"CHRONOSDB_BIN={os.environ.get('CHRONOSDB_BIN')} CHRONOS_SEED={SEED}"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None]:
    """Searches the logs for panics, also after a failure or a skip, which a panic may have caused."""
    try:
        return (yield)
    finally:
        if panics := logs.panics():
            pytest.fail("a node has panicked:\n" + "\n".join(panics[:10]))


def fail_skip_in_ci(report: pytest.TestReport | pytest.CollectReport) -> None:
    if IS_CI and report.skipped:
        reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longrepr
        report.outcome, report.longrepr = "failed", f"{reason}; CI is set, so no test may be skipped"


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    fail_skip_in_ci(report)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds the end of each log to the report of a failure. The next test then gets a new cluster."""
    report = yield
    fail_skip_in_ci(report)
    if not report.passed:
        item.stash[LEAVES_CLUSTER] = False
    if report.failed:
        for number, (path, text) in enumerate(logs.texts(), 1):
            # openraft repeats each failed call.
            lines = [line for line in text.splitlines() if "openraft" not in line]
            report.sections.append((f"end of {path.name}", "\n".join(lines[-LOG_LINES:])))
            if folder := item.config.getoption("keep_logs"):
                (folder / item.name).mkdir(parents=True, exist_ok=True)
                (folder / item.name / f"{number}-{path.name}").write_text(text)
    return report


@pytest.hookimpl(tryfirst=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: tuple[float, ...]) -> None:
    """Ends this process if a test does not end after its timeout. The timeout raises an exception, which a call into a client library does not notice."""

    def give_up() -> None:
        if capture := item.config.pluginmanager.getplugin("capturemanager"):
            capture.suspend_global_capture()
        print(f"\n{item.nodeid} has not ended {GRACE_S} s after its timeout", file=sys.stderr, flush=True)
        faulthandler.dump_traceback(sys.__stderr__)
        try:
            clean_up(item.config.stash[TEMPORARY])
            item.config.stash[TEMPORARY].rmdir()
        finally:
            os._exit(1)

    watchdog = item.stash[WATCHDOG] = threading.Timer(settings[0] + GRACE_S, give_up)
    watchdog.daemon = True
    watchdog.start()


def can_share_cluster(first: pytest.Item, second: pytest.Item) -> bool:
    """Returns whether two tests can run on the same nodes."""
    has_marks = all(item.get_closest_marker("shares_cluster") for item in (first, second))
    return has_marks and first.path == second.path and first.get_closest_marker("cluster") == second.get_closest_marker("cluster")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, object, object]:
    item.stash[LEAVES_CLUSTER] = nextitem is not None and can_share_cluster(item, nextitem)
    try:
        return (yield)
    finally:
        if watchdog := item.stash.get(WATCHDOG, None):
            watchdog.cancel()
