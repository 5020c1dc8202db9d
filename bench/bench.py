"""Runs ChronosDB and Apache Kafka one after the other, in rounds, and prints a table. bench.sh calls this program and describes its
options."""

import json
import os
import platform
import shutil
import socket
import struct
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import Any

import bench_machine
import bench_table
from bench_brokers import Broker, Chronos, Earlier, Failed, Kafka

ROUNDS = int(os.environ.get("ROUNDS", "3"))
SCALE = float(os.environ.get("SCALE", "1"))
GB = float(os.environ.get("GB", "10")) * SCALE
WARM_MB = float(os.environ.get("WARM_MB", "3000")) * min(1.0, SCALE * 10)
RESULTS = os.environ["RESULTS"]
KB = 1024


def scaled(number, least=1):
    return max(least, int(number * SCALE))


def say(text):
    bench_machine.say(text, file=sys.stderr)


def settle(seconds=2.0):
    """Waits until the disk has written what the previous run left in memory, so that it does not slow down the next one."""
    os.sync()
    time.sleep(max(0.5, seconds * min(1.0, SCALE * 5)))


def warm_up(broker):
    """Runs without a result. It makes the JVM compile Kafka's code (Kafka's CPU time per GB halves twice over the first 2 GB), and creates
    files and connections."""
    records = max(1000, int(WARM_MB * 1e6 / KB))
    broker.bench("produce", topic="warm", records=records)
    broker.bench("consume", topic="warm")
    broker.ctl("topic", "delete", "warm", "--with-held")
    settle()


def produce(broker, *flags, **options):
    """Runs `bench produce` with warm memory for both brokers, as on a machine that has been running for long."""
    broker.memory.take()
    return broker.bench("produce", *flags, **options)


# A session is a series of measures with one running broker. Each yields a row, its value and the whole result.

def session_os(broker, wanted):
    """Measures acks before the data is on the disk, which is Kafka's default."""
    warm_up(broker)
    if wanted & {"produce-os", "consume"}:
        run = produce(broker, topic="kb", records=scaled(2_000_000), size=KB, batch_bytes=65536)
        yield "produce_os_cpu", run["cpu_seconds_per_gb"], run
        yield "produce_os_rate", run["megabytes_per_second"], run
        settle()
    if "consume" in wanted:
        run = broker.bench("consume", topic="kb")
        yield "consume_cpu", run["cpu_seconds_per_gb"], run
        yield "consume_rate", run["megabytes_per_second"], run
    if "small" in wanted:
        run = produce(broker, topic="small", records=scaled(5_000_000), size=100, batch_bytes=16384)
        yield "small_cpu", run["cpu_seconds_per_million_records"], run
        settle()
    if "single" in wanted:
        run = broker.bench("produce", "--set", "batch.num.messages=1", topic="single", size=100,
                           rate=10_000, seconds=max(2, 20 * SCALE), linger_ms=0)
        yield "single_cpu", run["cpu_seconds_per_million_records"], run
    if "e2e" in wanted:
        run = e2e(broker)
        yield "e2e_os_p50", run["p50_us"], run
        yield "e2e_os_p99", run["p99_us"], run


def session_tls(broker, _wanted):
    """Measures produce and consume as `session_os` does, through TLS."""
    for row, value, run in session_os(broker, {"consume"}):
        yield f"tls_{row}", value, run
    # librdkafka encrypts each record on its own. These fill the TLS records, as clients do that encrypt whole batches.
    run = produce(broker, topic="full", records=scaled(125_000), size=16 * KB, batch_bytes=65536)
    yield "tls_full_cpu", run["cpu_seconds_per_gb"], run


def session_ack(broker, wanted):
    """Measures acks after each batch is synced."""
    warm_up(broker)
    if "produce-ack" in wanted:
        run = produce(broker, topic="kb", records=scaled(500_000), size=KB, batch_bytes=65536)
        yield "produce_ack_cpu", run["cpu_seconds_per_gb"], run
        yield "produce_ack_rate", run["megabytes_per_second"], run
        settle()
    if "e2e" in wanted:
        run = e2e(broker)
        yield "e2e_ack_p99", run["p99_us"], run


