"""Prints the table of a results file: medians over all rounds, and ratios within each round."""

import json
import statistics
import sys
from typing import Any

LOW, HIGH = "less is better", "more is better"


class Own(float):
    """A goal for the value of ChronosDB itself, in the unit of the row. The value of Kafka does not matter."""


class OfOneNode(float):
    """A goal for the ratio to one node of ChronosDB."""


# The further columns. Each has the ratio of ChronosDB to its value, too.
OTHERS = {"before": "earlier build", "one": "one node", "floor": "floor", "nats": "NATS"}
# Each row has a description, its unit, the factor from the unit of the result, which direction is better, and the goal
# for the ratio if there is one. An idle node may use 1 % of a processor.
ROWS = {
    "produce_os_cpu": ("CPU per GB produced, os", "s", 1, LOW, 1 / 5),
    "produce_os_rate": ("produce rate, os", "MB/s", 1, HIGH, 2),
    "consume_cpu": ("CPU per GB consumed", "s", 1, LOW, 1 / 3),
    "consume_rate": ("consume rate", "MB/s", 1, HIGH, None),
    "tls_produce_os_cpu": ("CPU per GB produced with TLS, os", "s", 1, LOW, 0.4),
    "tls_produce_os_rate": ("produce rate with TLS, os", "MB/s", 1, HIGH, None),
    "tls_full_cpu": ("CPU per GB produced with TLS, records of 16 KB", "s", 1, LOW, 0.4),
    "tls_consume_cpu": ("CPU per GB consumed with TLS", "s", 1, LOW, None),
    "tls_consume_rate": ("consume rate with TLS", "MB/s", 1, HIGH, None),
    "small_cpu": ("CPU per million records of 100 B in 16 KB batches", "s", 1, LOW, 1 / 3),
    "single_cpu": ("CPU per million batches of 1 record at 10,000/s", "s", 1, LOW, 1 / 3),
    "produce_ack_cpu": ("CPU per GB produced, each batch synced", "s", 1, LOW, 1 / 5),
    "produce_ack_rate": ("produce rate, each batch synced", "MB/s", 1, HIGH, 3),
    "e2e_os_p50": ("end to end p50 at 20,000/s, os", "ms", 1e-3, LOW, None),
    "e2e_os_p99": ("end to end p99 at 20,000/s, os", "ms", 1e-3, LOW, 1 / 3),
    "e2e_ack_p99": ("end to end p99 at 20,000/s, each batch synced", "ms", 1e-3, LOW, None),
    "schedule_lz4_rate": ("ours, lz4: scheduling on beside off", "MB/s", 1, HIGH, 0.8),
    "schedule_lz4_cpu": ("ours, lz4: CPU per GB, on beside off", "s", 1, LOW, None),
    "schedule_zstd_rate": ("ours, zstd: scheduling on beside off", "MB/s", 1, HIGH, 0.7),
    "schedule_zstd_cpu": ("ours, zstd: CPU per GB, on beside off", "s", 1, LOW, None),
    "ids_none_cpu": ("CPU per GB with message ids, uncompressed", "s", 1, LOW, None),
    "ids_zstd_cpu": ("CPU per GB with message ids, zstd", "s", 1, LOW, None),
    "rss_idle": ("memory, idle", "MB", 1e-6, LOW, Own(25)),
    "rss_after": ("memory after the GBs", "MB", 1e-6, LOW, Own(100)),
    "start_empty": ("start to first ack, empty", "ms", 1e3, LOW, Own(100)),
    "start_killed": ("start to first ack after kill -9 with the GBs", "ms", 1e3, LOW, Own(500)),
    "many_rss": ("memory for 2,000 partitions and 1,000 connections", "MB", 1e-6, LOW, Own(40)),
    "many_cpu": ("CPU of 10 idle seconds with them", "s", 1, LOW, Own(0.1)),
    "join_classic": ("100 members join at once, until stable, classic", "ms", 1, LOW, 1 / 2),
    "join_classic_cpu": ("CPU of it", "s", 1, LOW, None),
    "join_consumer": ("100 members join at once, until stable, consumer protocol", "ms", 1, LOW, 1 / 2),
    "join_consumer_cpu": ("CPU of it", "s", 1, LOW, None),
    "commit_one": ("commits of one group", "1/s", 1, HIGH, 3),
    "commit_one_cpu": ("CPU per 100,000 of them", "s", 1, LOW, 1 / 3),
    "commit_one_p99": ("their p99", "ms", 1e-3, LOW, None),
    "commit_many": ("commits of 1,000 groups", "1/s", 1, HIGH, 3),
    "commit_many_cpu": ("CPU per 100,000 of them", "s", 1, LOW, 1 / 3),
    "commit_many_p99": ("their p99", "ms", 1e-3, LOW, None),
    "commit_one_ack": ("commits of one group, each synced", "1/s", 1, HIGH, None),
    "commit_one_cpu_ack": ("CPU per 100,000 of them", "s", 1, LOW, None),
    "commit_one_p99_ack": ("their p99", "ms", 1e-3, LOW, None),
    "commit_many_ack": ("commits of 1,000 groups, each synced", "1/s", 1, HIGH, None),
    "commit_many_cpu_ack": ("CPU per 100,000 of them", "s", 1, LOW, None),
    "commit_many_p99_ack": ("their p99", "ms", 1e-3, LOW, None),
    "txn_rate": ("transactions of 10 records over 4 partitions", "1/s", 1, HIGH, 2),
    "txn_commit_p99": ("p99 of their commits", "ms", 1e-3, LOW, 1 / 2),
    "txn_p99": ("p99 of the whole transaction", "ms", 1e-3, LOW, None),
    "txn_cpu": ("CPU per 1,000 of them", "s", 1, LOW, None),
    "load_ready": ("kill -9 with a million committed offsets: start until they can be fetched", "ms", 1e3, LOW, Own(1_000)),
    "load_work": ("what loading them took, all partitions together", "ms", 1e3, LOW, None),
    "load_cpu": ("CPU from the start until then", "s", 1, LOW, None),
    "compact_cpu": ("compaction of the GBs, a million keys: CPU", "s", 1, LOW, 1 / 3),
    "compact_peak": ("largest memory while it runs", "MB", 1e-6, LOW, Own(64)),
    "compact_growth": ("memory beyond what was there before", "MB", 1e-6, LOW, None),
    "cluster_os_rate": ("3 nodes, acks=all: produce rate, os", "MB/s", 1, HIGH, 1.5),
    "cluster_os_cpu": ("CPU of all nodes per GB", "s", 1, LOW, 1 / 2),
    "cluster_ack_rate": ("3 nodes, acks=all: produce rate, each batch synced", "MB/s", 1, HIGH, 1.5),
    "cluster_ack_cpu": ("CPU of all nodes per GB", "s", 1, LOW, 1 / 2),
    "cluster_p99": ("acks=all p99 at 2,000/s, each batch synced", "ms", 1e-3, LOW, None),
    "cluster_p99_disk": ("that p99 beside the p99 of fdatasync from 3 processes", "times", 1, LOW, Own(3)),
    "kill_p50": ("leader killed: first ack and read, median", "s", 1, LOW, Own(1)),
    "kill_max": ("leader killed: first ack and read, longest", "s", 1, LOW, Own(3)),
    "pause_max": ("leader paused: first ack and read, longest", "s", 1, LOW, Own(5)),
    "stop_max": ("planned stop and return of each node: slowest ack", "ms", 1e3, LOW, Own(300)),
    "stop_errors": ("records refused meanwhile", "", 1, LOW, Own(0)),
    "cluster_idle_cpu": ("1,000 idle partitions with 3 replicas: share of a core", "%", 100, LOW, Own(3)),
    "cluster_idle_rss": ("memory for each of their replicas", "KB", 1e-3, LOW, Own(20)),
    "cluster_many": ("9,900 partitions, a leader killed: all are led again", "s", 1, LOW, Own(2)),
    "cluster_held": ("leader of 10 million held records and message ids killed: first ack and read", "s", 1, LOW, Own(2)),
    "cluster_copy": ("a node returns and lacks 1 GB: in sync", "s", 1, LOW, Own(15)),
    "cost_single_cpu": ("CPU of all nodes per million batches of 1 record, 5,000/s offered", "s", 1, LOW, OfOneNode(4)),
    "cost_single_rate": ("their rate", "1/s", 1, HIGH, Own(4_950)),
    "cost_single_p50": ("p50 of their acks", "ms", 1e-3, LOW, None),
    "cost_single_p99": ("their p99", "ms", 1e-3, LOW, None),
    "cost_plain_cpu": ("that CPU without idempotence", "s", 1, LOW, OfOneNode(4)),
    "cost_plain_rate": ("their rate", "1/s", 1, HIGH, Own(4_950)),
    "cost_plain_p50": ("p50 of their acks", "ms", 1e-3, LOW, None),
    "cost_plain_p99": ("their p99", "ms", 1e-3, LOW, None),
    "cost_double_cpu": ("that CPU with idempotence, 10,000/s offered", "s", 1, LOW, OfOneNode(4)),
    "cost_double_rate": ("their rate", "1/s", 1, HIGH, Own(9_900)),
    "cost_double_p50": ("p50 of their acks", "ms", 1e-3, LOW, None),
    "cost_double_p99": ("their p99", "ms", 1e-3, LOW, None),
    "cost_small_cpu": ("CPU per million records of 100 B in 16 KB batches", "s", 1, LOW, OfOneNode(3.3)),
    "cost_large_cpu": ("CPU per GB of records of 1 KB, prepared memory", "s", 1, LOW, 1 / 4),
    "cost_large_fresh_cpu": ("CPU per GB of records of 1 KB, fresh memory", "s", 1, LOW, 1 / 4),
    "cost_idle": ("idle: share of a core", "%", 100, LOW, Own(1.5)),
}
for policy in ("os", "ack"):
    has_goals = policy == "os"
    ROWS[f"round_{policy}_cpu"] = (f"one request in flight, {policy}: CPU of all nodes", "µs", 1e6, LOW, None)
    ROWS[f"round_{policy}_p50"] = ("p50 of its acks", "ms", 1e3, LOW, None)
    ROWS[f"round_{policy}_calls"] = ("its system calls", "", 1, LOW, Own(20) if has_goals else None)
    ROWS[f"round_{policy}_allocations"] = ("its allocations", "", 1, LOW, Own(40) if has_goals else None)
    ROWS[f"round_{policy}_tasks"] = ("its spawned tasks", "", 1, LOW, None)
    ROWS[f"link_{policy}_batches"] = (f"five requests in flight over a slow link, {policy}: batches per round trip", "", 1, HIGH, Own(4.5))
    ROWS[f"link_{policy}_mib"] = ("16 requests of 1 MB in flight: MiB per round trip", "", 1, HIGH, Own(8))
