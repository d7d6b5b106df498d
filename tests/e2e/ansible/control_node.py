"""An Ansible control node that runs playbooks against an inventory of lab machines."""

import os
import re
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from tests import ROOT

ANSIBLE_BIN = Path(os.environ.get("HASYS_ANSIBLE", ROOT / ".venv/ansible/bin"))
"""The directory with the ansible-core programs, which ``make ansible`` installs."""
COMMAND_TIMEOUT_SECONDS = 600.0
_RECAP = re.compile(r"^(\S+) +: ok=(\d+) +changed=(\d+) +unreachable=(\d+) +failed=(\d+)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class PlaybookResult:
    """The exit status and output of a playbook run."""

    status: int
    output: str

    @property
    def changed(self) -> dict[str, int]:
        """The number of tasks that changed something, by host."""
        return {host: int(changed) for host, _, changed, *_ in _RECAP.findall(self.output)}

    def task_output(self, name: str) -> str:
        """Return the output of the last run of a task."""
        return self.output.rpartition(f"TASK [{name}]")[2].partition("\nTASK [")[0]


class ControlNode:
    """A control node with an empty home directory, an inventory, and the collection that ``make ansible`` built."""

    def __init__(self, home: Path, hosts: Mapping[str, Mapping[str, Any]], **group_vars: Any) -> None:
        self.home, self.hosts, self.group_vars = home, {name: dict(entry) for name, entry in hosts.items()}, group_vars
        entry = ("ANSIBLE", "HASYS", "PYTHON")
        self._environment = {name: value for name, value in os.environ.items() if not name.startswith(entry)} | {
            "PATH": f"{ANSIBLE_BIN}:{os.environ['PATH']}",
            "HOME": str(home),
            "ANSIBLE_HOME": str(home / ".ansible"),
            "ANSIBLE_CONNECTION_PLUGINS": str(ROOT / "tests/e2e/ansible/connection"),
            "ANSIBLE_NOCOLOR": "1",
            "PYTHONWARNINGS": "ignore",
            "LC_ALL": "C.UTF-8",
        }
        (package,) = (ROOT / "dist").glob("hasys-cluster-*.tar.gz")
        self.run("ansible-galaxy", "collection", "install", "--offline", str(package))

    def run(self, *argv: str) -> str:
        """Run a command in the home directory, assert that it succeeds, and return its output."""
        result = self._run(argv)
        assert result.status == 0, result.output
        return result.output

    def run_playbook(
        self, playbook: str | Sequence[Mapping[str, Any]], *args: str, check: bool = True
    ) -> PlaybookResult:
        """Run a playbook, given by name or as a list of plays. With ``check``, assert that it succeeds."""
        if not isinstance(playbook, str):
            (self.home / "play.yaml").write_text(yaml.safe_dump(list(playbook), sort_keys=False))
            playbook = "play.yaml"
        inventory = {"hasys": {"hosts": self.hosts, "vars": self.group_vars}}
        (self.home / "inventory.yaml").write_text(yaml.safe_dump(inventory, sort_keys=False))
        result = self._run(["ansible-playbook", "-i", "inventory.yaml", playbook, *args])
        assert not check or result.status == 0, result.output
        return result

    def _run(self, argv: Sequence[str]) -> PlaybookResult:
        result = subprocess.run(
            argv, cwd=self.home, env=self._environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT, text=True, timeout=COMMAND_TIMEOUT_SECONDS, check=False,
        )  # fmt: skip
        return PlaybookResult(result.returncode, result.stdout)
