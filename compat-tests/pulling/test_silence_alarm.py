"""The silence alarm beside Apache Kafka: devices send heartbeats without any header, and only those that fall silent raise an alarm."""

from __future__ import annotations

import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from backups.steps import ctl
from harness.clients import create_topic, producer
from harness.environment import chronosctl
from harness.node import Node
from harness.waiting import WAIT_S, now_ms, wait_until
from held_records.test_copies import held

from .steps import Job, Kafka

SILENCE_MS, BEAT_S, PARTITIONS = 12_000, 2, 3
# Every seventh name is too long for a schedule key, like a key of Debezium with its schema.
DEVICES = [f"device-{number}" + "x" * 300 * (number % 7 == 0) for number in range(1000)]
SILENT = sorted(DEVICES[::100])


def beat(jobs: list[Job], some_are_silent: threading.Event, stop: threading.Event) -> None:
    """Sends heartbeats to the inboxes. At the end, a tombstone retires each device that is not silent."""
    client, alive = producer(jobs[0].kafka, **{"compression.type": "lz4"}), [device for device in DEVICES if device not in SILENT]

    def send(devices: list[str], *, retires: bool = False) -> None:
        for job in jobs:
            for device in devices:
                client.produce(job.inbox, None if retires else device, device)
        assert not client.flush(WAIT_S)

    send(DEVICES)
    while not stop.wait(BEAT_S):
        send(alive if some_are_silent.is_set() else DEVICES)
    send(alive, retires=True)


@pytest.mark.slow
def test_ten_silent_devices_raise_ten_alarms_although_the_job_was_killed(node: Node, scratch: Path) -> None:
    """The first job has the options. The second has the settings of its topic, and begins with a backlog in which each device is overdue."""
    with Kafka(scratch) as kafka, ThreadPoolExecutor() as pool, ExitStack() as cleanup:
        killed = Job(node, kafka.address, "killed", PARTITIONS)
        late = Job(node, kafka.address, "late", PARTITIONS, {"message.timestamp.type": "LogAppendTime"})
        create_topic(node.kafka, late.topic, PARTITIONS, {"chronos.deliver.after.ms": str(SILENCE_MS), "chronos.key.is.schedule.key": "true", "chronos.tombstones": "drop"})
        killed.start("--after", f"{SILENCE_MS}ms", "--key-is-schedule-key", "--tombstones", "drop", "--external-worker")
        cleanup.callback((worker := killed.worker()).kill)
        wait_until("the way back is defined", lambda: node.rows("forward", "status", "killed.back"), WAIT_S, 0.2)
        cleanup.callback(subprocess.Popen([chronosctl(), "-b", node.kafka, "--admin", node.grpc, "forward", "run", "--job", "killed.back"]).kill)
        some_are_silent, stop = threading.Event(), threading.Event()
        cleanup.callback(stop.set)
        beating = pool.submit(beat, [killed, late], some_are_silent, stop)
        wait_until("each device has a timer", lambda: len(held(node, killed.topic)) >= len(DEVICES), WAIT_S, 0.2)

        worker.kill()
        worker.wait()
        some_are_silent.set()
        overdue_at = now_ms() + SILENCE_MS + 1000 * BEAT_S
        wait_until("all timers are overdue", lambda: now_ms() > overdue_at, 2 * WAIT_S, 0.2)
        assert len(held(node, killed.topic)) == len(DEVICES) and not killed.returned()

        cleanup.callback(killed.worker().kill)
        late.start("--start", "earliest", "--overdue", "deliver")
        wait_until("the alarms", lambda: all(len(job.returned()) >= len(SILENT) for job in (killed, late)), 2 * WAIT_S, 0.5)
        stop.set()
        beating.result()
        for job in killed, late:
            wait_until("the tombstones have cancelled the other timers", lambda job=job: not held(node, job.topic), WAIT_S, 0.2)
            assert len(ctl(node, "consume", job.topic, "--from-beginning", "-n", 2000)) == len(SILENT)
            assert sorted(job.returned()) == SILENT
