"""Exceeds the limits that many requests share: streams, stalled requests, and unread responses."""

from __future__ import annotations

import selectors
import socket
import struct
import time
from contextlib import suppress

from harness.clients import producer
from harness.grpc_client import API, OK, Call, Channel, encode, frame
from harness.waiting import wait_until
from limits.flood_connections import is_open
from limits.flood_trial import CLIENTS, KIB, MEMORY, MIB, TIMEOUT_S, Row, Trial, login

LIST_HELD, STREAM_REPLAY = API + "ScheduleService/ListScheduledMessages", API + "ReplayService/StreamReplay"
# This call needs no login, and never ends.
WATCH_HEALTH = "/grpc.health.v1.Health/Watch"
EXHAUSTED = "status 8 TOO_MANY_REQUESTS"
KAFKA_SHARED, GRPC_SHARED = MEMORY // 4, MEMORY // 16
CONNECTIONS = 10
MERGED_BY_TIME = 2
RECORD = bytes(900_000)


def wait_until_steady(trial: Trial) -> None:
    """Waits until the memory of the node has stopped growing."""

    def is_steady() -> bool:
        peak = trial.peak()
        time.sleep(0.3)
        return trial.peak() - peak < MIB

    wait_until("the memory stops growing", is_steady, TIMEOUT_S)


def check_growth(trial: Trial, before: int) -> None:
    """Checks that the row has taken a quarter of the memory at most."""
    wait_until_steady(trial)
    assert trial.peak() - before <= MEMORY // 4, f"the node has grown by {(trial.peak() - before) // MIB} MiB"


def hang_up(connections: list[socket.socket]) -> None:
    """Ends connections, and waits until the node has closed them. Until then they fill the port, which refuses the next connection of their address."""
    for connection in connections:
        with suppress(OSError):
            connection.shutdown(socket.SHUT_WR)
    wait_until("the node closes the connections", lambda: not any(map(is_open, connections)), TIMEOUT_S)


def stalled_kafka_requests(trial: Trial) -> None:
    """Sends all but the last byte of the largest frames, as far as the node reads them."""
    zeros = memoryview(bytes(MIB))
    for name, user, count, size in (
        ("256 stalled Kafka requests of 512 KiB", None, 256, 512 * KIB),
        (f"{KAFKA_SHARED // 2 // MIB} MiB of a user's Kafka requests: 13 stalled ones of 100 MiB", "app", 13, 100 * MIB),
    ):
        with trial.row(name, user) as row:
            before = trial.peak()
            unsent = {row.kafka().socket: size - 1 for _ in range(count)}
            for connection in unsent:
                with suppress(ConnectionError):
                    connection.sendall(size.to_bytes(4))
            # The node reads no more if no socket becomes writable for a second.
            while writable := select_writable([connection for connection, left in unsent.items() if left]):
                for connection in writable:
                    try:
                        unsent[connection] -= connection.send(zeros[: unsent[connection]])
                    except ConnectionError:
                        assert not user, "the node has closed a connection that should wait"
                        unsent[connection] = 0
            check_growth(trial, before)
            if not user:
                hang_up(list(unsent))
    with trial.row("10 s of pause in a large Kafka request", "app") as row:
        connection = row.kafka().socket
        row.start_clock()
        connection.sendall(MIB.to_bytes(4) + bytes(2))
        assert not connection.recv(1)
        row.stop_clock()


def request_with_entries(api: str, count: int) -> bytes:
    """Returns a frame with this many partitions without records, or protocols without a name."""
    if api == "Produce":
        request = struct.pack(">hhihhhiih3si", 0, 8, 1, -1, -1, 1, 1_000, 1, 3, b"app", count)
        request += b"".join(struct.pack(">ii", number, -1) for number in range(count))
    else:
        request = struct.pack(">hhihh3sihh1si", 11, 0, 1, -1, 3, b"app", 10_000, 0, 1, b"c", count) + bytes(6 * count)
    return len(request).to_bytes(4) + request


