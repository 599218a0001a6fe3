"""Defines a setup: a path from the client to the web and iperf3 servers, with its proxies."""

import math
from contextlib import AbstractContextManager, nullcontext
from typing import Any

import backends
import cgroups
from processes import Process, ProcessSet

# The four processes between two clusters, in the order that a request passes them.
PROXIES = ("sidecar-iad", "gateway-iad", "gateway-phx", "sidecar-phx")
GATEWAYS = ("gateway-iad", "gateway-phx")
SIDECARS = ("sidecar-iad", "sidecar-phx")
# Within one cluster, the sidecars connect directly. Causeway's gateway is not on the path.
SAME_CLUSTER = ("sidecar-iad", "sidecar-iad-1")
# The kinds of path: between clusters, within one, and within one with per-request HTTP routing.
CROSS, SAME, HTTP = KINDS = ("cross", "same", "http")
# Between clusters over an emulated link. It has its own measurements.
WAN = "wan"
# Matches the worker threads of a Causeway gateway on two cores, and the peers' default there.
PEER_THREADS = 2


def suffix(kind):
    """The suffix of setup names for this kind of path."""
    return "" if kind == CROSS else f"-{kind}"


class Path(ProcessSet):
    """A setup for one run.

    `up` starts it and returns once a request succeeds. Leaving the context stops it.
    """

    name = "?"
    web = (backends.HOST, backends.WEB_PORT)
    iperf = (backends.HOST, backends.IPERF_PORT)
    grpc: tuple[str, int] | None = None
    # The proxies that traffic passes, and the millicores that each may use.
    chain: tuple[str, ...] = PROXIES
    cpu_limit: int | None = None

    def start(
        self, name: str, argv: list[Any], workdir: Any, env: Any = None, new_session: bool = True
    ) -> Process:
        if self.cpu_limit and name in self.chain:
            group = self.cleanup.enter_context(cgroups.temporary())
            group.limit(self.cpu_limit)
            argv = [*group.wrapper(), *argv]
        return super().start(name, argv, workdir, env, new_session)

    def peer_threads(self) -> int:
        return math.ceil(self.cpu_limit / 1000) if self.cpu_limit else PEER_THREADS

    def at_server(self) -> AbstractContextManager[None]:
        """Enters the network namespace of the servers."""
        return nullcontext()

    def up(self):
        raise NotImplementedError

    def verify(self):
        """Called after a run. Returns extra results, and fails if traffic took the wrong path."""
        return {}

    def wait_for_response(self, deadline=30.0):
        self.wait_until(
            lambda: backends.responds(*self.web),
            f"{self.name}: a request through {self.web}",
            deadline,
        )


class Direct(Path):
    """No proxy: the upper limit set by the machine and the load generators."""

    name = "direct"
    grpc = (backends.HOST, backends.GRPC_PORT)

    def up(self):
        self.wait_for_response(5)
        return self
