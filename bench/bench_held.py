"""Measures held records of ChronosDB. If Go is installed, NATS JetStream is measured as well.
bench_held.sh calls this program.

Lateness is the time from the due time of a record until a consumer on the same machine can read it. Records are due in the order in which
they were sent. The table also shows how late a thread woke up that only sleeps: this part of the lateness comes from the machine.
"""

import concurrent.futures
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

import bench_files
import bench_held_costs
import bench_keys
import bench_nats
import bench_reminders
from bench_brokers import Chronos, Failed
from bench_cluster_nodes import ChronosCluster
from bench_machine import rss_mb, say
from bench_results import report

SCALE = float(os.environ.get("SCALE", "1"))
PENDING_M = float(os.environ.get("PENDING_M", "1"))
ROUNDS = int(os.environ.get("ROUNDS", "1"))
LATENESS_SECONDS = max(3, 10 * SCALE)
PARTITIONS = "16"
LATENESS = "chronos_schedule_delivery_lateness_seconds"
RATES = (1_000, 10_000, 40_000, 100_000)


def io_bytes(folder):
    """Returns the number of bytes that the whole machine has written to the disk of a folder. Data in memory is written first.

    `write_bytes` in /proc/PID/io cannot be used: it counts a page, or with large folios many pages, each time a page becomes dirty.
    """
    os.sync()
    device = os.stat(folder).st_dev
    lines = (line.split() for line in pathlib.Path("/proc/diskstats").read_text().splitlines())
    sectors = (int(line[9]) for line in lines if (int(line[0]), int(line[1])) == (os.major(device), os.minor(device)))
    return next(sectors) * 512


def lateness(broker, rate):
    records = int(rate * LATENESS_SECONDS)
    # The broker accepts at least 60,000 records per second, so all are held before the first one is due.
    ahead = max(2, int(records / 40_000) + 2)
    run = broker.bench("held", "--window", f"{LATENESS_SECONDS:.0f}s", "--after", f"{ahead}s", "--patience", "60s", "-p", PARTITIONS,
                       topic=f"rate-{rate}", records=records, size=512)
    for wrong in ("early", "missing", "duplicates", "errors"):
        if run[wrong]:
            raise Failed(f"at {rate:,}/s, {run[wrong]} records were {wrong}")
    return run


def ours(folder):
    with Chronos(folder, ["flush.policy=ack"]) as broker:
        say(f"idle: RSS {rss_mb(broker.pid):.0f} MB")
        for rate in RATES:
            run = lateness(broker, rate)
            say(f"lateness at {rate:,}/s: p50 {run['p50_us'] / 1e3:.1f} p99 {run['p99_us'] / 1e3:.1f} max {run['max_us'] / 1e3:.1f} ms"
                f" (a thread that only sleeps: p99 {run['waking_p99_us'] / 1e3:.1f}), RSS {rss_mb(broker.pid):.0f} MB")
            report(f"late_{rate}_p50", run["p50_us"] / 1e3)
            report(f"late_{rate}_p99", run["p99_us"] / 1e3)
        before = broker.buckets(LATENESS)
        run = broker.bench("held", "--window", "1ms", "--after", "6s", "--patience", "60s", "-p", PARTITIONS,
                           topic="herd", records=100_000, size=512)
        delivered = {bound: count - before[bound] for bound, count in broker.buckets(LATENESS).items()}
        within = min(bound for bound, count in delivered.items() if count == max(delivered.values()))
        say(f"100,000 due in one ms: the last one readable within {within * 1e3:g} ms; half read after {run['p50_us'] / 1e3:.0f},"
            f" the last after {run['max_us'] / 1e3:.0f} ms")
        report("burst_read", run["max_us"] / 1e3)


