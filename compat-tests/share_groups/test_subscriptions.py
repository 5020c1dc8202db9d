"""`DeliveryService` and `chronosctl work` on three nodes."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import subprocess
import time
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest
from confluent_kafka.admin import NewTopic

from harness.clients import header, producer, read_all, send_all
from harness.cluster import Cluster
from harness.environment import chronosctl
from harness.links import UNACKED_S
from harness.node import Node
from harness.waiting import WAIT_S, wait_until
from share_groups import steps
from share_groups.steps import SETTINGS, STATE, in_sync
from share_groups.worker import Worker

pytestmark = pytest.mark.cluster(SETTINGS, cuttable=True)


class Running:
    """A command of chronosctl that runs beside the test."""

    def __init__(self, node: Node, *arguments: str) -> None:
        self.output = node.data.parent / f"output-{time.monotonic_ns()}"
        self.taken = 0
        with self.output.open("w") as output:
            command = [chronosctl(), "--admin", node.grpc, "-o", "json", *arguments]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.PIPE, text=True)

    def lines(self) -> list[str]:
        """Returns the complete lines of the output."""
        return self.output.read_text().split("\n")[:-1]

    def deliveries(self) -> list[Any]:
        """Returns all deliveries of a stream so far."""
        return [delivery for line in self.lines() for delivery in json.loads(line).get("deliveries", [])]

    def take(self) -> Any:
        """Waits for the next delivery."""
        self.taken += 1
        return wait_until("a delivery", lambda: self.deliveries()[self.taken - 1:], WAIT_S)[0]

    def end(self) -> tuple[int, str]:
        """Waits for the end, and returns the exit code and the errors."""
        errors = self.process.communicate(timeout=WAIT_S)[1]
        return self.process.returncode, errors


@contextlib.contextmanager
def running(node: Node, *arguments: str) -> Iterator[Running]:
    command = Running(node, *arguments)
    with command.process:
        try:
            yield command
        finally:
            command.process.kill()


def subscribe(node: Node, name: str, **more: object) -> contextlib.AbstractContextManager[Running]:
    return running(node, "rpc", "DeliveryService/Subscribe", json.dumps({"groupId": name, "topic": name, **more}))


def answer(node: Node, method: str, delivery: Any, **more: str) -> str:
    """Answers a delivery, and returns the error."""
    return node.ctl("rpc", f"DeliveryService/{method}", json.dumps({"token": delivery["token"], **more})).stderr


def begin(cluster: Cluster, name: str, lock: str, *values: list[str]) -> None:
    """Sets up a group with two tries. Each node leads a partition of its topic; the first ones get these values."""
    cluster.admin.create_topics([NewTopic(name, 3, replica_assignment=[[1, 2, 3], [2, 3, 1], [3, 1, 2]])])[name].result(WAIT_S)
    done = cluster.nodes[0].ctl("group", "setup", name, "--from", "earliest", "--tries", "2", "--lock", lock, "--dead-letter-topic", f"dlq.{name}")
    assert not done.returncode, done.stderr
    in_sync(cluster)
    for partition, of_partition in enumerate(values):
        send_all(cluster.bootstrap, name, of_partition, partition, WAIT_S, [("h", "v")])


def finished(cluster: Cluster, name: str) -> list[tuple[bytes, Any]]:
    """Waits until the group has no lag, and returns the values and the messages of its dead letters."""
    wait_until("no lag", lambda: [row["lag"] for row in cluster.nodes[0].rows("group", "describe", name)] == [0, 0, 0], WAIT_S, 0.1)
    return sorted((letter.value(), header(letter, "__dlq.errors.message")) for letter in read_all(cluster.bootstrap, f"dlq.{name}", seconds=WAIT_S).values())


@pytest.mark.shares_cluster
def test_credits_go_to_the_leaders_that_have_records(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "60s", [], ["a", "b", "c"], ["d", "e", "f"])
    with subscribe(cluster.nodes[0], name, credits=2, maxDeliveries=6) as stream:
        for answered in range(6):
            delivery = stream.take()
            assert not answer(cluster.nodes[0], "Extend", delivery)
            assert len(stream.deliveries()) <= answered + 2
            assert not answer(cluster.nodes[answered % 3], "Ack", delivery)
        assert stream.end() == (0, "")
        assert sorted(base64.b64decode(delivery["value"]).decode() for delivery in stream.deliveries()) == list("abcdef")
        assert delivery["headers"] == [{"key": "h", "value": "dg=="}]
    assert not finished(cluster, name)


@pytest.mark.parametrize("codec", ["gzip", "zstd"])
def test_a_stream_gets_the_records_of_each_key_in_order(cluster: Cluster, name: str, codec: str) -> None:
    begin(cluster, name, "60s")
    leader, keys = cluster.leader(name), "aabcb" + "cabca"
    assert not leader.ctl("group", "setup", name, "--per-key", "1", "--tries", "5").returncode
    sender = producer(cluster.bootstrap, **{"compression.type": codec, "batch.num.messages": 5, "linger.ms": 1000})
    sender.list_topics(name, WAIT_S)
    for offset, key in enumerate(keys):
        sender.produce(name, str(offset) * 1000, key, partition=0)
    assert not sender.flush(WAIT_S)
    assert b"0" * 1000 not in min(leader.partition_dir(name).glob("segments/*.log")).read_bytes(), "the batches are not compressed"
    node = cluster.others(leader)[0]
    with subscribe(node, name, credits=len(keys)) as stream:
        locked = {}

        def expect(*offsets: int) -> None:
            for offset in offsets:
                delivery = locked[offset] = stream.take()
                assert [base64.b64decode(delivery[field]).decode() for field in ("key", "value")] == [keys[offset], str(offset) * 1000]
            assert not answer(node, "Extend", delivery) and len(stream.deliveries()) == stream.taken

        expect(0, 2, 3)
        for method, offset, following in ("Nack", 0, 0), ("Ack", 3, 5), ("Ack", 2, 4), ("Ack", 4, 7), ("Ack", 5, 8), ("Reject", 0, 1), ("Ack", 1, 6), ("Ack", 6, 9):
            assert not answer(node, method, locked.pop(offset))
            expect(following)
        assert not any(answer(node, "Ack", delivery) for delivery in locked.values())
    assert finished(cluster, name) == [(b"0" * 1000, "rejected by a member")]


@pytest.mark.shares_cluster
def test_a_wrong_or_late_answer_changes_nothing(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "60s", ["a"])
    node = cluster.nodes[1]
    with subscribe(node, name) as stream:
        first = stream.take()
        assert "delay: must be" in answer(node, "Nack", first, delay="-1s")
        assert "token: must be" in answer(node, "Ack", {"token": "x"})
        released_at = time.monotonic()
        assert not answer(node, "Nack", first, delay="1s")
        second = stream.take()
        assert time.monotonic() >= released_at + 1 and second["deliveryCount"] == 2
        assert "LOCK_LOST" in answer(node, "Ack", first)
        assert not answer(node, "Reject", second, reason="no address")
    assert finished(cluster, name) == [(b"a", "rejected by a member: no address")]
    assert "LOCK_LOST" in answer(node, "Ack", second)


@pytest.mark.shares_cluster
def test_a_worker_that_never_answers_loses_its_stream(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "1s", ["a"] * 20)
    with subscribe(cluster.nodes[1], name, credits=3) as stream:
        assert "NOT_ANSWERED" in stream.end()[1]
        assert len(stream.deliveries()) < 6


def lose_locks(cluster: Cluster, name: str, count: int) -> None:
    """Lets a worker take records, and crash. Later locks last a minute."""
    with subscribe(cluster.nodes[2], name, credits=count, maxDeliveries=count) as stream:
        for _ in range(count):
            stream.take()
    assert not cluster.nodes[0].ctl("group", "setup", name, "--lock", "60s").returncode
    wait_until("the locks expire", lambda: not cluster.nodes[0].rows("group", "records", name, "--state", "running"), WAIT_S, 0.1)


@pytest.mark.shares_cluster
def test_no_record_joins_one_in_its_last_try(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "1s", ["a", "b"], ["c"])
    node = cluster.nodes[2]
    lose_locks(cluster, name, 3)
    with subscribe(node, name, credits=3) as stream:
        for _ in range(3):
            delivery = stream.take()
            assert not answer(node, "Extend", delivery) and len(stream.deliveries()) == stream.taken
            assert not answer(node, "Ack", delivery)


@pytest.mark.shares_cluster
def test_last_tries_after_releases_run_together(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "60s", ["a"] * 8, ["b"] * 8)
    node = cluster.nodes[2]
    with subscribe(node, name, credits=16) as stream:
        for delivery in [stream.take() for _ in range(16)]:
            assert not answer(node, "Nack", delivery)
        # One after the other, they would take five seconds each.
        wait_until("all run", lambda: len(stream.deliveries()) == 32, WAIT_S)


@pytest.mark.shares_cluster
def test_a_last_try_waits_for_the_other_records_of_its_stream(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "3s", ["a"])
    node = cluster.nodes[2]
    with subscribe(node, name, credits=3) as stream:
        failed = stream.take()
        assert not node.ctl("group", "setup", name, "--lock", "60s").returncode
        send_all(cluster.bootstrap, name, ["b"], 1, WAIT_S)
        other = stream.take()
        wait_until("the first lock expires", lambda: node.rows("group", "records", name, "--state", "ready"), WAIT_S, 0.1)
        assert not answer(node, "Extend", other)
        send_all(cluster.bootstrap, name, ["c"], 2, WAIT_S)
        assert not answer(node, "Extend", other) and len(stream.deliveries()) == 2
        assert not answer(node, "Ack", other)
        for value, count in (failed["value"], 2), ("Yw==", 1):
            delivery = stream.take()
            assert (delivery["value"], delivery["deliveryCount"]) == (value, count) and len(stream.deliveries()) == stream.taken
            assert not answer(node, "Ack", delivery)


@pytest.mark.shares_cluster
def test_a_small_record_before_one_above_the_limit_loses_no_try(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "60s")
    send_all(cluster.bootstrap, name, [b"a", bytes(17 << 20)], 0, WAIT_S, **{"compression.type": "zstd", "message.max.bytes": 20 << 20})
    with subscribe(cluster.nodes[1], name, credits=2) as stream:
        assert "MESSAGE_TOO_LARGE" in stream.end()[1]
        assert [(delivery["value"], delivery["deliveryCount"]) for delivery in stream.deliveries()] == [("YQ==", 1)]


@pytest.mark.shares_cluster
def test_a_group_that_begins_at_the_end_gets_the_records_after_the_first_response(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "60s", ["old"])
    cluster.nodes[1].ctl("group", "setup", "new", "--from", "latest").check_returncode()
    with subscribe(cluster.nodes[1], name, groupId="new") as stream:
        wait_until("the first response", stream.lines, WAIT_S, 0.001)
        send_all(cluster.bootstrap, name, ["new"], 0, WAIT_S)
        assert stream.take()["offset"] == "1"
    wait_until("the member has left", lambda: not cluster.nodes[0].ctl("group", "delete", "new").returncode, WAIT_S, 0.1)


@pytest.mark.shares_cluster
def test_work_answers_by_the_exit_code_and_finishes_before_it_stops(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "3s", ["0"], ["65"], ["3"])
    script = 'code=$(cat); echo "$RECORD_PARTITION $RECORD_TRY"; [ "$code" != 0 ] || sleep 4; exit "$code"'
    with running(cluster.nodes[0], "work", name, "--group", name, "--jobs", "2", "--", "sh", "-c", script) as worker:
        wait_until("four tries", lambda: len(worker.lines()) >= 4, WAIT_S)
        worker.process.terminate()
        assert worker.end()[0] == 0 and sorted(worker.lines()) == ["0 1", "1 1", "2 1", "2 2"], worker.lines()
    assert finished(cluster, name) == [(b"3", "delivery count limit reached: exit status: 3"), (b"65", "rejected by a member: exit status: 65")]


@pytest.mark.shares_cluster
def test_work_stops_when_its_output_is_closed(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "60s", ["a"] * 20)
    command = [chronosctl(), "--admin", cluster.nodes[0].grpc, "work", name, "--group", name, "--", "cat"]
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as closed:
        assert subprocess.run(command, stdout=closed, timeout=WAIT_S, check=False).returncode == 1
    assert cluster.nodes[0].rows("group", "describe", name)[0]["lag"] == 20


def test_a_credit_outlasts_its_leader_and_a_lock_the_node_of_its_stream(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "60s", ["a"])
    old = cluster.leader(name)
    with subscribe(cluster.others(old)[0], name, maxDeliveries=2) as stream:
        first = stream.take()
        old.kill()
        second = stream.take()
    leader = cluster.new_leader(name, 0, old)
    assert second["deliveryCount"] == 1 and "LOCK_LOST" in answer(leader, "Ack", first)
    assert not answer(leader, "Nack", second)
    old.start()
    in_sync(cluster)
    other = cluster.others(cluster.leader(name), cluster.controller())[0]
    with subscribe(other, name) as stream:
        third = stream.take()
        other.kill()
    assert not answer(cluster.leader(name), "Ack", third)
    other.start()


@pytest.mark.slow
def test_a_lost_response_of_a_leader_is_no_try(cluster: Cluster, name: str) -> None:
    steps.begin(cluster, name, **{"min.insync.replicas": "2"}).heartbeat(-1)
    node, leader = cluster.leader(STATE), cluster.leader(name)
    with subscribe(node, name) as stream:
        first = stream.take()
        # The leader locks the next record, and holds its response back until the follower has confirmed it.
        cluster.cut(*((other.number, leader.number, "replication") for other in cluster.others(leader)))
        assert not answer(node, "Ack", first)
        time.sleep(0.5)
        cluster.cut((leader.number, node.number, "replay_jobs"))
        time.sleep(UNACKED_S + 1)
        cluster.heal()
        second = stream.take()
        assert (second["offset"], second["deliveryCount"]) == ("1", 1), second


@pytest.mark.shares_cluster
def test_a_slow_last_try_does_not_idle_its_stream(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "1s", ["a"])
    node = cluster.nodes[2]
    lose_locks(cluster, name, 1)
    with subscribe(node, name, credits=2) as stream:
        last = stream.take()
        send_all(cluster.bootstrap, name, ["b"] * 15, 0, WAIT_S)
        for _ in range(15):
            assert not answer(node, "Ack", stream.take())
        assert not answer(node, "Ack", last)


@pytest.mark.slow
@pytest.mark.shares_cluster
def test_work_passes_headers_as_data_and_ends_a_command_at_its_timeout(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "60s")
    send_all(cluster.bootstrap, name, ["a"], 0, WAIT_S, [("zero", b"\0"), ("large", "x" * 200_000), ("trace=id", "$(exit 1)")])
    script = 'env | grep ^RECORD_HEADER; echo "no answer" >&2; sleep 600'
    with running(cluster.nodes[0], "work", name, "-g", name, "--count", "2", "--timeout", "2s", "--", "sh", "-c", script) as worker:
        code, errors = worker.end()
        assert code == 0 and "2 of its key and headers" in errors and "no answer" in errors
        assert worker.lines() == ["RECORD_HEADER_TRACE_ID=$(exit 1)"] * 2
    assert finished(cluster, name) == [(b"a", "delivery count limit reached: timed out after 2s: no answer")]


@pytest.mark.slow
@pytest.mark.parametrize("fault", [Node.kill, Node.freeze])
def test_work_turns_to_another_node_and_ends_a_command_that_has_lost_its_lock(cluster: Cluster, name: str, fault: Any) -> None:
    begin(cluster, name, "6s", ["a"])
    first = cluster.leader(name)
    nodes = SimpleNamespace(data=first.data, grpc=",".join(node.grpc for node in [first, *cluster.others(first)]))
    script = 'echo started; ! mkdir "$0" || sleep 600'
    with running(nodes, "work", name, "-g", name, "--count", "2", "--end-on-lost-lock", "--", "sh", "-c", script, str(first.data.parent / name)) as worker:
        wait_until("the first try", worker.lines, WAIT_S)
        fault(first)
        code, errors = worker.end()
        assert code == 0 and "the lock is lost" in errors, errors
    first.kill()
    first.start()
    assert not finished(cluster, name)


def test_work_ends_a_command_before_it_runs_its_record_again(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "60s", ["a"])
    leader = cluster.leader(name)
    script = """trap 'echo ended; exit 1' TERM; echo started; ! mkdir "$0" || { sleep 600 & wait; }"""
    options = "--jobs", "2", "--count", "2", "--end-on-lost-lock"
    with running(cluster.others(leader)[0], "work", name, "-g", name, *options, "--", "sh", "-c", script, str(leader.data.parent / name)) as worker:
        wait_until("the first try", worker.lines, WAIT_S)
        leader.kill()
        assert worker.end()[0] == 0 and worker.lines() == ["started", "ended", "started"]
    leader.start()
    assert not finished(cluster, name)


@pytest.mark.shares_cluster
def test_work_refuses_a_script_without_its_interpreter(cluster: Cluster, name: str) -> None:
    script = cluster.nodes[0].data.parent / name
    script.touch(0o755)
    for line, named in (b"/bin/sh\r", "/bin/sh\\r"), (b" /usr/bin/env no-such-shell", "no-such-shell"):
        script.write_bytes(b"#!" + line + b"\ntrue\n")
        with running(cluster.nodes[0], "work", name, "-g", name, "--", str(script)) as worker:
            code, errors = worker.end()
        assert code == 1 and f'its interpreter "{named}" does not exist' in errors, errors


@pytest.mark.slow
@pytest.mark.parametrize("is_coordinator", [False, True])
def test_work_leaves_a_node_that_cannot_reach_a_leader(cluster: Cluster, name: str, is_coordinator: bool) -> None:
    begin(cluster, name, "60s")
    coordinator = cluster.node(Worker(cluster, name).ask_all("FindCoordinator", 3, {"Key": name})["NodeId"])
    first, other = cluster.others(coordinator)
    leader, second = (coordinator, other) if is_coordinator else (other, coordinator)
    wait_until("the preferred replica leads", lambda: cluster.leader(name, leader.number - 1) == leader, WAIT_S)
    send_all(cluster.bootstrap, name, ["a"], leader.number - 1, WAIT_S)
    cluster.cut((first.number, leader.number, "replay_jobs"))
    with running(SimpleNamespace(data=first.data, grpc=f"{first.grpc},{second.grpc}"), "work", name, "-g", name, "--count", "1", "--", "true") as worker:
        code, errors = worker.end()
    cluster.heal()
    assert code == 0 and f"continuing with the node at {second.grpc}" in errors, errors
    assert not finished(cluster, name)


@pytest.mark.slow
@pytest.mark.shares_cluster
def test_work_answers_and_lets_a_command_clean_up_while_nobody_reads_its_errors(cluster: Cluster, name: str) -> None:
    begin(cluster, name, "60s", ["a"])
    script = """sh -c 'trap "sleep 0.5; echo cleaned; exit" TERM; yes >&2 & wait'; true"""
    with running(cluster.nodes[0], "work", name, "-g", name, "--timeout", "2s", "--", "sh", "-c", script) as worker:
        assert len(finished(cluster, name)) == 1 and worker.lines() == ["cleaned"] * 2
