"""Checks a node that runs with --for-tests: its folder, its end, and its clock."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import AcknowledgeType, Message, ShareConsumer, TopicPartition

from harness.clients import consumer, create_topic, header, producer, read_all, send_all
from harness.environment import binary
from harness.node import Node
from harness.waiting import now_ms, wait_until

WAIT_S = 60
HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


def post(url: str, **headers: str) -> tuple[int, str]:
    """Returns the status and the text of a response."""
    try:
        with urllib.request.urlopen(urllib.request.Request(url, method="POST", headers=headers), timeout=2 * WAIT_S) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


class NodeForTests(Node):
    """A node that chooses its addresses and its folder, and prints them. Its temporary folder is `scratch`."""

    def __init__(self, scratch: Path, args: tuple[str, ...], wrapper: tuple[str, ...]) -> None:
        super().__init__(scratch, scratch.with_suffix(".log"), wrapper=["env", f"TMPDIR={scratch}", *wrapper])
        self.args, self.data_dir = args, ""

    def command(self) -> list[str]:
        return [self.binary, "--for-tests", *self.args]

    def accepts_ready_line(self) -> bool:
        if not self.ready_line:
            return False
        printed = json.loads(self.ready_line)
        assert printed.keys() == {"kafka", "grpc", "http", "data_dir"}
        self.kafka, self.grpc, self.http, self.data_dir = printed["kafka"], printed["grpc"], printed["http"], printed["data_dir"]
        return True

    def advance(self, span: str) -> None:
        """Moves the clock."""
        began = time.monotonic()
        status, text = post(f"http://{self.http}/clock/advance/{span}")
        assert status == 200, text
        print(f"a step of {span} took {1000 * (time.monotonic() - began):.1f} ms")

    def ahead_ms(self) -> int:
        """Returns how far the clock is ahead."""
        with urllib.request.urlopen(f"http://{self.http}/clock", timeout=WAIT_S) as response:
            return int(json.load(response)["ahead_ms"])

    def send(self, topic: str, value: str, partition: int = 0, **headers: str) -> int:
        """Produces a record with `chronos-` headers. Returns its offset."""
        named = {f"chronos-{name.replace('_', '-')}": text for name, text in headers.items()}
        [offset] = send_all(self.kafka, topic, [value], partition, headers=named)
        assert isinstance(offset, int), offset
        return offset

    def read(self, topic: str, partitions: int = 1) -> list[Message]:
        """Returns what a topic has now."""
        return [message for _, message in sorted(read_all(self.kafka, topic, range(partitions)).items())]

    def values(self, topic: str) -> list[str]:
        """Returns the values that a topic has now."""
        return [message.value().decode() for message in self.read(topic)]

    def log_start(self, topic: str) -> int:
        """Returns the first offset of a topic."""
        c = consumer(self.kafka)
        start, _ = c.get_watermark_offsets(TopicPartition(topic, 0), WAIT_S)
        c.close()
        return int(start)


@contextmanager
def started(scratch: Path, *args: str, wrapper: tuple[str, ...] = ()) -> Iterator[NodeForTests]:
    """Runs a node whose temporary folder is in `scratch`, and ends it with SIGTERM."""
    node = NodeForTests(scratch, args, wrapper).start()
    with node.process:
        try:
            yield node
        finally:
            node.process.terminate()


def refuses(*args: Any, saying: str, **variables: str) -> None:
    """Expects that a node does not start."""
    done = subprocess.run([binary(), *map(str, args)], env=os.environ | variables, capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert done.returncode and saying in done.stderr, done


def test_a_node_for_tests_leaves_nothing_behind(scratch: Path) -> None:
    """Leaves nothing after a signal, after the end of its parent, and after `kill -9` and the next start."""
    with started(scratch) as node:
        assert [str(folder) for folder in scratch.iterdir()] == [node.data_dir]
    assert node.process.returncode == 0 and not list(scratch.iterdir())
    with started(scratch, wrapper=("sh", "-c", '"$@"; exit', "sh")) as node:
        node.process.kill()
        wait_until("the folder is removed", lambda: not list(scratch.iterdir()), WAIT_S)
    with started(scratch) as running, started(scratch) as killed:
        killed.process.send_signal(signal.SIGKILL)
        killed.process.wait()
        with started(scratch) as node:
            assert {str(folder) for folder in scratch.iterdir()} == {running.data_dir, node.data_dir}


def test_the_data_of_tests_and_real_data_stay_apart(scratch: Path) -> None:
    """Keeps the data of tests and real data apart. A named folder keeps its records and its clock."""
    real = Node(scratch / "real", scratch / "log").start()
    try:
        status, text = post(f"http://{real.http}/clock/advance/1h")
        assert status == 409 and "--for-tests" in text, text
    finally:
        real.kill()
    before = sorted(real.data.rglob("*"))
    refuses("--for-tests", "--data-dir", real.data, saying="may have real data")
    assert sorted(real.data.rglob("*")) == before
    refuses("--for-tests", "--set", "cluster.seeds=127.0.0.1:1", saying="a node of a cluster cannot run with --for-tests")
    refuses("--for-tests", saying="set TMPDIR to another folder", TMPDIR=str(scratch / "a,b"))
    named = str(scratch / "named")
    with started(scratch, "--data-dir", named) as node:
        create_topic(node.kafka, "t")
        node.send("t", "first", deliver_after="1d")
        node.send("t", "second", deliver_after="3d")
        node.advance("2d")
        refuses("--for-tests", "--data-dir", named, saying="is in use")
        node.process.kill()
    refuses("--data-dir", named, saying="has the data of tests")
    with started(scratch, "--data-dir", named) as node:
        assert (node.ahead_ms(), node.values("t")) == (2 * DAY_MS, ["first"])
        node.advance("1d")
        assert node.values("t") == ["first", "second"]
    with started(scratch) as killed:
        killed.process.kill()
    refuses("--for-tests", "--data-dir", killed.data_dir, saying="rename it")
    kept = Path(killed.data_dir).rename(f"{killed.data_dir}.kept")
    with started(scratch):
        assert kept.exists()


def test_a_restart_during_a_step_misses_nothing(scratch: Path) -> None:
    """Continues where the clock was, so that no occurrence is missed and no deadline passes."""
    with started(scratch, "--data-dir", str(scratch / "named")) as node, ThreadPoolExecutor() as pool:
        for topic in "ticks", "t":
            create_topic(node.kafka, topic)
        node.send("ticks", "tick", repeat="* * * * *", schedule_key="tick")
        node.send("t", "in time", deliver_after="2d", deliver_by=str(now_ms() + 2 * DAY_MS + HOUR_MS))
        pool.submit(node.advance, "3d")
        wait_until("the step has begun", node.ahead_ms, WAIT_S)
        node.process.kill()
    with started(scratch, "--data-dir", str(scratch / "named")) as node:
        node.advance(f"{3 * DAY_MS - node.ahead_ms()}ms")
        planned = [int(header(message, "chronos-occurrence-at")) for message in node.read("ticks")]
        assert len(planned) >= 3 * 24 * 60 and planned == list(range(planned[0], planned[-1] + 1, 60_000))
        assert node.values("t") == ["in time"]


@pytest.mark.slow
def test_a_step_delivers_each_record_and_occurrence_at_its_time(scratch: Path) -> None:
    """Delivers held records and each occurrence at their times, within their limits, and none early."""
    with started(scratch) as node:
        for topic, config in ("held", {}), ("synced", {"flush.policy": "ack"}):
            create_topic(node.kafka, topic, config=config)
            for value, after in ("third", "10d"), ("first", "1h"), ("later", "31d"):
                node.send(topic, value, deliver_after=after)
            node.send(topic, "second", deliver_after="3d", deliver_by=str(now_ms() + 3 * DAY_MS + 10_000))
        for partition in range(4):
            create_topic(node.kafka, f"hourly-{partition}")
            node.send(f"hourly-{partition}", "tick", repeat="0 * * * *", schedule_key="tick")
        for topic, rate in ("limited", "1"), ("paused", "0"):
            create_topic(node.kafka, topic, config={"chronos.schedule.max.deliveries.per.second": rate})
            send_all(node.kafka, topic, ["one of many"] * 100, headers={"chronos-deliver-after": "1d"})
        assert node.ctl("clock", "advance", "30d").stdout.endswith(", 30d ahead\n")
        assert node.values("held") == node.values("synced") == ["first", "second", "third"]
        assert all(str(message.timestamp()[1]) == header(message, "chronos-due-at") for message in node.read("held"))
        for partition in range(4):
            planned = [int(header(message, "chronos-occurrence-at")) for message in node.read(f"hourly-{partition}")]
            assert len(planned) >= 719 and planned == list(range(planned[0], planned[-1] + 1, HOUR_MS))
            assert 0 <= now_ms() + 30 * DAY_MS - planned[-1] < HOUR_MS + 1000 * WAIT_S
        limited = [message.timestamp()[1] for message in node.read("limited")]
        assert len(limited) == 100 and limited[-1] - limited[0] >= 98_000 and not node.values("paused")
        # The clock keeps running, and a delay counts from its time.
        node.send("held", "soon", deliver_after="300ms")
        wait_until("the record is delivered", lambda: node.values("held")[3:] == ["soon"], WAIT_S)


def test_records_and_message_ids_expire_by_the_moved_clock(scratch: Path) -> None:
    """Lets records and message ids expire by the moved clock, although clients have the machine's."""
    with started(scratch) as node:
        create_topic(node.kafka, "short", config={"retention.ms": str(DAY_MS), "message.timestamp.before.max.ms": str(HOUR_MS)})
        create_topic(node.kafka, "ids", config={"chronos.dedup.window.ms": str(DAY_MS)})
        for number in range(3):
            node.send("short", "record")
            first = node.send("ids", str(number), message_id="same")
            node.advance("23h")
            assert (node.log_start("short"), node.send("ids", "duplicate", message_id="same")) == (number, first)
            node.advance("2h")
            assert node.log_start("short") == number + 1
        assert node.values("ids") == ["0", "1", "2"]


