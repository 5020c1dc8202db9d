"""Restores from a folder: the accidents of docs/operating/backup.md and undo.md, and logs that change between two points."""

from __future__ import annotations

import os
import shutil
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from backups import stored_holds
from backups.ledger import Ledger
from backups.steps import SMALL, back_up, ctl, files, folder_settings, new_node, offline, restored, values
from cluster import test_restored_folders
from harness.addresses import free_port
from harness.clients import create_topic, header, producer, read_all, send_all
from harness.cluster import Cluster
from harness.environment import COMPAT_TESTS, chronosctl
from harness.node import Node, node_command
from harness.probes import health
from harness.waiting import WAIT_S, wait_until
from held_records.test_copies import AFTER, ID, KEY, LATER, cancel_as_program, copy, held, run, send
from share_groups import stored_queue
from share_groups.test_single_node import as_cluster

# The last one is of the last release.
FIXTURES = [COMPAT_TESTS / "fixtures" / name for name in ("v0.3.0-backup", "v0.3.0-release-backup", "v0.4.0-release-backup")]
CLEANING = ["log.retention.check.interval.ms=100", "log.cleaner.backoff.ms=100", "log.segment.delete.delay.ms=0"]


@pytest.fixture
def settings(scratch: Path) -> list[str]:
    return [*folder_settings(scratch), "backup.interval.ms=3600000"]


def is_stored(node: Node, topic: str, text: bytes) -> bool:
    try:
        return any(text in path.read_bytes() for path in node.partition_dir(topic).glob("segments/*.log"))
    except FileNotFoundError:
        return True


def test_each_point_is_a_consistent_cut_while_the_controller_dies(scratch: Path, settings: list[str]) -> None:
    points, stop = [], threading.Event()
    with Cluster(scratch, settings) as cluster, ThreadPoolExecutor() as pool:
        cluster.formed()
        ledger = Ledger(cluster.bootstrap, stop)
        work = [pool.submit(ledger.process), *(pool.submit(ledger.transfer, name) for name in "abc")]
        try:
            victim = cluster.controller()
            for step in range(6):
                began = time.time()
                wait_until("commits continue", lambda began=began: all(max(acks.copy().values(), default=0) > began for acks in ledger.acked.values()), WAIT_S)
                points.append((time.time(), back_up(cluster.others(victim)[0])["point_ms"]))
                if step == 3:
                    victim.kill()
        finally:
            stop.set()
        for future in work:
            future.result()
    for asked_at, point_ms in points:
        with restored(scratch, settings, "--drill", "--at", point_ms) as node:
            ledger.check(node, asked_at)


def test_a_lost_cluster_is_restored_and_grows_again(scratch: Path, settings: list[str]) -> None:
    with Cluster(scratch, [*SMALL, *settings]) as cluster:
        cluster.formed()
        first = cluster.nodes[0]
        stored_queue.write(cluster)
        send(first, "t", {"old": {ID: "a"}, "held": {**LATER, KEY: "k"}, "daily": {"chronos-repeat": "0 9 1 1 *", KEY: "d"}})
        before, status = held(first, "t"), back_up(first)
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            shutil.rmtree(node.data)
        offline(first, "restore")
        cluster.start_all()
        cluster.formed()
        assert "resume-deliveries" in first.ctl("backup", "now").stderr
        ctl(first, "cluster", "replicate")
        wait_until("all topics have three replicas", lambda: all(len(p.isrs) == 3 for t in cluster.metadata().topics.values() for p in t.partitions.values()), 2 * WAIT_S, 0.5)
        ctl(first, "cluster", "resume-deliveries")
        first.stop()
        other = cluster.new_leader("t", 0, first)
        send(other, "t", {"again": {ID: "a"}, "new": {}})
        assert (values(other, "t"), held(other, "t")) == (["old", "new"], before) and len(before) == 2
        assert not stored_queue.wrong(other)
        stored_queue.finish(other)
        assert back_up(other)["earlier_generations"] == status["generations"]
    with restored(scratch, settings) as node:
        assert (values(node, "t"), held(node, "t")) == (["old", "new"], before)


