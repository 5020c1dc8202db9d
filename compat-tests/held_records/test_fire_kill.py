"""SIGKILL at every sync, and at every write, of a fire.

In round 2N-1, records are held in four partitions; before the first fires, strace is attached and kills the broker as a thread of it enters
its Nth fdatasync or syncfs since then; in round 2N, its Nth pwritev. It is started again on the same data, and what was held is read. N goes to
200, then it is any. A round that the broker outlives is repeated with more time between the records, since a sync of a slow disk takes several
of them at once; so is one that killed it before a fire was written.

Promises: every record is there once, with its due time, and none was there before it.
"""

import collections
import random
import subprocess
import time

import pytest

from harness.clients import create_topic, header, producer, read_from
from harness.environment import SEED, setting
from harness.needs import need_programs
from harness.waiting import now_ms, wait_until

TOPIC, PARTITIONS = "fires", 4
# `make soak` has 400.
ROUNDS = setting("CHRONOS_FIRE_KILLS", 8)
# Of one thread.
CALLS_MAX = 200
# Between records at first, and how often a round is tried.
BETWEEN_MS, TRIES = 2, 6


class Round:
    def __init__(self, broker, name, nth, between_ms):
        self.broker, self.nth = broker, nth
        # Two threads sync, and two or more write; each record is a fire of its own where the disk keeps up.
        records = 20 + 3 * nth
        self.start = now_ms() + 1_500 + records
        self.due = {f"{name}-{i}": self.start + i * between_ms for i in range(records)}

    def hold(self):
        refused = []
        p = producer(self.broker.kafka)
        for at, (value, due) in enumerate(self.due.items()):
            headers = [("chronos-deliver-at", str(due).encode())]
            p.produce(TOPIC, value.encode(), partition=at % PARTITIONS, headers=headers, on_delivery=lambda e, _: e and refused.append(e))
        assert p.flush(5) == 0 and not refused and now_ms() < self.start, (refused, now_ms() - self.start)

    def kill_in_fire(self, calls):
        """Whether it died, and whether in a fire."""
        # What the holds left to write is written.
        time.sleep(max(0, self.start - 300 - now_ms()) / 1_000)
        inject = f"inject={calls}:signal=SIGKILL:when={self.nth}"
        command = ["strace", "-f", "-p", str(self.broker.pid), "-o", "/dev/null", "-e", f"trace={calls}", "-e", inject]
        strace = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
        if "attached" not in (said := strace.stderr.readline()):
            pytest.skip(f"strace cannot attach: {said.strip()}")
        over = max(self.due.values()) + 500
        while self.broker.running() and now_ms() < over:
            time.sleep(0.01)
        died, in_fire = not self.broker.running(), now_ms() >= self.start
        self.broker.kill()
        strace.wait()
        return died, died and in_fire


class Balance:
    """What was held, against what can be read."""

    def __init__(self, broker):
        self.broker, self.due = broker, {}
        self.forget()

    def forget(self):
        """To read all of it again."""
        self.ends = dict.fromkeys(range(PARTITIONS), 0)
        self.times = collections.Counter()
        self.early = self.wrong = 0

    def read(self):
        """What came since the last time; whether nothing is missing."""
        for (partition, offset), m in read_from(self.broker.kafka, [(TOPIC, p, at) for p, at in self.ends.items()]).items():
            value = m.value().decode()
            self.times[value] += 1
            self.early += m.timestamp()[1] < self.due[value]
            self.wrong += header(m, "chronos-due-at") != str(self.due[value])
            self.ends[partition] = max(self.ends[partition], offset + 1)
        return len(self.times) == len(self.due)

    def read_all(self):
        """Reads until nothing is missing, or until ten seconds after the last due time."""
        try:
            wait_until("all fired", self.read, 10 + max(0, max(self.due.values()) - now_ms()) / 1_000, 0.1)
        except TimeoutError:
            pass

    def faults(self):
        doubled = sum(n > 1 for n in self.times.values())
        return {"lost": len(self.due) - len(self.times), "doubled": doubled, "early": self.early, "wrong due": self.wrong}

    def __str__(self):
        return " ".join(f"{name} {count}" for name, count in self.faults().items())


@pytest.mark.slow
def test_held_records_survive_kills_at_each_sync_and_write(node):
    need_programs("strace")
    rng, started = random.Random(SEED), time.monotonic()
    deaths, repeated, between_ms = 0, 0, BETWEEN_MS
    create_topic(node.kafka, TOPIC, PARTITIONS)
    balance = Balance(node)
    for number in range(1, ROUNDS + 1):
        calls = "fdatasync,syncfs" if number % 2 else "pwritev"
        nth = (number + 1) // 2 if number <= 2 * CALLS_MAX else rng.randint(1, CALLS_MAX)
        # A disk that was slow for a moment must not prolong all later rounds.
        between_ms = max(BETWEEN_MS, between_ms * 3 // 4)
        for attempt in range(TRIES):
            round_ = Round(node, f"{number}-{attempt}", nth, between_ms)
            round_.hold()
            balance.due |= round_.due
            died, in_fire = round_.kill_in_fire(calls)
            node.start()
            balance.read_all()
            if in_fire or any(balance.faults().values()):
                break
            repeated += 1
            if not died:
                between_ms *= 2
        deaths += in_fire
        if not in_fire or any(balance.faults().values()):
            print(f"round {number}: {calls} {nth}, {between_ms} ms between records, killed in a fire {in_fire}: {balance}", flush=True)
            break
    # What was there after one kill is there after all of them.
    balance.forget()
    balance.read_all()
    print(f"rounds {number} killed in a fire {deaths} repeated {repeated} held {len(balance.due)} seed {SEED}: {balance}, {time.monotonic() - started:.0f} s")
    assert not any(balance.faults().values()) and deaths == ROUNDS
