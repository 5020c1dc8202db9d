"""Measures a pull job from Apache Kafka, and MirrorMaker 2 copying the same records to the same node. It has the variables of bench_forward.sh."""

import os
import pathlib
import signal
import statistics
import time

from bench_brokers import CHOSEN_PARTITIONS, Chronos, Kafka
from bench_forward import ROUNDS, SCALE, Forward, Mirror, cpu_seconds, create_topic, end_offsets, wait_until
from bench_machine import say
from confluent_kafka import TopicPartition

from harness.clients import consumer, producer


class Pull(Forward):
    """A pull job of the node."""

    name = command = "pull"

    def options(self) -> list[str]:
        return ["--from", self.kafka.address, "--start", "earliest", "--overdue", "deliver"]


class MirrorToNode(Mirror):
    """MirrorMaker 2 with Kafka as its source."""

    def __init__(self, node: Chronos, kafka: Kafka, topic: str) -> None:
        super().__init__(kafka, node, topic)


def backlog(node: Chronos, kafka: Kafka, topic: str, pid: int) -> tuple[float, float, float]:
    """Lets records gather while the copier is frozen. Returns its rate, and its CPU seconds per million without and with those of the node."""
    records = int(500_000 * SCALE)
    os.kill(pid, signal.SIGSTOP)
    kafka.bench("produce", "-p", "3", topic=topic, records=records, size=512)
    end, began, before = end_offsets(kafka, topic), time.monotonic(), [cpu_seconds(pid), cpu_seconds(node.pid)]
    os.kill(pid, signal.SIGCONT)
    wait_until(lambda: end_offsets(node, topic) >= end, "last record")
    own, of_node = ((cpu_seconds(process) - start) / records * 1e6 for process, start in zip([pid, node.pid], before, strict=True))
    return records / (time.monotonic() - began), own, own + of_node


def cancels(node: Chronos, kafka: Kafka, topic: str) -> tuple[float, float]:
    """Returns the p50 and p99 of the milliseconds from Kafka's ack of a cancel until the node shows the record behind it."""
    sender, reader, times = producer(kafka.address), consumer(node.address, **{"enable.partition.eof": False}), []
    reader.assign([TopicPartition(topic, 0, reader.get_watermark_offsets(TopicPartition(topic, 0))[1])])
    for number in range(int(1_200 * SCALE)):
        for command in {"chronos-deliver-after": "1h"}, {"chronos-cancel": "key"}:
            sender.produce(topic, "command", partition=0, headers={**command, "chronos-schedule-key": str(number)})
            sender.produce(topic, "behind it", partition=0)
            sender.flush()
            acked = time.monotonic()
            assert reader.poll(60).value() == b"behind it"
        times.append((time.monotonic() - acked) * 1e3)
    reader.close()
    percentiles = statistics.quantiles(times[len(times) // 6:], n=100)
    return percentiles[49], percentiles[98]


def main() -> None:
    folder, results = pathlib.Path(os.environ.get("BENCH_DIR", "/tmp")), []
    with Chronos(folder / "bench-pull-node", []) as node, Kafka(folder / "bench-pull-kafka", []) as kafka:
        for kind in Pull, MirrorToNode:
            with kind(node, kafka, topic := create_topic(node, kafka, kind.__name__, *CHOSEN_PARTITIONS)) as copier:
                # The first round warms both JVMs.
                rounds = [backlog(node, kafka, topic, copier.pid) for _ in range(1 + ROUNDS)][1:]
                results.append([*map(statistics.median, zip(*rounds, strict=True)), *cancels(node, kafka, topic)])
    for unit, ours, theirs in zip(["records/s", "CPU-s per million", "with the node", "cancel p50 ms", "cancel p99 ms"], *results, strict=True):
        say(f"{unit}: pull job {ours:,.1f}, MirrorMaker 2 {theirs:,.1f}, ratio {ours / theirs:.2f}")


if __name__ == "__main__":
    main()
