"""Measures what people do with reminders, at three sizes, beside Redis and NATS. bench_held.py calls this module."""

from __future__ import annotations

import os
import random
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial

import bench_nats
from bench_brokers import Broker, Chronos, Earlier, Failed, Nats
from bench_machine import say
from bench_results import report
from confluent_kafka import Producer

SIZES = [int(float(size) * float(os.environ.get("SCALE", "1"))) for size in os.environ.get("REMINDERS", "1e5 1e6 1e7").split()]
# NATS is measured up to this size, because it takes minutes for each further million.
NATS_MAX = 1_000_000
HOUR_MS = 3_600_000
VALUE = b"v" * 100
SOUGHT = "user-4242"
# The reminders have no index of their record keys, in either store.
FIND_IN_REDIS = """
local cursor, found = '0', 0
repeat
  local page = redis.call('HSCAN', 'reminders', cursor, 'COUNT', 1000)
  cursor = page[1]
  for at = 2, #page[2], 2 do
    if page[2][at]:sub(1, #ARGV[1]) == ARGV[1] then found = found + 1 end
  end
until cursor == '0'
return found
"""

Steps = dict[str, Callable[[], None]]


def reminders(count: int) -> Iterator[tuple[bytes, int]]:
    """Yields each key once, in a random order, with a random due time within 30 days."""
    first = int(time.time() * 1000) + 2 * HOUR_MS
    for number in random.sample(range(count), count):
        yield b"user-%d" % number, first + int(random.random() * 718 * HOUR_MS)


def expect(wanted: str, output: str) -> None:
    if wanted not in output:
        raise Failed(f"expected {wanted}, and got: {output[:500]}")


