"""Exceeds the limits of one request: its size, its headers, and each of its fields."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress

from harness.environment import REPOSITORY
from harness.grpc_client import API, encode
from harness.waiting import now_ms

# flood_trial has put the oracle's folder on the path.
from harness.wire.batch import Record, batch
from limits.flood_trial import CLIENTS, KIB, MIB, Trial, authorization

REQUEST_MAX = 4 * MIB
# The numbers of the fields that lead to a field, its name, its type, and whether it is a list or a map.
Field = tuple[list[int], str, str, bool]


def kafka_sizes(trial: Trial) -> None:
    """Sends frames and batches that are too large."""
    for setting, limit, user in (("sasl.server.max.receive.size", 512 * KIB, None), *(("socket.request.max.bytes", 100 * MIB, user) for user in CLIENTS)):
        with trial.row(f"`{setting}`", user) as row:
            connection = row.kafka().socket
            row.start_clock()
            with suppress(ConnectionError):
                connection.sendall((10 * limit).to_bytes(4))
                for _ in range(10 * limit // MIB):
                    connection.sendall(bytes(MIB))
                assert not connection.recv(1)
            row.stop_clock()
            row.logged(f"{10 * limit} is above {setting if user else 'sasl.server.max.receive.size'}")
    limit = 1_048_588
    # The size is checked before the checksum, which takes seconds in Python.
    records = batch([Record(value=bytes(10 * limit))], timestamp=now_ms(), crc=0)
    request = {"Acks": -1, "TimeoutMs": 30_000, "TopicData": [{"Name": "app", "PartitionData": [{"Index": 0, "Records": records}]}]}
    for user in CLIENTS:
        with trial.row("`message.max.bytes`", user) as row:
            row.refused(row.ask("Produce", 9, request), f"'ErrorCode': 10,.*{limit}")


def admin_sizes(trial: Trial) -> None:
    """Sends gRPC and HTTP requests that are too large."""
    padding = ("padding", "x" * 640 * KIB)
    for user in CLIENTS:
        with trial.row("64 KiB of HTTP headers", user) as row:
            connection = row.connect(trial.node.http)
            with suppress(ConnectionError):
                connection.sendall("".join(["GET /metrics HTTP/1.1\r\n", *(f"{n}: {v}\r\n" for n, v in [*authorization(user), padding]), "\r\n"]).encode())
            row.refused(connection.recv(4096).decode(), "431 Request Header Fields Too Large")
    for user in CLIENTS:
        with trial.row("64 KiB of gRPC headers", user) as row:
            # HTTP/2 names this limit in its settings, and has no message for the refusal.
            channel = row.grpc()
            row.refused(channel.call(API + "TopicService/ListTopics", b"", [padding]).outcome, "HTTP 431|ENHANCE_YOUR_CALM")
            assert channel.h2.remote_settings.max_header_list_size == 64 * KIB
    for name, limit, paths in (
        ("4 MiB of a gRPC request", REQUEST_MAX, [API + "TopicService/GetTopic", API + "ReplayService/StreamReplay"]),
        ("1,024 bytes for health", KIB, ["/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch"]),
        ("1,024 bytes for reflection", KIB, [f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo" for version in ("v1", "v1alpha")]),
    ):
        message = encode(1, bytes(10 * limit))
        for user in CLIENTS:
            with trial.row(name, user) as row:
                for path in paths:
                    row.start_clock()
                    call = row.grpc().call(path, message)
                    # tonic's reflection ends the stream without a response, and without an error.
                    is_silent = "reflection" in path and not call.response
                    row.refused(call.outcome, rf"limit is:? {limit}\b" + ("|^status 0$" if is_silent else ""))


def request_fields() -> Iterator[tuple[str, Field]]:
    """Yields the path of each method with each field of its request, from the .proto files."""
    text = re.sub(r"//.*", "", "".join(path.read_text() for path in sorted(REPOSITORY.glob("proto/chronos/**/*.proto"))))
    messages = dict(re.findall(r"^message (\w+) \{(\}|.*?^\})", text, re.S | re.M))

    def fields_of(message: str, parents: list[int]) -> Iterator[Field]:
        for repeated, kind, name, number in re.findall(r"(repeated )?(map<.*>|[\w.]+) (\w+) = (\d+)", messages[message]):
            is_map = kind.startswith("map<")
            yield [*parents, int(number)], name, "bytes" if is_map or kind == "string" else kind, is_map or bool(repeated)
            if kind in messages:
                yield from fields_of(kind, [*parents, int(number)])

    for service, methods in re.findall(r"^service (\w+) \{(.*?)^\}", text, re.S | re.M):
        for method, request in re.findall(r"rpc (\w+)\((\w+)\)", methods):
            for field in fields_of(request, []):
                yield f"{API}{service}/{method}", field


def oversized(field: Field, size: int, unit: str) -> bytes:
    """Returns a request in which a field has `size` bytes or entries."""
    (*parents, number), _, kind, _ = field
    # Lists of numbers are packed: each zero takes one byte.
    message = encode(number, b"x" * size) if unit == "bytes" or kind.startswith("int") else encode(number, b"") * size
    for parent in reversed(parents):
        message = encode(parent, message)
    return message


def fields(trial: Trial) -> None:
    """Exceeds each row of the field table in docs/reference/sizes.md, with each field of each method."""
    page = (REPOSITORY / "docs/reference/sizes.md").read_text()
    table = re.findall(r"^\| (`.*`) \| ([\d,]+) (bytes|entries) \|$", page, re.M)
    assert table, "docs/reference/sizes.md has no table of fields"
    all_fields = list(request_fields())
    for names, number, unit in table:
        limit = int(number.replace(",", ""))
        cases = [(path, field) for path, field in all_fields if f"`{field[1]}`" in names and (field[2] == "bytes" if unit == "bytes" else field[3])]
        assert {field[1] for _, field in cases} == set(re.findall(r"\w+", names)), f"no request has some of {names}"
        for user in CLIENTS:
            with trial.row(f"{number} {unit} of a field ({len(cases)} in all methods)", user) as row:
                for path, field in cases:
                    message = oversized(field, 10 * limit, unit)
                    expected = f"limit is {REQUEST_MAX}" if len(message) > REQUEST_MAX else f"{field[1]}.* at most {limit} {unit}"
                    channel = row.grpc()
                    row.start_clock()
                    row.refused(channel.call(path, message).outcome, expected)
                    channel.socket.close()