def test_groups_and_transactions_outlast_a_step_and_retries_follow_it(scratch: Path) -> None:
    """Keeps the members of a group, their offsets and an open transaction over a year, and brings the next try of a share group."""
    with started(scratch) as node:
        create_topic(node.kafka, "t")
        assigned: list[Any] = []
        c = consumer(node.kafka, **{"group.id": "g", "auto.offset.reset": "earliest", "enable.partition.eof": False, "heartbeat.interval.ms": 100})
        c.subscribe(["t"], on_assign=lambda _, partitions: assigned.append(partitions))
        p, in_transaction = producer(node.kafka), producer(node.kafka, **{"transactional.id": "id"})
        in_transaction.init_transactions(WAIT_S)
        for _ in range(2):
            in_transaction.begin_transaction()
            in_transaction.produce("t", "in a transaction")
            p.produce("t", "idempotent")
            assert in_transaction.flush(WAIT_S) == p.flush(WAIT_S) == 0
            node.advance("365d")
            in_transaction.produce("t", "held", headers={"chronos-deliver-after": "3d"})
            in_transaction.commit_transaction(WAIT_S)
            node.advance("3d")
            assert node.values("t")[-1] == "held"
            assert sorted(message.value() for message in c.consume(3, WAIT_S)) == [b"held", b"idempotent", b"in a transaction"]
            c.commit(asynchronous=False)
        assert len(assigned) == 1
        c.close()

        create_topic(node.kafka, "jobs", config={"retention.ms": str(HOUR_MS)})
        assert not node.ctl("group", "setup", "workers", "--from", "earliest", "--backoff", "1d").returncode
        node.send("jobs", "job")
        with ShareConsumer({"bootstrap.servers": node.kafka, "group.id": "workers", "share.acknowledgement.mode": "explicit", "log_level": 3}) as worker:
            worker.subscribe(["jobs"])
            for number in 1, 2:
                [record] = wait_until("a record arrives", lambda: list(worker.poll(0.1)), WAIT_S)
                assert record.delivery_count() == number
                worker.acknowledge(record, AcknowledgeType.RELEASE)
                worker.commit_sync()
                node.advance("12h")
                assert not list(worker.poll(0.5))
                node.advance("1d")


