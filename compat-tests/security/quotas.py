"""Checks byte rate quotas, on a node with two quota windows of one second."""

import statistics
import time

from security.kafka_tools import run_tool
from security.logins import judge_exchange, run_cases
from security.secure_node import SecureNode, expect, read, send

SETTINGS = {"quota.window.num": 2}
PRODUCER_QUOTA, RECORD_BYTES = 100_000, 10_000
CONSUMER_QUOTA, BATCH_BYTES = 10_000, 15_000
# A rate is measured over this many records, which take four seconds at the quota.
SPAN = 40
ATTEMPTS = 3


def settled_rate(node: SecureNode, client: str, topic: str) -> float:
    """Produces at twice the quota. Returns the median rate, by the node's append times, after the first burst."""
    node.create_topics(topic)
    case = node.login(client, topic=topic, count=100, size=RECORD_BYTES, pause_ms=1000 * RECORD_BYTES // (2 * PRODUCER_QUOTA))
    judge_exchange(node, case, *run_cases(client, [case])[topic])
    times = [message.timestamp()[1] for message in read(case, topic) if message.value() != b"held"][30:]
    return statistics.median(1000 * SPAN * RECORD_BYTES / max(1, last - first) for first, last in zip(times, times[SPAN:]))


def producer_settles(node: SecureNode, client: str) -> str:
    run_tool(node, f"kafka-configs --alter --entity-type users --entity-default --add-config producer_byte_rate={PRODUCER_QUOTA}")
    node.add_user(client)
    node.allow(client, client)
    # A slow machine can keep a producer below its quota, but never above it. So only a low rate is measured again.
    for attempt in range(ATTEMPTS):
        share = settled_rate(node, client, f"{client}-{attempt}") / PRODUCER_QUOTA
        if share >= 0.9:
            break
    expect(0.9 <= share <= 1.1, f"{share:.0%} of the quota")
    return f"{share:.0%} of the quota"


def consumer_continues(node: SecureNode) -> str:
    run_tool(node, f"kafka-configs --alter --entity-type users --entity-name slow --add-config consumer_byte_rate={CONSUMER_QUOTA}")
    node.add_user("slow")
    node.allow("slow", "slow")
    node.create_topics("slow")
    case = node.login("slow")
    values = [bytes([number]) * BATCH_BYTES for number in range(5)]
    send(case, "slow", values, {"batch.num.messages": 1})
    began = time.monotonic()
    found = read(case, "slow")
    seconds = time.monotonic() - began
    expect([message.value() for message in found] == values, f"consumed {len(found)} of {len(values)} records")
    expect(seconds > 2, f"the consumer was not throttled: {seconds:.1f} s")
    return f"{len(values) * BATCH_BYTES} bytes in {seconds:.1f} s"
