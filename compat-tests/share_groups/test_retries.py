"""Back-off and dead letters of share groups, on three nodes and on one node with ACLs."""

from __future__ import annotations

import contextlib
import json
import random
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import KafkaError, ShareConsumer
from confluent_kafka.admin import NewTopic

from harness.clients import header, producer, read_all, send_all
from harness.cluster import Cluster
from harness.node import Node
from harness.probes import ask, health
from harness.waiting import WAIT_S, now_ms, wait_until
from harness.wire.scram import upsertion
from share_groups import steps
from share_groups.steps import STATE, accept, answer, begin, in_sync, produce, trim
from share_groups.worker import ACCEPT, GAP, GROUP, REJECT, RELEASE, TARGET, TARGET_ENABLE, TOPIC, Refused, Worker, alter_request, backoff, connect

SETTINGS = [*steps.SETTINGS, "log.retention.check.interval.ms=200", "auto.create.topics.enable=false", "schedule.header.aliases=x-at:ms"]
# The offsets of the records that `begin` appends.
FIRST = [0, 1, 2, 3]
HOUR_MS = 3_600_000
INVALID_RECORD_STATE = 121
LOGIN_PORT = 9094

pytestmark = pytest.mark.cluster(SETTINGS, cuttable=True)


def try_alter(address: str, kind: int, name: str, settings: dict[str, Any], user: str = "") -> int:
    """Changes settings of a topic or a group, and returns the error code."""
    with contextlib.closing(connect(address)) as connection:
        if user:
            connection.log_in(user)
        return connection.ask("IncrementalAlterConfigs", 1, alter_request(kind, name, settings))["Responses"][0]["ErrorCode"]


def alter(worker: Worker, settings: dict[str, Any], topic: str = "") -> Worker:
    """Changes settings of the group or of a topic through the leader of the source, so that they apply to the next request."""
    leader = worker.cluster.leader(worker.name)
    wait_until(f"{settings} are set", lambda: not try_alter(leader.kafka, TOPIC if topic else GROUP, topic or worker.group, settings), WAIT_S)
    return worker


def create(cluster: Cluster, topic: str, nodes: list[Node], config: dict[str, str]) -> None:
    """Creates a topic that the first of the nodes leads."""
    cluster.admin.create_topics([NewTopic(topic, 1, replica_assignment=[[node.number for node in nodes]], config=config)])[topic].result(WAIT_S)


def with_target(worker: Worker, nodes: list[Node] | None = None, **config: str) -> Worker:
    """Gives the group a dead-letter topic, by default on the node that has no replica of the source."""
    create(worker.cluster, f"dlq.{worker.name}", nodes or [worker.cluster.leader(STATE)], {TARGET_ENABLE: "true", **config})
    return alter(worker, {TARGET: f"dlq.{worker.name}"})


def rpc(worker: Worker, method: str, **fields: Any) -> Any:
    """Calls a method for the group until it succeeds."""
    request = json.dumps({"group_id": worker.group, **fields})
    return wait_until(f"{method} succeeds", lambda: worker.cluster.leader(STATE).rows("rpc", f"GroupService/{method}", request), WAIT_S, 0.1)[0]


def ctl(worker: Worker, *arguments: str) -> list[Any]:
    """Runs a command that must succeed, and returns its rows."""
    done = worker.cluster.nodes[0].ctl("-o", "json", *arguments)
    assert not done.returncode, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


def failures(worker: Worker) -> dict[str, Any]:
    """Returns the ShareProgress of the partition."""
    return rpc(worker, "GetGroup")["group"]["offsets"][0]["share"]


def expect_problem(worker: Worker, text: str, unsent: int) -> None:
    """Waits until the description of the group says why dead letters cannot be written."""
    wait_until(f"the problem has '{text}'", lambda: text in failures(worker).get("problem", ""), WAIT_S, 0.2)
    assert int(failures(worker)["unsentDeadLetters"]) == unsent


def expect_letters(worker: Worker, offsets: list[int]) -> list[Any]:
    """Waits without a fetch until the group has no lag. Expects the dead letters of exactly these offsets, and returns them."""
    wait_until("no lag", lambda: (worker.progress() or (0, -1))[1] == 0, WAIT_S, 0.1)
    letters = list(read_all(worker.cluster.bootstrap, f"dlq.{worker.name}", seconds=WAIT_S).values())
    found = [int(header(letter, "__dlq.errors.offset")) for letter in letters]
    assert sorted(found) == sorted(offsets), found
    return letters


