"""Defines a setup: a path from the client to the web and iperf3 servers, with its proxies."""

import backends
from processes import ProcessSet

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

    def up(self):
        self.wait_for_response(5)
        return self