def e2e(broker):
    settle()
    return broker.bench("e2e", topic="e2e", rate=20_000, seconds=max(2, 20 * SCALE), warmup_seconds=2)


def session_schedule(broker, _wanted):
    """Measures the cost of searching compressed batches for scheduling headers, by comparing two produce rates of ChronosDB. `peer` has
    scheduling turned off."""
    warm_up(broker)
    turn = broker.round % 2
    for codec in ("lz4", "zstd"):
        for enabled in ("true", "false") if turn else ("false", "true"):
            run = produce(broker, "--topic-config", f"chronos.schedule.enable={enabled}",
                          topic=f"{codec}-{enabled}", records=scaled(1_000_000), size=KB,
                          batch_bytes=65536, codec=codec, payload="text")
            side = "ours" if enabled == "true" else "peer"
            yield f"schedule_{codec}_rate", run["megabytes_per_second"], run, side
            yield f"schedule_{codec}_cpu", run["cpu_seconds_per_gb"], run, side
            settle()


def session_ids(broker: Broker, _wanted: set[str]) -> Iterator[tuple[str, float, dict[str, Any]]]:
    """Measures records that each have a message id."""
    warm_up(broker)
    for codec in ("none", "zstd"):
        run = produce(broker, "--message-ids", topic=codec, records=scaled(1_000_000), size=KB, batch_bytes=65536, codec=codec, payload="text")
        yield f"ids_{codec}_cpu", run["cpu_seconds_per_gb"], run
        broker.delete(codec)
        settle()


def session_big(broker, wanted):
    """Writes many GB, kills the broker and measures its restart."""
    free = shutil.disk_usage(broker.folder).free
    if free < GB * 1.1e9 + 5e9:
        raise Failed(f"{GB:.0f} GB and 5 spare do not fit in {broker.folder}: {free / 1e9:.0f} GB are free; set GB or BENCH_DIR")
    # The first start creates the folder. Kafka's formatting of its folder is not part of a measured start.
    broker.ctl("topic", "create", "first", "-p", "4")
    broker.stop()
    seconds = broker.seconds_to_first_ack("first")
    if "restart" in wanted:
        yield "start_empty", seconds, {}
    time.sleep(max(2, 10 * SCALE))
    if "memory" in wanted:
        yield "rss_idle", broker.rss_bytes(), {}
    run = broker.bench("produce", topic="big", records=int(GB * 1e9 / KB), size=KB, batch_bytes=65536)
    if "memory" in wanted:
        yield "rss_after", run["rss_end_bytes"], run
    if "restart" in wanted:
        broker.kill()
        yield "start_killed", broker.seconds_to_first_ack("big"), {}


def session_many(broker, _wanted):
    """Measures the memory of idle topics and connections."""
    settle(5)
    before = broker.rss_bytes()
    if broker.ctl("topic", "create", "many", "-p", str(scaled(2_000, 10))) is None:
        raise Failed("the partitions were not created")
    connections = [connection(broker.port) for _ in range(scaled(1_000, 10))]
    settle(10)
    cpu = broker.cpu_seconds()
    time.sleep(10)
    cpu = broker.cpu_seconds() - cpu
    yield "many_rss", broker.rss_bytes() - before, {"connections": len(connections)}
    yield "many_cpu", cpu, {}
    for each in connections:
        each.close()


def connection(port):
    """Returns a connection on which ApiVersions (version 0) was sent, as every client does first."""
    client = socket.create_connection(("127.0.0.1", port), 10)
    client.settimeout(30)
    client.sendall(struct.pack(">ihhih", 10, 18, 0, 1, -1))
    if len(client.recv(4)) == 0:
        raise Failed("a connection was closed")
    return client


