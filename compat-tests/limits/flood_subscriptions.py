"""Exceeds the memory of a user with subscriptions that are not read, and with a record that can never be sent."""

from __future__ import annotations

import time

from harness.clients import producer
from harness.grpc_client import frame
from harness.waiting import wait_until
from limits.flood_memory import CONNECTIONS, EXHAUSTED, GRPC_SHARED, RECORD, check_growth, check_other_user, open_unread
from limits.flood_trial import MIB, TIMEOUT_S, Row, Trial, login
from share_groups.delivery_stream import SUBSCRIBE, subscribe_request, take_deliveries
from share_groups.worker import GROUP, alter_request

SETTINGS = ["offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1", "group.share.max.size=1000", "group.share.min.record.lock.duration.ms=1000"]
USER_BYTES = GRPC_SHARED // 2


def set_up(trial: Trial, name: str, lock_ms: int) -> None:
    """Lets a group begin at the first record, with two tries."""
    settings = {"share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": lock_ms, "share.delivery.count.limit": 2}
    trial.administer("IncrementalAlterConfigs", 1, alter_request(GROUP, name, settings))


def append(trial: Trial, name: str, values: list[bytes], codec: str) -> None:
    """Creates a topic with a batch for each value."""
    trial.create_topic(name, {"max.message.bytes": str(USER_BYTES)})
    client = producer(trial.node.kafka, **login("app"), **{"compression.type": codec, "message.max.bytes": 200 * MIB})
    for value in values:
        client.produce(name, value)
        assert client.flush(TIMEOUT_S) == 0


def read_one(row: Row, name: str) -> tuple[str, list[tuple[int, int]]]:
    """Subscribes for one delivery. Returns the outcome, and the offset and count of what has arrived."""
    row.start_clock()
    channel = row.grpc()
    call = channel.start(SUBSCRIBE, frame(subscribe_request(name, 1, 1)))
    # The node's pings keep the socket from timing out.
    channel.wait(lambda: call.outcome or time.monotonic() > row.began + TIMEOUT_S)
    return call.outcome, [(one.offset, one.count) for one in take_deliveries(call)]


def first_delivery(row: Row, name: str) -> list[tuple[int, int]]:
    """Subscribes again until a record arrives."""
    return wait_until("a delivery", lambda: read_one(row, name)[1], TIMEOUT_S, 0.1)


def unread_subscriptions(trial: Trial) -> None:
    """Opens subscriptions for large records. A record of another group that is refused meanwhile must keep its tries."""
    count = 10 * USER_BYTES // len(RECORD) // CONNECTIONS * CONNECTIONS
    trial.fill("app-unread", count // 5, RECORD)
    append(trial, "app-refused", [bytes(USER_BYTES // 3)], "none")
    for name in "app-unread", "app-refused":
        set_up(trial, name, 60_000)
    for user in None, "worker":
        with trial.row(f"{USER_BYTES // MIB} MiB of a user's gRPC calls: {count} unread subscriptions", user) as row:
            before = trial.peak()
            for outcome in {call.outcome for call in open_unread(row, SUBSCRIBE, subscribe_request("app-unread", 1_000, 0), count)} - {""}:
                row.refused(outcome, EXHAUSTED)
            check_growth(trial, before)
            for _ in range(3):
                row.refused(read_one(row, "app-refused")[0], EXHAUSTED)
            check_other_user(trial)
    with Row(trial.node, "worker") as row:
        assert first_delivery(row, "app-refused") == [(0, 1)]


def oversized_delivery(trial: Trial) -> None:
    """Subscribes to a small batch that is large without compression. It must use up its tries, and not stop the next record."""
    append(trial, "app-oversized", [bytes(3 * USER_BYTES), b"small"], "zstd")
    set_up(trial, "app-oversized", 1_000)
    with trial.row(f"{USER_BYTES // MIB} MiB of a user's gRPC calls: a delivery that decompresses to {3 * USER_BYTES // MIB} MiB", "worker") as row:
        row.refused(read_one(row, "app-oversized")[0], f"{EXHAUSTED}.*{USER_BYTES}")
        assert first_delivery(row, "app-oversized") == [(1, 1)]
