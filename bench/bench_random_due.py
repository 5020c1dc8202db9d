"""Measures deliveries, lists and cancels of reminders whose due times are random. bench_held_costs.py calls this module.

A few of the held records are due in windows, one for each measure. They lie at random places in the log. The node runs with `--for-tests`,
so that its clock can be moved to each window, however long the load takes. Such a node does not sync, so the lateness lacks one sync.
"""

from __future__ import annotations

import json
import os
import random
import re
import subprocess
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from typing import Any

from bench_brokers import Chronos, Failed
from bench_counters import Reads, check_count, evict, metric, wait_until_idle
from bench_reminders import HOUR_MS
from confluent_kafka import OFFSET_END, Consumer, Producer, TopicPartition

SCALE = float(os.environ.get("SCALE", "1"))
TOPIC, PARTITIONS = "reminders", 4
DAY_MS = 24 * HOUR_MS
DELIVERED, PENDING = "chronos_schedule_delivered_total", "chronos_schedule_pending_messages"
DELIVERY_TIMEOUT = 120
# The clock is moved to this time before a window, so that the node can load its timers.
LEAD_MS = 3_000

# Each figure has the name of its row in the table. None means that it was skipped.
Figures = dict[str, float | None]


def scaled(count: int) -> int:
    return max(1, int(count * SCALE))


def now_ms() -> int:
    return int(time.time() * 1000)


class Node(Chronos):
    """A node of a given build."""

    def __init__(self, program: str, folder: str) -> None:
        super().__init__(folder, [])
        self.program = program

    def command(self) -> list[str]:
        return [self.program, *super().command()[1:]]

    def call(self, *words: str) -> Any:
        """Runs chronosctl, and returns its JSON output."""
        command = [os.environ["CHRONOSCTL_BIN"], "-b", self.address, "--admin", self.admin, "-o", "json", *words]
        done = subprocess.run(command, capture_output=True, text=True)
        if done.returncode:
            raise Failed(f"chronosctl {' '.join(words)}: {done.stderr.strip()}")
        return json.loads(done.stdout or "null")

    def pages(self, method: str, request: dict[str, Any]) -> Iterator[list[dict[str, Any]]]:
        """Yields the records of each page of a method of ScheduleService."""
        token = ""
        while True:
            page = self.call("rpc", f"ScheduleService/{method}", json.dumps(request | {"pageSize": 1000, "pageToken": token}))
            yield page["messages"]
            if not (token := page["nextPageToken"]):
                return

    def restart(self) -> None:
        """Empties the node's own caches, so that a measure does not depend on the earlier ones."""
        self.stop()
        self.start()
        wait_until_idle(self)


class MovableClockNode(Node):
    """A node that runs with `--for-tests`."""

    def command(self) -> list[str]:
        return [*super().command(), "--for-tests"]

    def listener_address(self, listener: str) -> str:
        return str(re.findall(rf'^{{.*"{listener}":"([^"]+)"', (self.folder / "log").read_text(), re.MULTILINE)[-1])

    def advance_to(self, time_ms: int) -> int:
        """Moves the clock, and returns by how many milliseconds it is ahead of the machine's."""
        span_ms = time_ms - self.call("clock", "show")["now_ms"]
        return int(self.call("clock", "advance", f"{span_ms}ms")["ahead_ms"])


class Sender:
    """An idempotent producer that fails if a record is refused."""

    def __init__(self, node: Node, batch_records: int, codec: str = "none") -> None:
        # A callback that refers to `self` would keep the producer alive, and connecting, after its node has ended.
        errors: list[object] = []
        self.errors = errors
        self.producer = Producer({
            "bootstrap.servers": node.address, "enable.idempotence": True, "partitioner": "murmur2_random", "compression.type": codec,
            "batch.num.messages": batch_records, "linger.ms": 0 if batch_records == 1 else 500,
            "delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error), "log_level": 0,
        })

    def send(self, topic: str, key: bytes, value: bytes, headers: list[Any]) -> None:
        while True:
            try:
                return self.producer.produce(topic, value, key, headers=headers)
            except BufferError:
                self.producer.poll(0.02)

    def send_reminder(self, number: int, due_ms: int) -> None:
        """Sends a reminder with a schedule key. Its value has 100 bytes, and begins with its due time."""
        key, due = b"user-%d" % number, b"%d" % due_ms
        self.send(TOPIC, key, due.ljust(100, b"v"), [("chronos-schedule-key", key), ("chronos-deliver-at", due)])

    def flush(self) -> None:
        self.producer.flush()
        if self.errors:
            raise Failed(f"{len(self.errors)} records were refused: {self.errors[0]}")