def many_entries(trial: Trial) -> None:
    """Sends requests that take many times their size when they are decoded and answered, and reads no response."""
    share = KAFKA_SHARED // 4
    entries_max = share // 512
    for api in ("JoinGroup", "Produce"):
        with trial.row(f"{entries_max:,} entries of a {api} request: a million", "app") as row:
            connection = row.kafka().socket
            row.start_clock()
            connection.sendall(request_with_entries(api, 999_000))
            assert not connection.recv(1)
            row.stop_clock()
            row.logged(f"{api} version .*more than {entries_max} elements")
        with trial.row(f"{share // MIB} MiB of a user's entries and of its unread responses: 40 {api} requests with 125,000 entries", "app") as row:
            request, connections = request_with_entries(api, 125_000), [row.kafka().socket for _ in range(40)]
            for connection in connections:
                row.start_clock()
                connection.sendall(request)
            is_answered = [bool(connection.recv(1)) for connection in connections]
            assert any(is_answered)
            if api == "Produce":
                assert not all(is_answered), "the node keeps all responses"
                row.stop_clock()
                row.logged(f"{share} bytes of large responses")


def select_writable(connections: list[socket.socket]) -> list[socket.socket]:
    """Returns the connections that become writable within a second."""
    with selectors.DefaultSelector() as selector:
        for connection in connections:
            selector.register(connection, selectors.EVENT_WRITE, connection)
        return [key.data for key, _ in selector.select(1 if connections else 0)]


def check_refusals(row: Row, calls: list[Call], limit: str) -> None:
    """Checks that some calls were refused, and all of them for this limit."""
    outcomes = {call.outcome for call in calls} - {""}
    assert outcomes, "no call was refused"
    for outcome in outcomes:
        row.refused(outcome, limit)


def wait_for_headers(channel: Channel) -> list[Call]:
    """Waits until the node has begun or refused each response. Returns the calls."""
    for call in channel.calls.values():
        channel.wait(lambda: call.has_headers or call.outcome)
    return list(channel.calls.values())


def check_other_user(trial: Trial) -> None:
    """Checks that the node answers a request of 1 MiB of another user."""
    with Row(trial.node, "producer") as other:
        outcome = other.grpc().call(LIST_HELD, encode(1, encode(1, "orders") + encode(5, bytes(MIB)))).outcome
        assert outcome == OK, f"another user got {outcome}"


def streams(trial: Trial) -> None:
    """Opens too many streams on one connection, and streams with large headers."""
    for user in CLIENTS:
        with trial.row("256 open calls of a connection", user) as row:
            # The client opens all streams before it reads the settings of the node, which name the limit.
            channel = row.grpc()
            calls = [channel.start(WATCH_HEALTH, frame(b"")) if number < 256 else channel.open(WATCH_HEALTH) for number in range(2_560)]
            row.start_clock()
            channel.wait(lambda: calls[-1].outcome)
            # HTTP/2 closes the connection if a thousand refusals wait to be sent.
            check_refusals(row, calls, "REFUSED_STREAM|too_many_internal_resets")
            assert channel.h2.remote_settings.max_concurrent_streams == 256 >= sum(not call.outcome for call in calls)
    with trial.row("250 open WatchSchedule calls that name 100,000 partitions each", "app") as row:
        before, channel = trial.peak(), row.grpc()
        for _ in range(250):
            call = channel.start(API + "ScheduleService/WatchSchedule", frame(encode(1, "app") + encode(3, bytes(100_000))))
            channel.wait(lambda: call.response or call.outcome)
            assert not call.outcome, call.outcome
        assert trial.peak() - before < 64 * MIB, "the node keeps the requests"
    with trial.row("512 KiB of open requests of a connection", None) as row:
        channel = row.grpc()
        for _ in range(160):
            channel.start(WATCH_HEALTH, frame(b""), [("padding", "x" * 32 * KIB)])
        check_refusals(row, wait_for_headers(channel), f"{EXHAUSTED}.*{512 * KIB}")


