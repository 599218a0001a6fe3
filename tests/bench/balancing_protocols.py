"""Just enough HTTP/1.1 and gRPC for calls that carry a number, which a success returns.

HTTP/2 header blocks are never decoded: a failed gRPC call is one without a message. Calls are
POSTs, which no proxy repeats on its own.
"""

import asyncio
import re
import socket
import struct
from asyncio import StreamReader, StreamWriter
from collections.abc import Awaitable, Callable
from typing import NamedTuple

NUMBER = struct.Struct(">Q")
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
GRPC_PREFIX = struct.pack(">BI", 0, NUMBER.size)
GRPC_TYPE = {"content-type": "application/grpc"}


class Reply(NamedTuple):
    # None resets the connection. With gRPC, all but 200 are UNAVAILABLE.
    status: int | None
    # Seconds between the head and the body, for HTTP/1.1.
    body_delay: float = 0


Handler = Callable[[int], Awaitable[Reply]]


class Http1:
    """Either end of a connection."""

    def __init__(self, reader: StreamReader, writer: StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    async def call(self, path: str, number: int) -> bool:
        body = NUMBER.pack(number)
        request = f"POST {path} HTTP/1.1\r\nhost: bench\r\ncontent-length: {len(body)}\r\n\r\n"
        self.writer.write(request.encode() + body)
        head, returned = await self._read()
        if b"connection: close" in head:
            self.writer.close()
        return head.startswith(b"http/1.1 200") and returned == body

    async def serve(self, handle: Handler) -> None:
        while True:
            _, body = await self._read()
            reply = await handle(*NUMBER.unpack(body))
            if reply.status is None:
                linger = struct.pack("ii", 1, 0)
                connection = self.writer.get_extra_info("socket")
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
                return
            head = f"HTTP/1.1 {reply.status} -\r\ncontent-length: {len(body)}\r\n\r\n".encode()
            if reply.body_delay:
                self.writer.write(head)
                await asyncio.sleep(reply.body_delay)
                self.writer.write(body)
            else:
                self.writer.write(head + body)

    async def _read(self) -> tuple[bytes, bytes]:
        head = (await self.reader.readuntil(b"\r\n\r\n")).lower()
        length = re.search(rb"content-length: *(\d+)", head)
        if not length:
            raise ConnectionError(f"a message without a length: {head!r}")
        return head, await self.reader.readexactly(int(length[1]))


class Frame(NamedTuple):
    kind: int
    flags: int
    stream: int
    payload: bytes = b""

    def encode(self) -> bytes:
        head = struct.pack(">IBBI", len(self.payload), self.kind, self.flags, self.stream)
        return head[1:] + self.payload


def header_frame(stream: int, fields: dict[str, str], flags: int = 0) -> Frame:
    block = "".join(f"\0{len(name):c}{name}{len(text):c}{text}" for name, text in fields.items())
    return Frame(HEADERS, END_HEADERS | flags, stream, block.encode())


class Grpc:
    """Either end of a connection. A client makes one call at a time."""

    def __init__(self, reader: StreamReader, writer: StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.next_stream = 1

    async def call(self, path: str, number: int) -> bool:
        stream = self.next_stream
        self.next_stream += 2
        if stream == 1:
            self.writer.write(PREFACE)
            self._send_settings()
        target = {":method": "POST", ":scheme": "http", ":authority": "bench", ":path": path}
        head = header_frame(stream, target | GRPC_TYPE | {"te": "trailers"})
        message = GRPC_PREFIX + NUMBER.pack(number)
        self._send(head, Frame(DATA, END_STREAM, stream, message))
        returned = b""
        while True:
            frame = await self._read()
            if frame.stream != stream:
                continue
            if frame.kind == RST_STREAM:
                return False
            if frame.kind == DATA:
                returned += frame.payload
            if frame.flags & END_STREAM:
                return returned == message

    async def serve(self, handle: Handler) -> None:
        await self.reader.readexactly(len(PREFACE))
        self._send_settings()
        messages: dict[int, bytes] = {}
        calls: dict[int, asyncio.Task[None]] = {}
        while True:
            frame = await self._read()
            stream = frame.stream
            if frame.kind == RST_STREAM and stream in calls:
                calls[stream].cancel()
            if frame.kind == DATA:
                messages[stream] = messages.get(stream, b"") + frame.payload
                if frame.flags & END_STREAM:
                    response = self._respond(handle, stream, messages.pop(stream))
                    calls[stream] = asyncio.create_task(response)

    async def _respond(self, handle: Handler, stream: int, message: bytes) -> None:
        reply = await handle(*NUMBER.unpack(message.removeprefix(GRPC_PREFIX)))
        head = {":status": "200"} | GRPC_TYPE
        if reply.status == 200:
            trailers = header_frame(stream, {"grpc-status": "0"}, END_STREAM)
            self._send(header_frame(stream, head), Frame(DATA, 0, stream, message), trailers)
        else:
            self._send(header_frame(stream, head | {"grpc-status": "14"}, END_STREAM))

    def _send_settings(self) -> None:
        self._send(Frame(SETTINGS, 0, 0), Frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30)))

    def _send(self, *frames: Frame) -> None:
        self.writer.write(b"".join(frame.encode() for frame in frames))

    async def _read(self) -> Frame:
        """Returns the next frame, after acknowledging it if that is required."""
        head = await self.reader.readexactly(9)
        length, kind, flags, stream = struct.unpack(">IBBI", b"\0" + head)
        payload = await self.reader.readexactly(length)
        if kind == GOAWAY:
            raise ConnectionError("GOAWAY")
        if kind in (SETTINGS, PING) and not flags & ACK:
            self._send(Frame(kind, ACK, 0, payload if kind == PING else b""))
        return Frame(kind, flags, stream, payload)


Connection = Http1 | Grpc
PROTOCOLS: dict[str, type[Http1 | Grpc]] = {"http": Http1, "grpc": Grpc}
