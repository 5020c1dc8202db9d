"""Starts and stops the measured brokers: ChronosDB, Apache Kafka and NATS. Each has its own ports and folder, and is ended only by its process
id."""

import json
import os
import pathlib
import re
import shutil
import socket
import struct
import subprocess
import sys
import time
import urllib.request

ROOT = pathlib.Path(__file__).resolve().parent.parent
sys.path.append(str(ROOT / "compat-tests"))
from harness.node import node_command  # noqa: E402
from harness.wire.batch import Record, batch  # noqa: E402 (the path comes first)

KAFKA_PEER = ROOT / "compat-tests/peers/kafka-peer"
START_SECONDS = 120
# The settings of a topic whose producers choose the partitions of their schedule keys themselves.
CHOSEN_PARTITIONS = ("chronos.schedule.partitioner=any", "chronos.schedule.partition.check=false")


def free_port():
    """Returns a free port below the ephemeral ones. The next port is free as well, because Kafka's controller needs it."""
    first = 20000 + os.getpid() % 5000
    for port in range(first, 32000, 2):
        try:
            for p in (port, port + 1):
                with socket.socket() as s:
                    s.bind(("127.0.0.1", p))
            return port
        except OSError:
            continue
    raise RuntimeError("no free port")


def produce_request(topic: str, value: bytes = b"v") -> bytes:
    """Returns a Produce request of version 7 with acks=all and one record for partition 0."""
    name = topic.encode()
    records = batch([Record(value=value)], timestamp=int(time.time() * 1000))
    body = struct.pack(">hhih", 0, 7, 1, -1) + struct.pack(">hhi", -1, -1, 30_000)
    body += struct.pack(">ih", 1, len(name)) + name + struct.pack(">iii", 1, 0, len(records)) + records
    return struct.pack(">i", len(body)) + body


def produce_error(response: bytes) -> int | None:
    """Returns the error code in a response to `produce_request`; None if the response is cut off."""
    if len(response) <= 14:
        return None
    # Before the error code are: length, correlation id, one topic with its name, and one partition with its index.
    at = 4 + 4 + 4 + 2 + struct.unpack_from(">h", response, 12)[0] + 4 + 4
    return int(struct.unpack_from(">h", response, at)[0])


class Failed(Exception):
    """Raised if a run has no result. The other runs continue."""


