"""The namespaces of the WAN benchmark, joined by a veth pair with a rate limit and no delay."""

import json
from collections.abc import Iterator
from contextlib import contextmanager

from wan_network import PREFIX, Sides, run, temporary_namespace


class ShapedLink(Sides):
    def up(self) -> None:
        for side in PREFIX:
            self.names[side] = self.enter_context(temporary_namespace(side, 1500))
        self._run("iad", f"ip link add wan0 type veth peer name wan0 netns {self.names['phx']}")
        for side, prefix in PREFIX.items():
            for host in (1, 10):
                self._run(side, f"ip address add {prefix}.{host}/16 dev wan0")
            self._run(side, "ip link set wan0 up")
        self.enter_context(self.inside("iad"))

    @contextmanager
    def limited(self, mbit: int) -> Iterator[None]:
        bucket = f"tbf rate {mbit}mbit burst 128k latency 100ms"
        for side in PREFIX:
            self._run(side, f"tc qdisc add dev wan0 root {bucket}")
        try:
            yield
        finally:
            for side in PREFIX:
                self._run(side, "tc qdisc delete dev wan0 root")

    def sent_bytes(self, side: str) -> int:
        """The bytes that have passed the rate limit, with all headers."""
        return json.loads(self._run(side, "tc -s -j qdisc show dev wan0"))[0]["bytes"]

    def _run(self, side: str, command: str) -> str:
        with self.inside(side):
            return run(*command.split())
