"""Follow the guide that finds an OCF agent and writes its manifest, with the agents of this host."""

import shlex
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.shell import until
from tests.e2e.install.bare_machine import CommandResult
from tests.e2e.manual.reader import Reader
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]


@dataclass
class LabShells:
    """Root shells on the machines of a lab cluster."""

    cluster: Cluster

    def type(self, machine: str, command: str, answers: str | None = None) -> CommandResult:
        node = self.cluster.machine(machine)
        script = f'cd {node.disk}; hasys() {{ {shlex.join(self.cluster.command())} "$@"; }}; exec 2>&1; {command}'
        result = subprocess.run(
            node.command("sh", "-c", script), capture_output=True, text=True, check=False, timeout=60
        )
        return CommandResult(result.returncode, result.stdout)

    def write(self, machine: str, path: str, content: str) -> None:
        Path(self.cluster.machine(machine).disk, path).write_text(content)


@pytest.mark.page("guides/ocf-agents.md")
def test_manifest_from_the_metadata_of_an_agent() -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        cluster.apply(group_manifest("web") + address_manifest("10.77.0.100/24"))
        active = cluster.machine(cluster.wait_running("web"))
        page = Reader(LabShells(cluster), "guides/ocf-agents.md")
        page.run_through("--dry-run", status=1)
        page.run_rest()
        page.assert_finished()
        until((active.root / "run/web-data").is_symlink, 30, "the agent to create the link")
