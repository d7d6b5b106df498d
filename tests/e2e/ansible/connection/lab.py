"""An Ansible connection plugin that enters the namespaces of a lab machine instead of using the network."""

import subprocess
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleConnectionFailure
from ansible.plugins.connection import ConnectionBase

DOCUMENTATION = r"""
name: lab
short_description: A machine of the lab
description: Runs commands in the namespaces of a machine.
options:
  enter:
    description: The words before a command that let it run there; none, if the machine is off.
    type: list
    elements: str
    vars: [{name: lab_enter}]
"""


class Connection(ConnectionBase):
    """A connection to one lab machine."""

    transport = "lab"
    has_pipelining = True

    def _connect(self) -> Connection:
        if not self.get_option("enter"):
            raise AnsibleConnectionFailure("the machine is off")
        return self

    def exec_command(self, cmd: str, in_data: bytes | None = None, sudoable: bool = True) -> tuple[int, bytes, bytes]:
        """Run a command in a root shell on the machine."""
        return self._run(["sh", "-c", cmd], in_data)

    def put_file(self, in_path: str, out_path: str) -> None:
        self._run(["sh", "-c", 'cat >"$1"', "put", out_path], Path(in_path).read_bytes(), check=True)

    def fetch_file(self, in_path: str, out_path: str) -> None:
        Path(out_path).write_bytes(self._run(["cat", in_path], None, check=True)[1])

    def close(self) -> None:
        """Do nothing, because no connection stays open between commands."""

    def _run(self, argv: list[str], stdin: bytes | None, **options: Any) -> tuple[int, bytes, bytes]:
        self._connect()
        result = subprocess.run([*self.get_option("enter"), *argv], input=stdin or b"", capture_output=True, **options)
        return result.returncode, result.stdout, result.stderr
