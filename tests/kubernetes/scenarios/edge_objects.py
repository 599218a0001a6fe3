"""Generates objects of every kind that a team may create and the controller watches."""

import random
from collections.abc import Callable
from dataclasses import dataclass

from harness.api import Object

NOWHERE = {"name": "nowhere", "port": 80}


@dataclass(frozen=True)
class EdgeObject:
    kind: str
    name: str
    fields: Object


class EdgeObjects:
    """Objects of the namespace `own`. Some refer to the Service `api` of the namespace `other`."""

    def __init__(self, seed: int, own: str, other: str, other_addresses: list[str]) -> None:
        self.random = random.Random(seed)
        self.own, self.other, self.other_addresses = own, other, other_addresses
        self.services = ["api"]
        self.kinds: dict[str, Callable[[], Object]] = {
            "AccessPolicy": self.access_policy,
            "EgressPolicy": self.egress_policy,
            "EndpointSlice": self.endpoint_slice,
            "Export": lambda: {"spec": {"to": [self.any("iad", "*", "nowhere")]}},
            "Gateway": self.gateway,
            "GRPCRoute": lambda: {"spec": {"parentRefs": [self.parent()], "rules": [{}]}},
            "HTTPRoute": self.http_route,
            "NetworkPolicy": self.network_policy,
            "Pod": self.pod,
            "ReferenceGrant": self.reference_grant,
            "Route": self.route,
            "Secret": lambda: {"type": "kubernetes.io/tls", "data": {"tls.crt": "", "tls.key": ""}},
            "Service": self.service,
            "ServiceExport": dict,
            "TLSRoute": self.tls_route,
        }

    def next(self, index: int) -> EdgeObject:
        kind = self.random.choice(sorted(self.kinds))
        name = self.any(f"o{index}", f"{index:o>63}")
        if kind == "Service":
            self.services.append(name)
        elif kind in ("Export", "ServiceExport"):
            name = self.any(name, self.random.choice(self.services), f"o{index}.{self.other}")
        else:
            name = self.any(*[name] * 6, f"{index:o>253}", f"o{index}.{self.other}")
        return EdgeObject(kind, name, self.kinds[kind]())

    def any(self, *values: str) -> str:
        return self.random.choice(values)

    def size(self) -> int:
        return self.random.choice([1, 1, 1, 2, 16])

    def service_name(self) -> str:
        own = self.random.choice(self.services)
        return self.any(own, own, own, "api", f"api.{self.other}")

    def parent(self) -> Object:
        namespace = self.any(self.own, self.other)
        service = {"group": "", "kind": "Service", "name": "api", "namespace": namespace}
        return self.random.choice([service, service, {"name": f"o{self.random.randrange(50)}"}])

    def access_policy(self) -> Object:
        callers = [{"namespace": self.any(self.other, "*", "x" * 63)} for _ in range(self.size())]
        rule = {"action": self.any("allow", "deny"), "from": callers}
        service = self.any(*[self.service_name()] * 6, "*", "*.*")
        tier = self.any(*["namespace"] * 7, "platform")
        return {"spec": {"service": service, "tier": tier, "rules": [rule] * self.size()}}

    def egress_policy(self) -> Object:
        hosts = [f"{'h' * 60}{index}.invalid" for index in range(self.size())]
        spec: Object = {"allow": self.random.choice([[], [{"hosts": hosts}]])}
        return {"spec": spec | self.random.choice([{}, {}, {"allNamespaces": True}])}

    def route(self) -> Object:
        callers = self.random.choice([{}, {"from": [{"namespace": self.other}]}])
        parent: Object = {"name": self.service_name(), **callers}
        return {"spec": {"parentRefs": [parent], "rules": [{"backendRefs": [NOWHERE]}]}}

    def http_route(self) -> Object:
        path = {"type": self.any("PathPrefix", "RegularExpression"), "value": "/" + "(a" * 200}
        rule = {"matches": self.random.choice([[], [{"path": path}]]), "backendRefs": [NOWHERE]}
        return {"spec": {"parentRefs": [self.parent()], "rules": [rule] * self.size()}}

    def tls_route(self) -> Object:
        rules = [{"backendRefs": [NOWHERE | {"namespace": self.other}]}]
        return {"spec": {"parentRefs": [self.parent()], "hostnames": ["*.test"], "rules": rules}}

    def gateway(self) -> Object:
        ports = self.random.sample([1, 80, 7446, 7448, 15001, 65535], 2)
        tls = {"certificateRefs": [{"name": "missing", "namespace": self.other}]}
        listeners = [
            {"name": "plain", "port": ports[0], "protocol": self.any("HTTP", "TCP", "UDP")},
            {"name": "secure", "port": ports[1], "protocol": "HTTPS", "tls": tls},
        ]
        return {"spec": {"gatewayClassName": "causeway", "listeners": listeners}}

    def reference_grant(self) -> Object:
        routes = {"group": "gateway.networking.k8s.io", "kind": "HTTPRoute"}
        services = [{"group": "", "kind": "Service"}]
        return {"spec": {"from": [routes | {"namespace": self.other}], "to": services}}

    def service(self) -> Object:
        def port(index: int) -> Object:
            target = self.random.choice([8080, 8080, 65535, "missing"])
            protocol = self.any("TCP", "TCP", "UDP", "SCTP")
            name = f"{self.any('http', 'grpc', 'x')}-{index}"
            return {"name": name, "port": 65535 - index, "targetPort": target, "protocol": protocol}

        ports = [port(index) for index in range(self.random.choice([1, 2, 2, 70]))]
        selector = self.random.choice([{}, {"selector": {"app": "noisy"}}])
        kinds: list[Object] = [
            {},
            {"clusterIP": "None"},
            {"clusterIP": "None", "publishNotReadyAddresses": True},
            {"type": "ExternalName", "externalName": f"api.{self.other}.svc.cluster.local"},
        ]
        return {"spec": {"ports": ports, **selector, **self.random.choice(kinds)}}

    def endpoint_slice(self) -> Object:
        address = self.random.choice(self.other_addresses)
        target = {"kind": "Pod", "name": "api", "namespace": self.other}
        return {
            "metadata": {"labels": {"kubernetes.io/service-name": self.any(*self.services)}},
            "addressType": "IPv6" if ":" in address else "IPv4",
            "endpoints": [{"addresses": [address], "targetRef": target}] * self.size(),
            "ports": self.random.choice([[], [{"name": "http-0", "port": 8080}]]),
        }

    def network_policy(self) -> Object:
        peers = [{"namespaceSelector": {}}, {"ipBlock": {"cidr": "0.0.0.0/0"}}, {"podSelector": {}}]
        ports = [{"port": 1, "endPort": 65535}, {"port": "missing"}, {"protocol": "SCTP"}]
        rule = {"ports": [self.random.choice(ports)]}
        spec = {
            "podSelector": self.random.choice([{}, {"matchLabels": {"app": "x" * 63}}]),
            "ingress": [rule | {"from": [self.random.choice(peers)]}] * self.size(),
            "egress": [rule | {"to": [self.random.choice(peers)]}] * self.size(),
        }
        return {"spec": spec}

    def pod(self) -> Object:
        """It gets a sidecar, but is never scheduled."""
        labels = {f"{index:l>63}": "v" * 63 for index in range(self.size())}
        spec = {
            "schedulingGates": [{"name": "never"}],
            "containers": [{"name": "app", "image": "localhost/missing:1"}],
        }
        return {"metadata": {"labels": labels | {"app": "noisy"}}, "spec": spec}
