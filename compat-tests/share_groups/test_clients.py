"""The share consumers of Java, librdkafka and franz-go on one node."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator

import pytest

from harness.clients import CONNECT_AT_ONCE, admin, create_topic, producer, read_all
from harness.node import Node
from harness.waiting import WAIT_S, wait_until
from share_groups.clients import COMMANDS, SETTINGS, Group, group_of

SHORT_LOCK_S = 4

pytestmark = [pytest.mark.slow, pytest.mark.node(SETTINGS)]


@pytest.fixture(params=COMMANDS)
def group(request: pytest.FixtureRequest, node: Node, name: str) -> Iterator[Group]:
    """Yields a group for each client."""
    with group_of(node, request.param, name) as group:
        yield group


def test_many_workers_accept_each_record_once(group: Group) -> None:
    group.start(5, "ACCEPT", partitions=2)

    def all_have_worked() -> bool:
        group.send(20)
        return len(group.sent) >= 1000 and all(worker.results for worker in group.workers)

    wait_until("each worker has accepted records", all_have_worked, WAIT_S)
    group.expect_accepted_once(group.sent)
    assert {result for worker in group.workers for result in worker.results} == {"confirmed"}


def test_the_record_of_a_crashed_worker_goes_to_another(group: Group) -> None:
    group.start(2, None)
    [value] = group.send(1)
    crashing, killed_at = group.wait_for_try(1).worker, time.monotonic()
    crashing.kill()
    second = group.wait_for_try(2)
    # The lost connection ends the lock, long before the member's session of 45 s ends.
    assert killed_at < second.received_at < killed_at + 30
    assert second.worker.accept() == "confirmed"
    group.wait_for_no_lag()
    assert [(one.value, one.count) for one in group.tries] == [(value, 1), (value, 2)]


def test_a_lock_expires_and_the_late_accept_is_refused(group: Group) -> None:
    group.start(2, None, "--lock", f"{SHORT_LOCK_S}s")
    sent_at, [value] = time.monotonic(), group.send(1)
    first, second = group.wait_for_try(1), group.wait_for_try(2)
    # A client that fetches ahead can lock the record again for the worker that hangs.
    assert first.value == second.value == value and 1 == first.count < second.count
    assert second.received_at >= sent_at + SHORT_LOCK_S * (second.count - 1)
    assert re.search("invalid_?record_?state", first.worker.accept(), re.IGNORECASE)
    assert second.worker.accept() == "confirmed"
    group.wait_for_no_lag()


def test_aborted_records_are_never_delivered(group: Group) -> None:
    group.start(1, "ACCEPT", "--set", "share.isolation.level=read_committed")
    expected = group.send(1)
    group.expect_accepted_once(expected)
    plain, transactional = group.producer, producer(group.node.kafka, **CONNECT_AT_ONCE, **{"transactional.id": group.name})
    transactional.init_transactions(WAIT_S)
    for commits in False, True, False, True, False:
        transactional.begin_transaction()
        group.producer = transactional
        inside = group.send(3, "committed" if commits else "aborted")
        group.producer = plain
        behind = group.send(1)
        assert len(group.tries) == len(expected), "a record has passed an open transaction"
        (transactional.commit_transaction if commits else transactional.abort_transaction)(WAIT_S)
        expected += inside + behind if commits else behind
        group.expect_accepted_once(expected)


def test_a_worker_continues_with_a_topic_that_is_created_again(group: Group) -> None:
    group.start(1, "ACCEPT")
    group.expect_accepted_once(group.send(5, "old"))
    client = admin(group.node.kafka)
    client.delete_topics([group.name])[group.name].result(WAIT_S)
    create_topic(group.node.kafka, group.name)
    group.producer = producer(group.node.kafka, **CONNECT_AT_ONCE)
    # The first five have offsets that the group had finished.
    group.send(8, "new")
    group.expect_accepted_once(group.sent)


def dead_letters(group: Group) -> list[str]:
    group.wait_for_no_lag()
    return [letter.value().decode() for letter in read_all(group.node.kafka, f"dlq.{group.name}", seconds=WAIT_S).values()]


def test_a_record_on_which_workers_close_is_given_up_and_its_neighbors_lose_no_try(group: Group) -> None:
    create_topic(group.node.kafka, group.name)
    group.ctl("setup", "--topic", group.name, "--tries", "2", "--backoff", "1h", "--dead-letter-topic", f"dlq.{group.name}")
    before, poison, *after = group.send(5)
    # The first two closes cost no try.
    for _ in range(4):
        group.add_worker(lambda value: "CLOSE" if value == poison else "ACCEPT").process.wait(WAIT_S)
    group.add_worker("ACCEPT")
    assert dead_letters(group) == [poison]
    assert {(one.value, one.count) for one in group.tries} == {(poison, 2), *((value, 1) for value in [before, poison, *after])}


def test_a_failing_key_blocks_only_itself_and_all_keep_their_order(group: Group) -> None:
    options = "--per-key", "1", "--tries", "2", "--backoff", "1h", "--dead-letter-topic", f"dlq.{group.name}"
    group.start(2, lambda value: "RELEASE" if value.startswith("0-") else "ACCEPT", *options)
    sender = producer(group.node.kafka, **{"compression.type": "lz4"})
    for first in range(0, 1000, 10):
        for step in range(3):
            for key in range(first, first + 10):
                sender.produce(group.name, f"{key}-{step}", str(key))
    assert not sender.flush(WAIT_S)
    wait_until("the other keys are finished", lambda: group.ctl("describe")[0]["lag"] == 3, WAIT_S, 0.2)
    assert [(row["position"], row["state"]) for row in group.ctl("records")] == [("0:0", "waiting"), ("0:10", "blocked"), ("0:20", "blocked")]
    group.ctl("setup", "--backoff", "10ms")
    group.ctl("retry", group.name, "0:0")
    assert dead_letters(group) == ["0-0", "0-1", "0-2"]
    steps = [""] * 1000
    for key, step in (one.value.split("-") for one in group.tries):
        steps[int(key)] += step
    assert steps == ["001122"] + ["012"] * 999
