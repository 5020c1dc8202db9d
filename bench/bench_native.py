"""Measures message ids and replay on a running node. bench_native.sh calls this program.

Message ids: the produce rate of records of 1 KB with an id, compared with the same records with another header of the same size. The window
has IDS_M million ids.

Replay, with a topic of GB gigabytes: the time to the first record of a minute in the middle of the topic, the cost of a stream compared
with a consumer, and the effect of 64 streams on producers.
"""

import json
import os
import pathlib
import platform
import statistics
import subprocess
import sys
import tempfile
import time

from bench_brokers import Chronos
from bench_machine import processor, rss_mb, say

SCALE = float(os.environ.get("SCALE", "1"))
IDS_M = float(os.environ.get("IDS_M", "100"))
GB = float(os.environ.get("GB", "20"))
ROUNDS = int(os.environ.get("ROUNDS", "3"))
STREAMS = 64
OTHER = ("-H", "another-message-id=0123456789abcdef0123456789abcdef")


class Node(Chronos):
    """A node whose admin API is used as well."""

    def admin_words(self, *args):
        return [os.environ["CHRONOSCTL_BIN"], "-b", self.address, "--admin", self.admin, "-o", "json", *args]

    def admin_ctl(self, *args):
        return subprocess.run(self.admin_words(*args), capture_output=True, text=True, check=True, timeout=600).stdout

    def replay(self, topic, *args):
        return json.loads(self.admin_ctl("bench", "replay", "-t", topic, "--broker-pid", str(self.pid), *args))

    def streams(self, count):
        # The readers run on the same machine with a low priority, because they are not measured.
        words = ["nice", "-n", "19", *self.admin_words("bench", "replay", "-t", "much", "--streams", str(count))]
        return subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def machine():
    say(f"{platform.platform()}, {os.cpu_count()} cores of {processor()}")


def node_cpu(run):
    return run["cpu_seconds_per_gb"]


def all_cpu(run):
    return node_cpu(run) + run["client_cpu_seconds"] * 1e9 / run["value_bytes_total"]


def rate(runs):
    return statistics.median(run["megabytes_per_second"] for run in runs)


def ids(folder):
    with Node(folder, ["flush.policy=os"]) as broker:
        begun = time.time()
        if IDS_M:
            broker.bench("produce", "--message-ids", "--sample-every", "1000", "-p", "4", topic="window", records=int(IDS_M * 1e6), size=10)
        say(f"{IDS_M:g} million ids taken in {time.time() - begun:.0f} s, RSS {rss_mb(broker.pid):.0f} MB")
        ratios, peak = {"os": [], "ack": []}, 0
        for turn in range(ROUNDS):
            for policy in ratios:
                runs = {}
                for kind, extra in (("other", OTHER), ("ids", ("--message-ids",))):
                    topic = f"{kind}-{policy}-{turn}"
                    runs[kind] = broker.bench("produce", *extra, "-p", "4", "--topic-config", f"flush.policy={policy}",
                                              topic=topic, records=int(1_000_000 * SCALE), size=1024)
                    broker.ctl("topic", "delete", topic, "--with-held")
                rate = {kind: run["megabytes_per_second"] for kind, run in runs.items()}
                cpu = {kind: run["cpu_seconds_per_million_records"] for kind, run in runs.items()}
                peak = max(peak, runs["ids"]["rss_peak_bytes"] / 1e6)
                ratios[policy].append(rate["ids"] / rate["other"])
                say(f"  {policy}: {rate['ids']:.0f} MB/s with ids, {rate['other']:.0f} without; {cpu['ids']:.2f} and {cpu['other']:.2f}"
                    f" CPU-s per million")
        for policy, found in ratios.items():
            say(f"rate with ids, flush.policy={policy}: {statistics.median(found):.2f} of that without (goal 0.70), RSS at most {peak:.0f} MB (goal 300)")
        broker.kill()
        seconds = broker.seconds_to_first_ack("window")
        say(f"kill -9 to the first ack with that window: {seconds * 1e3:.0f} ms")
        begun = time.time()
        while not json.loads(broker.admin_ctl("dedup", "stats").splitlines()[-1])["filter_ready"]:
            time.sleep(0.5)
        say(f"its filter is made after {time.time() - begun:.0f} s, in the background; RSS {rss_mb(broker.pid):.0f} MB")


def replay(folder):
    with Node(folder, ["flush.policy=os"]) as broker:
        records = int(GB * 1e9 / 1024)
        begun = time.time()
        broker.bench("produce", "--sample-every", "1000", "-p", "4", topic="much", records=records, size=1024)
        ended = time.time()
        say(f"{GB:g} GB written in {ended - begun:.0f} s")
        middle = (begun + ended) / 2
        minute = ("--from", str(int((middle - 30) * 1e3)), "--to", str(int((middle + 30) * 1e3)))
        firsts = []
        for _ in range(7):
            run = broker.replay("much", *minute, "-n", "1")
            firsts.append(run["first_record_ms"])
        say(f"a minute of {GB:g} GB: first record after {statistics.median(firsts):.1f} ms ({min(firsts):.1f} to {max(firsts):.1f}; goal 20)")
        # The topic fits into the page cache and is on the disk before the measure. The readers take turns, because the
        # speed of the machine varies.
        broker.bench("produce", "--sample-every", "1000", "-p", "4", topic="some", records=int(min(records, 4_000_000 * SCALE)), size=1024)
        os.sync()
        consumed, batches, single = [], [], []
        for _ in range(ROUNDS):
            consumed.append(broker.bench("consume", topic="some"))
            batches.append(broker.replay("some", "--batches"))
            single.append(broker.replay("some"))
        theirs = statistics.median(node_cpu(run) for run in consumed)
        for name, goal, runs in (("of batches, as a consumer gets them", "; goal 2", batches), ("record by record", "", single)):
            ours = statistics.median(node_cpu(run) for run in runs)
            say(f"stream {name}: {ours:.2f} CPU-s of the node per GB beside {theirs:.2f} of a consumer ({ours / theirs:.1f} times{goal}),"
                f" {rate(runs):.0f} MB/s beside {rate(consumed):.0f}")
            both = [statistics.median(map(all_cpu, some_runs)) for some_runs in (runs, consumed)]
            say(f"  with its client: {both[0]:.2f} beside {both[1]:.2f} ({both[0] / both[1]:.1f} times)")
        # Both are measured in turns, because a single pause of the machine decides on a p99.
        alone, beside = [], []
        for turn in range(3):
            for p99, streams in ((alone, None), (beside, STREAMS)):
                streaming = broker.streams(streams) if streams else None
                run = broker.bench("produce", "--rate", "5000", "-s", "10", "-p", "4", "--linger-ms", "0",
                                   topic=f"p99-{streams}-{turn}", size=512)
                p99.append(run["p99_us"] / 1e3)
                if streaming:
                    streaming.kill()
                    streaming.wait()
        ratio = statistics.median(beside) / statistics.median(alone)
        say(f"produce p99 at 5,000/s: {' '.join(f'{ms:.1f}' for ms in alone)} ms alone, {' '.join(f'{ms:.1f}' for ms in beside)} beside"
            f" {STREAMS} streams ({ratio:.1f} times by medians; goal 2)")


def main():
    machine()
    wanted = sys.argv[1:] or ["ids", "replay"]
    for name in wanted:
        with tempfile.TemporaryDirectory(dir=os.environ.get("BENCH_DIR")) as folder:
            {"ids": ids, "replay": replay}[name](pathlib.Path(folder))


main()