def stalled_grpc_requests(trial: Trial) -> None:
    """Sends all but the last byte of the largest requests."""
    body = frame(bytes(4 * MIB))[:-1]
    for user in CLIENTS:
        with trial.row(f"{GRPC_SHARED // MIB} MiB for large gRPC calls: stalled requests", user) as row:
            before, accepted = trial.peak(), 0
            for channel in [row.grpc() for _ in range(CONNECTIONS)]:
                for _ in range(10 * GRPC_SHARED // len(body) // CONNECTIONS):
                    row.start_clock()
                    call = channel.start(LIST_HELD, body, ends=False)
                    channel.wait(lambda: True)
                    if call.outcome:
                        row.refused(call.outcome, EXHAUSTED)
                    accepted += not call.outcome
            assert accepted * 4 * MIB <= GRPC_SHARED // 2, f"the node has accepted {accepted} requests"
            check_other_user(trial)
            check_growth(trial, before)


def open_unread(row: Row, path: str, message: bytes, count: int) -> list[Call]:
    """Makes calls on several connections at the same time, and reads no response message."""
    channels = [row.grpc(reads=False) for _ in range(CONNECTIONS)]
    for channel in channels:
        for _ in range(count // CONNECTIONS):
            channel.start(path, frame(message))
        channel.wait(lambda: True)
    return [call for channel in channels for call in wait_for_headers(channel)]


def unread_responses(trial: Trial) -> None:
    """Lists held records with their values."""
    trial.fill("app-held", 160 * MIB // len(RECORD), RECORD, {"chronos-deliver-after": "1h"})
    request = encode(1, encode(1, "app-held")) + encode(2, 1_000) + encode(4, 1)
    with trial.row("16 MiB of a gRPC response: a list of 160 MiB comes in pages", "app") as row:
        page = row.grpc().call(LIST_HELD, request)
        assert page.outcome == OK and len(RECORD) < len(page.response) <= 16 * MIB, page.outcome
    for user in CLIENTS:
        with trial.row(f"{GRPC_SHARED // MIB} MiB for large gRPC calls: unread responses", user) as row:
            before = trial.peak()
            check_refusals(row, open_unread(row, LIST_HELD, request, 10 * GRPC_SHARED // len(page.response)), EXHAUSTED)
            check_other_user(trial)
            check_growth(trial, before)


def unread_streams(trial: Trial) -> None:
    """Replays large records in both formats."""
    trial.fill("app-large", 20, RECORD)
    count = 10 * GRPC_SHARED // len(RECORD) // CONNECTIONS * CONNECTIONS
    for name, number in (("records", 1), ("batches", 2)):
        for user in CLIENTS:
            with trial.row(f"{count} unread replay streams of {name}", user) as row:
                before = trial.peak()
                for outcome in {call.outcome for call in open_unread(row, STREAM_REPLAY, encode(1, "app-large") + encode(11, number), count)} - {""}:
                    row.refused(outcome, EXHAUSTED)
                check_growth(trial, before)
                check_other_user(trial)


def compressed_records(trial: Trial) -> None:
    """Replays a small batch that is large without compression."""
    client = producer(trial.node.kafka, **login("app"), **{"compression.type": "zstd", "message.max.bytes": 200 * MIB})
    trial.create_topic("app-zeros")
    client.produce("app-zeros", bytes(20 * MIB))
    assert client.flush(TIMEOUT_S) == 0
    with trial.row("128 MiB of replayed records: 64 unread streams of a record that decompresses to 20 MiB", "app") as row:
        channel = row.grpc(reads=False)
        calls: list[Call] = []
        for number in range(64):
            row.start_clock()
            calls.append(channel.start(STREAM_REPLAY, frame(encode(1, "app-zeros"))))
            # Each stream has 4 MiB of its own, so eight of them fit.
            channel.wait(lambda: sum(not call.outcome for call in calls) <= 8)
            if number >= 8:
                check_refusals(row, calls, f"{EXHAUSTED}.*{MEMORY // 8} bytes")
    for name, topic, value, headers in (
        ("100 MiB", "app-huge", bytes(100 * MIB), []),
        ("100,000 headers", "app-headers", b"", [("", None)] * 100_000),
    ):
        trial.create_topic(topic)
        for _ in range(1 if value else 40):
            client.produce(topic, value, headers=headers)
        assert client.flush(TIMEOUT_S) == 0
        with trial.row(f"128 MiB of replayed records: 20 unread merged streams of records with {name}", "app") as row:
            calls = open_unread(row, STREAM_REPLAY, encode(1, topic) + encode(5, MERGED_BY_TIME), 20)
            wait_until_steady(trial)
            for outcome in {call.outcome for call in calls} - {"", OK}:
                row.refused(outcome, EXHAUSTED)
