"""Installs and upgrades the chart."""

import functools
import hashlib
import os
import re
import shlex
from dataclasses import dataclass
from pathlib import Path

from .cluster import CONTROL_PLANE, NAME, NODES, ROOT, SCRIPT, WORK, kubectl
from .gateways import SYSTEM, wait_for_mesh
from .tasks import run

# The releases that have a chart, oldest first.
RELEASES = ("6088654", "04950cd")
CHART = "deploy/helm/causeway"
# The setting for the whole mesh that the test `settings` looks for.
MESH_CONFIG = "--set-literal=sidecar.config=inbound.loopback-ports = [7001]"
# Identifies what is installed, so that a kept cluster is reused until the binaries or chart change.
INSTALLED = CONTROL_PLANE.disk / "installed"


def digest(files: list[Path]) -> str:
    return hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()[:12]


def helm(*arguments: str | Path) -> None:
    INSTALLED.unlink(missing_ok=True)
    run("helm", "--kube-context", NAME, "-n", SYSTEM.name, *arguments)


@dataclass(frozen=True)
class Release:
    # Contains the chart and the documentation.
    sources: Path
    programs: Path
    values: tuple[str, ...] = ()

    @staticmethod
    def current() -> Release:
        return Release(ROOT, Path(os.environ["CAUSEWAY_PROGRAMS"]).resolve(), (MESH_CONFIG,))

    @staticmethod
    def previous(commit: str) -> Release:
        sources, archive = WORK / commit, WORK / f"{commit}.tar"
        sources.mkdir(exist_ok=True)
        run("git", "-C", ROOT, "archive", "-o", archive, commit, CHART, "docs/kubernetes.md")
        run("tar", "-xf", archive, "-C", sources)
        programs = run(ROOT / "tests/release", commit, "causeway", "causeway-controller")
        return Release(sources, Path(programs.strip()))

    @functools.cached_property
    def tag(self) -> str:
        return "test-" + digest([self.programs / "causeway", self.programs / "causeway-controller"])

    @property
    def fingerprint(self) -> str:
        return self.tag + digest(sorted(filter(Path.is_file, (self.sources / CHART).rglob("*"))))

    def load_image(self) -> None:
        image, repository = WORK / "releases" / self.tag, "docker.io/library/causeway"
        if all(self.tag in node.ctr("images", "list", "-q") for node in NODES.values()):
            return
        if not image.with_suffix(".tar").exists():
            architecture = run("dpkg", "--print-architecture").strip()
            run(ROOT / "deploy/image", "--program", f"{architecture}={self.programs}", image)
        run(SCRIPT, "load", NAME, image.with_suffix(".tar"))
        [name] = re.findall(f'{repository}:[^"]+', (image / "index.json").read_text())
        for node in NODES.values():
            node.ctr("images", "tag", "--force", name, f"{repository}:{self.tag}")

    def install(self) -> None:
        """Replaces any other installation, with the command of this release's documentation."""
        if not INSTALLED.exists() or INSTALLED.read_text() != self.fingerprint:
            self.load_image()
            helm("uninstall", "causeway", "--ignore-not-found")
            kubectl("-n", SYSTEM.name, "delete", "pods", "--all", "--grace-period=1")
            kubectl("delete", "namespace", SYSTEM.name, "--ignore-not-found")
            block = run(ROOT / "tests/doc-commands", self.sources / "docs/kubernetes.md", "install")
            [command] = re.findall("^helm (.*)", block.replace("\\\n", ""), re.MULTILINE)
            words = [self.sources / CHART if "oci://" in it else it for it in shlex.split(command)]
            helm(*words, f"--set=image.tag={self.tag}", *self.values)
        wait_for_mesh()
        self.mark_installed()

    def upgrade(self, *values: str) -> None:
        options = ["--reset-then-reuse-values", f"--set=image.tag={self.tag}", *values]
        helm("upgrade", "causeway", self.sources / CHART, *options)
        wait_for_mesh()

    def mark_installed(self) -> None:
        INSTALLED.write_text(self.fingerprint)

    def causeway(self, *arguments: str, check: bool = False, stdin: str = "") -> str:
        """Runs a command inside the cluster's network, because some send probes to the nodes."""
        command = ["timeout", "60", str(self.programs / "causeway"), *arguments]
        return CONTROL_PLANE.run(*command, "--kube-context", NAME, check=check, stdin=stdin)
