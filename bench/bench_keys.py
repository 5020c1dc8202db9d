"""Holds very many reminders with schedule keys, to show whether the cost of a key grows with their number. bench_held.py calls this module.

A Kafka client would need a call for each record. So this module fills in a template of a whole batch, and computes each key from its number.
"""

from __future__ import annotations

import os
import random
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from aiokafka.record.util import calc_crc32c
from bench_brokers import CHOSEN_PARTITIONS, Chronos, Failed
from bench_counters import Reads, check_count, disk_bytes, metric, peak_rss_bytes
from bench_machine import say
from bench_random_due import PARTITIONS, PENDING, TOPIC, distant_due_times, now_ms
from bench_reminders import VALUE, cpu_when_idle

from harness.wire.batch import Record, batch
from harness.wire.connection import Connection

BATCH_RECORDS = 1000
# A key is its number times this odd factor, in 128 bits. So all keys differ, and are scattered over the index as UUIDs are.
KEY_FACTOR = 0x9E3779B97F4A7C15F39CC0605CEDC835
KEY_MASK = (1 << 128) - 1
# Steps of this prime visit the records of a partition in a scattered order, and none twice.
STRIDE = 2_654_435_761
# The checksum of a batch covers all bytes behind it.
CRC_START, CRC_END = 17, 21


def template() -> bytes:
    """Returns the records of a batch as a format string, which takes a key and a due time for each."""
    key, due = b"K" * 32, b"D" * 13
    record = Record(key, VALUE, ((b"chronos-deliver-at", due),))
    records = b"".join(record.encode(place) for place in range(BATCH_RECORDS))
    return records.replace(b"%", b"%%").replace(key, b"%032x").replace(due, b"%013d")


def produce(node: Chronos, partition: int, places: range, per_partition: int) -> None:
    """Sends the keys at some places of a partition. A place beyond the last key wraps around."""
    records = template()
    fields = [0] * (2 * BATCH_RECORDS)
    with closing(Connection(node.host, node.port, timeout=600)) as connection:
        for first in range(0, len(places), BATCH_RECORDS):
            fields[0::2] = [(place % per_partition * PARTITIONS + partition) * KEY_FACTOR & KEY_MASK for place in places[first:first + BATCH_RECORDS]]
            fields[1::2] = distant_due_times(BATCH_RECORDS)
            data = batch([], payload=records % tuple(fields), count=BATCH_RECORDS, last_offset_delta=BATCH_RECORDS - 1, timestamp=now_ms(), crc=0)
            data = data[:CRC_START] + struct.pack(">I", calc_crc32c(data[CRC_END:])) + data[CRC_END:]
            topic = {"Name": TOPIC, "PartitionData": [{"Index": partition, "Records": data}]}
            response = connection.ask("Produce", 8, {"TransactionalId": None, "Acks": -1, "TimeoutMs": 600_000, "TopicData": [topic]})
            result = response["Responses"][0]["PartitionResponses"][0]
            if result["ErrorCode"]:
                raise Failed(f"a batch was refused: {result}")


def measure(node: Chronos, step: str, places: range, per_partition: int, held: int) -> float:
    """Sends the same places to all partitions, and checks the number of held records. Returns the CPU time for each key, in µs."""
    keys = len(places) * PARTITIONS
    cpu, reads, started = node.cpu_seconds(), Reads.of(node.pid), time.monotonic()
    with ThreadPoolExecutor(PARTITIONS) as producers:
        list(producers.map(lambda partition: produce(node, partition, places, per_partition), range(PARTITIONS)))
    seconds = time.monotonic() - started
    cpu_us: float = (cpu_when_idle(node) - cpu) / keys * 1e6
    reads = Reads.of(node.pid) - reads
    check_count("held records", metric(node, PENDING), held)
    say(f"{step}: {cpu_us:.1f} µs of CPU, {reads.calls / keys:.2f} reads and {reads.size / keys / 1e3:.1f} KB read per key, {keys / seconds:,.0f} keys/s,"
        f" RSS {node.rss_bytes() / 1e6:.0f} MB, disk {disk_bytes(node.folder) / 1e9:.2f} GB")
    return cpu_us


def run(folder: str) -> None:
    """Holds KEYS_M million keys, replaces a tenth, and measures a start after a kill."""
    tenth = max(1, round(float(os.environ.get("KEYS_M", "100")) * 1e6 / 10 / PARTITIONS / BATCH_RECORDS)) * BATCH_RECORDS
    per_partition = 10 * tenth
    total = per_partition * PARTITIONS
    with Chronos(folder, []) as node:
        node.create(TOPIC, PARTITIONS, "chronos.key.is.schedule.key=true", *CHOSEN_PARTITIONS)
        cpu_us = []
        for end in range(tenth, per_partition + 1, tenth):
            cpu_us.append(measure(node, f"hold up to {end * PARTITIONS:,}", range(end - tenth, end), per_partition, end * PARTITIONS))
        say(f"CPU per key relative to the first tenth: all {sum(cpu_us) / 10 / cpu_us[0]:.2f}, the most expensive tenth {max(cpu_us) / cpu_us[0]:.2f}")
        first = random.randrange(per_partition)
        measure(node, f"replace {total // 10:,}", range(first, first + tenth * STRIDE, STRIDE), per_partition, total)
        check_count("accepted records", metric(node, "chronos_schedule_accepted_total"), total + total // 10)
        say(f"highest RSS: {peak_rss_bytes(node.pid) / 1e6:.0f} MB")
        node.kill()
        seconds = node.seconds_to_first_ack(TOPIC)
        say(f"kill -9 to the first ack: {seconds:.2f} s, RSS {node.rss_bytes() / 1e6:.0f} MB")
        cpu_when_idle(node)
        check_count("held records after the start", metric(node, PENDING), total)