for prefix, nodes in (("queue1", "1 node"), ("queue3", "3 nodes")):
    for batch in (500, 10):
        ROWS[f"{prefix}_{batch}_rate"] = (f"{nodes}: accepted records, {batch} at once", "1/s", 1, HIGH, 2)
        ROWS[f"{prefix}_{batch}_cpu"] = ("CPU per million of them", "s", 1e6, LOW, 1 / 3)
        ROWS[f"{prefix}_{batch}_order"] = (f"{nodes}: rate with order over 10,000 keys, beside that without, {batch} at once", "times", 1, HIGH, Own(0.5))
    ROWS[f"{prefix}_late_p50"] = (f"{nodes}: lateness of 200 retries a second, p50", "ms", 1e-3, LOW, None)
    ROWS[f"{prefix}_late_p99"] = ("their p99", "ms", 1e-3, LOW, Own(5))
    ROWS[f"{prefix}_waiting_rss"] = (f"{nodes}: memory for a million parked records", "MB", 1e-6, LOW, Own(100))
    ROWS[f"{prefix}_waiting_cpu"] = ("CPU of a delivery then, beside that with a tenth", "times", 1, LOW, Own(1))


def figure(number):
    """Returns a number with three digits."""
    if number is None:
        return "-"
    if abs(number) >= 100:
        return f"{number:,.0f}"
    return f"{number:.{1 if abs(number) >= 10 else 2 if abs(number) >= 1 else 3}f}"


