"""Measures a transaction that replaces many held records of one partition, on three nodes: scripts/python.sh bench/bench_commands.py [COMMANDS]."""

from __future__ import annotations

import os
import statistics
import sys
import tempfile
import threading
import time
from pathlib import Path

from confluent_kafka import Producer, TopicPartition

from harness.clients import consumer, create_topic, header, producer
from harness.cluster import Cluster
from harness.processes import clean_up_on_sigterm
from harness.waiting import now_ms, wait_until

TOPIC, TIMEOUT_S = "timers", 120
# Other records of the partition are held for so long, and one is due in each interval.
DELAY_MS, INTERVAL_S = 500, 0.005


class Others:
    """Holds and reads other records of the partition."""

    def __init__(self, bootstrap: str) -> None:
        self.bootstrap = bootstrap
        # The due time and the lateness of each record, in milliseconds.
        self.arrived: list[tuple[int, float]] = []
        self.stop = threading.Event()
        self.threads = [threading.Thread(target=work) for work in (self.send, self.read)]
        for thread in self.threads:
            thread.start()

    def send(self) -> None:
        """Holds records at an even pace."""
        client = producer(self.bootstrap)
        while not self.stop.wait(INTERVAL_S):
            client.produce(TOPIC, "other", headers={"chronos-deliver-at": str(now_ms() + DELAY_MS)})
            client.poll(0)
        client.flush(TIMEOUT_S)

    def read(self) -> None:
        """Notes how late the records arrive."""
        client = consumer(self.bootstrap)
        client.assign([TopicPartition(TOPIC, 0, 0)])
        while not self.stop.is_set():
            if (message := client.poll(0.1)) and not message.error() and (due := header(message, "chronos-due-at")):
                self.arrived.append((int(due), time.time() * 1000 - int(due)))
        client.close()

    def lateness(self, first_ms: int, last_ms: int) -> str:
        """Waits for the records that are due in a span, and describes their lateness."""
        wait_until("the records arrive", lambda: self.arrived and self.arrived[-1][0] > last_ms, TIMEOUT_S)
        late = [late_ms for due_ms, late_ms in self.arrived if first_ms <= due_ms <= last_ms]
        return f"{len(late)} records, median {statistics.median(late):.1f} ms, at most {max(late):.1f} ms"


def send_keys(client: Producer, count: int) -> None:
    """Holds a record of 100 bytes for each key."""
    for number in range(count):
        client.produce(TOPIC, b"x" * 100, headers={"chronos-schedule-key": f"order-{number:010}", "chronos-deliver-after": "1h"})
    assert not client.flush(TIMEOUT_S)


def measure(cluster: Cluster, count: int) -> None:
    """Prints the figures of one transaction."""
    create_topic(cluster.bootstrap, TOPIC)
    large = {"queue.buffering.max.messages": 0}
    send_keys(producer(cluster.bootstrap, **large), count)
    leader = cluster.leader(TOPIC)
    client = producer(cluster.bootstrap, **large, **{"transactional.id": "bench"})
    client.init_transactions(TIMEOUT_S)
    others = Others(cluster.bootstrap)
    try:
        print("lateness before:", others.lateness(now_ms() + 1_000, now_ms() + 3_000))
        heap_before = leader.heap()
        client.begin_transaction()
        sent_from_ms = now_ms()
        send_keys(client, count)
        print(f"{count} commands are sent in {now_ms() - sent_from_ms} ms; the leader's memory grows by {(leader.heap() - heap_before) / 1e6:.0f} MB")
        commit_ms = now_ms()
        client.commit_transaction(TIMEOUT_S)
        acked_ms = now_ms()
        # The count of a replacement grows with its step. The marker follows the last one.
        wait_until("all commands are settled", lambda: leader.metric(f'chronos_schedule_cancelled_total{{topic="{TOPIC}"}}') >= count, TIMEOUT_S, 0.005)
        settled_ms = now_ms()
        print(f"the commit is acked after {acked_ms - commit_ms} ms, and settled within {settled_ms - commit_ms} ms")
        print("lateness during the commit:", others.lateness(commit_ms, settled_ms + 100))
    finally:
        others.stop.set()
        for thread in others.threads:
            thread.join()


def main() -> None:
    """Starts three nodes, and measures."""
    with tempfile.TemporaryDirectory(dir=os.environ.get("BENCH_DIR")) as scratch, Cluster(Path(scratch), []) as cluster:
        cluster.formed()
        measure(cluster, int(sys.argv[1]) if len(sys.argv) > 1 else 100_000)


if __name__ == "__main__":
    clean_up_on_sigterm()
    main()
