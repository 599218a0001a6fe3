"""Unary gRPC calls, sent by h2load."""

from pathlib import Path as File

import backends
import load
from paths import Path

CONNECTIONS, STREAMS = 4, 16


def calls(path: Path, web: object, seconds: int, workdir: str) -> dict[str, float]:
    if not path.grpc:
        return {}
    message = File(workdir) / "message.grpc"
    message.write_bytes(backends.GRPC_MESSAGE)
    call = [
        *("-d", str(message), "-H", "content-type: application/grpc", "-H", "te: trailers"),
        f"http://{path.grpc[0]}:{path.grpc[1]}/bench.Echo/Call",
    ]
    path.wait_until(
        lambda: "grpc-status: 0\n" in load.output(["nghttp", "-nv", *call], 30),
        f"{path.name}: a call that ends with grpc-status 0",
    )
    flags = [f"-c{CONNECTIONS}", f"-m{STREAMS}", *call]
    load.h2load(path, flags, 1)
    before = sum(path.cpu().values())
    # h2load ignores grpc-status, but a failed call has no message.
    count = load.h2load(path, flags, seconds, len(backends.GRPC_MESSAGE))
    cpu = sum(path.cpu().values()) - before
    return {"grpc.per_s": count / seconds, "grpc.cpu_ms_per_1000.proxies": cpu * 1e6 / count}