def accept(folder):
    """Measures the rate at which held records are accepted, and the bytes that they cost."""
    with Chronos(folder, ["flush.policy=ack"]) as broker:
        ratios = []
        for turn in range(3):
            rates = {}
            for held in (True, False):
                # The records have the same size with and without the delivery header.
                header = f"chronos-deliver-at={int(time.time() + 86_400) * 1000}" if held else f"another-deliver-at={int(time.time()) * 1000}"
                run = broker.bench("produce", "-H", header, "-p", PARTITIONS, topic=f"accept-{held}-{turn}", records=int(1_000_000 * SCALE), size=512)
                rates[held] = run["records_per_second"]
            ratios.append(rates[True] / rates[False])
            say(f"accept rate: held {rates[True]:,.0f}/s, ordinary {rates[False]:,.0f}/s, ratio {ratios[-1]:.2f}")
        say(f"accept ratio, median of {len(ratios)}: {statistics.median(ratios):.2f}")
        # This counts all bytes from the accept to the delivery.
        before, records = io_bytes(folder), int(200_000 * SCALE)
        broker.bench("held", "--window", "5s", "--after", "5s", "--patience", "60s", "-p", PARTITIONS,
                     topic="bytes", records=records, size=512)
        written = io_bytes(folder) - before
        say(f"bytes written for each byte of a held record: {written / records / 512:.2f}")


def pending(folder):
    """Measures many held records: the memory, and the time from a kill until the node is ready and delivers records."""
    with Chronos(folder, ["flush.policy=ack"]) as broker:
        records = int(PENDING_M * 1e6)
        started = time.monotonic()
        broker.bench("produce", "--held-over", "24h", "-p", PARTITIONS, topic="pending", records=records, size=100)
        loaded = time.monotonic() - started
        time.sleep(8)
        say(f"{PENDING_M:g} M pending: loaded in {loaded:.0f} s, RSS {rss_mb(broker.pid):.0f} MB")
        broker.kill()
        seconds = broker.seconds_to_first_ack("pending")
        say(f"kill -9 to ready: {seconds * 1e3:.0f} ms, RSS {rss_mb(broker.pid):.0f} MB")
        started = time.monotonic()
        run = broker.bench("held", "--window", "1s", "--after", "1s", "-p", "4", topic="after", records=1_000, size=100)
        say(f"fires after it: missing {run['missing']}, p99 {run['p99_us'] / 1e3:.1f} ms, RSS {rss_mb(broker.pid):.0f} MB")


def schedule(broker, *words, **more):
    """Runs `chronosctl schedule` and returns its JSON output."""
    command = [os.environ["CHRONOSCTL_BIN"], "schedule", *words, "--admin", broker.admin, "-o", "json"]
    done = subprocess.run(command, capture_output=True, text=True, **more)
    if done.returncode:
        raise Failed(f"{command}: {done.stderr}")
    return [json.loads(line) for line in done.stdout.splitlines()]


def cancels(folder):
    """Measures the rate at which held records are cancelled by their ids."""
    with Chronos(folder, ["flush.policy=ack"]) as broker:
        records = int(1_000_000 * SCALE)
        broker.bench("produce", "--held-over", "24h", "-p", PARTITIONS, topic="cancels", records=records, size=100)
        ids = {}
        for row in schedule(broker, "list", "-t", "cancels", "--limit", str(records)):
            ids.setdefault(row["partition"], []).append(str(row["schedule_id"]))
        def cancel(partition):
            return schedule(broker, "cancel", "-t", "cancels", "-p", str(partition), "--ids-from", "-", input="\n".join(ids[partition]))

        started = time.monotonic()
        with concurrent.futures.ThreadPoolExecutor(4) as clients:
            counts = [row for rows in clients.map(cancel, ids) for row in rows]
        cancelled = sum(row["records"] for row in counts if row["result"] == "cancelled")
        took = time.monotonic() - started
        say(f"{cancelled:,} of {records:,} cancelled by id, by four clients, in {took:.1f} s")


