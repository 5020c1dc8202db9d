"""The steps of each make target that runs black-box tests.

A long target first runs the tests whose mark `long` names it. Its other steps repeat tests of the two tiers, most of them with more rounds.
"""

from __future__ import annotations

from dataclasses import dataclass, field

TEST, TEST_SLOW, EITHER_TIER = "not slow and not long", "slow and not long", "not long"
UNIT_TESTS = "not (package(compat-tests) & kind(test))"


@dataclass(frozen=True)
class Pytest:
    """One run of pytest. With one worker, the output of the tests is shown."""

    name: str
    # An expression for `-m`.
    marks: str = EITHER_TIER
    # Paths in compat-tests; by default, all.
    paths: tuple[str, ...] = ()
    variables: dict[str, int] = field(default_factory=dict)
    # How many tests run at once, for each core. With 0, one test runs.
    workers_per_core: float = 0


@dataclass(frozen=True)
class Command:
    """Another program, which runs in the root of the repository. It is left out if cases are selected."""

    name: str
    words: tuple[str, ...]
    variables: dict[str, int] = field(default_factory=dict)


Step = Pytest | Command


def tier(marks: str, workers_per_core: float) -> list[Step]:
    """Returns the steps for the black-box tests with these marks."""
    return [
        Pytest("black-box tests", f"{marks} and not alone", workers_per_core=workers_per_core),
        Pytest("black-box tests that need the whole machine", f"{marks} and alone"),
    ]


def marked(target: str, workers_per_core: float = 0, **variables: int) -> Pytest:
    """Returns the step for the tests whose mark names a long target."""
    return Pytest(f"long tests of {target}", f'long(target="{target}")', variables=variables, workers_per_core=workers_per_core)


def again(*paths: str, workers_per_core: float = 0, **variables: int) -> Pytest:
    """Returns a step that repeats tests of the tiers."""
    return Pytest(" ".join(paths), paths=paths, variables=variables, workers_per_core=workers_per_core)


def unit_tests(selection: str, *options: str, **variables: int) -> Command:
    """Returns a step for the unit tests that a filter of nextest selects."""
    return Command("unit and property tests", ("cargo-nextest", "nextest", "run", "--locked", "--workspace", "--tests", *options, "-E", selection), variables)


# Most black-box tests wait for longer than they compute. Those of the slow tier compute more, in Java or a browser.
TIERS: dict[str, list[Step]] = {
    "test": [unit_tests(UNIT_TESTS), *tier(TEST, 2.5)],
    "test-slow": tier(TEST_SLOW, 2),
}

LINKS = Command("links and disks", ("scripts/python.sh", "-m", "cluster.links_and_disks"))
# A case of a parser takes microseconds, and a case of a model with a disk up to half a second.
PARSERS = "package(kafka-compat) | package(recurrence)"
MODELS = "package(storage) | package(scheduler) | package(broker*)"

LONG_TARGETS: dict[str, list[Step]] = {
    "soak": [
        marked("soak", CHRONOS_STREAMS_ROUNDS=10),
        again("tests/crashes/held_crash.rs", CHRONOS_HELD_RECORDS=10_000, CHRONOS_HELD_SECONDS=20),
        again("tests/crashes/held_crash.rs", CHRONOS_HELD_RECORDS=2_800_000, CHRONOS_HELD_SECONDS=140),
        again("tests/features/held_topics.rs", CHRONOS_STOPPED_SECONDS=300),
        again("tests/crashes/produce_crash.rs", CHRONOS_ROUNDS=100),
        again("tests/crashes/metadata_crash.rs", CHRONOS_METADATA_ROUNDS=100),
        again("tests/crashes/dedup_crash.rs", CHRONOS_DEDUP_ROUNDS=100),
        again("tests/crashes/group_crash.rs", CHRONOS_GROUP_ROUNDS=30),
        again("tests/kafka/transactions.rs", CHRONOS_TRANSACTION_ROUNDS=20),
        again("tests/features/replay_jobs.rs", "tests/cluster/replay_jobs.rs", CHRONOS_REPLAY_ROUNDS=34),
        again("tests/kafka/rebalance.rs", CHRONOS_REBALANCE_SECONDS=180),
        *[again("tests/crashes/disk_full.rs", "tests/crashes/sync_failure.rs", "crashes/test_full_disk.py")] * 10,
        again("crashes/test_full_disk.py", CHRONOS_FULL_DISK_ROUNDS=256),
        unit_tests(PARSERS, "--profile", "long", PROPTEST_CASES=20_000),
        unit_tests(MODELS, "--profile", "long", PROPTEST_CASES=1_000, CHRONOS_EQUAL_TIMERS=2_000_000),
        again("held_records/test_fire_kill.py", CHRONOS_FIRE_KILLS=400),
        again("held_records/test_copies.py"),
        again("streams", CHRONOS_STREAMS_ROUNDS=10),
        again("crashes/test_kills.py", CHRONOS_CHAOS_ROUNDS=100),
    ],
    # The Makefile sets CHRONOS_CLUSTER_KILLS.
    "test-cluster": [
        marked("test-cluster"),
        again("tests/cluster/three_nodes.rs"),
        again("share_groups/test_kills.py", CHRONOS_SHARE_KILLS=30),
        again("held_records/test_order_service.py", CHRONOS_ORDERS=10_000),
        again("held_records/test_many.py", "torture"),
        LINKS,
        marked("test-upgrade"),
    ],
    "test-upgrade": [marked("test-upgrade")],
    "test-damage": [marked("test-damage", 2), again("damage", "backups", workers_per_core=2)],
    "test-alerts": [marked("test-alerts", 1.5), again("alerts")],
    "test-packages": [marked("test-packages")],
    "forward-soak": [
        marked("forward-soak"),
        again("tests/features/forward_held.rs", CHRONOS_FORWARD_RECORDS=1_000_000, CHRONOS_FORWARD_NODE_KILLS=10),
        again("tests/features/forward.rs", CHRONOS_FORWARD_KILLS=40),
        again("forwarding", CHRONOS_FORWARD_ROUNDS=10),
    ],
    "pull-soak": [marked("pull-soak"), again("pulling")],
    "chaos-single": [marked("chaos-single"), again("crashes/test_kills.py", CHRONOS_CHAOS_ROUNDS=60)],
}