def test_two_restores_of_one_point_use_no_offset_or_epoch_twice(scratch: Path, settings: list[str]) -> None:
    with new_node(scratch, settings) as node:
        send(node, "t", {"kept": {}, "held": LATER})
        open_one = producer(node.kafka, **{"transactional.id": "open"})
        open_one.init_transactions(WAIT_S)
        open_one.begin_transaction()
        open_one.produce("t", "aborted")
        open_one.produce("t", "aborted too", headers={AFTER: "1"})
        assert not open_one.flush(WAIT_S)
        point_ms = back_up(node)["point_ms"]
        used = [(send_all(node.kafka, "t", ["lost"])[0], 0)]
    for _ in range(2):
        shutil.rmtree(node.data)
        offline(node, "restore", "--at", point_ms)
        with node:
            send(node, "t", {"new": {}})
            ctl(node, "cluster", "resume-deliveries")
            ctl(node, "schedule", "fire", "-t", "t", "-p", 0, 1)
            wait_until("the delivery", lambda: values(node, "t") == ["kept", "new", "held"], WAIT_S)
            _, new, fired = read_all(node.kafka, "t").values()
            assert new.offset() > used[-1][0] and new.leader_epoch() > used[-1][1] and header(fired, "chronos-schedule-id") == "1"
            used.append((fired.offset(), fired.leader_epoch()))
    # The gap is now larger than the sequence numbers of a replay job.
    with node:
        create_topic(node.kafka, "replayed")
        ctl(node, "replay", "start", "t", "--into", "replayed")
        wait_until("the replay", lambda: values(node, "replayed") == ["kept", "new", "held"], WAIT_S)


def test_a_deleted_topic_is_merged_from_a_drill_that_changes_nothing(scratch: Path, settings: list[str]) -> None:
    with new_node(scratch, settings) as node:
        send(node, "t", {"delivered": {AFTER: "300", "chronos-target-topic": "elsewhere"}, "held": LATER})
        wait_until("the delivery", lambda: values(node, "t"), WAIT_S)
        before, point_ms = held(node, "t"), back_up(node)["point_ms"]
        ctl(node, "topic", "delete", "t", "--with-held")
        back_up(node)
        create_topic(node.kafka, "t")
        objects = files(scratch / "backup")
        offline(new_node(scratch, settings), "restore", "--topic", "other", fails='no complete point with the topic "other"')
        forwarding = ["forward.topics=t", f"forward.bootstrap.servers={node.kafka}"]
        with restored(scratch, [*settings, *forwarding], "--topic", "t", "--at", point_ms) as side:
            assert copy(node, "t", "--source", side.grpc) == {"copied": 1}
            assert (values(side, "t"), held(node, "t")) == (["delivered"], before)
            ctl(side, "cluster", "resume-deliveries")
            assert "drill" in side.ctl("backup", "now").stderr and "BACKUP_LATE" in [problem["reason"] for problem in health(side)[1]]
            wait_until("the job is paused", lambda: "paused" in side.ctl("forward", "status").stdout, WAIT_S)
            assert files(scratch / "backup") == objects and not values(node, "t")
            with restored(scratch, settings, "--topic", "t") as second:
                for source in side, second:
                    ctl(node, "pull", "start", "t", "--from", source.kafka, "--into", "t.restored", "--start", "earliest", "--overdue", "deliver")
                    wait_until("the records are merged", lambda: ctl(node, "pull", "status")[0]["behind"] == 0, WAIT_S)
                    ctl(node, "pull", "stop", "--force")
                    assert [(record.value(), header(record, "chronos-schedule-id")) for record in read_all(node.kafka, "t.restored").values()] == [(b"delivered", "0")]
            ctl(node, "topic", "alter", "t", "-c", "chronos.dedup.window.ms=1")
            assert copy(node, "t", "--source", side.grpc) == {"duplicate": 1}


def test_cancelled_records_that_retention_has_removed_return_from_a_restore(scratch: Path, settings: list[str]) -> None:
    with new_node(scratch, [*settings, *CLEANING]) as node:
        create_topic(node.kafka, "t", 1, {"segment.bytes": "1048576"})
        send(node, "t", {"meant": LATER, "moved": LATER, "keyed": {**LATER, KEY: "k"}, "changed": {**LATER, KEY: "c"}})
        back_up(node)
        send(node, "t", {"in neither": LATER})
        send(node, "t", {str(number) * 600_000: {} for number in range(3)})
        send(node, "t", {"recent": LATER})
        cancel_as_program(node, "t", "", 0)
        run(node, "reschedule", "t", "1", "+9d")
        before = [row for row in held(node, "t") if row[0] not in ("changed", "in neither")]
        request: tuple[str, ...] = ("--request", "all")
        cancel_as_program(node, "t", "all", *(row["schedule_id"] for row in node.rows("schedule", "list", "-t", "t")))
        send(node, "t", {"newer": {KEY: "c"}})
        ctl(node, "topic", "alter", "t", "-c", "retention.bytes=500000")
        wait_until("the records are removed", lambda: not is_stored(node, "t", b"moved"), WAIT_S)
        assert copy(node, "t", *request, "--dry-run", fails="--source") == {"copied": 1, "gone": 4, "dry_run": True}
        with restored(scratch, settings, "--topic", "t") as side:
            request += ("--source", side.grpc)
            assert copy(node, "t", *request, "--after", "+5d") == {"copied": 1}
            assert copy(node, "t", *request, fails="gone") == {"copied": 2, "duplicate": 1, "key_changed": 1, "gone": 1}
        assert held(node, "t") == before