def schedules(folder):
    """Measures recurring schedules: the lateness of their occurrences, and the memory of many."""
    with Chronos(folder, ["flush.policy=ack"]) as broker:
        run = broker.bench("held", "--window", "5s", "--after", "4s", "--occurrences", "5", "--patience", "60s", "-p", PARTITIONS, topic="ticks", records=50_000, size=512)
        say(f"10,000 occurrences/s: lateness p50 {run['p50_us'] / 1e3:.1f} p99 {run['p99_us'] / 1e3:.1f} max {run['max_us'] / 1e3:.1f} ms"
            f" (a thread that only sleeps: p99 {run['waking_p99_us'] / 1e3:.1f})")
    for records in (int(1_000_000 * SCALE), int(10_000_000 * SCALE)):
        with Chronos(f"{folder}-{records}", ["flush.policy=ack"]) as broker:
            words = ["bench", "held", "--bootstrap", broker.address, "-t", "daily", "-p", PARTITIONS, "--records", str(records), "--window", "24h", "--after", "1h", "--occurrences", "9"]
            started = time.monotonic()
            # The command would wait for the deliveries.
            with subprocess.Popen([os.environ["CHRONOSCTL_BIN"], *words], stdout=subprocess.DEVNULL) as loading:
                try:
                    time.sleep(2)
                    while loading.poll() is None and schedule(broker, "watch", "-n", "1")[0]["pending"] < records:
                        time.sleep(0.5)
                    if loading.poll() is not None:
                        raise Failed("bench held has ended before all schedules were stored")
                finally:
                    loading.kill()
            loaded = time.monotonic() - started
            time.sleep(8)
            say(f"{records:,} schedules: loaded in {loaded:.0f} s, RSS {rss_mb(broker.pid):.0f} MB")


def limit(folder):
    """Measures how long three nodes take for a burst in a topic with a limit, if it is in one partition and in many."""
    with ChronosCluster(folder, []) as cluster:
        for partitions in ("1", "2", PARTITIONS):
            run = cluster.bench("held", "--window", "1ms", "--after", "3s", "--patience", "60s", "-p", partitions,
                                "--topic-config", "chronos.schedule.max.deliveries.per.second=1000", topic=f"limit-{partitions}", records=20_000)
            say(f"a limit of 1,000/s, {partitions} partitions: {10_000e6 / run['p50_us']:.0f}/s in the first half, {20_000e6 / run['max_us']:.0f}/s in all")


