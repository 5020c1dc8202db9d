"""`chronosctl topic restore` brings a deleted topic back."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Any

import pytest

from backups.steps import SMALL, back_up, ctl, folder_settings, new_node, restored, values
from harness.clients import ANY_PARTITIONER, consumer, create_topic, header, read_all, send_all
from harness.cluster import Cluster
from harness.environment import chronosctl
from harness.node import Node
from harness.waiting import WAIT_S, now_ms, wait_until
from held_records.test_copies import AFTER, ID, KEY, LATER, copy, held, run, send


def restore(node: Node, scratch: Path, *options: str) -> dict[str, Any]:
    (work := scratch / "work").mkdir(exist_ok=True)
    [row] = ctl(node, "topic", "restore", "t", "--work-dir", work, *options)
    assert not list(work.iterdir())
    return row


def refusal(node: Node, *options: str) -> str:
    done = node.ctl("topic", "restore", "t", *options)
    assert done.returncode == 1, done.stdout
    return done.stderr


def work(node: Node, count: int) -> list[str]:
    return node.ctl("work", "t", "-g", "queue", "--count", str(count), "--", "sh", "-c", "cat; echo").stdout.split()


def left_for(node: Node, group: str) -> list[str]:
    """Returns the values of partition 0 that a consumer group has not read."""
    [place] = [row["committed"] for row in ctl(node, "group", "describe", group) if row["partition"] == 0]
    return [record.value().decode() for record in read_all(node.kafka, "t").values() if record.offset() >= place]


def own_settings(node: Node) -> dict[str, Any]:
    return ctl(node, "topic", "delete", "t", "--dry-run")[0]["own_settings"]


@pytest.mark.slow
def test_a_topic_returns_with_its_settings_records_and_groups(scratch: Path) -> None:
    with Cluster(scratch, [*SMALL, *folder_settings(scratch)]) as cluster:
        cluster.formed()
        node = cluster.nodes[1]
        create_topic(node.kafka, "t", 2, {"retention.ms": "-1", "message.timestamp.type": "LogAppendTime", "chronos.copied.headers": "obey"})
        ctl(node, "group", "setup", "queue", "--topic", "t")
        send(node, "t", {"done": {ID: "a"}})
        assert work(node, 1) == ["done"]
        [done] = read_all(node.kafka, "t").values()
        # It is delivered long before the time in its header.
        send(node, "t", {"fired": {"chronos-deliver-at": str(now_ms() + 86_400_000)}, "held": {**LATER, KEY: "k", ID: "h"}})
        run(node, "fire", "t", "-p", "0", "1")
        wait_until("the delivery", lambda: "fired" in values(node, "t"), WAIT_S)
        ctl(node, "group", "seek", "reader", "-t", "t", "--to", "latest")
        ctl(node, "topic", "alter", "t", "-c", "chronos.copied.headers=ignore")
        send(node, "t", {"unread": {}, "retry": {**{name: value.decode() for name, value in done.headers()}, **LATER}})
        ctl(node, "topic", "alter", "t", "-c", "chronos.copied.headers=obey")
        send_all(node.kafka, "t", ["other"], 1)

        def state() -> object:
            records = [(record.partition(), record.value(), record.timestamp()[1], header(record, ID)) for record in read_all(node.kafka, "t", (0, 1)).values()]
            return sorted(records), held(node, "t"), own_settings(node), left_for(node, "reader")

        before = state()
        back_up(node)
        cluster.delete_topic("t")
        back_up(node)
        assert restore(node, scratch) == {"topic": "t", "delivered": 4, "held": 2, "skipped": 0, "groups": 2}
        assert state() == before and node.ctl("schedule", "get", "-t", "t", "-p", "0", "2").returncode
        assert sorted(work(node, 3)) == ["fired", "other", "unread"]
        send(node, "t", {"sent again": {ID: "a"}, "held again": {**LATER, ID: "h"}})
        assert state() == before and "--merge" in refusal(node)
        back_up(node)
        assert restore(node, scratch, "--merge") == {"topic": "t", "delivered": 0, "held": 0, "skipped": 2, "groups": 2} and state() == before


@pytest.mark.slow
def test_a_merge_skips_and_repeats_nothing_or_is_refused(scratch: Path) -> None:
    with new_node(scratch, folder_settings(scratch)) as node:
        create_topic(node.kafka, "t", 1, {"retention.ms": "600000"})
        old = [f"{number:01000}" for number in range(30_000)]
        send_all(node.kafka, "t", old, timeout_s=WAIT_S)
        ctl(node, "group", "seek", "reader", "-t", "t", "--to", 20_000)
        back_up(node)
        ctl(node, "topic", "delete", "t", "--with-held")
        send(node, "t", {"new": {}})
        assert "reader has not read the new records" in refusal(node, "--merge")
        ctl(node, "group", "seek", "reader", "-t", "t", "--to", "latest")
        member = consumer(node.kafka, **{"group.id": "reader"})
        member.subscribe(["t"])
        wait_until("the member joins", lambda: member.poll(0.1) or member.assignment(), WAIT_S)
        assert "stop the members" in refusal(node, "--merge")
        member.close()
        ctl(node, "forward", "start", "t*", "--to", node.kafka, "--prefix", "out.", "--job", "job")
        assert "forward job" in refusal(node, "--merge")
        ctl(node, "forward", "stop", "job", "--force")
        command = [chronosctl(), "--bootstrap", node.kafka, "--admin", node.grpc, "topic", "restore", "t", "--merge", "--work-dir", str(scratch)]
        with subprocess.Popen(command) as interrupted:
            wait_until("the copy begins", lambda: any(path.stat().st_size > 100_000 for path in node.partition_dir("t").glob("segments/*.log")), WAIT_S, 0.001)
            interrupted.kill()
        restore(node, scratch, "--merge")
        assert values(node, "t") == ["new", *old] and left_for(node, "reader") == old[20_000:]
        assert "retention.ms=600000" not in str(own_settings(node)) and "max.message.bytes" not in str(own_settings(node))
        back_up(node)
        ctl(node, "topic", "delete", "t", "--with-held")
        assert "2 deleted topics named t" in refusal(node)


def test_a_restore_takes_no_free_id_and_moves_no_key(scratch: Path) -> None:
    with new_node(scratch, folder_settings(scratch)) as node:
        create_topic(node.kafka, "t", 2, {"retention.ms": "60000", **ANY_PARTITIONER})
        send_all(node.kafka, "t", ["without a key"], headers={ID: "free"})
        ctl(node, "dedup", "forget", "t", "free")
        ctl(node, "topic", "alter", "t", "-c", "cleanup.policy=compact")
        back_up(node)
        ctl(node, "topic", "delete", "t", "--with-held")
        create_topic(node.kafka, "t")
        assert "chronosctl topic grow t 2" in refusal(node, "--merge")
        ctl(node, "topic", "grow", "t", 2)
        restore(node, scratch, "--merge")
        send(node, "t", {"new": {ID: "free"}})
        assert values(node, "t") == ["without a key", "new"] and "compact" in str(own_settings(node))
        # The retention of the backup would remove unread records of the new topic.
        assert "retention.ms is raised" in node.ctl("topic", "restore", "t", "--merge", "--held-only").stderr


def test_each_kind_of_record_returns_once_and_knows_its_resend(scratch: Path) -> None:
    with new_node(scratch, folder_settings(scratch)) as node:
        create_topic(node.kafka, "t", 1, {"chronos.schedule.enable": "false"})
        send(node, "t", {"a rule": {"chronos-repeat": "@every 1s", KEY: "k"}, "a cancel": {"chronos-cancel": "0"}, "no id": {ID: ""}})
        ctl(node, "topic", "alter", "t", "--reset", "chronos.schedule.enable")
        with_ids = {"plain": {}, "resent": {}, "fired": LATER, "undone": LATER, "held": {**LATER, KEY: "k"}}
        with_ids = {value: {**headers, ID: value} for value, headers in with_ids.items()}
        send(node, "t", with_ids)
        run(node, "fire", "t", "5")
        run(node, "cancel", "t", "6")
        copy(node, "t", "6")
        wait_until("the delivery", lambda: "fired" in values(node, "t"), WAIT_S)
        copied = {name: value.decode() for name, value in list(read_all(node.kafka, "t").values())[-1].headers()}
        send(node, "t", {"retry": copied, "later retry": {**copied, AFTER: "2d"}})
        before = sorted(values(node, "t")), held(node, "t")
        back_up(node)
        ctl(node, "topic", "delete", "t", "--with-held")
        send(node, "t", {"resent": with_ids["resent"]})
        for _ in range(2):
            restore(node, scratch, "--merge")
            send(node, "t", with_ids)
            assert (sorted(values(node, "t")), held(node, "t")) == before and [len(part) for part in before] == [7, 3]


def test_a_copy_from_a_side_node_reaches_the_work_queue(scratch: Path) -> None:
    with new_node(scratch, settings := folder_settings(scratch)) as node:
        create_topic(node.kafka, "t")
        ctl(node, "group", "setup", "queue", "--topic", "t")
        ctl(node, "cluster", "pause-deliveries")
        send(node, "t", {"overdue": {AFTER: "300"}})
        back_up(node)
        ctl(node, "topic", "delete", "t", "--with-held")
        ctl(node, "cluster", "resume-deliveries")
        create_topic(node.kafka, "t")
        with restored(scratch, settings, "--topic", "t") as side:
            assert copy(node, "t", "--source", side.grpc, "--overdue", "deliver") == {"copied": 1}
        wait_until("the delivery", lambda: values(node, "t"), WAIT_S)
        assert work(node, 1) == ["overdue"]