@dataclass(frozen=True)
class Window:
    """A span in which a number of records are due, at random times."""

    start_ms: int
    length_ms: int
    records: int


def distant_due_times(count: int) -> list[int]:
    """Returns random times between tomorrow and 30 days from now."""
    first = now_ms() + DAY_MS
    return [first + int(random.random() * 29 * DAY_MS) for _ in range(count)]


def load(node: Node, count: int, windows: Iterable[Window] = (), batch_records: int = 1000) -> None:
    """Holds reminders in a random order. Those outside the windows are not due before tomorrow."""
    due_times = [window.start_ms + random.randrange(window.length_ms) for window in windows for _ in range(window.records)]
    due_times += distant_due_times(count - len(due_times))
    random.shuffle(due_times)
    node.create(TOPIC, PARTITIONS)
    sender = Sender(node, batch_records)
    for number, due_ms in zip(random.sample(range(count), count), due_times):
        sender.send_reminder(number, due_ms)
    sender.flush()
    check_count("held records", metric(node, PENDING), count)
    wait_until_idle(node)


@contextmanager
def consumer_at_end(node: Node) -> Iterator[Consumer]:
    settings: dict[str, Any] = {"bootstrap.servers": node.address, "group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True}
    with closing(Consumer(settings)) as consumer:
        consumer.assign([TopicPartition(TOPIC, partition, OFFSET_END) for partition in range(PARTITIONS)])
        # Each partition reports its end once the consumer has its position.
        if len(consumer.consume(PARTITIONS, DELIVERY_TIMEOUT)) < PARTITIONS:
            raise Failed("the consumer did not reach the end of the topic")
        yield consumer


def receive(consumer: Consumer, window: Window) -> list[tuple[int, float]]:
    """Reads the records of a window. Returns the due time of each, and the machine's time of its arrival, in milliseconds."""
    arrivals = []
    keys: set[object] = set()
    deadline = time.monotonic() + DELIVERY_TIMEOUT
    while len(keys) < window.records and time.monotonic() < deadline:
        message = consumer.poll(1)
        if message is not None and not message.error():
            arrivals.append((int((message.value() or b"")[:13]), time.time() * 1000))
            keys.add(message.key())
    check_count("delivered records", len(arrivals), window.records)
    check_count("different records", len(keys), window.records)
    check_count("records of the window", sum(0 <= due_ms - window.start_ms < window.length_ms for due_ms, _ in arrivals), window.records)
    return arrivals


def pause_deliveries(node: Node, paused: bool) -> None:
    """Pauses or resumes the topic. `cluster resume-deliveries` would add thousands of reads of its own."""
    node.call("topic", "alter", TOPIC, "-c", f"chronos.schedule.max.deliveries.per.second={0 if paused else -1}")


def reads_of_deliveries(node: MovableClockNode, window: Window, *, paused: bool) -> tuple[float, float]:
    """Returns the reads and the KB for each delivery, with those of the timers. No client is connected while the node delivers.

    With `paused`, all records are due when the deliveries begin. Otherwise each is delivered at its time.
    """
    node.restart()
    if paused:
        pause_deliveries(node, True)
    # A step of the clock reads all schedule keys, which must not count.
    node.advance_to(window.start_ms + (window.length_ms if paused else -LEAD_MS))
    before = Reads.of(node.pid)
    if paused:
        pause_deliveries(node, False)
    else:
        time.sleep((LEAD_MS + window.length_ms) / 1000)
    wait_until_idle(node)
    reads = Reads.of(node.pid) - before
    check_count("delivered records", metric(node, DELIVERED), window.records)
    return reads.calls / window.records, reads.size / window.records / 1e3


def cold_rate(node: MovableClockNode, window: Window) -> Figures:
    """Measures how fast a consumer gets a backlog that is not in the page cache."""
    pause_deliveries(node, True)
    node.advance_to(window.start_ms + window.length_ms)
    node.restart()
    with consumer_at_end(node) as consumer:
        evict(node.folder)
        started_ms = time.time() * 1000
        pause_deliveries(node, False)
        _, ended_ms = receive(consumer, window)[-1]
    return {"deliveries a second, cold page cache": window.records / (ended_ms - started_ms) * 1000}


def lateness(node: MovableClockNode, window: Window, cache: str) -> Figures:
    """Measures the time from the due time of a record until a consumer has it."""
    node.restart()
    with consumer_at_end(node) as consumer:
        if cache == "cold":
            evict(node.folder)
        ahead_ms = node.advance_to(window.start_ms - LEAD_MS)
        late = sorted(arrival_ms + ahead_ms - due_ms for due_ms, arrival_ms in receive(consumer, window))
    if late[0] < -1:
        raise Failed(f"a record was delivered {-late[0]:.0f} ms early")
    return {f"lateness at 10,000 a second, {cache}: p{percent}, ms": late[len(late) * percent // 100] for percent in (50, 99)}


def list_and_cancel(node: Node) -> Figures:
    """Lists records with their values, and cancels some of them by id, one in each request."""
    tomorrow = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 86_400))
    node.restart()
    listed: list[dict[str, Any]] = []
    before = Reads.of(node.pid)
    for page in node.pages("ListScheduledMessages", {"filter": {"topic": TOPIC, "deliverAfter": tomorrow}, "withValues": True}):
        listed += page
        if len(listed) >= scaled(10_000):
            break
    listing = Reads.of(node.pid) - before
    if len(listed) < scaled(10_000):
        raise Failed(f"only {len(listed)} records were listed")

    node.restart()
    chosen = random.sample(listed, min(len(listed), 100))
    before = Reads.of(node.pid)
    results = [node.call("schedule", "cancel", "-t", TOPIC, "-p", str(record["partition"]), record["scheduleId"])["result"] for record in chosen]
    cancelling = Reads.of(node.pid) - before
    check_count("cancelled records", results.count("cancelled"), len(chosen))
    return {"a listed record: KB read": listing.size / len(listed) / 1e3, "a cancel by id: KB read": cancelling.size / len(chosen) / 1e3}


def many_held(program: str, folder: str, wanted: list[str]) -> Iterator[Figures]:
    """Runs the measures that share two million held records. The cold ones come last, because they empty the page cache."""
    lengths_and_records = {
        "backlog": (HOUR_MS // 2, 20_000),
        "steady": (scaled(20_000), 20_000),
        "lateness-warm": (scaled(5_000), 50_000),
        "cold": (HOUR_MS // 2, 20_000),
        "lateness-cold": (scaled(5_000), 50_000),
    }
    # A window without its measure would be delivered during the next one.
    names = [name for name in lengths_and_records if name.split("-")[0] in wanted]
    windows = {}
    for place, name in enumerate(names, 1):
        length_ms, records = lengths_and_records[name]
        windows[name] = Window(now_ms() + 2 * place * HOUR_MS, length_ms, scaled(records))
    with MovableClockNode(program, folder) as node:
        load(node, scaled(2_000_000), windows.values())
        if "list" in wanted:
            yield list_and_cancel(node)
        for name, window in windows.items():
            if name in ("backlog", "steady"):
                reads, kb = reads_of_deliveries(node, window, paused=name == "backlog")
                row = "a delivery of a backlog" if name == "backlog" else "a delivery at 1,000 a second"
                yield {f"{row}: reads": reads, f"{row}: KB read": kb}
            elif name == "cold":
                yield cold_rate(node, window)
            else:
                yield lateness(node, window, name.removeprefix("lateness-"))


def produced_one_by_one(program: str, folder: str) -> Figures:
    """Counts the reads for the delivery of reminders that have a batch each."""
    window = Window(now_ms() + 2 * HOUR_MS, HOUR_MS // 2, scaled(3_000))
    with MovableClockNode(program, folder) as node:
        load(node, scaled(30_000), [window], batch_records=1)
        reads, _ = reads_of_deliveries(node, window, paused=True)
    return {"a delivery of a reminder that was produced alone: reads": reads}
