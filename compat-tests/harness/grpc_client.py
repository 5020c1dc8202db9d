"""A small gRPC client that can misbehave: it sends parts of requests, exceeds the limits of HTTP/2, and leaves responses unread."""

from __future__ import annotations

import base64
import functools
import re
import socket
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from urllib.parse import unquote

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.settings import SettingCodes

API = "/chronos.admin.v1."
OK = "status 0"
Headers = Sequence[tuple[str, str]]


def varint(number: int) -> bytes:
    """Encodes a number for protobuf."""
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def encode(number: int, value: int | str | bytes) -> bytes:
    """Encodes a field of a protobuf message."""
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    content = value.encode() if isinstance(value, str) else value
    return varint(number << 3 | 2) + varint(len(content)) + content


def frame(message: bytes) -> bytes:
    """Returns the body of a request with one message."""
    return b"\0" + len(message).to_bytes(4) + message


@dataclass
class Call:
    """The state of a call."""

    stream: int
    has_headers: bool = False
    response: bytearray = field(default_factory=bytearray)
    # The status with its reason and message, or why there is none. It is empty while the call is open.
    outcome: str = ""


class Channel:
    """One HTTP/2 connection. Without `reads`, its window is empty, so the node cannot send any response message."""

    def __init__(self, connection: socket.socket, headers: Headers, *, reads: bool = True) -> None:
        self.socket, self.headers = connection, headers
        self.calls: dict[int, Call] = {}
        self.closed = ""
        self.h2 = H2Connection(H2Configuration(header_encoding="utf-8", validate_outbound_headers=False, validate_inbound_headers=False))
        # Huffman coding of a large header takes minutes in Python.
        self.h2.encoder.encode = functools.partial(self.h2.encoder.encode, huffman=False)
        self.h2.initiate_connection()
        self.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 1 << 24 if reads else 0})
        self.h2.increment_flow_control_window(1 << 24)

    def open(self, path: str, headers: Headers = ()) -> Call:
        """Begins a call. Its headers are sent with the next wait."""
        call = Call(self.h2.get_next_available_stream_id())
        head = [(":method", "POST"), (":scheme", "http"), (":authority", "node"), (":path", path), ("content-type", "application/grpc")]
        self.h2.send_headers(call.stream, [*head, *self.headers, *headers])
        self.calls[call.stream] = call
        return call

    def start(self, path: str, body: bytes, headers: Headers = (), *, ends: bool = True) -> Call:
        """Begins a call, and sends its body until the node refuses it."""
        call, rest = self.open(path, headers), memoryview(body)
        while rest:
            self.wait(lambda: call.outcome or self.h2.local_flow_control_window(call.stream), sends=False)
            if call.outcome:
                break
            size = min(self.h2.local_flow_control_window(call.stream), self.h2.max_outbound_frame_size)
            self.h2.send_data(call.stream, bytes(rest[:size]), end_stream=ends and size >= len(rest))
            rest = rest[size:]
        return call

    def call(self, path: str, message: bytes, headers: Headers = ()) -> Call:
        """Makes a call, and waits for its end."""
        call = self.start(path, frame(message), headers)
        self.wait(lambda: call.outcome)
        return call

    def wait(self, condition: Callable[[], object], *, sends: bool = True) -> None:
        """Sends and receives until a condition holds or the connection is closed. Without `sends`, it sends only if it has to wait."""
        if sends:
            self._send()
        while not self.closed and not condition():
            self._send()
            try:
                data = self.socket.recv(1 << 20)
            except ConnectionError:
                data = b""
            for event in self.h2.receive_data(data):
                self._on_event(event)
            if not data:
                self._on_close("connection closed")

    def _send(self) -> None:
        try:
            self.socket.sendall(self.h2.data_to_send())
        except ConnectionError:
            pass  # The reason can still be received.

    def _on_close(self, why: str) -> None:
        self.closed = self.closed or why
        for call in self.calls.values():
            call.outcome = call.outcome or why

    def _on_event(self, event: events.Event) -> None:
        match event:
            case events.ResponseReceived() | events.TrailersReceived():
                call, headers = self.calls[event.stream_id], dict(event.headers)
                call.has_headers = True
                if "grpc-status" in headers:
                    details = base64.b64decode(headers.get("grpc-status-details-bin", "") + "==")
                    reasons = [reason.decode() for reason in re.findall(rb"([A-Z_]+)\x12\x07chronos", details)]
                    call.outcome = " ".join(["status", headers["grpc-status"], *reasons, unquote(headers.get("grpc-message", ""))]).strip()
                elif headers[":status"] != "200":
                    call.outcome = f"HTTP {headers[':status']}"
            case events.DataReceived():
                self.calls[event.stream_id].response += event.data
                self.h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            case events.StreamReset():
                call = self.calls[event.stream_id]
                call.outcome = call.outcome or f"reset {event.error_code!r}"
            case events.ConnectionTerminated():
                self._on_close(f"connection closed: {event.error_code!r} {event.additional_data!r}")