def log_start(cluster: Cluster, topic: str) -> int:
    """Returns the log start offset, or -1 if the leader does not serve yet."""
    response = ask(cluster.leader(topic), "ListOffsets", 1, {"ReplicaId": -1, "Topics": [{"Name": topic, "Partitions": [{"Timestamp": -2}]}]})
    return response["Topics"][0]["Partitions"][0]["Offset"] if response else -1


@pytest.mark.shares_cluster
def test_waits_grow_and_the_last_try_gives_a_dead_letter(cluster: Cluster, name: str) -> None:
    worker = alter(with_target(begin(cluster, name)), {**backoff(200, 2), "share.delivery.count.limit": 3})
    trim(worker, 3)
    due = 0
    # A gap at the offset of a record counts as a release.
    for count, ack in enumerate([RELEASE, GAP, RELEASE], 1):
        assert worker.take() == {3: count}
        assert now_ms() >= due
        due = now_ms() + 100 * 2**count
        worker.acknowledge({3: ack})
    [letter] = expect_letters(worker, [3])
    assert (header(letter, "__dlq.errors.delivery.count"), header(letter, "__dlq.errors.message")) == ("3", "delivery count limit reached")


def test_waits_survive_kills_of_the_leader_and_of_all_nodes(cluster: Cluster, name: str) -> None:
    worker = alter(begin(cluster, name), backoff(HOUR_MS))
    answer(worker, FIRST + produce(worker, 996), RELEASE)
    produce(alter(worker, backoff(3000)), 1)
    assert worker.take() == {1000: 1}
    for count, victims in enumerate([[cluster.leader(name)], cluster.nodes], 2):
        due = now_ms() + 3000
        worker.acknowledge({1000: RELEASE})
        for node in victims:
            node.kill()
        cluster.start_all()
        assert worker.take() == {1000: count}
        assert now_ms() >= due
        assert worker.progress() == (0, 1001)


@pytest.mark.shares_cluster
def test_later_records_pass_parked_ones_up_to_parked_max(cluster: Cluster, name: str) -> None:
    worker = alter(begin(cluster, name), {**backoff(HOUR_MS), "share.partition.max.record.locks": 100, "chronos.share.parked.max": 150})
    produce(worker, 197)
    for first in 0, 100:
        answer(worker, list(range(first, first + 100)), RELEASE)
    assert not worker.fetch()
    assert int(failures(worker)["waitingRecords"]) == 200
    accept(alter(worker, {"chronos.share.parked.max": 201}), [200])


@pytest.mark.shares_cluster
def test_retries_pass_a_window_that_is_full(cluster: Cluster, name: str) -> None:
    worker = alter(begin(cluster, name), {**backoff(700), "share.partition.max.record.locks": 100})
    produce(worker, 200)
    found = worker.take(1)
    worker.acknowledge({0: RELEASE})
    while len(found) <= 100 or found[0] == 1:
        found |= worker.take()
    assert found == {0: 2} | dict.fromkeys(range(1, 101), 1), found


@pytest.mark.shares_cluster
def test_a_late_accept_of_a_parked_record_is_refused(cluster: Cluster, name: str) -> None:
    worker = alter(begin(cluster, name), {**backoff(HOUR_MS), "chronos.share.retry.on": "timeout", "share.record.lock.duration.ms": 1000})
    assert worker.take(1) == {0: 1}
    wait_until("the record is parked", lambda: int(failures(worker).get("waitingRecords", 0)), WAIT_S, 0.2)
    try:
        worker.acknowledge({0: ACCEPT})
        raise AssertionError("the accept is confirmed")
    except Refused as error:
        assert error.args == (INVALID_RECORD_STATE,), error
    assert worker.progress() == (0, 4)


