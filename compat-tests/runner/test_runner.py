"""The budgets, and the steps of the targets."""

import argparse

from harness.environment import COMPAT_TESTS, REPOSITORY
from runner.durations import BUDGETS_S, Duration, TierTest, estimate_s, problems
from runner.run import run_steps, table
from runner.targets import LONG_TARGETS, TIERS, Command, Pytest


def quick(name: str, *, is_alone: bool = False) -> TierTest:
    return TierTest(name, "test", is_alone)


def test_tests_wait_for_cores_or_workers_and_then_for_those_that_run_alone() -> None:
    durations = {"waits": Duration(10, 1), "computes": Duration(10, 10), "alone": Duration(7, 1)}
    assert estimate_s([quick("waits")], durations) == 2
    assert estimate_s([quick("computes")], durations) == 5
    assert estimate_s([quick("computes"), quick("alone", is_alone=True)], durations) == 12


def test_a_missing_row_an_outdated_row_and_a_slow_test_are_named() -> None:
    tests = [quick("new"), quick("too slow"), quick("torture/round"), TierTest("marked", "test-slow", False)]
    durations = dict.fromkeys(["removed", "too slow", "torture/round", "marked"], Duration(15, 1))
    missing, outdated, too_slow = problems(tests, durations)
    assert missing.startswith("new has no row") and outdated.startswith("removed has a row") and too_slow.startswith("too slow takes 15 s")


def test_a_tier_may_fill_its_budget_but_not_exceed_it() -> None:
    tests, budget_s = [TierTest("all", "test-slow", True)], BUDGETS_S["test-slow"]
    assert not problems(tests, {"all": Duration(budget_s, 0)})
    [problem] = problems(tests, {"all": Duration(budget_s + 1, 0)})
    assert problem.startswith(f"make test-slow takes {budget_s + 1} s")


def test_each_target_is_in_the_makefile_and_its_paths_exist() -> None:
    makefile = (REPOSITORY / "Makefile").read_text()
    for target, steps in (TIERS | LONG_TARGETS).items():
        assert f"\n{target}:" in makefile
        assert not [path for step in steps if isinstance(step, Pytest) for path in step.paths if not (COMPAT_TESTS / path).exists()]
    for target, steps in LONG_TARGETS.items():
        assert steps[0].marks == f'long(target="{target}")'


def test_a_target_continues_after_a_failure_and_repeats_a_step_with_the_next_seed() -> None:
    needs_seed_8 = Command("step", ("sh", "-c", '[ "$CHRONOS_SEED $ROUNDS" = "8 3" ]'), {"ROUNDS": 3})
    steps = [Command("other", ("true",)), needs_seed_8, needs_seed_8]
    rows = run_steps(steps, argparse.Namespace(seed=7, cases="", pytest_options=[]))
    assert table(rows).splitlines()[-2:] == ["FAILED step: status 1", "2 passed, 1 failed, 0 skipped"]
    assert [result.passed for _, result, _ in rows] == [1, 0, 1]
