"""The made-up data of a small shop, which fills each page of the console."""

from __future__ import annotations

import json
import math
import random
from urllib.parse import quote

from confluent_kafka import TopicPartition

from harness.clients import CONNECT_AT_ONCE, consumer, create_topic, producer
from harness.cluster import Cluster
from harness.commands import rows
from harness.waiting import WAIT_S, now_ms, wait_until

HOUR_MS = 3_600_000
PARTITIONS = {"orders": 6, "reminders": 3, "carts.abandoned": 3, "trials.ending": 1, "invoices.due": 1, "reports": 1, "emails": 1, "orders.audit": 1, "sensors": 1}
ZONES = ["Europe/Berlin", "America/New_York", "Asia/Tokyo", "Australia/Sydney"]
RULES = ["0 9 * * MON-FRI", "30 7 * * MON", "0 6 1 * *", "0 18 L * *", "15 */4 * * *"]
# The worker fails for the customers 0, 4, 8 and 10.
WORKER = "case $(cat) in *[048]@*) exit 1;; esac"


def fill(cluster: Cluster, scale: float) -> dict[str, str]:
    """Creates topics, held records, schedules, groups, dead letters and jobs. Returns the address of each page, by a name."""
    rng, now = random.Random(7), now_ms()
    for topic, partitions in PARTITIONS.items():
        create_topic(cluster.bootstrap, topic, partitions)
    client = producer(cluster.bootstrap, partitioner="murmur2_random", **CONNECT_AT_ONCE)

    def send(topic: str, key: str, value: object, **fields: object) -> None:
        client.produce(topic, value if isinstance(value, bytes) else json.dumps(value), key=key, **fields)

    def hold(topic: str, count: int, hours: object) -> None:
        for number in range(int(count * scale)):
            customer, due = f"customer-{rng.randrange(10_000, 99_999)}", now + int(hours() * HOUR_MS)
            value = {"customer": customer, "template": topic.split(".")[0], "channel": rng.choice(["email", "push", "sms"]), "order": 480_000 + number}
            send(topic, customer, value, headers={"chronos-deliver-at": str(due), "trace-id": f"{rng.getrandbits(64):016x}"})

    orders = int(4_000 * scale)
    for number in range(orders):
        items = [{"sku": f"SKU-{rng.randrange(1000, 9999)}", "quantity": rng.randint(1, 3)} for _ in range(rng.randint(1, 2))]
        order = {"order": 480_000 + number, "total": round(rng.uniform(9, 240), 2), "currency": "EUR", "paid": rng.random() < 0.9, "items": items}
        send("orders", f"customer-{rng.randrange(10_000, 99_999)}", order, timestamp=now - (orders - number) * 900, headers={"source": "checkout"})
    hold("reminders", 26_000, lambda: 0.2 + abs(rng.choice([rng.gauss(3.5, 1.3), rng.gauss(9, 2), rng.gauss(21, 1.6), rng.uniform(0, 26)])))
    hold("carts.abandoned", 9_000, lambda: 0.1 + rng.expovariate(1 / 5))
    hold("trials.ending", 7_000, lambda: 0.1 + rng.uniform(0, 48))
    hold("invoices.due", 2_400, lambda: math.ceil(rng.uniform(0, 4)) * 6 - rng.uniform(0.1, 0.7))
    for number in range(14):
        key = f"store-{101 + number}"
        times = {"chronos-repeat": RULES[number % len(RULES)], "chronos-repeat-zone": ZONES[number % len(ZONES)], "chronos-schedule-key": key}
        send("reports", key, {"report": "sales", "store": 101 + number}, headers=times)
    for number in range(12):
        send("emails", f"welcome-{number}", {"to": f"customer-{number}@example.com", "template": "welcome"})
    send("sensors", "gate-3", rng.randbytes(120))
    assert not client.flush(WAIT_S)
    rows(cluster, "schedule", "pause", "-t", "reports", "-s", "store-104")
    for group, share in (("billing", 0.98), ("warehouse", 0.7), ("search-index", 1)):
        reader = consumer(cluster.bootstrap, **{"group.id": group})
        ends = [reader.get_watermark_offsets(TopicPartition("orders", index), WAIT_S)[1] for index in range(PARTITIONS["orders"])]
        reader.commit(offsets=[TopicPartition("orders", index, int(end * share)) for index, end in enumerate(ends)], asynchronous=False)
        reader.close()
    rows(cluster, "group", "setup", "mailers", "--from", "earliest", "--tries", 2, "--backoff", "10ms", "--dead-letter-topic", "dlq.emails")
    assert not cluster.nodes[0].ctl("work", "emails", "-g", "mailers", "--count", "16", "--", "sh", "-c", WORKER).returncode
    wait_until("four dead letters", lambda: len(rows(cluster, "dlq", "list", "dlq.emails")) == 4, WAIT_S, 0.3)
    rows(cluster, "dlq", "redrive", "dlq.emails", "0:0")
    rows(cluster, "group", "pause", "mailers")
    rows(cluster, "replay", "start", "orders", "--into", "orders.audit", "--job", "audit-december", "--records-per-second", max(1, orders // 400))
    held = rows(cluster, "schedule", "list", "-t", "reminders", "--after", "+2h", "-n", 1)[0]
    selected = f"from={now + 2 * HOUR_MS}&to={now + 5 * HOUR_MS}"
    return {
        "overview": "",
        "timeline": "held",
        "selection": f"held?topic=reminders&{selected}",
        "held-record": f"held-record?topic=reminders&partition={held['partition']}&id={held['schedule_id']}",
        "search": f"held?topic=reminders&field=customer={held['key']}",
        "search-all": f"held?contains={held['key'][:-1]}",
        "undo": "undo-cancels?topic=reminders&since=-10m",
        "cancel": f"cancel?topic=reminders&{selected}",
        "schedules": "schedules?topic=reports",
        "schedule": "schedule?topic=reports&schedule-key=store-101",
        "pause": "pause?topic=reports&schedule-key=store-101",
        "history": "history?topic=reports&schedule-key=store-101",
        "produce": f"produce?topic=reports&repeat={quote(RULES[0])}",
        "topics": "topics",
        "records": "topic?topic=orders",
        "partitions": "topic?topic=orders&tab=partitions",
        "settings": "topic?topic=orders&tab=settings",
        "record": "record?topic=orders&partition=0&offset=1",
        "binary-record": "record?topic=sensors&partition=0&offset=0",
        "groups": "groups",
        "group": "group?group=warehouse",
        "workers": "group?group=mailers",
        "dead-letters": "topic?topic=dlq.emails",
        "unfinished": "group-records?group=mailers&topic=emails&partition=0",
        "backups": "backups",
        "jobs": "jobs",
        "cluster": "cluster",
    }