class Broker:
    """A broker with one node and its own folder."""

    name = ""
    # The column of its results.
    side = ""
    host = "127.0.0.1"
    replicas = 1
    # The options of chronosctl for a broker with TLS.
    client_options = ()

    def __init__(self, folder, settings):
        self.folder = pathlib.Path(folder)
        self.settings = settings
        self.port = free_port()
        self.process = None
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir(parents=True)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)

    @property
    def address(self):
        return f"{self.host}:{self.port}"

    @property
    def pid(self):
        return self.process.pid

    @property
    def measured(self):
        """The options of `chronosctl bench` for what it measures of the broker."""
        return ["--broker-pid", str(self.pid)]

    def use_tls(self):
        """Gives the listener TLS, before the start. Both brokers take the same settings."""
        files = self.folder / "tls"
        subprocess.run([str(ROOT / "scripts/make-certificates.sh"), str(files)], check=True)
        self.settings = [
            *self.settings, "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT",
            "ssl.keystore.type=PEM", f"ssl.keystore.location={files}/node.pem",
            "ssl.truststore.type=PEM", f"ssl.truststore.location={files}/ca.pem",
        ]
        (files / "client.properties").write_text(f"security.protocol=SSL\nssl.ca.location={files}/ca.pem\n")
        self.client_options = ("--command-config", str(files / "client.properties"))

    def command(self):
        raise NotImplementedError

    def spawn(self):
        with open(self.folder / "log", "ab") as log:
            self.process = subprocess.Popen(
                self.command(), stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def start(self):
        """Starts the broker and waits until it responds."""
        self.spawn()
        self.wait_for(self.responds, 0.1)

    def responds(self) -> bool:
        return self.ctl("topic", "list") is not None

    def wait_for(self, ready, pause):
        deadline = time.monotonic() + START_SECONDS
        while time.monotonic() < deadline:
            if self.process.poll() is not None:
                break
            if self.accepts() and ready():
                return
            time.sleep(pause)
        tail = (self.folder / "log").read_text(errors="replace")[-2000:]
        raise Failed(f"{self.name} did not start:\n{tail}")

    def accepts(self):
        try:
            socket.create_connection((self.host, self.port), 1).close()
            return True
        except OSError:
            return False

    def seconds_to_first_ack(self, topic):
        """Returns the time from the start of the process to the first ack of a record in an existing topic."""
        request = produce_request(topic)
        started = time.monotonic()
        self.spawn()
        self.wait_for(lambda: self.acks(request), 0.002)
        return time.monotonic() - started

    def acks(self, request):
        """Returns whether a produce request gets a response without an error. Starting a client program would take longer than the start
        that is measured."""
        try:
            with socket.create_connection((self.host, self.port), 10) as client:
                client.sendall(request)
                answer = client.recv(4096)
        except OSError:
            return False
        return produce_error(answer) == 0

    def kill(self):
        """Kills the process with SIGKILL."""
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
            self.process.wait()

    def stop(self):
        """Stops the process with SIGTERM and waits for its end."""
        self.process.terminate()
        try:
            self.process.wait(60)
        except subprocess.TimeoutExpired:
            self.kill()

    def ctl(self, *args):
        """Runs chronosctl. Returns its output, or None if it failed."""
        done = subprocess.run(
            [os.environ["CHRONOSCTL_BIN"], "-b", self.address, "-o", "json", *self.client_options, *args],
            stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120,
        )
        return done.stdout if done.returncode == 0 else None

    def create(self, topic: str, partitions: int, *settings: str) -> None:
        """Creates a topic with a replica on each node."""
        words = [word for setting in settings for word in ("-c", setting)]
        if self.ctl("topic", "create", topic, "-p", str(partitions), "-r", str(self.replicas), *words) is None:
            raise Failed(f"{topic} with {partitions} partitions was not created")

    def delete(self, topic: str) -> None:
        """Deletes a topic, with its held records if it has some."""
        if self.ctl("topic", "delete", topic) is None:
            self.ctl("topic", "delete", topic, "--with-held")

    def bench(self, what, *args, **options):
        """Runs `chronosctl bench` with one or two words, and returns its result. Options with the value None are omitted, and underscores
        become dashes."""
        words = [os.environ["CHRONOSCTL_BIN"], "-b", self.address, "-o", "json", *self.client_options, "bench", *what.split()]
        words += [*self.measured, *args]
        for key, value in options.items():
            if value is not None:
                words += ["--" + key.replace("_", "-"), str(value)]
        people = sys.stderr.isatty()
        done = subprocess.run(
            words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            stderr=None if people else subprocess.PIPE, text=True, timeout=3600,
        )
        if done.returncode != 0:
            said = (done.stderr or "").strip() or done.stdout.strip()
            raise Failed(f"bench {what} {' '.join(words[5:])}: {said[:800]}")
        return json.loads(done.stdout)

    def cpu_seconds(self):
        fields = pathlib.Path(f"/proc/{self.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def rss_bytes(self):
        for line in pathlib.Path(f"/proc/{self.pid}/status").read_text().splitlines():
            if line.startswith("VmRSS:"):
                return int(line.split()[1]) * 1024
        raise Failed(f"{self.name} has no memory")


class Chronos(Broker):
    """The optimized build of this repository."""

    name, side = "ChronosDB", "ours"

    def command(self):
        return node_command(self.folder / "data", self.address, self.settings)

    @property
    def admin(self):
        """The address of the gRPC admin API."""
        return self.listener_address("grpc")

    def listener_address(self, listener):
        """Returns the address of a listener from the line that the node prints when it is ready."""
        return re.findall(rf"^ready .*{listener}=(\S+)", (self.folder / "log").read_text(), re.MULTILINE)[-1]

    def buckets(self, histogram):
        """Returns the upper limits of a histogram, each with the number of values up to it."""
        with urllib.request.urlopen(f"http://{self.listener_address('http')}/metrics", timeout=10) as answer:
            found = re.findall(rf'^{histogram}_bucket{{le="([^"]+)"}} (\d+)', answer.read().decode(), re.MULTILINE)
        return {float(bound): int(count) for bound, count in found}


class Earlier(Chronos):
    """The build BEFORE_BIN."""

    name, side = "the earlier build", "before"

    def command(self) -> list[str]:
        return [os.environ["BEFORE_BIN"], *super().command()[1:]]


class Kafka(Broker):
    """Apache Kafka 4.3.1 in KRaft mode, with its default settings."""

    name, side = "Kafka", "peer"

    def command(self):
        heap = os.environ.get("HEAP", "1g")
        return [str(KAFKA_PEER), "start", str(self.folder), str(self.port), heap, *self.settings]


class Nats(Broker):
    """NATS with JetStream, with its default settings."""

    name, side = "NATS", "nats"

    def command(self) -> list[str]:
        return [os.environ.get("NATS_SERVER") or "nats-server", "-js", "-sd", str(self.folder), "-a", self.host, "-p", str(self.port)]

    def responds(self) -> bool:
        return self.accepts()