@pytest.mark.shares_cluster
def test_a_retry_is_cut_out_of_its_batch(cluster: Cluster, name: str) -> None:
    worker = alter(begin(cluster, name), backoff(1))
    accept(worker, FIRST)
    values = [random.randbytes(2500).hex().encode() for _ in range(100)]
    offsets = send_all(cluster.bootstrap, name, values, timeout_s=WAIT_S, **{"linger.ms": 1000, "compression.type": "lz4"})
    assert list(worker.take()) == offsets
    worker.acknowledge(dict.fromkeys(offsets, ACCEPT) | {offsets[57]: RELEASE})
    [batch] = wait_until("the retry", lambda: [r["Records"] for r in worker.send("ShareFetch", {}, MaxRecords=100, BatchSize=100) if r["AcquiredRecords"]], WAIT_S)
    assert len(batch) < 2 * len(values[57]), len(batch)
    worker.acknowledge({offsets[57]: RELEASE})
    [later], seen = produce(worker, 1), []
    with ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": name, "check.crcs": True}) as consumer:
        def has_both() -> bool:
            seen.extend((message.offset(), message.delivery_count(), message.value()) for message in consumer.poll(0.3))
            return len(seen) >= 2
        consumer.subscribe([name])
        wait_until("both records arrive", has_both, WAIT_S)
    assert sorted(seen) == [(offsets[57], 3, values[57]), (later, 1, b"v")]


def test_retention_keeps_parked_records_after_a_failover_without_workers(cluster: Cluster, name: str) -> None:
    worker, old = alter(begin(cluster, name), backoff(1)), cluster.leader(name)
    answer(worker, FIRST, RELEASE)
    worker.disconnect()
    worker.heartbeat(-1)
    alter(worker, {"retention.ms": 1}, name)
    old.kill()
    new = cluster.new_leader(name, 0, old)
    old.start()
    # A topic without a group shows that retention has run on the new leader.
    unread = Worker(cluster, f"{name}.unread")
    create(cluster, unread.name, [new], {"retention.ms": "1"})
    for _ in range(2):
        [offset] = produce(unread, 1)
        wait_until("retention runs", lambda: log_start(cluster, unread.name) > offset, WAIT_S)
    assert log_start(cluster, name) == 0
    answer(worker.join(), FIRST, ACCEPT, 2)
    wait_until("retention removes the finished records", lambda: log_start(cluster, name) == 4, WAIT_S)


@pytest.mark.shares_cluster
def test_a_trimmed_record_gives_an_empty_dead_letter(cluster: Cluster, name: str) -> None:
    worker = alter(with_target(begin(cluster, name)), backoff(1))
    answer(worker, FIRST, RELEASE)
    trim(worker, 1)
    answer(worker, FIRST[1:], ACCEPT, 2)
    [letter] = expect_letters(worker, [0])
    assert (letter.key(), letter.value(), header(letter, "__dlq.errors.message")) == (None, None, "removed from its topic before its next try")
    wait_until("the removal is logged", lambda: cluster.leader(name).log_since(0, f"removed from their topic.*{name}"), WAIT_S)


def test_parked_records_of_a_trimmed_leader_epoch_give_dead_letters(cluster: Cluster, name: str) -> None:
    def change_leader() -> None:
        old = cluster.leader(name)
        old.stop()
        old.start()
        in_sync(cluster)

    worker = alter(with_target(begin(cluster, name, **{"segment.bytes": "1048576"})), backoff(1))
    answer(worker, FIRST, RELEASE)
    change_leader()
    last = send_all(cluster.bootstrap, name, [b"v" * 700_000] * 4, timeout_s=WAIT_S)[-1]
    trim(worker, last)
    segments = f"*/partitions/{name}-0/segments/*.log"
    wait_until("the old segments are gone", lambda: all(len(list(node.data.glob(segments))) <= 1 for node in cluster.nodes), WAIT_S)
    change_leader()
    accept(worker, [last])
    expect_letters(worker, FIRST)


