"""The application and its clients, which check every byte that they receive."""

import http.client
import itertools
import random
import socket
import time
from contextlib import closing, suppress
from threading import Thread

from system import expect, inside, new_socket

SERVER_PORT, MESH_PORT = 9000, 8000
SIDECAR = ("127.0.0.1", MESH_PORT)
BLOCK = random.Random(0).randbytes(4093)
ENDLESS = 10**9
# Not all builds of Python have this constant.
TCP_NOTSENT_LOWAT = 25


def serve(host: str) -> None:
    """Answers each line with as many blocks as it names."""
    listener = new_socket(host)
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    listener.bind(("", SERVER_PORT))
    # TCP's memory is shared with the whole machine
    listener.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, 128 << 10)
    listener.listen(1024)

    def answer(connection: socket.socket) -> None:
        with connection, suppress(OSError):
            for line in connection.makefile("rb"):
                for _ in range(int(line)):
                    connection.sendall(BLOCK)

    def accept() -> None:
        while True:
            Thread(target=answer, args=listener.accept()[:1], daemon=True).start()

    Thread(target=accept, daemon=True).start()


def connect(host: str, timeout: float, server: tuple[str, int] = SIDECAR) -> socket.socket:
    with inside(host):
        return socket.create_connection(server, timeout)


def call(host: str, blocks: int = 1) -> None:
    """Calls the other cluster on a new connection."""
    with connect(host, 15) as connection, connection.makefile("rb") as response:
        connection.sendall(b"%d\n" % blocks)
        expect(response.read(len(BLOCK) * blocks) == BLOCK * blocks, f"a call from {host} failed")


def http_get(host: str, port: int, path: str) -> str:
    with inside(host), closing(http.client.HTTPConnection("127.0.0.1", port, timeout=10)) as client:
        client.request("GET", path)
        return client.getresponse().read().decode()


class Stream(Thread):
    """One connection to the other cluster: an endless download, or up to ten requests a second."""

    def __init__(
        self, host: str, is_bulk: bool, timeout: float = 30, server: tuple[str, int] = SIDECAR
    ) -> None:
        super().__init__(daemon=True)
        self.connection, self.blocks = connect(host, timeout, server), ENDLESS if is_bulk else 1
        self.arrivals: list[float] = []
        self.start()

    def run(self) -> None:
        response = self.connection.makefile("rb")
        while True:
            self.connection.sendall(b"%d\n" % self.blocks)
            for _ in range(self.blocks):
                expect(response.read(len(BLOCK)) == BLOCK, "the stream ended or has wrong data")
                self.arrivals.append(time.monotonic())
            time.sleep(0.1)

    def wait_for_blocks(self, count: int) -> None:
        wanted = len(self.arrivals) + count
        while len(self.arrivals) < wanted:
            self.observe(0.05)

    def observe(self, seconds: float) -> float:
        """Returns the rate during that time, in Mbit/s."""
        before = len(self.arrivals)
        self.join(seconds)
        expect(self.is_alive(), "a stream broke")
        return (len(self.arrivals) - before) * len(BLOCK) * 8e-6 / seconds

    def longest_pause(self, since: float) -> float:
        times = itertools.pairwise([*self.arrivals, time.monotonic()])
        return max(later - earlier for earlier, later in times if later > since)