def test_running_producers_and_their_logins_outlast_two_restores(scratch: Path, settings: list[str]) -> None:
    node, secured, clients = new_node(scratch, settings), f"127.0.0.1:{free_port()}", []
    node.settings += [f"listeners=PLAINTEXT://{node.kafka},SASL_PLAINTEXT://{secured}", "grpc.security.protocol=PLAINTEXT"]
    node.command = lambda: node_command(node.data, None, node.settings, http=node.http, grpc=node.grpc)
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "shop", "sasl.password": "a long sesame"}
    with node:
        subprocess.run([chronosctl(), "-b", node.kafka, "--admin", node.grpc, "user", "add", "shop"], input=login["sasl.password"], text=True, check=True)
        for topic in "abc":
            create_topic(node.kafka, topic)
        back_up(node)
        for topic in "abc":
            if clients:
                node.kill()
                shutil.rmtree(node.data)
                offline(node, "restore")
                node.start()
            clients.append(producer(secured, **login))
            for client in clients:
                test_restored_folders.send(client, topic)
            assert len(values(node, topic)) == len(clients)


def test_points_from_before_and_after_a_recovery_are_restored(scratch: Path, settings: list[str]) -> None:
    with Cluster(scratch, [*SMALL, *settings]) as cluster:
        cluster.formed()
        survivor, other, _ = cluster.nodes
        send(other, "t", {"common": {}})
        cluster.in_sync()
        survivor.stop()
        send(other, "t", {"lost": {}})
        point_ms = back_up(other)["point_ms"]
        for node in cluster.others(survivor):
            node.kill()
            shutil.rmtree(node.data)
        offline(survivor, "recover", "--force", "--yes")
        survivor.start()
        cluster.start_all()
        send(survivor, "t", {"other": {}})
        back_up(survivor)
    for options, last in [((), "other"), (("--at", point_ms), "lost")]:
        with restored(scratch, settings, *options) as node:
            assert values(node, "t") == ["common", last]


def test_requested_full_copies_are_limited(scratch: Path, settings: list[str]) -> None:
    with new_node(scratch, settings) as node:
        back_up(node)
        for _ in range(10):
            ctl(node, "backup", "now", "--full")
        assert "10 requested full copies" in node.ctl("backup", "now", "--full").stderr and len(back_up(node)["generations"]) == 11


@pytest.mark.parametrize("policy", ["compact", "delete"])
def test_nothing_returns_that_was_removed_between_two_points(scratch: Path, settings: list[str], policy: str) -> None:
    with new_node(scratch, [*settings, *CLEANING]) as node:
        create_topic(node.kafka, "t", 1, {"cleanup.policy": policy, "segment.ms": "100", "delete.retention.ms": "1", "min.cleanable.dirty.ratio": "0"})
        send(node, "t", {"deleted": {}, "fired": LATER})
        send(node, "t", {"waiting": LATER})
        first_ms, sender = back_up(node)["point_ms"], producer(node.kafka)
        ctl(node, "schedule", "fire", "-t", "t", "-p", 0, 1)
        wait_until("the delivery", lambda: "fired" in values(node, "t"), WAIT_S)
        for key in "deleted", "fired":
            sender.produce("t", None, key)
        ctl(node, "topic", "alter", "t", "-c", "retention.ms=1")

        def is_removed() -> bool:
            sender.produce("t", "", "filler")
            return not (sender.flush(WAIT_S) or is_stored(node, "t", b"deleted") or is_stored(node, "t", b"fired"))

        wait_until("the records are removed", is_removed, WAIT_S, 0.2)
        back_up(node)
    for options, expected in [((), ([], ["waiting"])), (("--at", first_ms), (["deleted"], ["fired", "waiting"]))]:
        with restored(scratch, settings, *options) as node:
            assert (values(node, "t"), [value for value, _ in held(node, "t")]) == expected