@contextlib.contextmanager
def letters_in_flight(cluster: Cluster, name: str, topic: str) -> Iterator[Node]:
    """Yields the leader of `topic` for a fault, when the target has appended the first of two batches of dead letters. Then expects each letter once."""
    def has_letters(node: Node) -> bool:
        return any(b"__dlq." in path.read_bytes() for path in node.data.glob(f"*/partitions/dlq.{name}-0/segments/*.log"))

    worker, shard = begin(cluster, name), cluster.leader(STATE)
    [follower] = cluster.others(cluster.leader(name), shard)
    # The fault hits one of the three leaders, and source and target never have the same one.
    targets = [shard, follower] if topic == name else [follower, shard]
    offsets, victim = FIRST + produce(with_target(worker, targets), 296), cluster.leader(topic)
    assert list(worker.take(300)) == offsets and cluster.links
    # Slow links leave time for the fault before the source learns of the append.
    cluster.links.delay(100)
    worker.acknowledge(dict.fromkeys(offsets, REJECT))
    worker.disconnect()
    wait_until("the target has dead letters", lambda: all(map(has_letters, targets)), WAIT_S, 0.005)
    yield victim
    cluster.links.delay(0)
    expect_letters(worker, offsets)
    cluster.heal()
    in_sync(cluster)
    # The old leader may send its batch again, and the next batch must not be taken for a duplicate.
    answer(worker, produce(worker, 1), REJECT)
    expect_letters(worker, [*offsets, 300])


@pytest.mark.slow
def test_dead_letters_are_written_once_when_a_leader_is_killed(cluster: Cluster, name: str) -> None:
    for group, topic in [(f"{name}.1", f"{name}.1"), (f"{name}.2", f"dlq.{name}.2"), (f"{name}.3", STATE)]:
        with letters_in_flight(cluster, group, topic) as leader:
            leader.kill()


@pytest.mark.slow
def test_dead_letters_are_written_once_when_a_leader_is_cut_off(cluster: Cluster, name: str) -> None:
    for group, topic in [(f"{name}.1", f"{name}.1"), (f"{name}.2", f"dlq.{name}.2"), (f"{name}.3", STATE)]:
        with letters_in_flight(cluster, group, topic) as leader:
            mark = len(leader.log())
            cluster.isolate(leader)
            # Until its lease ends, it gives consumers an old high watermark.
            wait_until("the node stops serving", lambda: "this node stops serving" in leader.log()[mark:], WAIT_S)


@pytest.mark.shares_cluster
def test_a_dead_letter_names_its_source_and_has_renamed_headers(cluster: Cluster, name: str) -> None:
    worker, began = with_target(begin(cluster, name)), now_ms()
    accept(worker, FIRST)
    p = producer(cluster.bootstrap)
    for renamed in "chronos-message-id", "x-at":
        p.produce(name, "value", "key", timestamp=began - HOUR_MS, headers=[("mine", "kept"), (renamed, str(began)), ("__dlq.errors.group", "old")])
    assert not p.flush(WAIT_S)
    answer(worker, [4, 5], REJECT)
    sources = read_all(cluster.bootstrap, name, seconds=WAIT_S)
    for offset, renamed, letter in zip([4, 5], ["chronos-message-id", "x-at"], expect_letters(worker, [4, 5])):
        own = {"topic": name, "topic.id": uuid.UUID(worker.topic_id), "partition": 0, "offset": offset, "leader.epoch": sources[0, offset].leader_epoch(),
               "group": name, "delivery.count": 1, "message": "rejected by a member"}
        expected = {"mine": "kept", f"__dlq.source.{renamed}": str(began)} | {f"__dlq.errors.{key}": str(value) for key, value in own.items()}
        if renamed == "chronos-message-id":
            expected["__dlq.source.chronos-applied"] = dict(sources[0, offset].headers())["chronos-applied"].decode()
        assert sorted((key, value.decode()) for key, value in letter.headers()) == sorted(expected.items()), letter.headers()
        assert (letter.key(), letter.value()) == (b"key", b"value") and letter.timestamp()[1] >= began


@pytest.mark.shares_cluster
def test_only_a_dead_letter_above_the_segment_size_waits(cluster: Cluster, name: str) -> None:
    worker = with_target(begin(cluster, name, **{"max.message.bytes": "2000000"}), **{"max.message.bytes": "1000", "segment.bytes": str(1 << 20)})
    accept(worker, FIRST)
    values = [random.randbytes(size) for size in (900_000, 1_100_000, 1)]
    answer(worker, send_all(cluster.bootstrap, name, values, timeout_s=WAIT_S, **{"message.max.bytes": 2_000_000}), REJECT)
    wait_until("the letter waits", lambda: "segment.bytes" in failures(worker).get("problem", ""), WAIT_S, 0.2)
    cluster.nodes[0].ctl("topic", "alter", f"dlq.{name}", "--reset", "segment.bytes").check_returncode()
    assert [letter.value() for letter in expect_letters(worker, [4, 5, 6])] == values


