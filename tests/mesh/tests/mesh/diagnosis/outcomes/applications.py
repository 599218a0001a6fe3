"""Applications that misbehave in the way that each call names."""

import contextlib
import socket
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler

import grpc
import h2.config
import h2.connection
import h2.events
import h2.exceptions

# a gRPC message, which the other protocols use as their body too
BODY = b"\0\0\0\0\4done"
DELAYS = {"hang": 30, "late": 1.5, "slow": 0.7, "work": 0.25}


def spawn(function, *arguments):
    def run():
        with contextlib.suppress(OSError, ValueError, h2.exceptions.H2Error):
            function(*arguments)

    threading.Thread(target=run, daemon=True).start()


def reset_on_close(connection):
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def serve_tcp(connection):
    with connection.makefile() as lines:
        action = lines.readline().strip()
    time.sleep(DELAYS.get(action, 0))
    connection.sendall({"reset": b"", "cancel": b"", "truncate": BODY[:6]}.get(action, BODY))
    if action in ("reset", "truncate"):
        reset_on_close(connection)


class Http1Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        if self.headers["transfer-encoding"]:
            int(self.rfile.readline(), 16)
        length = int(self.headers["content-length"] or 0)
        if len(self.rfile.read(length)) < length:
            return
        action = self.headers["x-action"]
        time.sleep(DELAYS.get(action, 0))
        response = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 9\r\n\r\n" + BODY
        if action == "reset":
            reset_on_close(self.connection)
        elif action in ("truncate", "stall"):
            self.wfile.write(response[:-3])
            time.sleep(DELAYS["hang"] if action == "stall" else 0)
        elif action != "cancel":
            self.wfile.write(b"no HTTP\r\n\r\n" if action == "malformed" else response)


class Http2Session:
    def __init__(self, connection):
        options = h2.config.H2Configuration(
            client_side=False, validate_outbound_headers=False, normalize_outbound_headers=False
        )
        self.connection, self.lock = connection, threading.Lock()
        self.h2 = h2.connection.H2Connection(options)

    def do(self, function, *arguments):
        with self.lock:
            result = function(*arguments)
            self.connection.sendall(self.h2.data_to_send())
            return result

    def serve(self):
        self.do(self.h2.initiate_connection)
        heads = {}
        while data := self.connection.recv(65536):
            for event in self.do(self.h2.receive_data, data):
                if isinstance(event, h2.events.RequestReceived):
                    heads[event.stream_id] = dict(event.headers)
                elif isinstance(event, h2.events.StreamEnded):
                    spawn(self.respond, event.stream_id, heads.pop(event.stream_id))

    def respond(self, stream, request):
        action = request[b"x-action"].decode()
        time.sleep(DELAYS.get(action, 0))
        if action in ("reset", "cancel"):
            return self.do(self.h2.reset_stream, stream, 2 if action == "reset" else 8)
        is_grpc = b"content-type" in request
        head = [(":status", "200")]
        head += [("content-type", "application/grpc") if is_grpc else ("content-length", "9")]
        head += [("connection", "close")] * (action == "malformed")
        self.do(self.h2.send_headers, stream, head)
        self.do(self.h2.send_data, stream, BODY[:6])
        if action in ("stall", "truncate"):
            time.sleep(DELAYS["hang"] if action == "stall" else 0.02)
            return self.do(self.h2.reset_stream, stream, 2)
        self.do(self.h2.send_data, stream, BODY[6:], not is_grpc)
        return is_grpc and self.do(self.h2.send_headers, stream, [("grpc-status", "0")], True)


def start_grpc(host):
    def call(_request, context):
        time.sleep(min(DELAYS.get(dict(context.invocation_metadata())["x-action"], 0), 4))
        return BODY[5:]

    methods = {"Call": grpc.unary_unary_rpc_method_handler(call)}
    handler = grpc.method_handlers_generic_handler("test.App", methods)
    server = grpc.server(ThreadPoolExecutor(200), [handler])
    port = server.add_insecure_port(f"{host}:0")
    server.start()
    spawn(server.wait_for_termination)
    return port


def start(protocol, action, host):
    """Starts an application that can do `action`, and returns its port."""
    if protocol == "grpc" and action in ("ok", *DELAYS):
        return start_grpc(host)
    listener = socket.create_server((host, 0))

    def serve(connection, peer):
        with connection:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if protocol == "tcp":
                serve_tcp(connection)
            elif protocol == "http1":
                Http1Handler(connection, peer, None)
            else:
                Http2Session(connection).serve()

    def accept():
        while True:
            spawn(serve, *listener.accept())

    spawn(accept)
    return listener.getsockname()[1]
