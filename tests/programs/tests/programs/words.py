"""Calls every method of the test service causeway.test.Words. Messages are plain text."""

import sys

import grpc

channel = grpc.insecure_channel(sys.argv[1])


def method(kind, name):
    return getattr(channel, kind)(
        f"/causeway.test.Words/{name}",
        request_serializer=str.encode,
        response_deserializer=bytes.decode,
    )


say = method("unary_unary", "Say")
assert say("yes", timeout=20) == "said yes"
try:
    say("", timeout=20)
    sys.exit("the call with an empty message should have failed")
except grpc.RpcError as refused:
    assert refused.code() == grpc.StatusCode.INVALID_ARGUMENT, refused
    assert refused.details() == "nothing was said", refused
assert list(method("unary_stream", "Count")("1000", timeout=20)) == [
    str(number) for number in range(1, 1001)
]
assert method("stream_unary", "Join")(iter("abc"), timeout=20) == "a b c"
assert list(method("stream_stream", "Echo")(iter("abc"), timeout=20)) == ["a", "b", "c"]
print("all four kinds")
