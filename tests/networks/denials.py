"""Denies calls while their server is silent. The application's own socket is the oracle."""

import select
import signal
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import product

from cluster import Cluster
from line import Line
from silence import NEIGHBOR, Fault
from sites import APPLICATION, Site
from system import expect, new_socket
from traffic import SERVER_PORT, SIDECAR

POLICY = """---
{ apiVersion: causeway/v1, kind: AccessPolicy, metadata: { name: nobody.test },
  spec: { service: app-a.test, rules: [{ action: deny }] } }"""
CHANGES = {
    "policy": "apply -f -",
    "server": "revoke test/app-a",
    "client": "revoke default/client",
    "export": "unexport app-a.test",
}


def open_call(host: str, listener: socket.socket) -> tuple[socket.socket, socket.socket]:
    """Both ends of a flow, or of an upload whose response has begun."""
    client = new_socket(host, listener.type)
    client.settimeout(15)
    client.connect(SIDECAR)
    client.sendall(b"POST / HTTP/1.1\r\nHost: app\r\nContent-Length: 99\r\n\r\n")
    response = b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\nfirst"
    if listener.type == socket.SOCK_DGRAM:
        server = listener
        server.sendto(response, server.recvfrom(4096)[1])
    else:
        # health checks send nothing
        while not (server := listener.accept()[0]).recv(4096):
            server.close()
        server.sendall(response)
    expect(client.recv(4096).startswith(b"HTTP/1.1 200"), "the call has failed")
    client.sendall(b"allowed")
    expect(server.recv(4096) == b"allowed", "the call takes no more data")
    return client, server


def test(protocol: str, kind: str, change: str, seconds: int) -> None:
    sites = Site("a"), Site("b")
    for site in sites:
        site.create()
        site.create_host(NEIGHBOR)
    line = Line(*sites, mbit=50)
    a, b = map(Cluster, sites)
    a.accept(b)
    is_udp = protocol == "udp"
    listener = new_socket(a.client, socket.SOCK_DGRAM if is_udp else socket.SOCK_STREAM)
    listener.bind(("", SERVER_PORT))
    listener.settimeout(15)
    if not is_udp:
        listener.listen()
    a.start_server(protocol)
    calls = []
    for cluster in {"client": [a], "export": [b]}.get(change, [a, b]):
        cluster.start_client(NEIGHBOR, "a", "80/udp" if is_udp else "80")
        calls.append(open_call(cluster.site.host(NEIGHBOR), listener))

    fault = Fault(a, APPLICATION, kind)
    fault.begin()
    for client, _ in calls:
        client.sendall(b"denied")
    a.command(CHANGES[change], POLICY)
    servers = {server for _, server in calls}
    expect(not select.select(servers, [], [], seconds)[0], "the fault has had no effect")
    line.repair()
    fault.process.send_signal(signal.SIGCONT)
    for server in servers:
        server.settimeout(4 if is_udp else 30)
        with suppress(TimeoutError if is_udp else ConnectionResetError):
            expect(server.recv(4096) == b"", "the application has received denied data")


# A disconnected server loses datagrams. The longer silence also ends its session.
FAULTS = [*product(["opaque", "http"], ["paused", "disconnected"]), ("udp", "paused")]
SCENARIOS: dict[str, Callable[[], None]] = {
    f"denial-{protocol}-{kind}-{change}-{seconds}": partial(test, protocol, kind, change, seconds)
    for (protocol, kind), change, seconds in product(FAULTS, CHANGES, [3, 9])
}
