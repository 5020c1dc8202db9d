"""Measures the costs of reminders as people send them: one by one, due at random times, and on a cold disk. bench_held.py calls this module."""

from __future__ import annotations

import json
import os
import random
import shutil
import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from functools import cache, partial
from typing import Any

from bench_brokers import Broker, Failed
from bench_cluster_nodes import ChronosCluster, ChronosNode
from bench_counters import check_count, disk_bytes, exact_cpu_seconds, metric, system_calls, wait_until_idle
from bench_machine import say
from bench_random_due import PARTITIONS, PENDING, SCALE, TOPIC, Figures, Node, Sender, distant_due_times, load, many_held, produced_one_by_one, scaled
from bench_reminders import Redis, cpu_when_idle, hold
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewPartitions, NewTopic

from harness.grpc_client import API, OK, Channel, encode
from harness.wire.codec import Reader

ACCEPTED = "chronos_schedule_accepted_total"
TOPICS_TIMEOUT = 280
LENGTH_DELIMITED, GRPC_PREFIX_BYTES = 2, 5
# The field numbers of page_size and page_token in schedule.proto.
PAGE_FIELDS = {"ListScheduledMessages": (2, 3), "SearchScheduledMessages": (4, 5)}
WORDS = """your order payment invoice subscription trial appointment delivery account booking is was will be due ready renewed shipped confirmed
ending expected on at by before after the a next this today tomorrow week month please check update review confirm contact open our support team
details address card plan settings thank you for choosing us if have any questions reply to message""".split()


def single_requests(program: str, folder: str) -> Figures:
    """Sends one record in each request, and waits for its ack. Ordinary records and replacements take turns, so that noise hits both."""
    held, requests, turns = scaled(100_000), scaled(1_000), 3
    with Node(program, folder) as node:
        load(node, held)
        node.create("ordinary", PARTITIONS)
        sender = Sender(node, 1)

        def send(kind: str, count: int) -> None:
            for due_ms in distant_due_times(count):
                number = random.randrange(held)
                if kind == "ordinary":
                    sender.send("ordinary", b"user-%d" % number, b"v" * 100, [])
                else:
                    sender.send_reminder(number, due_ms)
                sender.flush()

        cpu = {"ordinary": 0.0, "replaced": 0.0}
        for kind in cpu:
            # The producer connects, and gets its id and the metadata.
            send(kind, 20)
        accepted = metric(node, ACCEPTED)
        for _ in range(turns):
            for kind in cpu:
                before = exact_cpu_seconds(node.pid)
                send(kind, requests)
                cpu[kind] += exact_cpu_seconds(node.pid) - before
        check_count("replacements", metric(node, ACCEPTED) - accepted, turns * requests)
        calls = {kind: system_calls([node.pid], partial(send, kind, requests)) for kind in cpu}
        check_count("held records", metric(node, PENDING), held)
    figures: Figures = {f"one {kind} record per request: system calls": count and count / requests for kind, count in calls.items()}
    figures |= {f"one {kind} record per request: CPU, µs": seconds / turns / requests * 1e6 for kind, seconds in cpu.items()}
    return figures | {"one replaced record per request: CPU relative to an ordinary one": cpu["replaced"] / cpu["ordinary"]}


def cpu_of(broker: Broker, step: Callable[[], None]) -> float:
    """Returns the CPU seconds of a step, with the work that it leaves to the background."""
    before: float = broker.cpu_seconds()
    step()
    return cpu_when_idle(broker) - before


@cache
def cpu_of_redis(folder: str, count: int) -> dict[str, float]:
    """Measures Redis once for all builds. The result is empty if Redis is not installed."""
    if shutil.which("redis-server") is None:
        return {}
    with Redis(folder, []) as redis:
        cpu = {step: cpu_of(redis, partial(redis.hold, count)) for step in ("hold", "replace")}
        check_count("reminders in Redis", int(redis.call("ZCARD", "due")), count)
    return cpu


def beside_redis(program: str, folder: str) -> Figures:
    """Holds and replaces a million reminders, as the part `reminders` does."""
    count = scaled(1_000_000)
    with Node(program, folder) as node:
        node.create(TOPIC, PARTITIONS)
        cpu = {step: cpu_of(node, partial(hold, node, TOPIC, count)) for step in ("hold", "replace")}
        check_count("accepted records", metric(node, ACCEPTED), 2 * count)
        check_count("held records", metric(node, PENDING), count)
    redis = cpu_of_redis(folder, count)
    figures: Figures = {}
    for step, seconds in cpu.items():
        figures[f"{step} by key: CPU, µs"] = seconds / count * 1e6
        figures[f"{step} by key: CPU relative to Redis"] = seconds / redis[step] if redis else None
    return figures


