"""Named members of one service in two clusters. Each application reports what it sees."""

import errno
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import product
from pathlib import Path
from select import select
from signal import SIGCONT, SIGSTOP
from threading import Thread

from cluster import Cluster
from cut_off import end_lease
from line import Line
from sites import Site
from system import expect, inside, new_socket, run, wait_for

SERVICE = "db.test.svc.clusterset.local"
PORT = 7000
# longer than a sidecar watches a listener after a connection
QUIET_SECONDS = 4


class Member:
    """An application that listens on the wildcard address, at the port that it also calls."""

    def __init__(self, cluster: Cluster, index: int) -> None:
        self.cluster, self.index = cluster, index
        self.host = cluster.site.host(index)
        self.name = f"db-{index}.{cluster.name}.{SERVICE}"
        cluster.site.create_host(index)
        self.tcp, self.udp = new_socket(self.host), new_socket(self.host, socket.SOCK_DGRAM)
        self.tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.tcp.bind(("", PORT))
        self.udp.bind(("", PORT))
        self.keeps_next = False
        self.kept: list[socket.socket] = []
        self.listen()
        Thread(target=self._serve_udp, daemon=True).start()
        cluster.start_member(index, PORT)

    def _serve_tcp(self) -> None:
        # until the port is closed
        with suppress(OSError):
            while True:
                connection, (source, _) = self.tcp.accept()
                if self.keeps_next:
                    self.keeps_next = False
                    self.kept.append(connection.dup())
                with connection, suppress(ConnectionError):
                    connection.sendall(f"{self.name} {source}".encode())

    def listen(self) -> None:
        self.tcp.listen()
        Thread(target=self._serve_tcp, daemon=True).start()

    def _serve_udp(self) -> None:
        while True:
            self.udp.sendto(self.name.encode(), self.udp.recvfrom(99)[1])

    def resolve(self, name: str) -> list[str]:
        with inside(self.host):
            return sorted(socket.gethostbyname_ex(name)[2])

    def call(self, address: str, kind: socket.SocketKind = socket.SOCK_STREAM) -> list[str]:
        with new_socket(self.host, kind) as connection:
            connection.settimeout(8)
            connection.connect((address, PORT))
            connection.send(b"")
            return connection.recv(999).decode().split()


def expect_addresses(client: Member, server: Member) -> None:
    [address] = client.resolve(server.name)
    seen = client.call(address)
    expect(seen == [server.name, *server.resolve(client.name)], f"{client.name} got {seen}")
    expect(server.call(seen[1])[0] == client.name, "the call back has reached another member")
    expect(client.call(address, socket.SOCK_DGRAM) == [server.name], "UDP has reached another")
    with inside(server.host):
        expect(socket.gethostbyaddr(seen[1])[0] == client.name, "the reverse lookup differs")


def expect_no_failover(client: Member, server: Member) -> None:
    [address] = client.resolve(server.name)
    process = server.cluster.processes[server.index]
    process.kill()
    process.wait()
    for _ in range(2):
        with suppress(OSError):
            expect(not client.call(address), "another member has answered")
    expect_connect_error(client, address, errno.ECONNREFUSED)
    server.cluster.start_member(server.index, PORT)
    expect(client.resolve(server.name) == [address], "the address has changed")
    wait_for("the member is back", partial(expect_addresses, client, server))


def expect_connect_error(client: Member, address: str, code: int) -> None:
    """EAGAIN stands for no response."""

    def attempt() -> None:
        with new_socket(client.host) as connection:
            connection.settimeout(0.5)
            expect((got := connection.connect_ex((address, PORT))) == code, f"it returns {got}")

    wait_for(f"connect() returns {errno.errorcode[code]}", attempt)


def expect_silence(
    client: Member, server: Member, begin: Callable[[], None], end: Callable[[], None]
) -> None:
    """As with TCP, an attempt gets no response during the silence, and succeeds after it."""
    [address] = client.resolve(server.name)
    begin()
    expect_connect_error(client, address, errno.EAGAIN)
    with new_socket(client.host) as connection:
        connection.setblocking(False)
        connection.connect_ex((address, PORT))
        end()
        connection.settimeout(8)
        expect(connection.recv(999).decode().startswith(server.name), "the attempt has failed")