def console(folder):
    """Measures the pages of the console on a large node, and what ten open ones cost producers."""
    with Chronos(folder, ["flush.policy=os"]) as broker:
        topics, records = int(5_000 * SCALE), int(10_000_000 * SCALE)
        with concurrent.futures.ThreadPoolExecutor(8) as clients:
            if not all(clients.map(lambda number: broker.ctl("topic", "create", f"topic-{number}", "-p", "1"), range(topics))):
                raise Failed("a topic was not created")
        broker.bench("produce", "--held-over", "24h", "-p", PARTITIONS, topic="held", records=records, size=100)
        broker.bench("produce", "-p", PARTITIONS, topic="records", records=records // 10, size=512)
        broker.ctl("group", "seek", "readers", "-t", "records", "--to", "earliest")
        pages = ["", "held", "held?topic=held&from=%2B3h&to=%2B9h", "held?span=30d", "schedules", "topics", "topic?topic=records&order=live",
                 "groups", "group?group=readers", "cluster"]

        http = broker.listener_address("http")

        def load(page):
            started = time.monotonic()
            body = urllib.request.urlopen(f"http://{http}/ui/{page}", timeout=60).read()
            if b'role="alert"' in body:
                raise Failed(f"/ui/{page} shows an error")
            return (time.monotonic() - started) * 1e3, len(body) / 1e3

        def keep_open(page, closed):
            while not closed.wait(2):
                load(page)

        for page in pages:
            (first_ms, size), *later = (load(page) for _ in range(6))
            say(f"/ui/{page}: first {first_ms:.0f} ms, then {statistics.median(ms for ms, _ in later):.0f} ms, {size:.0f} kB")
        p99 = {0: [], len(pages): []}
        for turn in range(3):
            for count, found in p99.items():
                closed = threading.Event()
                with concurrent.futures.ThreadPoolExecutor(len(pages)) as browsers:
                    opened = [browsers.submit(keep_open, page, closed) for page in pages[:count]]
                    try:
                        found.append(broker.bench("e2e", "--rate", "1000", "--seconds", "6", topic=f"beside-{count}-{turn}", size=512)["p99_us"] / 1e3)
                    finally:
                        closed.set()
                for browser in opened:
                    browser.result()
        for count, found in p99.items():
            say(f"produce to read with {count} pages open: p99 {' '.join(f'{ms:.1f}' for ms in found)} ms")


def mixed(folder):
    """Measures produce and fetch requests while other records are delivered and many are held, and compares them with an idle node. Both
    are measured in turns, because a single pause of the disk decides on a p99. It is also measured with `flush.policy=os`, which does not
    wait for the disk."""
    with Chronos(folder, ["flush.policy=ack"]) as broker:
        found = {(policy, what): [] for policy in ("ack", "os") for what in ("alone", "beside")}

        def measure(what, turn):
            for policy in ("ack", "os"):
                run = broker.bench("e2e", "--rate", "1000", "--seconds", "6", "--topic-config", f"flush.policy={policy}",
                                   topic=f"{what}-{policy}-{turn}", size=512)
                found[policy, what].append(run["p99_us"] / 1e3)

        records = int(1_000_000 * SCALE)
        for turn in range(3):
            measure("alone", turn)
            if turn == 0:
                broker.bench("produce", "--held-over", "24h", "-p", PARTITIONS, topic="waiting", records=records, size=100)
            # All records are accepted before the first one is due. The consumer of the delivered records has a low
            # priority, because it shares the processors with the measured client.
            ahead, seconds = 16, 15
            words = ["bench", "held", "--bootstrap", broker.address, "-t", f"firing-{turn}", "-p", PARTITIONS, "--records", str(50_000 * seconds)]
            words += ["--size", "512", "--window", f"{seconds}s", "--after", f"{ahead}s", "--patience", "60s", "-o", "json"]
            firing = subprocess.Popen(["nice", "-n", "19", os.environ["CHRONOSCTL_BIN"], *words], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
            time.sleep(ahead + 1)
            measure("beside", turn)
            run = json.loads(firing.communicate()[0].splitlines()[-1])
            say(f"while 50,000/s fire and {records:,} wait: lateness p99 {run['p99_us'] / 1e3:.1f} ms, missing {run['missing']}")
        for policy in ("ack", "os"):
            alone, beside = found[policy, "alone"], found[policy, "beside"]
            ratio = statistics.median(beside) / statistics.median(alone)
            say(f"produce to read, flush.policy={policy}, p99 alone {' '.join(f'{ms:.1f}' for ms in alone)}, beside that"
                f" {' '.join(f'{ms:.1f}' for ms in beside)} ms: {ratio:.1f} times (medians)")


def nats(folder: str) -> None:
    """Measures the lateness of NATS at the two lowest rates."""
    bench_nats.lateness(folder, RATES[:2], LATENESS_SECONDS)


def main():
    with tempfile.TemporaryDirectory(prefix="bench-held-", dir=os.environ.get("BENCH_DIR")) as folder:
        parts = {"lateness": ours, "accept": accept, "pending": pending, "cancels": cancels, "reminders": bench_reminders.run, "memory": bench_reminders.memory,
                 "files": bench_files.run, "schedules": schedules, "limit": limit, "console": console, "mixed": mixed, "nats": nats, "keys": bench_keys.run,
                 "costs": bench_held_costs.run}
        # `keys` needs about 40 GB of disk.
        wanted = sys.argv[1:] or parts.keys() - {"keys"}
        for name, run in parts.items():
            for _ in range(ROUNDS if name in wanted else 0):
                say(f"== {name}")
                run(os.path.join(folder, name))
                os.sync()


main()
