"""A client of `DeliveryService` without retries or processes, so that a test knows when each call was sent."""

from __future__ import annotations

import contextlib
import io
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from h2.exceptions import ProtocolError

from harness.grpc_client import API, OK, Call, Channel, encode, frame
from harness.node import Node
from share_groups.worker import ACCEPT, REJECT, RELEASE

SUBSCRIBE = f"{API}DeliveryService/Subscribe"
METHODS = {ACCEPT: "Ack", RELEASE: "Nack", REJECT: "Reject"}
FRAME_HEADER_BYTES = 5
# h2 refuses all frames after the GOAWAY of a node that stops.
CONNECTION_ERRORS = (OSError, ProtocolError)


@dataclass
class Delivery:
    """One try of a record."""

    token: bytes
    offset: int
    count: int


def decode(message: bytes) -> Iterator[tuple[int, Any]]:
    """Yields the numbers and values of the fields of a protobuf message that has no fields of fixed width."""
    source = io.BytesIO(message)

    def varint() -> int:
        [byte] = source.read(1)
        return byte if byte < 128 else byte & 127 | varint() << 7

    while source.tell() < len(message):
        tag, number = varint(), varint()
        yield tag >> 3, source.read(number) if tag & 7 else number


def connect(node: Node, seconds: float) -> socket.socket:
    """Connects to the gRPC port of a node."""
    return socket.create_connection((node.host, int(node.grpc.rpartition(":")[2])), seconds)


def subscribe_request(name: str, credits: int, max_deliveries: int) -> bytes:
    """Returns the request of Subscribe for a group and a topic that have one name."""
    return encode(1, name) + encode(2, name) + encode(3, credits) + encode(4, max_deliveries)


def complete_frame(call: Call) -> bytes:
    """Returns the next response with its header, if all of it has arrived."""
    size = FRAME_HEADER_BYTES + int.from_bytes(call.response[1:FRAME_HEADER_BYTES])
    return bytes(call.response[:size]) if len(call.response) >= size else b""


def take_deliveries(call: Call) -> list[Delivery]:
    """Removes the complete responses from a call, and returns their deliveries."""
    arrived = []
    while response := complete_frame(call):
        del call.response[:len(response)]
        arrived += [dict(decode(delivery)) for _, delivery in decode(response[FRAME_HEADER_BYTES:])]
    return [Delivery(fields[1], fields.get(3, 0), fields[4]) for fields in arrived]


def subscribe(node: Node, name: str, credits: int, max_deliveries: int, seconds: float) -> Iterator[list[Delivery]]:
    """Yields the deliveries that have arrived, until the stream ends, fails, or is silent for `seconds`."""
    with contextlib.suppress(*CONNECTION_ERRORS), connect(node, seconds) as connection:
        channel = Channel(connection, [])
        call = channel.start(SUBSCRIBE, frame(subscribe_request(name, credits, max_deliveries)))
        while not call.outcome:
            channel.wait(lambda: complete_frame(call) or call.outcome)
            if arrived := take_deliveries(call):
                yield arrived


def answer(node: Node, delivery: Delivery, ack: int, seconds: float) -> bool:
    """Answers a delivery. Returns whether the node has confirmed that."""
    try:
        with connect(node, seconds) as connection:
            return Channel(connection, []).call(f"{API}DeliveryService/{METHODS[ack]}", encode(1, delivery.token)).outcome == OK
    except CONNECTION_ERRORS:
        return False
