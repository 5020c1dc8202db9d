"""A raw connection to a broker. A client library would hide a closed connection, a tag too many, or a response that should not come."""

from __future__ import annotations

import contextlib
import socket
import struct
from typing import Any

from harness.wire import codec, scram


class Closed(Exception):
    """The broker closed the connection instead of answering."""


class Silent(Exception):
    """The broker neither answered nor closed within the time."""


class Connection:
    """Frames over one socket."""

    def __init__(self, host: str, port: int, timeout: float = 15.0) -> None:
        self.socket = socket.create_connection((host, port), timeout=timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def send(self, frame: bytes) -> None:
        """One frame, its length in front."""
        self.send_raw(struct.pack(">i", len(frame)) + frame)

    def send_raw(self, data: bytes) -> None:
        """Bytes as they are."""
        try:
            self.socket.sendall(data)
        except OSError as error:
            raise Closed(str(error)) from error

    def _take(self, count: int) -> bytes:
        data = bytearray()
        while len(data) < count:
            try:
                part = self.socket.recv(count - len(data))
            except TimeoutError as error:
                raise Silent from error
            except OSError as error:
                raise Closed(str(error)) from error
            if not part:
                raise Closed(f"after {len(data)} bytes" if data else "")
            data += part
        return bytes(data)

    def receive(self) -> bytes:
        """The next frame, without its length."""
        return self._take(struct.unpack(">i", self._take(4))[0])

    def ask(self, api: str, version: int, body: dict[str, Any]) -> dict[str, Any]:
        """Sends a request that is not compared, and returns the response."""
        self.send(codec.request(api, version, body, 1))
        return codec.response(api, version, self.receive())[1]

    def log_in(self, user: str) -> None:
        """Logs in with SCRAM-SHA-256; raises `Closed` if that fails."""
        client = scram.Client(user)
        self.ask("SaslHandshake", 1, {"Mechanism": client.mechanism})
        answer = self.ask("SaslAuthenticate", 2, {"AuthBytes": client.first()})
        if not answer["ErrorCode"]:
            answer = self.ask("SaslAuthenticate", 2, {"AuthBytes": client.final(answer["AuthBytes"])})
        if answer["ErrorCode"]:
            raise Closed(answer["ErrorMessage"])

    def close(self) -> None:
        """Closes; never fails."""
        with contextlib.suppress(OSError):
            self.socket.close()
