"""Measures forwarding to Apache Kafka, and MirrorMaker 2 doing the same from the same node. bench_forward.sh calls this program and describes
its options.

Lateness is the time from the due time of a held record until a consumer of the other cluster can read it.
"""

import contextlib
import json
import os
import pathlib
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator

from bench_brokers import KAFKA_PEER, Chronos, Failed, Kafka
from bench_machine import say

SCALE = float(os.environ.get("SCALE", "1"))
ROUNDS = int(os.environ.get("ROUNDS", "3"))
PARTITIONS = "3"
RATE = 1_000
TIMEOUT = 300
# Until the JVM has compiled the code for transactions, or that of MirrorMaker, the p99 is several times as high.
WARM_SECONDS = 120
MIRROR = """clusters=node,kafka
node.bootstrap.servers={node}
kafka.bootstrap.servers={kafka}
node->kafka.enabled=true
node->kafka.topics={topic}
kafka->node.enabled=false
replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
replication.factor=1
config.storage.replication.factor=1
offset.storage.replication.factor=1
status.storage.replication.factor=1
offset-syncs.topic.replication.factor=1
offset-syncs.topic.location=target
emit.heartbeats.enabled=false
emit.checkpoints.enabled=false
sync.topic.acls.enabled=false
sync.topic.configs.enabled=false
refresh.topics.interval.seconds=5
tasks.max=3
"""


def wait_until(ready, what):
    """Returns the first true result of `ready`."""
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        result = ready()
        if result:
            return result
        time.sleep(0.05)
    raise Failed(f"no {what} after {TIMEOUT} s")


def end_offsets(broker, topic):
    described = json.loads(broker.ctl("topic", "describe", topic))
    return sum(partition["end_offset"] for partition in described["partitions"])


def cpu_seconds(pid):
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Forward:
    """A forward job of the node."""

    name = command = "forward"
    flags: tuple[str, ...] = ()

    def __init__(self, node, kafka, topic):
        self.node, self.kafka, self.topic = node, kafka, topic

    def ctl(self, *args):
        words = [os.environ["CHRONOSCTL_BIN"], "-b", self.node.address, "--admin", self.node.admin, "-o", "json", self.command, *args]
        return subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=True).stdout

    def options(self) -> list[str]:
        return ["--to", self.kafka.address, "--all-records", *self.flags]

    def __enter__(self):
        self.ctl("start", self.topic, "--job", self.topic, *self.options())
        self.pid = wait_until(lambda: json.loads(self.ctl("status", self.topic))["worker_process_id"], "worker")
        return self

    def __exit__(self, *_):
        self.ctl("stop", self.topic, "--force")


class AtLeastOnce(Forward):
    """A forward job without transactions, which promises what MirrorMaker does."""

    name = "forward --at-least-once"
    flags = ("--at-least-once",)


