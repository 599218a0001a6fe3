"""The changes and faults of `soak`. None leaves a call without a path for longer than it waits."""

import random
import signal
import time
from collections.abc import Callable, Iterator

import command
import mesh
import soak_mesh
from mesh import IAD, PHX, Cluster
from processes import BenchError, Process
from soak_mesh import GATEWAYS, SERVICES, SoakMesh, gateway_name

TEMPORARY_SERVER, TEMPORARY_CLIENT = 10, 11
# Seconds that a fault lasts, or that a temporary process runs.
HOLD = (0.5, 10.0)
# A server keeps metrics for up to 512 callers, and would take hours to reach that with new names.
JOB_ACCOUNTS = 4
HANDOVER_SECONDS = 10
# A replaced process waits for silent clients until their connections time out.
REPLACED_SECONDS = 900
# Together, more changes than a gateway's audit log, document history and event log keep.
FILLING_POLICIES, FILLING_ROUNDS = 30, 160
FILLING_POLICY = """
apiVersion: causeway/v1
kind: AccessPolicy
metadata: {{ name: unused-{index}.soak }}
spec:
  service: unused-{index}.soak
  rules: [{{ action: deny, from: [{{ namespace: team-{number} }}] }}]
"""
DOCUMENTS = """
apiVersion: causeway/v1
kind: AccessPolicy
metadata: {{ name: callers.soak }}
spec:
  service: {service}
  rules:
    - {{ action: deny, from: [{{ namespace: team-{number} }}] }}
    - {{ action: allow, from: [{{ cluster: "*" }}] }}
---
apiVersion: causeway/v1
kind: Route
metadata: {{ name: orders.soak }}
spec:
  parentRefs: [{{ name: {service} }}]
  rules:
    - filters: [{{ requestHeaderModifier: {{ set: [{{ name: release, value: r{number} }}] }} }}]
"""


class Events:
    """Each method changes or breaks something in a cluster, and returns once it is repaired."""

    def __init__(self, setup: SoakMesh, application: Process, seed: int) -> None:
        self.setup, self.application = setup, application
        self.random = random.Random(seed)
        self.number = 0
        self._replaced: dict[Process, float] = {}

    def check_processes(self) -> None:
        """Fails if a process has exited by itself, or a replaced one does not."""
        for process in self.setup.processes.values():
            if not process.running():
                raise BenchError(f"{process.name} exited:\n{process.tail()}")
        for process, since in self._replaced.items():
            if process.running() and time.monotonic() - since > REPLACED_SECONDS:
                raise BenchError(f"the replaced process {process.pid} of {process.name} still runs")

    def fill_histories(self, cluster: Cluster) -> None:
        """Brings the bounded records of changes to their limits. The events would take a day for
        that, and the growth could not be told from a leak."""
        for number in range(FILLING_ROUNDS):
            policies = (
                FILLING_POLICY.format(index=index, number=number)
                for index in range(FILLING_POLICIES)
            )
            self._apply(cluster, "---".join(policies))

    def plan(self) -> Iterator[tuple[Callable[[Cluster], None], Cluster]]:
        """Endless rounds with every event once, in random order."""
        events: list[Callable[[Cluster], None]] = [
            self.temporary_server,
            self.temporary_client,
            self.temporary_member,
            self.change_documents,
            self.hot_restart,
            self.kill_gateway,
            self.drain_gateway,
            self.pause_gateway,
            self.pause_sidecar,
            self.pause_application,
        ]
        while True:
            self.random.shuffle(events)
            for event in events:
                self.number += 1
                yield event, self.random.choice([IAD, PHX])

    def temporary_server(self, cluster: Cluster) -> None:
        name = self.setup.add_server(cluster, TEMPORARY_SERVER)
        self._hold()
        self.setup.remove(name)

    def temporary_client(self, cluster: Cluster) -> None:
        account = f"job-{self.number % JOB_ACCOUNTS}"
        name = self.setup.add_client(cluster, TEMPORARY_CLIENT, account)
        self.setup.remove(name)

    def temporary_member(self, _: Cluster) -> None:
        member = Cluster(f"test-{self.number}", "eu-frankfurt-1", "AD-1", "127.0.24")
        gateway = self.setup.add_gateway(member, 1)
        self.setup.join_federation(member)
        client = self.setup.add_client(member, soak_mesh.CLIENT, "client")
        self.setup.remove(client)
        self.setup.run_cli("federation", "remove", member.name, "--context", IAD.name)
        self.setup.remove(gateway)

    def change_documents(self, cluster: Cluster) -> None:
        self._apply(cluster, DOCUMENTS.format(service=SERVICES[cluster], number=self.number))

    def hot_restart(self, cluster: Cluster) -> None:
        name = mesh.sidecar_name(cluster, soak_mesh.RESTARTED_SERVER)
        old = self.setup[name]
        self.setup.start_again(name)
        self.setup.cleanup.callback(old.stop)
        if not old.wait(HANDOVER_SECONDS):
            command.progress(f"the replaced process {old.pid} still runs")
            self._replaced[old] = time.monotonic()

    def kill_gateway(self, cluster: Cluster) -> None:
        number = self.random.randint(2, GATEWAYS[cluster])
        name = gateway_name(cluster, number)
        self.setup[name].kill()
        self._hold()
        self.setup.start_again(name)
        self.setup.wait_ready(f"{cluster.prefix}.{number}", mesh.GATEWAY_TELEMETRY)

    def drain_gateway(self, cluster: Cluster) -> None:
        name = self._any_gateway(cluster)
        self.setup.run_cli("gateways", "drain", name, "--context", cluster.name)
        self._hold()
        self.setup.run_cli("gateways", "undrain", name, "--context", cluster.name)

    def pause_gateway(self, cluster: Cluster) -> None:
        self._pause(self.setup[self._any_gateway(cluster)])

    def pause_sidecar(self, cluster: Cluster) -> None:
        number = self.random.choice([soak_mesh.SERVER, soak_mesh.RESTARTED_SERVER])
        self._pause(self.setup[mesh.sidecar_name(cluster, number)])

    def pause_application(self, _: Cluster) -> None:
        self._pause(self.application)

    def _apply(self, cluster: Cluster, documents: str) -> None:
        file = self.setup.workdir / "documents.yaml"
        file.write_text(documents)
        self.setup.run_cli("apply", "--context", cluster.name, "-f", file)

    def _any_gateway(self, cluster: Cluster) -> str:
        return gateway_name(cluster, self.random.randint(1, GATEWAYS[cluster]))

    def _pause(self, process: Process) -> None:
        process.send(signal.SIGSTOP)
        try:
            self._hold()
        finally:
            process.send(signal.SIGCONT)

    def _hold(self) -> None:
        time.sleep(self.random.uniform(*HOLD))