def spread(numbers):
    """Returns the median with the lowest and the highest value: median (min–max)."""
    if not numbers:
        return "-"
    middle = figure(statistics.median(numbers))
    if len(numbers) == 1:
        return middle
    return f"{middle} ({figure(min(numbers))}–{figure(max(numbers))})"


def ratios(ours, peers):
    """Returns the ratio of ChronosDB to another broker for each round that has both values."""
    return [ours[r] / peers[r] for r in sorted(ours) if peers.get(r)]


def reach(found, better, goal, ours):
    """Compares the result with the goal. Without a goal, returns in how many rounds ChronosDB was better."""
    if isinstance(goal, Own) and ours:
        middle = statistics.median(ours)
        there = middle <= goal if better is LOW else middle >= goal
        return f"own {'≤' if better is LOW else '≥'} {figure(goal)}: {'yes' if there else 'NO'}"
    if not found:
        return "-"
    ahead = sum((r < 1) if better is LOW else (r > 1) for r in found)
    said = f"ahead {ahead}/{len(found)}"
    if goal is None:
        return said
    middle = statistics.median(found)
    there = middle <= goal if better is LOW else middle >= goal
    if isinstance(goal, OfOneNode):
        return f"≤{goal:.3g} times one node: {'yes' if there else 'NO'}"
    return f"{'≤' if better is LOW else '≥'}{goal:.3g}: {'yes' if there else 'NO'}, {said}"