class EarlierWorker:
    """A worker of the build BEFORE_BIN."""

    name = "forward of the earlier build"

    def __init__(self, node: Chronos, kafka: Kafka, topic: str) -> None:
        program = pathlib.Path(os.environ["BEFORE_BIN"]).with_name("chronosctl")
        self.words = [str(program), "-b", node.address, "forward", "run", topic, "--to", kafka.address, "--job", topic, "--all-records"]

    def __enter__(self) -> EarlierWorker:
        self.process = subprocess.Popen(self.words, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        self.pid = self.process.pid
        return self

    def __exit__(self, *_: object) -> None:
        self.process.terminate()
        self.process.wait()


class Mirror:
    """MirrorMaker 2 with its defaults: at least once."""

    name = "MirrorMaker 2"

    def __init__(self, node, kafka, topic):
        self.folder = kafka.folder
        self.settings = MIRROR.format(node=node.address, kafka=kafka.address, topic=topic)

    def __enter__(self):
        config = self.folder / "mirror.properties"
        config.write_text(self.settings)
        heap = os.environ.get("HEAP", "1g")
        jars = subprocess.run([str(KAFKA_PEER), "libs"], capture_output=True, text=True, check=True).stdout.strip()
        program = ["java", f"-Xmx{heap}", "-cp", f"{jars}/*", "org.apache.kafka.connect.mirror.MirrorMaker", str(config)]
        with open(self.folder / "mirror.log", "ab") as log:
            self.process = subprocess.Popen(program, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.pid = self.process.pid
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()


Forwarder = type[Forward] | type[EarlierWorker] | type[Mirror]
Results = Iterator[tuple[Forwarder, tuple[float, float]]]
FORWARDERS: list[Forwarder] = [Forward, *([EarlierWorker] if os.environ.get("BEFORE_BIN") else []), AtLeastOnce, Mirror]


def create_topic(node: Chronos, kafka: Kafka, topic: str, *settings: str) -> str:
    """Creates a topic on both sides, and returns its name. Only the node's topic gets the settings."""
    node.create(topic, int(PARTITIONS), *settings)
    kafka.create(topic, int(PARTITIONS))
    return topic


def deliver(node: Chronos, kafka: Kafka, topic: str, seconds: float) -> tuple[float, float]:
    """Lets records become due at a steady rate. Returns the p50 and p99 of their lateness in milliseconds."""
    run = node.bench("held", "--window", f"{seconds:.0f}s", "--after", "3s", "--patience", "120s", "-p", PARTITIONS,
                     "--read-from", kafka.address, topic=topic, records=int(seconds * RATE), size=512)
    return run["p50_us"] / 1e3, run["p99_us"] / 1e3


def lateness(node: Chronos, kafka: Kafka) -> Results:
    """Measures each forwarder in turn. All keep running between their rounds, so that MirrorMaker stays warm."""
    seconds = max(3, 30 * SCALE)
    with contextlib.ExitStack() as stack:
        running = []
        for forwarder in FORWARDERS:
            topic = create_topic(node, kafka, forwarder.__name__.lower())
            running.append((forwarder, topic, stack.enter_context(forwarder(node, kafka, topic)).pid))
            if forwarder in (Forward, Mirror):
                deliver(node, kafka, topic, max(3, WARM_SECONDS * SCALE))
        for forwarder, topic, pid in running * ROUNDS:
            before = cpu_seconds(pid)
            p50, p99 = deliver(node, kafka, topic, seconds)
            cpu = (cpu_seconds(pid) - before) / seconds
            say(f"{forwarder.name}: lateness in Kafka at {RATE:,}/s p50 {p50:.1f} p99 {p99:.1f} ms, {cpu:.0%} of a core")
            yield forwarder, (p50, p99)


def speed(node: Chronos, kafka: Kafka) -> Results:
    """Lets each forwarder forward a backlog in turn."""
    for turn, forwarder in enumerate(FORWARDERS * ROUNDS):
        yield forwarder, forward_backlog(node, kafka, forwarder, create_topic(node, kafka, f"speed-{turn}"))


def forward_backlog(node: Chronos, kafka: Kafka, forwarder: Forwarder, topic: str) -> tuple[float, float]:
    """Forwards a backlog. The time begins with the first record in Kafka, because MirrorMaker takes many seconds to start."""
    records = int(1_000_000 * SCALE)
    node.bench("produce", "-p", PARTITIONS, topic=topic, records=records, size=512)
    with forwarder(node, kafka, topic) as running:
        first = wait_until(lambda: end_offsets(kafka, topic), "record")
        started, before = time.monotonic(), cpu_seconds(running.pid)
        # Offsets of transaction markers make this less than a thousandth too early.
        wait_until(lambda: end_offsets(kafka, topic) >= records, "last record")
        seconds, cpu = time.monotonic() - started, cpu_seconds(running.pid) - before
    rate, cost = (records - first) / seconds, cpu / (records - first) * 1e6
    say(f"{forwarder.name}: {rate:,.0f} records/s of 512 bytes, {cost:.1f} CPU seconds per million")
    return rate, cost


MEASURES = {"lateness": (lateness, ("p50 ms", "p99 ms")), "speed": (speed, ("records/s", "CPU-s per million"))}


def main(wanted):
    folder = pathlib.Path(os.environ.get("BENCH_DIR", "/tmp"))
    for name in wanted or MEASURES:
        measure, units = MEASURES[name]
        results = {}
        with Chronos(folder / "bench-forward-node", []) as node, Kafka(folder / "bench-forward-kafka", []) as kafka:
            for forwarder, result in measure(node, kafka):
                results.setdefault(forwarder, []).append(result)
        for number, unit in enumerate(units):
            medians = {which: statistics.median(run[number] for run in runs) for which, runs in results.items()}
            theirs = medians.pop(Mirror)
            for which, ours in medians.items():
                say(f"{name}, median of {ROUNDS}: {which.name}: {unit} {ours:,.1f}, MirrorMaker 2 {theirs:,.1f}, ratio {ours / theirs:.2f}")


if __name__ == "__main__":
    main(sys.argv[1:])
