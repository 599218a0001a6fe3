"""One run of one test: its namespaces, its results and the diagnostics of a failure."""

import secrets
import shutil
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from datetime import UTC, datetime

from .api import Object
from .cluster import NODES, WORK, Host, api, kubectl
from .gateways import SYSTEM
from .namespace import Namespace
from .release import Release
from .tasks import StepFailed, converge, wait_for
from .workload import Call, Workload

# The label of all namespaces of tests.
LABEL = "causeway-test"
# The time that a change may take to reach kube-proxy and the sidecars on a busy machine.
PROPAGATION_SECONDS = 20


class Trial:
    def __init__(self, name: str, release: Release, cases: list[str]) -> None:
        self.name, self.release, self.cases = name, release, cases
        self.failed = False
        self.namespaces: list[Namespace] = []
        self.cleanup = ExitStack()
        self.reports = WORK / "reports/production" / name
        shutil.rmtree(self.reports, ignore_errors=True)
        self.reports.mkdir(parents=True)

    def select[T](self, cases: dict[str, T]) -> dict[str, T]:
        """The cases that the command line names, or all."""
        if unknown := set(self.cases) - set(cases):
            raise StepFailed(f"unknown cases {unknown}, expected some of: {' '.join(cases)}")
        return {name: cases[name] for name in self.cases or cases}

    def namespace(self, meshed: bool = True, annotations: Object | None = None) -> Namespace:
        suffix = secrets.token_hex(2) + ("" if meshed else "-plain")
        namespace = Namespace(f"{self.name.replace('_', '-')}-{suffix}")
        labels = {LABEL: self.name} | ({"causeway.mesh/inject": "enabled"} if meshed else {})
        metadata = {"name": namespace.name, "labels": labels, "annotations": annotations}
        api().call("POST", "/api/v1/namespaces", {"metadata": metadata})
        namespace.directory.mkdir(parents=True)
        self.namespaces.append(namespace)
        return namespace

    def host_client(self, host: Host) -> Workload:
        """Starts a client that is not in a pod."""
        client = Workload(self.namespaces[0].directory, host.name)
        program, log = WORK / "applications/bin/workload", self.reports / f"{host.name}.log"
        flags = [f"-name={client.name}", f"-directory={client.directory}"]
        self.cleanup.enter_context(host.running(log, program, *flags))
        wait_for(f"the client on {host.name} listens", client.is_listening)
        return client

    def record(self, text: str) -> str:
        line = f"{datetime.now(UTC):%T} {self.name}: {text}\n"
        with (self.reports / "log").open("a") as log:
            log.write(line)
        return line

    def note(self, text: str) -> None:
        print(self.record(text), end="")

    def fail(self, text: str) -> None:
        self.failed = True
        self.note(f"FAILED {text}")

    def equal[T](self, what: str, seen: T, expected: T) -> None:
        """Records a result. The test continues after a failure, to report all of them."""
        if seen == expected:
            self.record(f"ok {what}: {seen}")
        else:
            self.fail(f"{what}: {seen}, expected {expected}")

    def eventually(
        self,
        what: str,
        observe: Callable[[], object],
        expected: object,
        seconds: float = PROPAGATION_SECONDS,
    ) -> None:
        self.equal(what, converge(observe, expected, seconds), expected)

    def note_failures(self, what: str, calls: Iterable[Call]) -> None:
        """Prints a summary of the failed calls, and saves them."""
        calls = list(calls)
        failed = [call for call in calls if not call.served]
        outcomes = dict(Counter(call.outcome for call in failed))
        self.note(f"{what}: {len(failed)} of {len(calls)} calls failed {outcomes or ''}")
        for call in failed:
            started = datetime.fromtimestamp(call.started, UTC)
            self.record(f"  {started:%T.%f} {call.url}: {call.outcome}: {call.body.strip()}")

    def save_diagnostics(self) -> None:
        for namespace in [*self.namespaces, SYSTEM]:
            kinds = "pods,services,endpointslices,events"
            listing = kubectl("-n", namespace.name, "get", kinds, "-o", "wide", check=False)
            (self.reports / f"{namespace.name}.txt").write_text(listing)
            for node in NODES.values():
                for log in node.disk.glob(f"log/pods/{namespace.name}_*/*/*.log"):
                    pod, container = log.parts[-3].rsplit("_", 1)[0], log.parts[-2]
                    with suppress(FileNotFoundError):
                        shutil.copy(log, self.reports / f"{pod}.{container}.{log.name}")
        self.note(f"objects, events and logs are in {self.reports}")
