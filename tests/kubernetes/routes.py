#!/usr/bin/env python3
"""Changes one HTTPRoute many times, or creates many, and measures when they take effect.

Usage: routes.py KUBECONFIG ADDRESS changes|routes COUNT
"""

import http.client
import socket
import ssl
import statistics
import sys
import time

from harness.api import Api
from harness.tasks import concurrently, wait_for

API = "gateway.networking.k8s.io/v1"
HOST = "shop.example.com"


class Routes:
    """The routes of the Gateway shop/public in one namespace."""

    def __init__(self, kubeconfig: str, address: str, namespace: str) -> None:
        self.api, self.address, self.namespace = Api(kubeconfig, "iad"), address, namespace
        self.connection = http.client.HTTPConnection(HOST)

    def path(self, kind: str, name: str, namespace: str = "") -> str:
        return f"/apis/{API}/namespaces/{namespace or self.namespace}/{kind.lower()}s/{name}"

    def apply(self, kind: str, name: str, spec: object, namespace: str = "") -> None:
        body = {"apiVersion": API, "kind": kind, "metadata": {"name": name}, "spec": spec}
        path = self.path(kind, name, namespace) + "?fieldManager=test&force=true"
        self.api.call("PATCH", path, body, "application/apply-patch+yaml")

    def set(self, name: str, prefix: str, mark: str) -> None:
        headers = {"set": [{"name": "x-route", "value": mark}]}
        backend = {"group": "multicluster.x-k8s.io", "kind": "ServiceImport", "name": "orders"}
        rule = {
            "matches": [{"path": {"value": prefix}}],
            "filters": [{"type": "ResponseHeaderModifier", "responseHeaderModifier": headers}],
            "backendRefs": [{**backend, "namespace": "shop", "port": 80}],
        }
        parent = {"name": "public", "namespace": "shop"}
        self.apply("HTTPRoute", name, {"parentRefs": [parent], "rules": [rule]})

    def mark(self, path: str) -> str | None:
        if not self.connection.sock:
            tls = ssl.create_default_context()
            tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
            tcp = socket.create_connection((self.address.strip("[]"), 443), timeout=30)
            self.connection.sock = tls.wrap_socket(tcp, server_hostname=HOST)
        self.connection.request("GET", path)
        response = self.connection.getresponse()
        response.read()
        return response.getheader("x-route")

    def timed(self, name: str, prefix: str, mark: str) -> float:
        """The milliseconds from the request to the API server until a response shows the route."""
        began = time.monotonic()
        self.set(name, prefix, mark)
        while self.mark(prefix) != mark:
            if time.monotonic() > began + 60:
                status = self.api.call("GET", self.path("HTTPRoute", name)).get("status")
                sys.exit(f"the route {name} has no effect after 60 s; its status: {status}")
        return (time.monotonic() - began) * 1000

    def fill(self, numbers: range) -> None:
        source = {"group": API.split("/")[0], "kind": "HTTPRoute", "namespace": self.namespace}
        target = {"group": "multicluster.x-k8s.io", "kind": "ServiceImport"}
        self.apply("ReferenceGrant", self.namespace, {"from": [source], "to": [target]}, "shop")
        concurrently(lambda n: self.set(f"r{n:05}", f"/r{n}", "old"), numbers, 4)
        last = self.path("HTTPRoute", f"r{numbers[-1]:05}")
        wait_for("all routes have a status", lambda: self.api.call("GET", last).get("status"), 600)


def main() -> None:
    kubeconfig, address, what, count = sys.argv[1:]
    if what == "changes":
        routes = Routes(kubeconfig, address, "shop")
        times = [routes.timed("orders", "/", str(n)) for n in range(int(count))]
    else:
        # They would exceed the quota of one namespace.
        for half in range(2):
            routes = Routes(kubeconfig, address, f"routes-{half}")
            routes.fill(range(half, int(count), 2))
        times = [routes.timed(f"new{n}", f"/new{n}", "new") for n in range(21)]
    median, most = statistics.median(times), max(times)
    print(f"    {count} {what}: live after {median:.0f} ms (median), {most:.0f} ms at most")


if __name__ == "__main__":
    main()
