"""One call in each protocol. It asks for an `action`, makes a `mistake`, and says if it worked."""

import contextlib
import functools
import http.client
import os
import socket
import time

import grpc
import h2.connection
import h2.events
from applications import BODY, reset_on_close

# how long an impatient client waits, and how long a slow one pauses
MOMENT, PAUSE = 0.04, 0.7


def pause_upload(mistake):
    """Returns whether the client goes on to send the second half of its request."""
    time.sleep({"slow": PAUSE, "hang": PAUSE, "truncate": MOMENT}.get(mistake, 0))
    return mistake not in ("hang", "truncate")


def gives_up(connection, mistake):
    if mistake not in ("cancel", "reset"):
        return False
    time.sleep(MOMENT)
    if mistake == "reset":
        reset_on_close(connection)
    return True


def call_tcp(address, action, mistake, timeout):
    with socket.create_connection(address, timeout) as connection:
        connection.sendall(action.encode())
        if not pause_upload(mistake):
            return False
        connection.sendall(b"\n")
        return not gives_up(connection, mistake) and connection.makefile("rb").read() == BODY


def call_http1(address, action, mistake, timeout):
    with contextlib.closing(http.client.HTTPConnection(*address, timeout)) as client:
        client.putrequest("POST", "/orders/17")
        client.putheader("x-action", action)
        if mistake == "malformed":
            client.putheader("transfer-encoding", "chunked")
            client.endheaders(b"xyz\r\n")
            assert client.getresponse().status == 400
            return False
        client.putheader("content-length", "9")
        client.endheaders(BODY[:6])
        if not pause_upload(mistake):
            return False
        client.send(BODY[6:])
        return not gives_up(client.sock, mistake) and client.getresponse().read() == BODY


def call_http2(address, action, mistake, timeout, extra=()):
    client, body = h2.connection.H2Connection(), b""
    head = [(":method", "POST"), (":scheme", "http"), (":authority", "app")]
    head += [(":path", "/test.App/Call"), ("x-action", action), ("content-length", "9"), *extra]
    with socket.create_connection(address, timeout) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # long enough for the server's settings to overtake the preface
        time.sleep(0.01 if "CAUSEWAY_SLOW" in os.environ else 0)
        client.initiate_connection()
        client.send_headers(1, head)
        client.send_data(1, BODY[:6])
        connection.sendall(client.data_to_send())
        # once the settings are acknowledged, the sidecar has seen the request too
        while not any(
            isinstance(event, h2.events.SettingsAcknowledged)
            for event in client.receive_data(connection.recv(1) or b"closed")
        ):
            pass
        if not pause_upload(mistake):
            return False
        client.send_data(1, BODY if mistake == "malformed" else BODY[6:], end_stream=True)
        connection.sendall(client.data_to_send())
        if gives_up(connection, mistake):
            client.reset_stream(1, 8)
            connection.sendall(client.data_to_send() if mistake == "cancel" else b"")
            return False
        while data := connection.recv(65536):
            for event in client.receive_data(data):
                body += event.data if isinstance(event, h2.events.DataReceived) else b""
                if isinstance(event, h2.events.StreamEnded | h2.events.StreamReset):
                    return body == BODY
    return False


@functools.cache
def grpc_channel(address):
    options = [("grpc.enable_http_proxy", 0), ("grpc.enable_retries", 0)]
    return grpc.insecure_channel("{}:{}".format(*address), options)


def call_grpc(address, action, mistake, timeout):
    if mistake in ("reset", "truncate", "malformed"):
        # the library refuses to make these
        extra = [("content-type", "application/grpc"), ("te", "trailers")]
        return call_http2(address, action, mistake, timeout, extra)

    def messages():
        time.sleep({"slow": PAUSE, "hang": 2 * PAUSE}.get(mistake, 0))
        yield BODY[5:]

    timeout = {"deadline": 3 * MOMENT, "hang": PAUSE}.get(mistake, timeout)
    method = grpc_channel(address).stream_unary("/test.App/Call")
    call = method.future(messages(), timeout, [("x-action", action)])
    if mistake == "cancel":
        time.sleep(2 * MOMENT)
        call.cancel()
    return call.code() == grpc.StatusCode.OK


def call(protocol, *arguments):
    calls = {"tcp": call_tcp, "http1": call_http1, "http2": call_http2, "grpc": call_grpc}
    try:
        return calls[protocol](*arguments)
    except (OSError, http.client.HTTPException):
        return False
