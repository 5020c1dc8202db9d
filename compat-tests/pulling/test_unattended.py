"""Jobs meet dead letters, missing topics, a changed password and a new Kafka. The cases of a test share one Kafka, whose start takes long."""

from __future__ import annotations

import json
import os
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Message
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

from backups.steps import ctl
from harness.clients import admin, create_topic, header, producer, read_all
from harness.cluster import Cluster
from harness.node import Node
from harness.probes import health
from harness.waiting import WAIT_S, now_ms, wait_until
from held_records.test_copies import AFTER, CANCEL, KEY, LATER, held

from .steps import OWN_WORKER, WITH_LOGINS, Job, Kafka, login

NO_NEW_TOPICS = "auto.create.topics.enable=false"
LARGE = "x" * 3_000


def new_job(node: Node, kafka: str, name: str, partitions: int = 1) -> Job:
    create_topic(kafka, f"dlq.{name}.back")
    return Job(node, kafka, name, partitions)


def alter(kafka: str, topic: str, setting: str) -> None:
    entry = ConfigEntry(*setting.split("="), incremental_operation=AlterConfigOpType.SET)
    client, resource = admin(kafka), ConfigResource("topic", topic, incremental_configs=[entry])
    client.incremental_alter_configs([resource])[resource].result(WAIT_S)
    wait_until("the broker has the setting", lambda: client.describe_configs([resource])[resource].result(WAIT_S)[entry.name].value == entry.value, WAIT_S)


def counts(status: dict[str, Any]) -> tuple[int, int]:
    return status.get("dead_letters"), status.get("open_dead_letters")


def wait_for_back(job: Job, records: int, dead_letters: int, open_ones: int) -> None:
    def has_them() -> bool:
        back = job.status()["back"]
        return (back["records"], *counts(back)) == (records, dead_letters, open_ones)

    wait_until(f"the way back has {records} records and {open_ones} of {dead_letters} dead letters", has_them, WAIT_S, 0.2)


def refused_records_are_counted_and_sent_again_once(node: Node, kafka: str) -> None:
    job = new_job(node, kafka, "refused").start()
    alter(kafka, job.topic, "max.message.bytes=2000")
    job.send({"a": {}, LARGE: {"own": "header"}, "routed": {"chronos-target-topic": "elsewhere"}, "b": {}})
    job.expect("a", "b")
    wait_for_back(job, 2, 2, 2)
    assert "JOB_DEAD_LETTERS" in str(health(node)) and node.metric('chronos_job_dead_letters{direction="forward",job_id="refused.back"}') == 2
    assert "forward redrive refused.back" in node.ctl("-o", "table", "pull", "status").stdout
    create_topic(kafka, "elsewhere")
    assert "2 open dead letters" in node.ctl("forward", "seek", "refused.back", "--to", "earliest").stderr
    done = node.ctl("forward", "redrive", "refused.back")
    assert done.returncode and "1 sent again, 1 still open" in done.stderr and "max.message.bytes" in done.stderr, done.stderr
    alter(kafka, job.topic, "max.message.bytes=100000")
    assert [ctl(node, "forward", "redrive", "refused.back")[0]["message"] for _ in range(2)] == ["dead letters: 1 sent again", "the job has no open dead letter"]
    job.expect("a", "b", LARGE)
    assert [record.value() for record in read_all(kafka, "elsewhere").values()] == [b"routed"]
    names = [name for name, _ in list(read_all(kafka, job.topic).values())[-1].headers()]
    assert "own" in names and not [name for name in names if "forward" in name]
    wait_for_back(job, 4, 2, 0)
    assert "JOB_DEAD_LETTERS" not in str(health(node))


def a_redrive_replaces_no_newer_record_of_a_compacted_topic(node: Node, kafka: str) -> None:
    job = new_job(node, kafka, "compacted").start()
    for setting in "cleanup.policy=compact", "max.message.bytes=2000":
        alter(kafka, job.topic, setting)
    job.send({f"old {LARGE}": {}, "new": {}}, key="replaced")
    job.send({LARGE: {}}, key="only")
    wait_for_back(job, 1, 2, 2)
    alter(kafka, job.topic, "max.message.bytes=100000")
    assert "1 sent again, 1 left out" in ctl(node, "forward", "redrive", "compacted.back")[0]["message"]
    job.expect("new", LARGE)
    ctl(node, "topic", "alter", job.topic, "-c", "max.message.bytes=2000")
    job.send({f"old {LARGE}": {}, "newer": {}}, key="replaced")
    job.expect("new", LARGE, "newer")
    ctl(node, "topic", "alter", job.topic, "--reset", "max.message.bytes")
    assert "letters: 1 left out" in ctl(node, "pull", "redrive", job.inbox)[0]["message"]


