"""Endless HTTP/2 uploads to a slow server, as raw frames so that the test controls each window."""

import socket
import struct
import time
from collections.abc import Iterator
from contextlib import suppress
from threading import Thread

from system import expect, new_socket
from traffic import SERVER_PORT, connect

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 3, 4, 6, 8
ACK, END_STREAM, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE = 4
DEFAULT_WINDOW, MAX_FRAME = 65535, 16384
# in HPACK: two methods, http://app/, and status 200
GET, POST, TARGET, OK = b"\x82", b"\x83", b"\x86\x84\x01\x03app", b"\x88"
# the responses and resets that uploads have received
ENDED_UPLOADS: list[bytes] = []


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return struct.pack("!IBI", len(payload) << 8 | kind, flags, stream) + payload


def credit(stream: int, size: int) -> bytes:
    return frame(WINDOW_UPDATE, 0, stream, struct.pack("!I", size))


def frames(connection: socket.socket) -> Iterator[tuple[int, int, int, bytes]]:
    """Acknowledges settings and pings."""
    with connection.makefile("rb") as file, suppress(ConnectionError):
        while head := file.read(9):
            first, flags, stream = struct.unpack("!IBI", head)
            kind, payload = first & 255, file.read(first >> 8)
            if kind in (SETTINGS, PING) and not flags & ACK:
                connection.sendall(frame(kind, ACK, 0, payload if kind == PING else b""))
            yield kind, flags, stream, payload


def answer(connection: socket.socket, received: dict[tuple[socket.socket, int], int]) -> None:
    """Responds to complete requests, and counts the bytes of the others."""
    connection.recv(len(PREFACE), socket.MSG_WAITALL)
    connection.sendall(frame(SETTINGS, 0, 0) + credit(0, 2_000_000_000))
    for kind, flags, stream, payload in frames(connection):
        if kind in (HEADERS, DATA) and flags & END_STREAM:
            connection.sendall(frame(HEADERS, END_STREAM | END_HEADERS, stream, OK))
        elif kind == DATA:
            received[connection, stream] = received.get((connection, stream), 0) + len(payload)


def serve(host: str) -> dict[tuple[socket.socket, int], int]:
    """Reads one frame of each upload per second. Returns their running byte counts."""
    listener = new_socket(host)
    listener.bind(("", SERVER_PORT))
    listener.listen(1024)
    received: dict[tuple[socket.socket, int], int] = {}

    def accept() -> None:
        while True:
            Thread(target=answer, args=(listener.accept()[0], received), daemon=True).start()

    def grant() -> None:
        with suppress(ConnectionError):
            while True:
                time.sleep(1)
                for connection, stream in list(received):
                    connection.sendall(credit(stream, MAX_FRAME))

    for task in (accept, grant):
        Thread(target=task, daemon=True).start()
    return received


def request(host: str, method: bytes, flags: int, timeout: float) -> socket.socket:
    connection = connect(host, timeout)
    head = frame(HEADERS, END_HEADERS | flags, 1, method + TARGET)
    connection.sendall(PREFACE + frame(SETTINGS, 0, 0) + head)
    return connection


def get(host: str) -> None:
    with request(host, GET, END_STREAM, 15) as connection:
        heads = (payload for kind, _, _, payload in frames(connection) if kind == HEADERS)
        expect(next(heads, b"").startswith(OK), "a call beside the uploads failed")


def start_uploads(host: str, count: int = 1) -> None:
    """They share one connection."""
    connection = request(host, POST, 0, 120)
    streams = range(1, 2 * count, 2)
    for stream in streams[1:]:
        connection.sendall(frame(HEADERS, END_HEADERS, stream, POST + TARGET))
    windows = dict.fromkeys([0, *streams], DEFAULT_WINDOW)

    def fill_windows() -> None:
        for stream in streams:
            while (size := min(windows[0], windows[stream], MAX_FRAME)) > 0:
                connection.sendall(frame(DATA, 0, stream, bytes(size)))
                windows[0] -= size
                windows[stream] -= size

    def upload() -> None:
        initial = DEFAULT_WINDOW
        with suppress(ConnectionError):
            fill_windows()
            for kind, _, stream, payload in frames(connection):
                if kind == WINDOW_UPDATE:
                    windows[stream] += int.from_bytes(payload, "big")
                elif kind == SETTINGS:
                    settings = dict(struct.iter_unpack("!HI", payload))
                    change = settings.get(INITIAL_WINDOW_SIZE, initial) - initial
                    windows.update({each: windows[each] + change for each in streams})
                    initial += change
                elif kind in (HEADERS, RST_STREAM):
                    ENDED_UPLOADS.append(payload)
                fill_windows()

    Thread(target=upload, daemon=True).start()