def notification(chance: random.Random) -> bytes:
    """Returns JSON of about 1 KB, which zstd compresses to less than a quarter in a batch."""
    items = [{"product": " ".join(chance.choices(WORDS, k=2)), "quantity": chance.randrange(1, 5), "currency": "EUR", "status": "confirmed"} for _ in range(4)]
    return json.dumps({
        "type": "reminder", "channel": chance.choice(["email", "sms", "push"]), "locale": "en-US", "customer_id": chance.randrange(10**7),
        "order_id": f"{chance.getrandbits(64):016x}", "unsubscribe_token": f"{chance.getrandbits(256):064x}",
        "subject": " ".join(chance.choices(WORDS, k=6)), "text": " ".join(chance.choices(WORDS, k=64)), "items": items,
    }).encode()


def compressed(program: str, folder: str) -> Figures:
    """Compares the files of the partitions after a clean stop, for the same text with and without a delivery time."""
    chance = random.Random(1)
    values = [notification(chance) for _ in range(scaled(30_000))]
    size = {}
    for kind in ("ordinary", "held"):
        with Node(program, folder) as node:
            node.create(TOPIC, 1)
            sender = Sender(node, 1000, "zstd")
            for number, (value, due_ms) in enumerate(zip(values, distant_due_times(len(values)))):
                sender.send(TOPIC, b"user-%d" % number, value, [("chronos-deliver-at", b"%d" % due_ms)] if kind == "held" else [])
            sender.flush()
            check_count("held records", metric(node, PENDING), len(values) if kind == "held" else 0)
            node.stop()
            size[kind] = sum(map(disk_bytes, node.folder.glob("data/*/partitions"))) / len(values)
    figures: Figures = {f"{kind} text of 1 KB with zstd: bytes on disk": each for kind, each in size.items()}
    return figures | {"held text of 1 KB with zstd: disk relative to ordinary": size["held"] / size["ordinary"]}


def merged_replay(program: str, folder: str) -> Figures:
    """Replays the same number of records from 100 and from 1,000 partitions, merged by timestamp."""
    records, cpu = scaled(300_000), {}
    with Node(program, folder) as node:
        for partitions in (100, 1000):
            topic = f"merged-{partitions}"
            node.create(topic, partitions, "flush.policy=os")
            sender = Sender(node, 100)
            for number in range(records):
                sender.send(topic, b"user-%d" % number, b"v" * 100, [])
            sender.flush()
            wait_until_idle(node)
            before = exact_cpu_seconds(node.pid)
            replay = node.bench("replay", "--merged", admin=node.admin, topic=topic)
            cpu[partitions] = exact_cpu_seconds(node.pid) - before
            check_count("replayed records", replay["records_total"], records)
    figures: Figures = {f"merged replay of {partitions:,} partitions: CPU per record, µs": seconds / records * 1e6 for partitions, seconds in cpu.items()}
    return figures | {"merged replay: CPU with 1,000 partitions relative to 100": cpu[1000] / cpu[100]}