def values_by_row(lines: list[dict[str, Any]]) -> dict[str, dict[str, dict[int, float]]]:
    """Returns the value of each row, side and round, in the unit of the row. A row that ROWS lacks is already in its unit."""
    values: dict[str, dict[str, dict[int, float]]] = {}
    for line in lines:
        if "row" in line:
            factor = ROWS[line["row"]][2] if line["row"] in ROWS else 1
            values.setdefault(line["row"], {}).setdefault(line["side"], {})[line["round"]] = line["value"] * factor
    return values


def table(lines):
    """Returns the table in Markdown, with the measured rows only."""
    values, failed, samples = values_by_row(lines), {}, {}
    for line in lines:
        if "row" in line:
            if "samples" in line["run"]:
                counts = samples.setdefault(line["row"], {"ours": 0, "peer": 0})
                counts[line["side"]] += line["run"]["samples"]
        elif "failed" in line:
            failed[(line["session"], line["side"])] = failed.get((line["session"], line["side"]), 0) + 1
    others = [side for side in OTHERS if any(side in sides for sides in values.values())]
    cells = [["measure", "unit", "ChronosDB", "Kafka 4.3.1", "ratio", "reach", *(title for side in others for title in (OTHERS[side], "ratio"))]]
    for row, (label, unit, _, better, goal) in ROWS.items():
        if row in values:
            ours, peer = (values[row].get(side, {}) for side in ("ours", "peer"))
            found = ratios(ours, peer)
            if row in samples:
                label += f" (N = {samples[row]['ours']} and {samples[row]['peer']})"
            for_goal = ratios(ours, values[row].get("one", {})) if isinstance(goal, OfOneNode) else found
            cells.append([label, unit, spread(list(ours.values())), spread(list(peer.values())),
                          spread(found), reach(for_goal, better, goal, list(ours.values()))])
            for other in (values[row].get(side, {}) for side in others):
                cells[-1] += [spread(list(other.values())), spread(ratios(ours, other))]
    widths = [max(len(row[i]) for row in cells) for i in range(len(cells[0]))]
    out = ["| " + " | ".join(c.ljust(w) for c, w in zip(row, widths)) + " |" for row in cells]
    out.insert(1, "|" + "|".join("-" * (w + 2) for w in widths) + "|")
    out += [f"{session}, {side}: {count} runs FAILED" for (session, side), count in failed.items()]
    return "\n".join(out)


def read(path):
    with open(path, encoding="utf-8") as lines:
        return [json.loads(line) for line in lines if line.strip()]


if __name__ == "__main__":
    print(table(read(sys.argv[1])))