def test_a_log_that_has_lost_its_end_is_uploaded_again(scratch: Path, settings: list[str]) -> None:
    with new_node(scratch, settings) as node:
        send(node, "t", {"common": {}})
        node.stop()
        shutil.copytree(node.data, scratch / "earlier")
        send(node.start(), "t", {"lost": {}})
        point_ms = back_up(node)["point_ms"]
    with Node(scratch / "earlier", scratch / "earlier.log") as node:
        send(node, "t", {"other": {}})
        node.stop()
        node.settings = settings
        back_up(node.start())
    for options, last in [((), "other"), (("--at", point_ms), "lost")]:
        with restored(scratch, settings, *options) as node:
            assert values(node, "t") == ["common", last]


def test_each_damaged_object_is_named_and_a_lost_one_is_replaced(scratch: Path, settings: list[str]) -> None:
    with new_node(scratch, settings) as node:
        for value in "a", "b":
            send(node, "t", {value: {}})
            back_up(node)
        back_up(node)
        objects, empty = files(scratch / "backup"), new_node(scratch, settings)
        for path, content in ((path, content) for path, content in objects.items() if path.suffix != ".copy"):
            middle = len(content) // 2
            other = next(objects[other] for other in path.parent.iterdir() if other.stem != path.stem)
            for damaged in content[:middle] + bytes([content[middle] ^ 1]) + content[middle + 1:], content[:-1], b"", other, None:
                path.unlink() if damaged is None else path.write_bytes(damaged)
                # A point has a copy.
                assert path.name in offline(empty, "restore", "--dry-run", fails=path.name if path.parent.name == "packs" else "")
            path.write_bytes(content)
        (pack := min(objects)).unlink()
        offline(empty, "restore", fails=f"{pack.name} is missing")
        assert not files(empty.data)
        offline(empty, "start", fails="a restore has not finished")
        assert len(back_up(node)["generations"]) == 2
        offline(empty, "restore", "--dry-run")
        offline(node, "restore", fails="is not empty")
        node.kill()
        (scratch / "backup").rename(scratch / "unmounted")
        (scratch / "backup").mkdir()
        assert "has vanished" in back_up(node.start())["problem"] and "BACKUP_LATE" in [problem["reason"] for problem in health(node)[1]]
        assert not back_up(node, "--full")["late"]
    with new_node(scratch, settings) as stranger:
        [generation] = back_up(stranger)["generations"]
    offline(empty, "restore", fails="several clusters")
    assert generation in offline(empty, "backup", "list") and generation in offline(empty, "restore", "--from", generation)


def test_nodes_that_do_not_share_the_folder_give_no_complete_point(scratch: Path) -> None:
    for number in "123":
        (scratch / number).mkdir()
    with Cluster(scratch, [f"backup.url={scratch}/{{node}}"]) as cluster:
        cluster.formed()
        create_topic(cluster.bootstrap, "t", 3)
        for partition in range(3):
            send_all(cluster.bootstrap, "t", ["v"], partition, WAIT_S)
        wait_until("the cause is named", lambda: "a shared folder" in cluster.nodes[0].ctl("backup", "now").stderr, WAIT_S)


def test_invalid_settings_are_refused(scratch: Path) -> None:
    for url, why in [("s3://a:sesame@b", "credentials"), ("s3://b", "backup.s3.access.key"), ("b", "expected s3://"), (f"file://{scratch}/data/b", "outside")]:
        assert "sesame" not in offline(Node(scratch / "data", scratch / "log", [f"backup.url={url}"]), "config", "validate", fails=why)


@pytest.mark.parametrize("fixture", FIXTURES, ids=lambda path: path.name)
def test_the_fixture_is_restored(scratch: Path, settings: list[str], fixture: Path) -> None:
    """`CHRONOS_WRITE_FIXTURES=1` writes the last fixture again."""
    if os.environ.get("CHRONOS_WRITE_FIXTURES") and fixture == FIXTURES[-1]:
        with new_node(scratch, [*settings, *stored_holds.SETTINGS, "log.retention.ms=-1"]) as node:
            send(node, "t", {"old": {}})
            back_up(node)
            stored_queue.write(as_cluster(node))
            send(node, "t", {"held": {AFTER: "3000d"}})
            open_transaction = stored_holds.write(node)
            back_up(node)
            open_transaction.abort_transaction(WAIT_S)
        shutil.rmtree(fixture, ignore_errors=True)
        shutil.copytree(scratch / "backup", fixture)
    with restored(scratch, [*CLEANING, *stored_holds.SETTINGS], fixture, "--drill") as node:
        assert (values(node, "t"), [value for value, _ in held(node, "t")]) == (["old"], ["held"])
        assert ctl(node, "config", "get", "log.retention.ms")[0]["value"] == "-1"
        ctl(node, "cluster", "resume-deliveries")
        assert not stored_queue.wrong(node)
        stored_queue.finish(node)
        if not fixture.name.startswith("v0.3.0"):
            stored_holds.check(node)
