"""Pull jobs of one node, with Apache Kafka as their source. The cases of a test share one Kafka, whose start takes long."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewPartitions, NewTopic

from backups.steps import ctl, new_node, values
from harness.clients import admin, create_topic, header, producer, read_all
from harness.environment import COMPAT_TESTS
from harness.fixtures import node_of_fixture
from harness.node import Node
from harness.probes import health
from harness.waiting import WAIT_S, now_ms, wait_until
from held_records.test_copies import AFTER, CANCEL, ID, KEY, LATER, held

from . import stored_job
from .steps import OWN_WORKER, Job, Kafka

YEARLY = {"chronos-repeat": "0 9 1 1 *"}
AGAIN = ("--start", "earliest", "--overdue", "deliver")
WEEK_MS = 7 * 86_400_000


def held_values(job: Job) -> list[str]:
    job.caught_up()
    return [value for value, _ in held(job.node, job.topic)]


def only_a_committed_cancel_acts(node: Node, kafka: str) -> None:
    job, client = Job(node, kafka, "transactions").start(), producer(kafka, **{"transactional.id": "shop"})
    job.send({key: {**LATER, KEY: key} for key in ("committed", "aborted")})
    client.init_transactions(WAIT_S)
    for key, end in ("committed", client.commit_transaction), ("aborted", client.abort_transaction):
        client.begin_transaction()
        client.produce(job.inbox, headers={**CANCEL, KEY: key})
        client.flush(WAIT_S)
        end(WAIT_S)
    assert held_values(job) == ["aborted"]


def bad_and_ended_records_are_read_twice(node: Node, kafka: str) -> None:
    create_topic(node.kafka, "bad")
    job = Job(node, kafka, "bad", config={"max.message.bytes": "5000000"}).start()
    state = job.rpc("GetPullState")
    create_topic(node.kafka, f"dlq.pull.{job.inbox}")
    odd = [("twice", b"1"), ("twice", None), (b"gr\xf6\xdfe", b"")]
    job.send({"a": odd, "soon": {AFTER: "soon"}, "b": {ID: "own"}, "resent": {ID: "own"}, "number": {"chronos-cancel": "0"}, "c": {}})
    job.expect("a", "b", "c")
    until = now_ms() + 12_000
    job.send({"once": {"chronos-repeat": "* * * * * *", "chronos-repeat-count": "1", "chronos-repeat-until": str(until), KEY: "once"}})
    job.expect("a", "b", "c", "once")
    wait_until("the schedule has ended", lambda: now_ms() > until, WAIT_S)
    job.repeat_from(state)
    job.send({"x" * 2_000_000: {}, "d": {}})
    job.waits_for("it would lack the content of offset 7")
    job.ctl("resume", "--skip-lost")
    job.expect("a", "b", "c", "once", "d")
    letters = list(read_all(node.kafka, f"dlq.pull.{job.inbox}").values())
    assert [(letter.value(), header(letter, "__dlq.errors.offset")) for letter in letters] == [(b"soon", "1"), (b"number", "4"), (None, "7")]
    assert header(letters[0], f"__dlq.source.{AFTER}") == "soon" and AFTER in header(letters[0], "__dlq.errors.message")


def schedules_follow_the_partitioner_of_librdkafka(node: Node, kafka: str) -> None:
    job = Job(node, kafka, "partitioner", 3).start()
    for key in "abcdef":
        job.send({"old": {**YEARLY, KEY: key}, key: {**(YEARLY if key < "d" else CANCEL), KEY: key}}, key=key)
    job.admin.create_partitions([NewPartitions(job.inbox, 4)])[job.inbox].result(WAIT_S)
    wait_until("the inbox has grown", lambda: len(job.admin.list_topics(timeout=WAIT_S).topics[job.inbox].partitions) == 4, WAIT_S)
    job.send({"grown": LATER}, partition=3)
    assert held_values(job) == ["a", "b", "c", "grown"]


def a_delay_never_counts_from_the_producers_timestamp(node: Node, kafka: str) -> None:
    for kind in "CreateTime", "LogAppendTime":
        job, before = Job(node, kafka, kind, config={"message.timestamp.type": kind, "retention.ms": "-1"}), now_ms()
        job.send({"old": {AFTER: "1h"}}, timestamp=before - WEEK_MS)
        sent = now_ms()
        job.start(*AGAIN).caught_up()
        [(_, due)] = held(node, kind)
        assert due - 3_600_000 >= before and (due - 3_600_000 <= sent) == (kind == "LogAppendTime")


def nothing_circles(node: Node, kafka: str) -> None:
    job = Job(node, kafka, "circle")
    job.send({"before the job": {}})
    assert "--start" in node.ctl(*job.words).stderr
    job.start("--start", "latest").send({"circling": {"chronos-target-topic": job.inbox}, "straight": {"chronos-target-topic": job.topic}})
    job.expect("straight")
    assert "chronos-target-topic" not in dict(next(iter(read_all(kafka, job.topic).values())).headers()), "a copy of it would be routed again"
    wait_until("the dead letter", lambda: read_all(kafka, "dlq.circle.back"), WAIT_S)
    assert len(read_all(kafka, job.inbox)) == 3
    # The first record would be too large for the way back. With the second, a consumer retries one with all its headers.
    job.send({"x" * 1_048_400: {}})
    job.send({"retried": [*next(iter(read_all(kafka, job.topic).values())).headers(), (AFTER, "1")]})
    job.expect("straight", "retried")


def a_record_that_is_too_large_for_the_way_back_waits_for_the_operator(node: Node, kafka: str) -> None:
    job = Job(node, kafka, "large", config={"max.message.bytes": "5000000"}).start()
    job.send({"a": {}, os.urandom(2_000_000).hex(): {}, "b": {}})
    job.waits_for("chronosctl topic trim large -p 0 --before 2")
    job.expect("a")
    ctl(node, "topic", "trim", "large", "-p", 0, "--before", 2)
    wait_until("the partition continues", lambda: sorted(job.returned()) == ["a", "b"], 2 * WAIT_S, 0.2)


def a_late_worker_skips_nothing_unasked(node: Node, kafka: str) -> None:
    job = Job(node, kafka, "late").start("--external-worker")
    job.send({"old": {}}, timestamp=now_ms() - 60_000)
    worker = job.worker()
    job.waits_for("to earliest, with --overdue, to pull them")
    worker.terminate()
    worker.wait(WAIT_S)
    job.start("--replace", *OWN_WORKER, *AGAIN).expect("old")


def a_damaged_batch_stops_only_its_partition(node: Node, kafka: Kafka) -> None:
    def replace(old: bytes, new: bytes) -> None:
        with (kafka.folder / f"data/{job.inbox}-1/{0:020}.log").open("r+b") as segment:
            os.pwrite(segment.fileno(), new, segment.read().index(old))

    job = Job(node, kafka.address, "damaged", 2)
    for value in "before", "intact", "behind":
        job.send({value: {}}, partition=1)
    replace(b"intact", b"broken")
    job.start(*AGAIN).waits_for("unreadable batch at offset 1")
    job.send({"other": {}}, partition=0)
    wait_until("the other partition continues", lambda: sorted(job.returned()) == ["before", "other"], WAIT_S, 0.2)
    replace(b"broken", b"intact")
    wait_until("the partition continues", lambda: sorted(job.returned()) == ["before", "behind", "intact", "other"], 2 * WAIT_S, 0.5)


def old_schedules_of_etf1_are_dropped(node: Node, kafka: str) -> None:
    job = Job(node, kafka, "etf1", config={"cleanup.policy": "compact"})
    past, future = ({"scheduler-epoch": str(now_ms() // 1000 + seconds)} for seconds in (-60, 3600))
    for key, records in {"a": {"old": past}, "b": {"kept": future}, "c": {"moved": future, "sent": past}, "d": {"deleted": future, None: {}}}.items():
        job.send(records, key=key)
    options = ("--key-is-schedule-key", "--tombstones", "drop", "--start", "earliest", "--overdue", "drop")
    job.start(*options).send({"new": past}, key="e")
    job.expect("new")
    job.send({"next": future}, key="e")
    job.stop()
    assert held_values(job.start(*options)) == ["kept", "next"]


def a_repeated_start_skips_nothing(node: Node, kafka: str) -> None:
    job = Job(node, kafka, "repeated").start("--start", "latest")
    job.ctl("pause")
    job.send({"paused": {}, "bad": {AFTER: "soon"}})
    assert "--force" in node.ctl("pull", "stop", job.inbox).stderr
    job.start("--start", "latest", "--replace", "-c", "client.id=other").stop()
    job.send({"stopped": {}})
    job.start("--start", "latest")
    assert "keeps its earlier options" in node.ctl(*job.words, "--replace", *AGAIN).stderr
    job.send({"running": {}})
    job.expect("paused", "stopped", "running")
    job.waits_for("'dead_letters': 1")


def mistakes_are_refused_and_leave_no_job(node: Node, kafka: str) -> None:
    job = Job(node, kafka, "mistakes").start()
    create_topic(node.kafka, "wide", 2)
    create_topic(node.kafka, "forgetful", 1, {"chronos.dedup.window.ms": "0"})
    ctl(node, "forward", "start", "taken", job.inbox, "--to", kafka, "--external-worker")
    for why, words in {
        "this cluster": f"{node.kafka}", "their inbox": kafka, "inbox again": f"{kafka} --back", "has 2": f"{kafka} --into wide", "no message ids": f"{kafka} --into forgetful",
        "already": f"{kafka} --into mistakes", "both forward": f"{kafka} --into taken --back", "--overdue": f"{kafka} --start earliest",
    }.items():
        done = node.ctl("pull", "start", job.inbox, "--job", "wrong", "--from", *words.split())
        assert done.returncode and why in done.stderr and not node.rows("pull", "status", "wrong"), done.stderr
    assert "needs the job" in node.ctl("forward", "stop", "mistakes.back", "--force").stderr


@pytest.mark.slow
def test_each_record_takes_effect_once(node: Node, scratch: Path) -> None:
    with Kafka(scratch) as kafka:
        for case in (
            only_a_committed_cancel_acts, bad_and_ended_records_are_read_twice, schedules_follow_the_partitioner_of_librdkafka,
            a_delay_never_counts_from_the_producers_timestamp, nothing_circles, old_schedules_of_etf1_are_dropped, a_repeated_start_skips_nothing, mistakes_are_refused_and_leave_no_job,
            a_record_that_is_too_large_for_the_way_back_waits_for_the_operator, a_late_worker_skips_nothing_unasked,
        ):
            case(node, kafka.address)
        a_damaged_batch_stops_only_its_partition(node, kafka)


@pytest.mark.slow
def test_a_job_follows_an_inbox_that_is_replaced_truncated_and_trimmed(node: Node, scratch: Path) -> None:
    with Kafka(scratch) as kafka:
        job, same_time = Job(node, kafka.address, "t").start(), {"timestamp": now_ms()}
        job.send({"a": {}}, **same_time)
        job.expect("a")
        os.kill(worker := job.status()["worker_process_id"], signal.SIGSTOP)
        job.admin.delete_topics([job.inbox])[job.inbox].result(WAIT_S)
        wait_until("the inbox is gone", lambda: job.inbox not in job.admin.list_topics(timeout=WAIT_S).topics, WAIT_S)
        create_topic(kafka.address, job.inbox)
        job.send({"b": {}, "c": {}}, **same_time)
        os.kill(worker, signal.SIGCONT)
        size = (segment := kafka.folder / f"data/{job.inbox}-0/{0:020}.log").stat().st_size
        job.send({"d": {}, "e": {}}, **same_time)
        job.expect(*"abcde")
        job.stop()
        # As after an unclean election, the next leader epoch begins at offsets that were read.
        kafka.kill()
        os.truncate(segment, size)
        kafka.start()
        job.send(dict.fromkeys("fgh"), **same_time)
        job.start().expect(*"abcdefgh")
        job.stop()
        job.send({"lost": {}, "i": {}})
        for done in job.admin.delete_records([TopicPartition(job.inbox, 0, 6)]).values():
            done.result(WAIT_S)
        job.start().waits_for("to 5; to continue without them")
        assert "PULL_JOB_WAITS" in str(health(node)) and node.metric('chronos_pull_problems{pull_job="t.later"}') == 1
        job.ctl("resume", "--skip-lost")
        job.expect(*"abcdefghi")


@pytest.mark.long(target="pull-soak")
def test_a_job_follows_clean_and_unclean_elections(node: Node, scratch: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CLUSTER_ID", "O8BR9o50T96G2Xj9gxgdaw")
    with Kafka(scratch) as first, first.broker(2) as second, first.broker(3) as third:
        client = admin(first.address)
        inboxes = [NewTopic(name, 1, replica_assignment=[[2, 3]], config={"unclean.leader.election.enable": "true"}) for name in ("busy", "quiet")]
        for created in client.create_topics(inboxes).values():
            created.result(WAIT_S)

        def send(records: str) -> None:
            sender = producer(first.address, **{"enable.idempotence": False, "max.in.flight": 1})
            for value in records:
                for inbox in inboxes:
                    sender.produce(inbox.topic, value)
            assert not sender.flush(2 * WAIT_S)

        def expect(topic: str, records: str) -> None:
            wait_until(f"{topic} has {records}", lambda: records[-1] in values(node, topic), 2 * WAIT_S, 0.2)
            assert values(node, topic) == list(records)

        ctl(node, "pull", "start", "busy", "--from", first.address)
        send("ab")
        second.kill()
        send("cde")
        expect("busy", "abcde")
        # This job has pulled nothing when the records before its start are lost.
        ctl(node, "pull", "start", "quiet", "--from", first.address, "--start", "latest")
        ctl(node, "pull", "stop", "quiet")
        third.kill()
        second.start()
        send("fghij")
        expect("busy", "abcdefghij")
        ctl(node, "pull", "start", "quiet", "--from", first.address)
        expect("quiet", "fghij")


@pytest.mark.slow
@pytest.mark.parametrize("frozen_s", [0, pytest.param(60, marks=pytest.mark.long(target="pull-soak"))])
def test_workers_are_frozen_stopped_and_killed(node: Node, scratch: Path, frozen_s: int) -> None:
    def expect(*pulled: str) -> None:
        job.caught_up()
        assert values(node, "t") == list(pulled)

    with Kafka(scratch) as kafka:
        job = Job(node, kafka.address, "t").start("--external-worker")
        job.send({"a": {}})
        first = job.worker()
        expect("a")
        first.send_signal(signal.SIGSTOP)
        job.send({None: {**CANCEL, KEY: "k"}, "held": {**LATER, KEY: "k"}, "b": {}})
        second = job.worker()
        expect("a", "b")
        time.sleep(frozen_s)
        first.send_signal(signal.SIGCONT)
        assert first.wait(WAIT_S) == 1 and held_values(job) == ["held"]
        second.terminate()
        assert second.wait(WAIT_S) == 0
        ctl(node, "topic", "alter", "t", "-c", "chronos.dedup.window.ms=1")
        job.send({"c": {}})
        third = job.worker()
        expect("a", "b", "c")
        third.kill()
        third.wait()
        job.send({"d": {}})
        job.worker()
        job.waits_for("--accept-duplicates")
        assert values(node, "t") == ["a", "b", "c"]
        job.ctl("resume", "--accept-duplicates")
        wait_until("the job continues", lambda: "d" in values(node, "t"), WAIT_S)


@pytest.mark.slow
def test_a_job_of_the_settings_logs_in_and_waits_at_a_limit(scratch: Path) -> None:
    tls = scratch / "tls"
    subprocess.run([COMPAT_TESTS.parent / "scripts/make-certificates.sh", tls], check=True)
    (scratch / "password").write_text("a long sesame\n")
    with Kafka(
        scratch, "listeners=PLAINTEXT://{plain},CONTROLLER://{controller},SASL_SSL://{secured}", "advertised.listeners=PLAINTEXT://{plain},SASL_SSL://{secured}",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL", "ssl.keystore.type=PEM", f"ssl.keystore.location={tls}/node.pem",
        "sasl.enabled.mechanisms=SCRAM-SHA-512", "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;",
    ) as kafka:
        login = ["security.protocol=SASL_SSL", f"ssl.ca.location={tls}/ca.pem", "sasl.mechanism=SCRAM-SHA-512", "sasl.username=shop", f"sasl.password=file:{scratch}/password"]
        settings = [f"bootstrap.servers={kafka.secured}", "inbox=t.later", "topic=t", "back=true", *(f"client.{part}" for part in login)]
        with new_node(scratch, [f"pull.{setting}" for setting in settings]) as node:
            create_topic(node.kafka, "t", 1, {"chronos.schedule.max.pending.records": "1"})
            job = Job(node, kafka.address, "t")
            job.waits_for("invalid credentials")
            job.send({"a": {}, "first": LATER, "second": LATER, "b": {}})
            kafka.set_password("a long sesame")
            job.waits_for("waits at offset 2")
            job.send({"c": {}})
            job.expect("a")
            ctl(node, "topic", "alter", "t", "--reset", "chronos.schedule.max.pending.records")
            job.expect("a", "b", "c")
            assert held_values(job) == ["first", "second"]


def test_the_fixture_keeps_a_job_and_its_progress(scratch: Path) -> None:
    with node_of_fixture("v0.3.0-pull", scratch, [], stored_job.write) as node:
        assert not stored_job.wrong(node)
