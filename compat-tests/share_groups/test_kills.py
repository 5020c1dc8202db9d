"""Kills a node again and again while Java's share consumer releases all records.

A try may repeat, but none is left out, and each record becomes exactly one dead letter.
"""

from __future__ import annotations

import random
import time
from collections import Counter, defaultdict
from collections.abc import Iterator

import pytest

from harness.clients import header, read_all
from harness.environment import SEED, setting
from harness.node import Node
from harness.waiting import WAIT_S, wait_until
from share_groups.clients import SETTINGS, Group, group_of

TRIES = 3
KILLS = setting("CHRONOS_SHARE_KILLS", 6)

pytestmark = pytest.mark.slow


@pytest.fixture
def group(node: Node, name: str) -> Iterator[Group]:
    """Yields a group for Java's share consumer."""
    with group_of(node, "java", name) as group:
        yield group


@pytest.mark.node(SETTINGS)
def test_kills_of_a_node_neither_lose_nor_double_a_dead_letter(group: Group) -> None:
    rng, target = random.Random(SEED), f"dlq.{group.name}"
    group.start(1, "RELEASE", "--backoff", "1s", "--jitter", "0", "--tries", str(TRIES), "--dead-letter-topic", target)
    for kill in range(KILLS):
        for _ in range(10):
            group.send(2)
            time.sleep(rng.uniform(0, 0.1))
        # Two of three kills closely follow a last try, when the node writes the dead letter.
        if kill % 3:
            seen = len(group.tries)
            wait_until("a last try", lambda: any(one.count == TRIES for one in group.tries[seen:]), WAIT_S, 0.001)
        time.sleep(rng.uniform(0, 0.01 if kill % 3 else 1))
        group.node.kill()
        group.node.start()
    wait_until("each record has had its last try", lambda: {one.value for one in group.tries if one.count == TRIES} == set(group.sent), WAIT_S, 0.1)
    group.wait_for_no_lag()

    letters = read_all(group.node.kafka, target, seconds=WAIT_S).values()
    found, expected = Counter(letter.value().decode() for letter in letters), Counter(group.sent)
    assert found == expected, f"dead letters: too many {found - expected}, missing {expected - found}"
    assert {header(letter, "__dlq.errors.delivery.count") for letter in letters} == {str(TRIES)}
    tries = defaultdict(list)
    for one in group.tries:
        tries[one.value].append(one)
    for value, of_value in tries.items():
        counts = [one.count for one in of_value]
        assert counts == sorted(counts) and set(counts) == set(range(1, TRIES + 1)), f"the tries of {value}: {counts}"
        times = [one.received_at - of_value[0].received_at for one in of_value]
        # The node's clock has whole milliseconds.
        assert all(at >= 2 ** (count - 1) - 1 - count / 1000 for count, at in zip(counts, times)), f"a wait of {value} is too short: {counts} at {times}"
    print(f"{KILLS} kills, {len(letters)} dead letters, {len(group.tries) - TRIES * len(letters)} repeated tries")