@pytest.mark.shares_cluster
def test_an_unfit_target_cannot_be_set(cluster: Cluster, name: str) -> None:
    enabled = {TARGET_ENABLE: "true"}
    worker = begin(cluster, f"dlq.{name}", **enabled)
    accept(worker, FIRST)
    unfit = {"dlq.disabled": {}, "dlq.compacted": {**enabled, "cleanup.policy": "compact"}, "no-prefix": enabled}
    for topic, config in unfit.items():
        create(cluster, topic, cluster.nodes[:1], config)
    codes = {(topic, node.number): try_alter(node.kafka, GROUP, worker.group, {TARGET: topic}) for topic in [*unfit, "dlq.missing", worker.name] for node in cluster.nodes}
    assert set(codes.values()) == {KafkaError.INVALID_CONFIG}, codes


@pytest.mark.shares_cluster
def test_dead_letters_wait_without_workers_until_the_target_is_fixed(cluster: Cluster, name: str) -> None:
    worker, target = alter(with_target(begin(cluster, name)), {"chronos.share.parked.max": 4}), f"dlq.{name}"
    answer(alter(worker, {"cleanup.policy": "compact"}, target), FIRST, REJECT)
    expect_problem(worker, "is compacted", 4)
    produce(worker, 1)
    assert not worker.fetch()
    worker.disconnect()
    worker.heartbeat(-1)
    alter(worker, {"cleanup.policy": "delete", TARGET_ENABLE: "false"}, target)
    expect_problem(worker, "is not enabled", 4)
    alter(worker, {TARGET_ENABLE: "true"}, target)
    wait_until("the dead letters are written", lambda: worker.progress() == (4, 1), WAIT_S, 0.1)
    accept(worker.join(), [4])
    expect_letters(worker, FIRST)
    assert not failures(worker).get("problem")


@pytest.mark.shares_cluster
def test_a_target_that_is_created_again_gets_the_unsent_dead_letters(cluster: Cluster, name: str) -> None:
    worker = with_target(begin(cluster, name))
    answer(worker, FIRST, REJECT)
    expect_letters(worker, FIRST)
    cluster.delete_topic(f"dlq.{name}")
    answer(worker, produce(worker, 2), REJECT)
    expect_problem(worker, "does not exist", 2)
    assert ("DEAD_LETTERS_WAIT", f"{name}-0") in [(problem["reason"], problem.get("subject")) for problem in health(cluster.nodes[0])[1]]
    create(cluster, f"dlq.{name}", [cluster.leader(STATE)], {TARGET_ENABLE: "true"})
    expect_letters(worker, [4, 5])


@pytest.mark.shares_cluster
def test_a_source_that_is_created_again_has_no_parked_records(cluster: Cluster, name: str) -> None:
    worker = alter(with_target(begin(cluster, name)), backoff(HOUR_MS))
    answer(worker, FIRST, RELEASE)
    cluster.delete_topic(name)
    wait_until("the progress is gone", lambda: not worker.progress(), WAIT_S)
    accept(begin(cluster, name), FIRST)
    expect_letters(worker, [])


@pytest.mark.shares_cluster
def test_a_redrive_reaches_only_its_group(cluster: Cluster, name: str) -> None:
    other = Worker(cluster, name, f"{name}.other").configure(auto_offset_reset="earliest")
    worker = with_target(begin(cluster, name))
    accept(other.join(), FIRST)
    answer(worker, FIRST, REJECT)
    letter = expect_letters(worker, FIRST)[2]
    epoch = int(header(letter, "__dlq.errors.leader.epoch"))
    trim(worker, 1)
    records = [{"offset": offset, "leader_epoch": at} for offset, at in [(0, epoch), (1, epoch + 1), (2, epoch)]]
    for last in "REDRIVEN", "UNFINISHED":
        results = rpc(worker, "RedriveRecords", topic=name, topic_id=header(letter, "__dlq.errors.topic.id"), records=records)["results"]
        assert results == [f"REDRIVE_RESULT_{result}" for result in ("REMOVED", "REMOVED", last)], results
    assert not other.fetch() and other.progress() == (4, 0)
    answer(worker, [2], REJECT)
    expect_letters(worker, [*FIRST, 2])