# The sessions with their measures, the settings of ChronosDB, and the settings of Kafka. None means that only ChronosDB
# is measured.
SESSIONS = {
    session_os: ({"produce-os", "consume", "small", "single", "e2e"}, ["flush.policy=os"], []),
    session_tls: ({"tls"}, ["flush.policy=os"], ["inter.broker.listener.name=PLAINTEXT"]),
    session_ack: ({"produce-ack", "e2e"}, ["flush.policy=ack"], ["log.flush.interval.messages=1"]),
    session_schedule: ({"schedule"}, ["flush.policy=os"], None),
    session_ids: ({"ids"}, ["flush.policy=os"], []),
    session_big: ({"memory", "restart"}, ["flush.policy=os"], []),
    session_many: ({"many"}, ["flush.policy=os"], []),
}
MEASURES = set().union(*(session[0] for session in SESSIONS.values()))
BROKERS = [Chronos, *([Earlier] if os.environ.get("BEFORE_BIN") else []), Kafka]
# Some runs are made only to support another measure. Their rows are omitted.
ROW_MEASURE = {"produce_os_cpu": "produce-os", "produce_os_rate": "produce-os"}


def run_session(session, broker_class, settings, number, wanted, memory, folder, write):
    name, side = session.__name__.removeprefix("session_"), broker_class.side
    say(f"round {number}: {name} of {broker_class.name}")
    try:
        broker = broker_class(os.path.join(folder, side), settings)
        broker.round, broker.memory = number, memory
        if session is session_tls:
            broker.use_tls()
        with broker:
            for row, value, run, *own_side in session(broker, wanted):
                if ROW_MEASURE.get(row, "") in wanted | {""} and value is not None:
                    label, unit, factor, *_ = bench_table.ROWS[row]
                    at = own_side[0] if own_side else side
                    say(f"  {label}: {bench_table.figure(value * factor)} {unit}"
                        + (f" ({'off' if at == 'peer' else 'on'})" if own_side else ""))
                    write({"round": number, "session": name, "side": at, "row": row, "value": value, "run": run})
    except Failed as error:
        say(f"  FAILED: {error}")
        write({"round": number, "session": name, "side": side, "failed": str(error)})
    settle()


def machine():
    return {"machine": platform.machine(), "kernel": platform.release(), "cpus": os.cpu_count(),
            "cpu": bench_machine.processor(), "load": os.getloadavg(), "time": time.strftime("%Y-%m-%dT%H:%M:%S%z"),
            "rounds": ROUNDS, "scale": SCALE, "gb": GB, "warm_mb": WARM_MB, "heap": os.environ.get("HEAP", "1g")}


def main():
    wanted = set(sys.argv[1:]) or MEASURES
    if wanted - MEASURES:
        sys.exit(f"no such measure: {' '.join(wanted - MEASURES)}; there are: {' '.join(sorted(MEASURES))}")
    for binary in ("CHRONOSDB_BIN", "CHRONOSCTL_BIN"):
        if not os.access(os.environ[binary], os.X_OK):
            sys.exit(f"{os.environ[binary]} is not there: make build, or set {binary}")
    if os.getloadavg()[0] > 1:
        say(f"the machine is not idle (load {os.getloadavg()[0]:.1f}): expect wide spreads")
    folder = tempfile.mkdtemp(prefix="chronos-bench-", dir=os.environ.get("BENCH_DIR", "/tmp"))
    memory = bench_machine.WarmMemory()
    lines = []
    try:
        with open(RESULTS, "w", encoding="utf-8") as results:
            def write(line):
                lines.append(line)
                results.write(json.dumps(line) + "\n")
                results.flush()

            write({"about": machine()})
            for number in range(1, ROUNDS + 1):
                for session, (measures, ours, kafkas) in SESSIONS.items():
                    if not measures & wanted:
                        continue
                    # The broker that begins changes with each round.
                    for broker_class in BROKERS if number % 2 else reversed(BROKERS):
                        is_peer = broker_class.side in ("peer", "nats")
                        if (kafkas is None and broker_class.side != "ours") or (is_peer and os.environ.get("SKIP_KAFKA")):
                            continue
                        run_session(session, broker_class, kafkas if is_peer else ours, number, wanted, memory, folder, write)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    print(bench_table.table(lines))
    say(f"all results: {RESULTS}")


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