def a_redrive_that_was_interrupted_before_the_window_asks_first(node: Node, kafka: str) -> None:
    job = new_job(node, kafka, "interrupted").start()
    ctl(node, "topic", "alter", job.topic, "-c", "max.message.bytes=2000")
    job.send({LARGE: {}})
    wait_until("a dead letter", lambda: counts(job.status()) == (1, 1), WAIT_S, 0.2)
    ctl(node, "topic", "alter", job.topic, "--reset", "max.message.bytes")
    job.stop()
    job.start("--external-worker")
    stored = job.rpc("GetPullState") or {}
    state = json.dumps(json.loads(stored["value"]) | {"redriven_since": 1})
    assert job.rpc("SavePullState", version=stored["version"], value=state) is not None
    job.start("--replace", *OWN_WORKER)
    assert "repeat the redrive to accept duplicates" in node.ctl("pull", "redrive", job.inbox).stderr
    ctl(node, "pull", "redrive", job.inbox)
    job.expect(LARGE)


def a_pulled_dead_letter_undoes_no_cancel(node: Node, kafka: str) -> None:
    job = new_job(node, kafka, "pulled").start()
    ctl(node, "topic", "alter", job.topic, "-c", "max.message.bytes=2000")
    job.send({f"{key} {LARGE}": {**LATER, KEY: key} for key in ("paid", "moved", "open")} | {None: {**CANCEL, KEY: "paid"}, "newer": {**LATER, KEY: "moved"}, "never": {AFTER: "soon"}})
    wait_until("four dead letters", lambda: counts(job.status()) == (4, 4), WAIT_S, 0.2)
    ctl(node, "topic", "alter", job.topic, "--reset", "max.message.bytes")
    for expected in "1 sent again, 2 left out for a newer record of their key, 1 still open", "letters: 1 still open":
        assert expected in (done := node.ctl("pull", "redrive", job.inbox)).stderr and done.returncode, done.stderr
    assert sorted(value[:4] for value, _ in held(node, job.topic)) == ["newe", "open"]
    assert ctl(node, "pull", "redrive", job.inbox, "--discard") == [{"job": job.inbox, "done": True, "message": "dead letters: 1 discarded", "open_dead_letters": 0}]


def a_late_topic_and_old_timestamps_cost_no_record(node: Node, kafka: str) -> None:
    job = new_job(node, kafka, "late")
    alter(kafka, job.inbox, "cleanup.policy=compact")
    done = node.ctl(*job.words, "--prefix", "copy.")
    assert not done.returncode and "is compacted" in done.stderr and "no topic copy.late" in done.stderr, done.stderr
    old = [str(number) for number in range(30)]
    for value in old:
        job.send({value: {}}, key=value, timestamp=now_ms() - 3_600_000)
    job.waits_for("waits at offset 0")
    create_topic(kafka, "copy.late", config={"message.timestamp.before.max.ms": "60000"})
    wait_for_back(job, 30, 0, 0)
    assert [record.value().decode() for record in read_all(kafka, "copy.late").values()] == old


def a_change_of_mode_repeats_nothing_and_a_seek_does(node: Node, kafka: str) -> None:
    job, sent = new_job(node, kafka, "mode").start(), []
    for value, options in ("a", ["--at-least-once"]), ("b", ["--reset", "at-least-once"]), ("c", []):
        job.send({value: {}})
        job.expect(*(sent := [*sent, value]))
        job.start("--replace", *options)
    assert "3 offsets again" in ctl(node, "forward", "seek", "mode.back", "--to", "-1h")[0]["message"]
    job.expect(*"abcabc")
    assert "stays where it is" in node.ctl("pull", "seek", job.inbox, "--to", "earliest").stderr
    ctl(node, "forward", "pause", "mode.back")
    ctl(node, "topic", "trim", job.topic, "--partition", 0, "--before", 2)
    assert not ctl(node, "forward", "seek", "mode.back", "--to", "-1h")[0]["done"]
    ctl(node, "forward", "resume", "mode.back")
    job.waits_for("earlier ones are deleted: 1")
    job.expect(*"abcabcc")
    ctl(node, "forward", "pause", "mode.back")
    wait_until("the worker has ended", lambda: not job.status()["back"]["worker_process_id"], WAIT_S, 0.1)
    ctl(node, "produce", job.topic, "-v", "skipped")
    ctl(node, "forward", "seek", "mode.back", "--to", "latest")
    ctl(node, "produce", job.topic, "-v", "d")
    ctl(node, "forward", "resume", "mode.back")
    job.expect(*"abcabccd")


