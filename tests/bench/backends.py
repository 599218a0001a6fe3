"""The servers behind every path: nginx, which serves 1 KiB or a gRPC message, and iperf3."""

import http.client
from pathlib import Path

from processes import BenchError, ProcessSet, listening, require_free

HOST = "127.0.0.1"
WEB_PORT = 18090
IPERF_PORT = 15290
GRPC_PORT = 17090
BODY_BYTES = 1024
# The gRPC prefix, and a Protobuf message with a string of 100 bytes in field 1.
GRPC_MESSAGE = bytes([0, 0, 0, 0, 102, 0x0A, 100]) + b"x" * 100

# A single process without a master, so that /proc has its CPU time in one place. `return` serves
# the body from memory.
NGINX = """
daemon off;
master_process off;
worker_processes 1;
pid {dir}/nginx.pid;
error_log stderr error;
events {{ worker_connections 16384; }}
http {{
    access_log off;
    keepalive_requests 1000000000;
    keepalive_timeout 600s;
    # After a longer pause, nginx resets a connection whose last body it had not yet discarded.
    lingering_timeout 30s;
    client_body_temp_path {dir}/body;
    proxy_temp_path {dir}/proxy;
    fastcgi_temp_path {dir}/fastcgi;
    uwsgi_temp_path {dir}/uwsgi;
    scgi_temp_path {dir}/scgi;
    server {{
        listen {host}:{port} backlog=4096;
        default_type application/octet-stream;
        location / {{ return 200 "{body}"; }}
    }}
    server {{
        listen {host}:{grpc_port} http2;
        default_type application/grpc;
        # The mirror makes nginx read the request before it responds, like a gRPC server.
        location / {{ mirror /discard; try_files /none @respond; }}
        location = /discard {{ return 204; }}
        location @respond {{ add_trailer grpc-status 0; return 200 "{message}"; }}
    }}
}}
"""


class Web(ProcessSet):
    """nginx, which runs for the whole benchmark."""

    def __init__(self, workdir, host=HOST):
        super().__init__()
        self.workdir, self.host = Path(workdir), host

    def up(self):
        require_free([(HOST, WEB_PORT), (HOST, IPERF_PORT), (HOST, GRPC_PORT)])
        config = self.workdir / "nginx.conf"
        config.write_text(
            NGINX.format(
                dir=self.workdir,
                host=self.host,
                port=WEB_PORT,
                body="x" * BODY_BYTES,
                grpc_port=GRPC_PORT,
                message=GRPC_MESSAGE.decode(),
            )
        )
        self.start(
            "nginx", ["nginx", "-p", self.workdir, "-c", config, "-e", "stderr"], self.workdir
        )
        self.wait_until(
            lambda: responds(HOST, WEB_PORT), f"nginx on {HOST}:{WEB_PORT}", deadline=10
        )
        return self


class IperfServer(ProcessSet):
    """An iperf3 server. Each measurement starts its own, because the previous one may still be
    busy. It does not stop after one client, which could be a sidecar's health check."""

    def __init__(self, workdir):
        super().__init__()
        argv = ["iperf3", "-s", "-B", HOST, "-p", IPERF_PORT]
        self.start("iperf3-server", argv, workdir)
        self.wait_until(
            lambda: listening((HOST, IPERF_PORT)), f"iperf3 on {HOST}:{IPERF_PORT}", deadline=10
        )


def responds(host, port, timeout=2.0):
    """Whether a request to this address returns the web server's complete response."""
    try:
        connection = http.client.HTTPConnection(host, port, timeout=timeout)
        connection.request("GET", "/")
        response = connection.getresponse()
        body = response.read()
        connection.close()
    except (OSError, http.client.HTTPException):
        return False
    if response.status == 200 and len(body) != BODY_BYTES:
        raise BenchError(
            f"{host}:{port} returned {len(body)} bytes instead of {BODY_BYTES}: "
            "another server is using that port"
        )
    return response.status == 200
