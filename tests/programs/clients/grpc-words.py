"""gRPC for Python, messages as bytes: grpc-words.py serve, or grpc-words.py HOST:PORT"""

import os
import sys
import time
from concurrent import futures

import grpc


def metadata(pairs):
    return sorted((name, value) for name, value in pairs if name.startswith("my-"))


class Words(grpc.GenericRpcHandler):
    """One method of each kind, one that fails, and one that exceeds its deadline."""

    def service(self, call):
        return {
            "/words/say": grpc.unary_unary_rpc_method_handler(self.say),
            "/words/count": grpc.unary_stream_rpc_method_handler(
                lambda request, _: (b"%d" % number for number in range(int(request)))
            ),
            "/words/join": grpc.stream_unary_rpc_method_handler(
                lambda requests, _: b" ".join(requests)
            ),
            "/words/echo": grpc.stream_stream_rpc_method_handler(lambda requests, _: requests),
            "/words/fail": grpc.unary_unary_rpc_method_handler(self.fail),
            "/words/sleep": grpc.unary_unary_rpc_method_handler(
                lambda _, context: time.sleep(context.time_remaining() + 1)
            ),
        }.get(call.method)

    @staticmethod
    def say(request, context):
        context.send_initial_metadata((("my-first", "1"), ("my-data-bin", b"\0\1")))
        context.set_trailing_metadata((("my-last", "2"),))
        return repr(metadata(context.invocation_metadata())).encode() + request

    @staticmethod
    def fail(request, context):
        context.set_trailing_metadata((("my-why", "asked to"),))
        context.abort(grpc.StatusCode.DATA_LOSS, "no such thing: 100 %, é\n")


def serve():
    server = grpc.server(futures.ThreadPoolExecutor(8), [Words()])
    server.add_insecure_port("127.0.0.1:" + os.environ["port"])
    server.start()
    server.wait_for_termination()


def call(at):
    # The name resolves to IPv4 and IPv6 addresses, but the server listens on only one family.
    with grpc.insecure_channel(at) as channel:
        say = channel.unary_unary("/words/say")
        reply, rpc = say.with_call(
            b"yes", timeout=20, metadata=(("my-a", "b"), ("my-raw-bin", b"\xff"))
        )
        print(reply, metadata(rpc.initial_metadata()), metadata(rpc.trailing_metadata()))
        print(len(say(b"x" * 3_000_000, timeout=20)))
        print(len(list(channel.unary_stream("/words/count")(b"1000", timeout=20))))
        print(channel.stream_unary("/words/join")(iter([b"a", b"b"]), timeout=20))
        print(list(channel.stream_stream("/words/echo")(iter([b"a", b"", b"b"]), timeout=20)))
        for method in ("fail", "none"):
            try:
                channel.unary_unary(f"/words/{method}")(b"", timeout=20)
            except grpc.RpcError as error:
                print(error.code(), repr(error.details()), metadata(error.trailing_metadata()))


if sys.argv[1] == "serve":
    serve()
else:
    call(sys.argv[1])