def test_a_schedule_can_be_sent_at_each_start_and_dropped_occurrences_are_counted(scratch: Path) -> None:
    """Delivers a schedule with a count only so often, and counts the occurrences that an upsert or a pause drops."""
    with started(scratch) as node:

        def missed() -> list[str]:
            with urllib.request.urlopen(f"http://{node.http}/metrics", timeout=WAIT_S) as response:
                return [line.split()[1] for line in response.read().decode().splitlines() if line.startswith("chronos_schedule_missed_total")]

        for topic in "three", "jittered":
            create_topic(node.kafka, topic)
        assert not node.ctl("clock", "advance", "2100-01-01T01:00:00+01:00").returncode
        for _ in range(10):
            node.send("three", "reminder", repeat="0 9 * * *", repeat_count="3", schedule_key="k")
            node.advance("1d")
        assert [int(header(message, "chronos-occurrence-at")) for message in node.read("three")] == [4_102_444_800_000 + day * DAY_MS + 9 * HOUR_MS for day in range(3)]
        assert json.loads(node.ctl("schedule", "get", "-t", "three", "-s", "k", "-o", "json").stdout)["state"] == "ended"
        # The jitter of this key is 4 hours and 13 minutes.
        for rule, span in ("0 9 * * *", "9h2m"), ("0,1 9 * * *", "1d"), ("0 8 * * *", "0s"):
            node.send("jittered", "v", repeat=rule, repeat_jitter="6h", schedule_key="k")
            node.advance(span)
        assert len(node.read("jittered")) == 1 and missed() in ([], ["0"])
        assert not node.ctl("schedule", "pause", "-t", "jittered", "-s", "k").returncode
        node.advance("401d")
        assert not node.ctl("schedule", "resume", "-t", "jittered", "-s", "k").returncode
        assert (len(node.read("jittered")), missed()) == (1, ["103"])
        assert "holds no record" in node.ctl("schedule", "get", "-t", "three", "-s", "k").stderr