def expect_closed_port(client: Member, server: Member) -> None:
    [address] = client.resolve(server.name)
    log = Path(f"{client.host}.log")
    reports = log.read_text().count("does not listen")
    client.call(address)
    closed_at = time.monotonic()
    server.tcp.shutdown(socket.SHUT_RD)
    # a call would make the server's sidecar look
    while log.read_text().count("does not listen") == reports:
        expect(time.monotonic() < closed_at + 30, "the client's sidecar reports no closed port")
    print(f"a closed port in {server.cluster.name}: after {time.monotonic() - closed_at:.3f} s")
    expect_connect_error(client, address, errno.ECONNREFUSED)
    server.listen()
    wait_for("the port is open again", partial(expect_addresses, client, server))


def expect_refusal_after_crash(client: Member, server: Member) -> None:
    """A pool reconnects as soon as its session ends."""
    [address] = client.resolve(server.name)
    with new_socket(client.host) as session, new_socket(client.host) as reconnect:
        server.keeps_next = True
        session.connect((address, PORT))
        session.recv(999)
        expect(not select([session], [], [], QUIET_SECONDS)[0], "the session has ended early")
        server.kept.pop().close()
        server.tcp.shutdown(socket.SHUT_RD)
        expect(not session.recv(1), "the session continues")
        code = reconnect.connect_ex((address, PORT))
        expect(code == errno.ECONNREFUSED, f"connect() after the crash returns {code}")
    server.listen()
    wait_for("the port is open again", partial(expect_addresses, client, server))


def expect_refusal_during_drain(client: Member, server: Member) -> None:
    """A session keeps the sidecar from exiting. A list of hosts needs `connect` itself to fail."""
    [address] = client.resolve(server.name)
    process = server.cluster.processes[server.index]
    with new_socket(client.host) as session:
        server.keeps_next = True
        session.connect((address, PORT))
        session.recv(999)
        process.terminate()
        expect_connect_error(client, address, errno.ECONNREFUSED)
        expect(process.poll() is None, "the sidecar has exited during a session")
        server.kept.pop().close()
    process.wait()
    expect_connect_error(client, address, errno.ECONNREFUSED)
    server.cluster.start_member(server.index, PORT)
    wait_for("the member is back", partial(expect_addresses, client, server))


def expect_calls_without_gateways(client: Member, server: Member) -> None:
    expect_addresses(client, server)
    end_lease(server.cluster, server.index)
    [address] = client.resolve(server.name)
    for _ in range(3):
        expect(client.call(address)[0] == server.name, "another member has answered")
        expect(client.call(address, socket.SOCK_DGRAM) == [server.name], "UDP has reached another")


def expect_only_member_awaited(client: Member, server: Member, other: Member) -> None:
    """The other host loses its name, so the service stays healthy and lists no member."""
    cluster = server.cluster
    cluster.processes[other.index].kill()
    cluster.processes[other.index].wait()
    cluster.start_member(other.index, PORT, is_named=False)
    send = cluster.processes[server.index].send_signal
    expect_silence(client, server, partial(send, SIGSTOP), partial(send, SIGCONT))
    expect_no_failover(client, server)


def test() -> None:
    Path("resolv.conf").write_text("nameserver 127.0.0.1\n")
    run("mount --bind resolv.conf /etc/resolv.conf")
    sites = Site("a", size=3), Site("b")
    for site in sites:
        site.create()
    line = Line(*sites, mbit=50)
    a, b = (Cluster(site, "--defaults 0.3") for site in sites)
    a.accept(b)
    members = [Member(cluster, index) for cluster in (a, b) for index in (20, 21)]
    for client, server in product(members, members):
        wait_for(f"{server.name} resolves", partial(client.resolve, server.name))
    for client, server in product(members, members):
        expect_addresses(client, server)
    client = members[0]
    each = sorted(client.resolve(member.name)[0] for member in members)
    expect(client.resolve(SERVICE) == each, f"the service has {client.resolve(SERVICE)}")
    for server in members[1:3]:
        expect_closed_port(client, server)
        expect_refusal_after_crash(client, server)
        expect_no_failover(client, server)
        expect_refusal_during_drain(client, server)
        send = server.cluster.processes[server.index].send_signal
        expect_silence(client, server, partial(send, SIGSTOP), partial(send, SIGCONT))
    # in the end, the link stays stale for 16 s after it has returned
    for _ in range(6):
        expect_silence(client, members[2], partial(line.drop, ""), line.repair)
    expect_only_member_awaited(client, *members[2:])
    expect_calls_without_gateways(client, members[1])