@pytest.mark.shares_cluster
def test_a_reset_drops_parked_records_and_hides_no_second_failure(cluster: Cluster, name: str) -> None:
    worker = alter(with_target(begin(cluster, name)), backoff(HOUR_MS))
    answer(worker, FIRST, RELEASE)
    for times in 1, 2:
        answer(worker.reset(2), [2, 3], REJECT)
        expect_letters(worker, [2, 3] * times)


def test_an_unclean_election_drops_only_the_waits_of_lost_records(cluster: Cluster, name: str) -> None:
    worker = alter(begin(cluster, name, **{"unclean.leader.election.enable": "true"}), backoff(HOUR_MS))
    old = cluster.leader(name)
    [behind] = cluster.others(old, cluster.leader(STATE))
    behind.stop()
    answer(worker, FIRST + produce(worker, 2), RELEASE)
    old.kill()
    behind.start()
    assert produce(worker, 3) == [4, 5, 6]
    accept(worker, [4, 5, 6])
    assert worker.progress() == (0, 4)
    old.start()


@pytest.fixture
def single_node_with_acls(scratch: Path) -> Iterator[Cluster]:
    """Runs a node that is alone, and has a second listener for logins."""
    cluster = Cluster(scratch)
    [node] = cluster.nodes = cluster.nodes[:1]
    cluster.bootstrap = node.kafka
    node.settings = [
        *cluster.settings, *SETTINGS, f"listeners=PLAINTEXT://{node.kafka},SASL_PLAINTEXT://{node.host}:{LOGIN_PORT}", "grpc.security.protocol=PLAINTEXT",
        "authorizer.class.name=StandardAuthorizer", "allow.everyone.if.no.acl.found=true",
    ]
    with cluster:
        yield cluster


def test_dead_letters_need_the_permissions_of_the_user_who_set_the_target(single_node_with_acls: Cluster, name: str) -> None:
    cluster = single_node_with_acls
    [node], worker, target = cluster.nodes, Worker(cluster, name).configure(auto_offset_reset="earliest"), f"dlq.{name}"

    def acl(command: str, user: str, operation: str, topic: str) -> None:
        node.ctl("acl", *command.split(), "--user", user, "--operation", operation, "--topic", topic).check_returncode()

    def alter_as(user: str, settings: dict[str, Any]) -> int:
        return try_alter(f"{node.host}:{LOGIN_PORT}", GROUP, name, settings, user)

    worker.ask_all("AlterUserScramCredentials", 0, {"Upsertions": [upsertion("owner"), upsertion("other")]}, "Results")
    create(cluster, name, [node], {})
    create(cluster, target, [node], {TARGET_ENABLE: "true"})
    # The worker may not write to the target. All users may change the group, which has no ACL.
    acl("add", "ANONYMOUS", "all", name)
    acl("add", "ANONYMOUS", "read", target)
    assert alter_as("owner", {TARGET: target}) == KafkaError.TOPIC_AUTHORIZATION_FAILED
    acl("add", "owner", "write", target)
    assert not alter_as("owner", {TARGET: target})
    answer(worker.join(), produce(worker, 1), REJECT)
    expect_problem(worker, "lacks Read", 1)
    acl("add", "owner", "read", name)
    expect_letters(worker, [0])
    acl("add --deny", "owner", "write", target)
    answer(worker, produce(worker, 1), REJECT)
    expect_problem(worker, "lacks Write", 1)
    acl("add", "other", "write", target)
    acl("add", "other", "read", name)
    assert not alter_as("other", {"errors.deadletterqueue.copy.record.enable": "false"})
    assert [letter.value() for letter in expect_letters(worker, [0, 1])] == [b"v", None]
    acl("add --deny", "other", "write", target)
    for operation in "read", "describe":
        node.ctl("acl", "add", "--user", "ANONYMOUS", "--operation", operation, "--group", name).check_returncode()
    answer(worker, produce(worker, 1), REJECT)
    expect_problem(worker, "you need DescribeConfigs", 1)