def consumers_of_etf1_get_the_same_partitions_and_headers(node: Node, kafka: str) -> None:
    job, keys = new_job(node, kafka, "etf1", 6), [f"video-{number}" for number in range(12)]
    job.start("--key-is-schedule-key", "--scheduler-headers", "-c", "partitioner=consistent_random")
    client, due = producer(kafka), {"scheduler-epoch": str(now_ms() // 1000), "scheduler-target-topic": job.topic}
    for key in [*keys, None]:
        client.produce(job.topic, "direct", key)
        client.produce(job.inbox, "delayed", f"online-{key}", headers={**due, "scheduler-target-key": key}, timestamp=1_700_000_000_999)
    assert not client.flush(WAIT_S)
    wait_until("all return", lambda: len(job.returned()) == 26, WAIT_S, 0.2)
    records = read_all(kafka, job.topic, range(6)).values()
    direct, delayed = ({record.key(): record for record in records if record.value() == kind} for kind in (b"direct", b"delayed"))
    assert all(delayed[key.encode()].partition() == direct[key.encode()].partition() for key in keys)
    assert [header(delayed[None], f"scheduler-{name}") for name in ("key", "topic", "timestamp")] == ["online-None", job.inbox, "1700000000"]


@pytest.mark.slow
def test_no_refused_record_is_lost_unseen(node: Node, scratch: Path) -> None:
    with Kafka(scratch, NO_NEW_TOPICS) as kafka:
        for case in (
            refused_records_are_counted_and_sent_again_once, a_redrive_replaces_no_newer_record_of_a_compacted_topic, a_pulled_dead_letter_undoes_no_cancel,
            a_late_topic_and_old_timestamps_cost_no_record, a_change_of_mode_repeats_nothing_and_a_seek_does, consumers_of_etf1_get_the_same_partitions_and_headers,
            a_redrive_that_was_interrupted_before_the_window_asks_first,
        ):
            case(node, kafka.address)


def logs_in(job: Job, kafka: Kafka, password: Path) -> Job:
    job.words[job.words.index(kafka.address)] = kafka.secured
    job.words += login(password)
    return job


def change_password(job: Job, kafka: Kafka, file: Path, password: str) -> None:
    """Kafka gets the password first, and the file is empty for a while."""
    file.write_text("")
    kafka.set_password(password)
    job.waits_for("invalid credentials")
    file.write_text(f"{password}\n")


@pytest.mark.slow
def test_a_job_follows_a_new_password_and_a_new_kafka(node: Node, scratch: Path) -> None:
    (password := scratch / "password").write_text("first")
    with Kafka(scratch, *WITH_LOGINS) as kafka:
        kafka.set_password("first")
        job = logs_in(Job(node, kafka.address, "t"), kafka, password).start()
        job.send({"a": {}, "paid": {**LATER, KEY: "paid"}, "open": {**LATER, KEY: "open"}})
        job.expect("a")
        change_password(job, kafka, password, "second")
        job.send({"b": {}})
        job.expect("a", "b")
        kafka.erase()
        kafka.start()
        job = Job(node, kafka.address, "t")
        job.send({None: {**CANCEL, KEY: "paid"}, "c": {}})
        assert "would get: sasl.password" in node.ctl(*job.words, "--replace").stderr
        without_login = [f"--reset={name}" for name in ("security.protocol", "sasl.mechanism", "sasl.username", "sasl.password")]
        assert "pull seek" in node.ctl("-o", "table", *job.words, "--replace", *without_login).stdout
        assert "has 2 to pull" in ctl(node, "pull", "seek", "--to", "earliest")[0]["message"]
        job.expect("c")
        assert [value for value, _ in held(node, "t")] == ["open"]


@pytest.mark.slow
def test_a_start_fails_if_the_way_back_cannot_work(node: Node, scratch: Path) -> None:
    with Node(scratch / "other", scratch / "other.log") as other:
        # The progress of a forward job is larger than this.
        create_topic(other.kafka, "chronos-forward-progress", config={"max.message.bytes": "70"})
        job = Job(node, other.kafka, "t", config={"chronos.schedule.enable": "false"})
        done = node.ctl(*job.words)
        assert done.returncode and "its way back does not work" in done.stderr and "--at-least-once" in done.stderr, done.stderr
        assert not node.rows("pull", "status") and not node.rows("forward", "status")
        job.start("--at-least-once").send({"a": {}})
        job.expect("a")


@pytest.mark.slow
def test_a_job_that_returns_to_its_first_cluster_repeats_nothing(node: Node, scratch: Path) -> None:
    with Node(scratch / "a", scratch / "a.log") as a, Node(scratch / "b", scratch / "b.log") as b:
        first, second = (Job(node, other.kafka, "t", config={"chronos.schedule.enable": "false"}) for other in (a, b))
        for other in a, b:
            ctl(other, "topic", "alter", "t", "-c", "max.message.bytes=2000")
        first.start().send({f"a {LARGE}": {}, "a": {}})
        first.expect("a")
        wait_for_back(first, 1, 1, 1)

        def move_to(job: Job, value: str, *expected: str) -> None:
            job.start("--replace").ctl("seek", "--to", "latest")
            job.send({value: {}})
            job.expect(*expected)

        move_to(second, "b", "b")
        assert "does not have it" in node.ctl("forward", "redrive", "t.back").stderr
        wait_for_back(second, 2, 1, 1)
        move_to(first, "c", "a", "c")
        ctl(a, "topic", "alter", "t", "--reset", "max.message.bytes")
        assert ctl(node, "forward", "redrive", "t.back")[0]["message"] == "dead letters: 1 sent again"
        first.expect("a", "c", f"a {LARGE}")


@pytest.mark.long(target="pull-soak")
def test_reminders_return_once_through_the_changes_of_three_brokers(cluster: Cluster, scratch: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    replicated = [f"{name}=3" for name in ("default.replication.factor", "transaction.state.log.replication.factor")]
    settings = (*WITH_LOGINS, NO_NEW_TOPICS, *replicated, "log.message.timestamp.type=LogAppendTime")
    (password := scratch / "password").write_text("first")
    first, node = Kafka(scratch, *settings), cluster.nodes[0]
    brokers = [first, *(first.broker(number, *settings, "listeners=PLAINTEXT://{plain},SASL_PLAINTEXT://{secured}") for number in (2, 3))]
    wanted: Counter[str] = Counter()
    found: list[Message] = []

    def start_kafka(cluster_id: str, secret: str) -> Job:
        monkeypatch.setenv("CLUSTER_ID", cluster_id)
        for broker in brokers:
            broker.start()
        first.set_password(secret)
        return logs_in(new_job(node, first.address, "t", 3), first, password)

    def send(step: int) -> None:
        """Sends 3,000 reminders that are due within ten seconds, and 1,000 for tomorrow. Cancels and replaces those of the step before."""
        client = producer(first.address)
        for number in range(3_000):
            wanted[value := f"{step}-{number}"] += 1
            client.produce(job.inbox, value, value, headers={AFTER: str(number * 3)})
        for number in range(1_000):
            client.produce(job.inbox, "never", key := f"later-{step}-{number}", headers={**LATER, KEY: key})
            if step:
                wanted[key := f"later-{step - 1}-{number}"] += number % 2
                client.produce(job.inbox, key, key, headers={**({AFTER: "1s"} if number % 2 else CANCEL), KEY: key})
        assert not client.flush(2 * WAIT_S)

    def returned() -> list[Message]:
        return list(read_all(first.address, "copy.t", range(3), WAIT_S).values())

    with ExitStack() as stack:
        stack.callback(lambda: [broker.kill() for broker in brokers])
        job = start_kafka("O8BR9o50T96G2Xj9gxgdaw", "first")
        job.start("--prefix", "copy.")
        send(0)
        job.waits_for("has no such topic")
        create_topic(first.address, "copy.t", 3)
        send(1)
        change_password(job, first, password, "second")
        for step, mode in (2, ["--at-least-once"]), (3, ["--reset", "at-least-once"]):
            wait_until("both directions work", lambda: not (status := job.status())["problem"] and not status["back"]["problem"], 2 * WAIT_S, 0.2)
            send(step)
            job.start("--replace", *mode)
        send(4)
        job.caught_up()
        os.kill(job.status()["back"]["worker_process_id"], 9)
        # The records in the old Kafka are counted at a quiet moment.
        ctl(node, "cluster", "pause-deliveries")
        wait_until("all delivered records are forwarded", lambda: job.status()["back"]["behind"] == 0, 3 * WAIT_S, 1)
        found += returned()
        for broker in brokers:
            broker.erase()
        job = start_kafka("Zk3V0b2lQnS1cW5yTm9kZQ", "second")
        create_topic(first.address, "copy.t", 3)
        ctl(node, "cluster", "resume-deliveries")
        send(5)
        job.waits_for("pull seek")
        ctl(node, "pull", "seek", "--to", "earliest")
        job.caught_up()
        wait_until("all have returned", lambda: len(found) + len(returned()) >= wanted.total(), 3 * WAIT_S, 1)
        arrived = Counter(record.value().decode() for record in [*found, *returned()])
        print(f"{wanted.total()} to arrive: {(wanted - arrived).total()} missing, {(arrived - wanted).total()} others or doubles")
        assert arrived == +wanted and counts(job.status()["back"]) == (0, 0)
        assert sum(row["count"] for row in ctl(node, "schedule", "stats", "-t", "t")) == 1_000
