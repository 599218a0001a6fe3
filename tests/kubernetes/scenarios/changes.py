"""Previews and the history of changes that come from Kubernetes."""

import json

from harness.api import Object
from harness.cluster import NAME, ROOT, kubectl
from harness.namespace import GROUPS, Namespace
from harness.tasks import StepFailed, run
from harness.trial import Trial
from harness.workload import DENIED, MESH


def kubectl_output(ns: Namespace, *arguments: str, stdin: str = "") -> str:
    """Includes the warnings."""
    return run("kubectl", "--context", NAME, "-n", ns.name, *arguments, stdin=stdin, check=False)


def preview(ns: Namespace, kind: str, name: str, spec: Object) -> str:
    body = {"apiVersion": GROUPS[kind], "kind": kind, "metadata": {"name": name}, "spec": spec}
    output = kubectl_output(ns, "apply", "--dry-run=server", "-f", "-", stdin=json.dumps(body))
    if "(server dry run)" not in output:
        raise StepFailed(output)
    return output


def changes(test: Trial) -> None:
    """kubectl warns about the calls that a change would stop, and `undo` prints the way back."""
    kubectl("apply", "--server-side", "-f", run(ROOT / "tests/kubernetes/gateway-api").strip())
    ns = test.namespace()
    ns.service("db")
    ns.pod("db", 2)
    web, job = ns.pod("web", 1, account="web"), ns.pod("job", 1, account="job")
    ns.wait_ready()
    test.eventually("both call", lambda: (web.outcomes("db"), job.outcomes("db")), (MESH, MESH))

    def named(output: str, outcome: str) -> list[str]:
        lines = [it for it in output.splitlines() if it.startswith("Warning:") and outcome in it]
        return [name for name in ("web", "job") if any(f"{name}.{ns.name}" in it for it in lines)]

    def allowing(account: str) -> Object:
        callers = [{"namespace": ns.name, "serviceAccount": account}]
        return {"service": "db", "rules": [{"action": "allow", "from": callers}]}

    def denied_by(account: str) -> list[str]:
        return named(preview(ns, "AccessPolicy", "db", allowing(account)), "would be denied")

    def lost_by_route(backend: str) -> list[str]:
        parent = {"group": "", "kind": "Service", "name": "db"}
        rule = {"backendRefs": [{"name": backend, "port": 80}]}
        output = preview(ns, "HTTPRoute", "db", {"parentRefs": [parent], "rules": [rule]})
        return named(output, "would have no destination")

    test.eventually("a policy for nobody", lambda: denied_by("nobody"), ["web", "job"])
    test.equal("a policy for one caller", denied_by("web"), ["job"])
    test.equal("a route to a misspelt backend", lost_by_route("bd"), ["web", "job"])
    test.equal("a route to the same backend", lost_by_route("db"), [])

    ns.allow("db", "web")
    ns.allow("*", "job")
    output = kubectl_output(ns, "delete", "accesspolicy", "all", "--dry-run=server")
    test.equal("the deletion of a caller's policy", named(output, "would be denied"), ["job"])

    ns.patch("AccessPolicy", "db", spec=allowing("nobody"))
    test.eventually("the mistake is in effect", lambda: web.outcomes("db"), DENIED)
    printed = test.release.causeway("undo", f"accesspolicy/db.{ns.name}")
    earlier, _, remedy = printed.partition("error")
    test.equal("undo names kubectl", "kubectl apply -f -" in remedy, True)
    test.equal("undo changes nothing itself", web.outcomes("db"), DENIED)
    test.record(kubectl_output(ns, "apply", "-f", "-", stdin=earlier))
    test.eventually("the printed object undoes it", lambda: web.outcomes("db"), MESH)