def hold(broker: Broker, topic: str, count: int, *headers: tuple[str, bytes]) -> None:
    """Produces reminders with schedule keys."""
    errors: list[object] = []
    producer = Producer({"bootstrap.servers": broker.address, "enable.idempotence": True, "linger.ms": 50, "partitioner": "murmur2_random",
                         "delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)})
    for key, due in reminders(count):
        while True:
            try:
                producer.produce(topic, VALUE, key, headers=[("chronos-schedule-key", key), ("chronos-deliver-at", b"%d" % due), *headers])
                break
            except BufferError:
                producer.poll(0.02)
    producer.flush()
    if errors:
        raise Failed(f"{len(errors)} records were refused: {errors[0]}")


def steps_of_chronos(broker: Chronos, count: int) -> Steps:
    def schedule(*words: str) -> str:
        command = [os.environ["CHRONOSCTL_BIN"], "--admin", broker.admin, "-o", "json", "schedule", *words, "-t", "reminders"]
        return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout

    broker.create("reminders", 4)
    return {
        "hold by key": lambda: hold(broker, "reminders", count),
        "replace by key": lambda: hold(broker, "reminders", count),
        "find one by its record key": lambda: expect(f'"key":"{SOUGHT}"', schedule("list", "--key", SOUGHT)),
        "history of one key": lambda: expect('"event":"replaced"', schedule("history", "--schedule-key", SOUGHT)),
        "cancel all": lambda: expect(f'"cancelled":{count},', schedule("cancel", "--all")),
    }


class Redis(Broker):
    """Redis with a sorted set of due times and a hash of records."""

    name, side = "Redis", "redis"

    def command(self) -> list[str]:
        return ["redis-server", "--bind", self.host, "--port", str(self.port), "--dir", str(self.folder), "--save", "",
                "--appendonly", "yes", "--appendfsync", "everysec"]

    def responds(self) -> bool:
        """Returns whether Redis has loaded its file."""
        return "PONG" in subprocess.run(["redis-cli", "-p", str(self.port), "PING"], capture_output=True, text=True).stdout

    def call(self, *words: str) -> str:
        return subprocess.run(["redis-cli", "-p", str(self.port), *words], capture_output=True, text=True, check=True).stdout

    def cpu_seconds(self) -> float:
        """Includes the child processes that rewrite the append-only file."""
        while "aof_rewrite_in_progress:1" in self.call("INFO", "persistence"):
            time.sleep(0.2)
        lines = self.call("INFO", "cpu").split()
        return sum(float(line.split(":")[1]) for line in lines if line.startswith("used_cpu") and "thread" not in line)

    def hold(self, count: int) -> None:
        command = ["redis-cli", "-p", str(self.port), "--pipe"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=1 << 16) as client:
            assert client.stdin
            for key, due in reminders(count):
                name = b"$%d\r\n%s\r\n" % (len(key), key)
                client.stdin.write(b"*4\r\n$4\r\nZADD\r\n$3\r\ndue\r\n$13\r\n%d\r\n%s" % (due, name))
                client.stdin.write(b"*4\r\n$4\r\nHSET\r\n$9\r\nreminders\r\n%s$%d\r\n%s:%s\r\n" % (name, len(key) + 1 + len(VALUE), key, VALUE))
            expect(f"errors: 0, replies: {2 * count}", client.communicate()[0].decode())


def steps_of_redis(redis: Redis, count: int) -> Steps:
    return {
        "hold by key": lambda: redis.hold(count),
        "replace by key": lambda: redis.hold(count),
        "find one by its record key": lambda: expect("1\n", redis.call("EVAL", FIND_IN_REDIS, "0", f"{SOUGHT}:")),
        "cancel all": lambda: expect("2\n", redis.call("DEL", "due", "reminders")),
    }


def steps_of_nats(server: Nats, count: int) -> Steps:
    def hold_all() -> None:
        bench_nats.expect_stored(bench_nats.timers(server, "hold", records=count), count)

    return {"hold by key": hold_all, "replace by key": hold_all, "cancel all": lambda: bench_nats.expect_stored(bench_nats.timers(server, "cancel"), 0)}


def cpu_when_idle(broker: Broker) -> float:
    """Waits for the work that a step has left to the background, so that it counts."""
    before = broker.cpu_seconds()
    while True:
        time.sleep(1.2)
        now = broker.cpu_seconds()
        if now - before < 0.06:
            return now
        before = now


def measure(broker: Broker, count: int, steps: Steps) -> None:
    """Runs each step. The row of a figure has the first word of its step: `hold_1000000_cpu`."""
    for name, step in steps.items():
        before, started = broker.cpu_seconds(), time.monotonic()
        try:
            step()
        except Failed as error:
            say(f"{broker.name}, {count:,}, {name}: FAILED: {error}")
            continue
        took = time.monotonic() - started
        cpu_seconds = cpu_when_idle(broker) - before
        rss_mb = broker.rss_bytes() / 1e6
        say(f"{broker.name}, {count:,}, {name}: {cpu_seconds:.2f} CPU-s, {took:.1f} s, RSS {rss_mb:.0f} MB")
        for figure, value in {"cpu": cpu_seconds, "seconds": took, "rss": rss_mb}.items():
            report(f"{name.split()[0]}_{count}_{figure}", value, broker.side)


def has_redis() -> bool:
    if shutil.which("redis-server") is None:
        say("Redis: redis-server is missing; skipped")
        return False
    return True


def run(folder: str) -> None:
    """Prints CPU, time and memory for each step, size and store."""
    for count in SIZES:
        for build in (Chronos, Earlier) if os.environ.get("BEFORE_BIN") else (Chronos,):
            with build(folder, []) as broker:
                measure(broker, count, steps_of_chronos(broker, count))
            # The first node would remove the cancelled keys from its index meanwhile.
            with build(folder, []) as broker:
                broker.create("schedules", 4)
                measure(broker, count, {"store schedules": partial(hold, broker, "schedules", count, ("chronos-repeat", b"@every 30d"))})
        if has_redis():
            with Redis(folder, []) as redis:
                measure(redis, count, steps_of_redis(redis, count))
        if bench_nats.is_installed() and count <= NATS_MAX:
            with Nats(folder, []) as server:
                measure(server, count, steps_of_nats(server, count))


def memory(folder: str) -> None:
    """Holds the largest number of reminders, and measures the start after a kill."""
    count = max(SIZES)
    with Chronos(folder, []) as broker:
        broker.create("reminders", 4)
        measure(broker, count, {"hold by key": partial(hold, broker, "reminders", count)})
        broker.kill()
        measure_start(broker, count, lambda: broker.seconds_to_first_ack("reminders"))
    if has_redis():
        with Redis(folder, []) as redis:
            measure(redis, count, {"hold by key": partial(redis.hold, count)})
            redis.kill()
            measure_start(redis, count, redis.start)


def measure_start(broker: Broker, count: int, start: Callable[[], object]) -> None:
    began = time.monotonic()
    start()
    seconds = time.monotonic() - began
    say(f"{broker.name}, {count:,}, start after kill -9: {seconds:.2f} s")
    report(f"start_{count}_seconds", seconds, broker.side)
