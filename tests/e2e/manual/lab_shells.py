"""Type the commands of a guide on the machines of a lab cluster, which have the software of this host."""

import shlex
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests.e2e.install.bare_machine import CommandResult
from tests.support.lab.instrumented import Cluster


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
