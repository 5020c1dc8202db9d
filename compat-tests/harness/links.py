"""Passes on the connections between the nodes of a cluster, makes them slow, and cuts some of them.

    -m harness.links NETWORK MBIT ROUND_TRIP_MS

The nodes have the addresses NETWORK.1 to NETWORK.5, and peer_proxy.c preloaded. Each line of the standard input is a JSON object. Its "cuts" are all links
that are cut: [[FROM, TO, PURPOSE], ...]. A link has one direction. The purposes are those of the nodes' connections, which cluster.py lists. Its
"round_trip_ms" replaces that of the command.

A cut link loses nothing for a moment, as TCP does. After two seconds with unsent bytes, the sender's connection breaks.

Each node sends at most MBIT megabits per second, on all its connections together; 0 sets no limit. Bytes arrive half a round trip after they were sent.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import os
import socket
import struct
import sys
import time

PEER_PORT, PROXY_PORT = 9093, 9193
# As TCP_USER_TIMEOUT of the nodes.
UNACKED_S = 2.0
LOOKS_EVERY_S = 0.01
# The first message has the number of a call and a kind before its JSON.
HEAD_BYTES = 9
# The connections of a node take turns after this many bytes.
CHUNK_BYTES = 1 << 16
IN_FLIGHT_CHUNKS = 256

Link = tuple[int, int, str]
# Bytes that were sent, with the time at which they arrive.
InFlight = asyncio.Queue[tuple[float, bytes]]


class Broken(Exception):
    """Raised when a connection ends because its link is cut."""


async def sleep_until(moment: float) -> None:
    """Waits until a time of the monotonic clock."""
    if (left := moment - time.monotonic()) > 0:
        await asyncio.sleep(left)


class Links:
    """The connections, and which links are cut."""

    def __init__(self, network: str, mbit: int, round_trip_ms: int) -> None:
        self.network = network
        self.byte_s = 8 / (mbit * 1e6) if mbit else 0.0
        self.one_way_s = round_trip_ms / 2000
        # The time at which each node has sent all bytes that it was given.
        self.idle_at: dict[int, float] = {}
        self.cuts: set[Link] = set()

    async def until_open(self, link: Link) -> None:
        """Waits until the link is not cut."""
        waited = 0.0
        while link in self.cuts:
            if waited > UNACKED_S:
                raise Broken
            await asyncio.sleep(LOOKS_EVERY_S)
            waited += LOOKS_EVERY_S

    async def until_sent(self, source: int, count: int) -> None:
        """Waits for the time that a node needs to send `count` bytes, behind those of its other connections."""
        now = time.monotonic()
        self.idle_at[source] = max(now, self.idle_at.get(source, now)) + count * self.byte_s
        # A sleep takes longer than it should. Sending ahead by a moment keeps the rate.
        await sleep_until(self.idle_at[source] - LOOKS_EVERY_S)

    async def send(self, link: Link, reader: asyncio.StreamReader, in_flight: InFlight) -> None:
        """Takes the bytes of one direction from their sender. Empty bytes mark the end of the connection."""
        with contextlib.suppress(OSError, Broken):
            while data := await reader.read(CHUNK_BYTES):
                await self.until_open(link)
                await self.until_sent(link[0], len(data))
                await in_flight.put((time.monotonic() + self.one_way_s, data))
        await in_flight.put((time.monotonic() + self.one_way_s, b""))

    async def pump(self, link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Passes on one direction of a connection."""
        in_flight: InFlight = asyncio.Queue(IN_FLIGHT_CHUNKS)
        sending = asyncio.create_task(self.send(link, reader, in_flight))
        try:
            while True:
                arrives_at, data = await in_flight.get()
                await sleep_until(arrives_at)
                if not data:
                    return
                writer.write(data)
                await writer.drain()
        finally:
            sending.cancel()

    async def serve(self, to: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Passes on a connection to the node `to`."""
        with contextlib.suppress(OSError, asyncio.IncompleteReadError, Broken):
            length = await reader.readexactly(4)
            message = await reader.readexactly(struct.unpack(">I", length)[0])
            hello = json.loads(message[HEAD_BYTES:])
            source, purpose = hello["node_id"], hello["purpose"]
            await self.until_open((source, to, purpose))
            # TCP needs a round trip to open a connection, or to learn that it is refused.
            await asyncio.sleep(2 * self.one_way_s)
            try:
                node_reader, node_writer = await asyncio.open_connection(f"{self.network}.{to}", PEER_PORT)
            except ConnectionError:
                # With this option, closing resets the connection. For the caller, that is the same as a refusal.
                writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                writer.transport.abort()
                return
            await asyncio.sleep(self.one_way_s)
            node_writer.write(length + message)
            there = asyncio.create_task(self.pump((source, to, purpose), reader, node_writer))
            back = asyncio.create_task(self.pump((to, source, purpose), node_reader, writer))
            done, left = await asyncio.wait([there, back], return_when=asyncio.FIRST_COMPLETED)
            for task in left:
                task.cancel()
            for task in done:
                # Takes the exception, which asyncio would report otherwise.
                task.exception()
            node_writer.close()
        writer.close()

    async def run(self) -> None:
        """Serves until the standard input ends."""
        for node in range(1, 6):
            await asyncio.start_server(functools.partial(self.serve, node), f"{self.network}.{node}", PROXY_PORT)
        print("ready", flush=True)
        loop = asyncio.get_running_loop()
        while line := await loop.run_in_executor(None, sys.stdin.readline):
            change = json.loads(line)
            self.cuts = {(source, to, purpose) for source, to, purpose in change.get("cuts", self.cuts)}
            self.one_way_s = change.get("round_trip_ms", self.one_way_s * 2000) / 2000
            print("changed", flush=True)


if __name__ == "__main__":
    # A network does not wait for a core. Among hundreds of busy threads, this one would delay all links by seconds.
    with contextlib.suppress(PermissionError):
        os.nice(-15)
    asyncio.run(Links(sys.argv[1], int(sys.argv[2]), int(sys.argv[3])).run())