def test_a_step_waits_for_the_inbox_at_each_due_time(scratch: Path) -> None:
    with Node(scratch / "source", scratch / "source.log") as source, started(scratch) as node:
        create_topic(source.kafka, "t")
        assert node.rows("pull", "start", "t", "--from", source.kafka)
        assert node.rows("produce", "t", "-s", "k", "-v", "v", "--repeat", "@every 1h", "--count", "3")
        node.advance("4h")
        assert node.values("t") == ["v"] * 3


def test_a_bad_step_leaves_the_clock_where_it_is(scratch: Path) -> None:
    """Refuses a step with its cause, and leaves the clock where it is."""
    with started(scratch) as node:
        create_topic(node.kafka, "ticks")
        node.send("ticks", "tick", repeat="* * * * * *", schedule_key="tick")
        causes = {"-1h": "is negative", "soon": "not a time span", "3": "has no unit", "36500d": "more than 100000 occurrences", "400000d": "at most 1000 years"}
        causes |= {"2020-01-01T00:00:00Z": "only moves ahead", "2100-01-01T09:00": "lacks its time or its offset"}
        for span, cause in causes.items():
            status, text = post(f"http://{node.http}/clock/advance/{span}")
            assert status == 400 and cause in text, text
            done = node.ctl("clock", "advance", span)
            assert done.returncode and cause in done.stderr, done
        assert post(f"http://{node.http}/clock/advance/1h", Origin="http://page.example")[0] == 403
        assert node.ahead_ms() == 0
        assert not node.ctl("schedule", "pause", "-t", "ticks", "--schedule-key", "tick").returncode
        node.advance("36500d")
        assert json.loads(node.ctl("clock", "show", "-o", "json").stdout)["ahead_ms"] == 36500 * DAY_MS