def fields_of(message: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the number and the content of the texts and messages in a protobuf message. Its other fields must be varints."""
    reader = Reader(message)
    while reader.left:
        tag, size = reader.uvarint(), reader.uvarint()
        if tag & 7 == LENGTH_DELIMITED:
            yield tag >> 3, reader.take(size)


def count_matches(channel: Channel, method: str, schedule_filter: bytes) -> int:
    """Returns the number of records on all pages of a call. A start of chronosctl for each page would take longer than the page."""
    size_field, token_field = PAGE_FIELDS[method]
    matches, token = 0, b""
    while True:
        call = channel.call(f"{API}ScheduleService/{method}", encode(1, schedule_filter) + encode(size_field, 1000) + encode(token_field, token))
        if call.outcome != OK:
            raise Failed(f"{method}: {call.outcome}")
        # Both responses have the records in field 1, and the token of the next page in field 2.
        fields = list(fields_of(bytes(call.response[GRPC_PREFIX_BYTES:])))
        matches += sum(number == 1 for number, _ in fields)
        if not (token := dict(fields).get(2, b"")):
            return matches


def find_by_key(program: str, folder: str) -> Figures:
    """Finds one of 200,000 reminders by its record key. A search covers one partition, so it is called for each in turn."""
    count = scaled(200_000)
    by_key = encode(1, TOPIC) + encode(5, b"user-%d" % (count // 2))
    calls = {"ListScheduledMessages": [by_key], "SearchScheduledMessages": [by_key + encode(2, partition) for partition in range(PARTITIONS)]}
    figures: Figures = {}
    with Node(program, folder) as node:
        load(node, count)
        host, port = node.admin.rsplit(":", 1)
        with socket.create_connection((host, int(port)), 60) as connection:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            channel = Channel(connection, [])
            for method, filters in calls.items():
                before, started = exact_cpu_seconds(node.pid), time.monotonic()
                matches = sum(count_matches(channel, method, schedule_filter) for schedule_filter in filters)
                figures[f"{method} with a key: ms"] = (time.monotonic() - started) * 1e3
                figures[f"{method} with a key: CPU, ms"] = (exact_cpu_seconds(node.pid) - before) * 1e3
                check_count("found records", matches, 1)
    return figures


def cluster_of(program: str, folder: str) -> ChronosCluster:
    """Returns three nodes of a given build."""

    class BuildNode(ChronosNode):
        def command(self) -> list[str]:
            return [program, *super().command()[1:]]

    class BuildCluster(ChronosCluster):
        node = BuildNode

    return BuildCluster(folder, [])


def change_topics(cluster: ChronosCluster, names: list[str], partitions: int) -> dict[str, float]:
    """Creates topics, doubles their partitions, and deletes them. Returns the seconds of each of the three requests."""
    admin = AdminClient({"bootstrap.servers": cluster.address, "socket.timeout.ms": 300_000, "log_level": 0})
    timeouts: dict[str, Any] = {"operation_timeout": TOPICS_TIMEOUT, "request_timeout": TOPICS_TIMEOUT + 10}
    steps: list[tuple[str, Callable[[], dict[str, Future[Any]]], int]] = [
        ("create", lambda: admin.create_topics([NewTopic(name, partitions, 3) for name in names], **timeouts), partitions),
        ("grow", lambda: admin.create_partitions([NewPartitions(name, 2 * partitions) for name in names], **timeouts), 2 * partitions),
        ("delete", lambda: admin.delete_topics(names, **timeouts), 0),
    ]

    def count_partitions() -> int:
        return sum(len(topic.partitions) for name, topic in admin.list_topics(timeout=60).topics.items() if name in names)

    check_count("partitions", count_partitions(), 0)
    seconds = {}
    for step, request, each in steps:
        started = time.monotonic()
        errors = [error for result in request().values() if (error := result.exception())]
        seconds[step] = time.monotonic() - started
        if errors:
            raise Failed(f"{step} failed for {len(errors)} topics: {errors[0]}")
        # The other nodes may still be applying the change.
        for node in cluster.nodes:
            wait_until_idle(node, timeout=2)
        check_count(f"partitions after {step}", count_partitions(), each * len(names))
    return seconds


def many_topics(program: str, folder: str) -> Figures:
    """Compares requests for 500 topics with requests for one topic that has 500 partitions, on three nodes."""
    count = scaled(500)
    with cluster_of(program, folder) as cluster:
        # The first topic waits until the cluster has formed.
        cluster.create("first", 1)
        one = change_topics(cluster, ["wide"], count)
        many = change_topics(cluster, [f"topic-{number}" for number in range(count)], 1)
    figures: Figures = {}
    for step in many:
        figures[f"{step} {count} topics: s"] = many[step]
        figures[f"{step} {count} topics: time relative to one with their partitions"] = many[step] / one[step]
    return figures


# These measures share the records of `many_held`.
SHARED = ("list", "backlog", "steady", "cold", "lateness")
SEPARATE = {"alone": produced_one_by_one, "single": single_requests, "redis": beside_redis, "zstd": compressed, "merged": merged_replay,
            "search": find_by_key, "topics": many_topics}


def measure(program: str, folder: str, wanted: list[str]) -> Iterator[Figures | Failed]:
    """Yields the figures of each measure for one build, or why it has none."""
    if any(name in wanted for name in SHARED):
        try:
            yield from many_held(program, folder, wanted)
        except Failed as error:
            yield error
    for name, separate in SEPARATE.items():
        if name in wanted:
            try:
                yield separate(program, folder)
            except Failed as error:
                yield Failed(f"{name}: {error}")


def formatted(figure: float | None) -> str:
    if figure is None:
        return "skipped"
    return f"{figure:,.0f}" if figure >= 100 else f"{figure:.1f}" if figure >= 10 else f"{figure:.2f}"


def run(folder: str) -> None:
    """Prints each figure when it is measured, and then a table with a column for each build."""
    known = [*SHARED, *SEPARATE]
    wanted = os.environ.get("COSTS", "").split() or known
    if unknown := [name for name in wanted if name not in known]:
        raise SystemExit(f"COSTS has the unknown measure {unknown[0]}; allowed values: {' '.join(known)}")
    builds = {"before": os.environ.get("BEFORE_BIN"), "now": os.environ["CHRONOSDB_BIN"]}
    columns: dict[str, Figures] = {}
    failures = 0
    for build, program in builds.items():
        if not program:
            continue
        columns[build] = {}
        for result in measure(program, folder, wanted):
            if isinstance(result, Failed):
                failures += 1
                say(f"{build}: FAILED: {result}")
                continue
            columns[build] |= result
            for row, figure in result.items():
                say(f"{build}: {row}: {formatted(figure)}")
    print(f"\n| {f'SCALE={SCALE:g}' if SCALE != 1 else ''} | {' | '.join(columns)} |\n|---|{'---|' * len(columns)}")
    for row in dict.fromkeys(row for figures in columns.values() for row in figures):
        print(f"| {row} | {' | '.join(formatted(figures[row]) if row in figures else 'failed' for figures in columns.values())} |")
    if failures:
        raise SystemExit(f"{failures} measures have failed; see the lines with FAILED")
