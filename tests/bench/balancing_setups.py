"""Puts Causeway or Envoy between the clients and the replicas of the balancing benchmark."""

import itertools
import json
from functools import partial
from pathlib import Path as File
from typing import Any

import envoy
import mesh
from balancing_situations import DEADLINE, LONG_CALL, NEAR, Place
from balancing_trial import Trial
from processes import ProcessSet, listening
from wan_network import Sides
from wan_setups import IAD, PHX, CausewayOverLink

CLUSTERS = {cluster.name: cluster for cluster in (IAD, PHX)}
FIRST_CAUSEWAY_PORT, FIRST_ENVOY_PORT = 19000, 19500
# Envoy's defaults would eject at most 10% of the replicas, and would judge failure rates only
# every 10 s and from five replicas. Five failures in a row and 30 s of ejection are the defaults.
OUTLIER_DETECTION = {
    "max_ejection_percent": 100,
    "interval": "1s",
    "enforcing_failure_percentage": 100,
    "failure_percentage_threshold": 40,
    "failure_percentage_minimum_hosts": 1,
    "failure_percentage_request_volume": 10,
}


class CausewayBalancer(CausewayOverLink):
    """A sidecar for each replica and one for all clients, without routes or settings."""

    def __init__(self, workdir: str, binary: File, network: Sides) -> None:
        super().__init__(workdir, binary)
        self.network = network
        self.numbers = {name: itertools.count(1) for name in CLUSTERS}

    def connect(self, trials: list[Trial]) -> None:
        self.start_clusters()
        listen = []
        for port, trial in enumerate(trials, FIRST_CAUSEWAY_PORT):
            service = f"{trial.situation.name}.bench:80"
            self._serve_replicas(trial, f"{service}/{trial.situation.protocol}")
            listen.append(f"127.0.0.1:{port}={service}")
            trial.targets = [("127.0.0.1", port)]
        replicas = sum(len(trial.replicas) for trial in trials)
        self.wait_until(lambda: self._healthy() == replicas, f"iad lists {replicas} replicas")
        self.start_sidecar(IAD, self.token(IAD), listen=listen)
        url = f"http://{IAD.sidecar()}:{mesh.SIDECAR_TELEMETRY}/ready"
        self.wait_until(partial(mesh.is_ok, url), url)

    def _serve_replicas(self, trial: Trial, service: str) -> None:
        places = trial.situation.places
        for place, (host, port) in zip(places, trial.replicas):
            cluster = CLUSTERS[place.cluster]
            number = next(self.numbers[place.cluster])
            flags = ["--region", cluster.region, "--zone", place.zone, "--drain", "0s"]
            self.flags[mesh.sidecar_name(cluster, number)] = flags
            token = self.token(cluster, service)
            self.start_sidecar(cluster, token, number, serve=[f"{service}={host}:{port}"])
        if any(place.cluster == PHX.name for place in places):
            self.export(PHX, service)

    def _healthy(self) -> int:
        page = json.loads(self.run_cli("services", "-o", "json", "--context", IAD.name))
        return sum(offer["healthy"] for service in page["services"] for offer in service["offers"])


class EnvoyBalancer(ProcessSet):
    """One Envoy for all clients, which calls the replicas directly."""

    def __init__(self, workdir: str, binary: File) -> None:
        super().__init__()
        self.workdir = workdir
        self.binary = binary

    def connect(self, trials: list[Trial]) -> None:
        for port, trial in enumerate(trials, FIRST_ENVOY_PORT):
            trial.targets = [("127.0.0.1", port)]
        resources = {
            "listeners": [_listener(trial) for trial in trials],
            "clusters": [_cluster(trial) for trial in trials],
        }
        config = File(self.workdir) / "envoy.json"
        config.write_text(json.dumps({"static_resources": resources}))
        flags = ["--concurrency", "1", "--disable-hot-restart", "--log-level", "warn"]
        self.start("envoy", [self.binary, "-c", config, *flags], self.workdir, new_session=False)
        self.wait_until(lambda: listening(*(trial.targets[0] for trial in trials)), "Envoy listens")


def _listener(trial: Trial) -> dict[str, Any]:
    listener = envoy.listener(trial.situation.name, *trial.targets[0], tls=None, http=True)
    manager = listener["filter_chains"][0]["filters"][0]["typed_config"]
    route = manager["route_config"]["virtual_hosts"][0]["routes"][0]["route"]
    # Outlier detection counts Envoy's own timeouts, but not clients that give up.
    timeout = DEADLINE - 0.1 + (LONG_CALL if trial.situation.has_long_calls else 0)
    route["timeout"] = f"{timeout:.1f}s"
    return listener


def _cluster(trial: Trial) -> dict[str, Any]:
    situation = trial.situation
    distances = sorted({_distance(place) for place in situation.places})
    localities = [
        {
            "locality": {"region": place.cluster, "zone": place.zone},
            "priority": distances.index(_distance(place)),
            "lb_endpoints": [
                {"endpoint": {"address": envoy.socket_address(*address)}}
                for at, address in zip(situation.places, trial.replicas)
                if at == place
            ],
        }
        for place in sorted(set(situation.places))
    ]
    return envoy.cluster(situation.protocol, *trial.replicas[0], tls=None) | {
        "name": situation.name,
        "lb_policy": "LEAST_REQUEST",
        "outlier_detection": OUTLIER_DETECTION,
        "load_assignment": {"cluster_name": situation.name, "endpoints": localities},
    }


def _distance(place: Place) -> int:
    """0 for the caller's zone, 1 for its region and 2 for others."""
    return (place != NEAR) + (place.cluster != NEAR.cluster)
