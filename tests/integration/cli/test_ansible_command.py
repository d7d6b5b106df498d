"""Test how the Ansible collection runs the ``hasys`` command."""

import os
import runpy
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from tests import ROOT


class ModuleOverSsh:
    """An ``AnsibleModule`` on a host that Ansible has reached with ``ssh -tt``, so that its stdin is a terminal."""

    def __init__(self, program: Path, terminal: int) -> None:
        self.params: dict[str, str] = {}
        self._program, self._terminal = program, terminal

    def get_bin_path(self, name: str) -> str:
        return str(self._program)

    def run_command(self, args: list[str], data: str, environ_update: Mapping[str, str]) -> tuple[int, str, str]:
        """Run a command as Ansible does: it inherits stdin unless ``data`` has content."""
        stdin = subprocess.PIPE if data else self._terminal
        with subprocess.Popen(args, stdin=stdin, stdout=subprocess.PIPE, text=True) as process:
            output, _ = process.communicate(f"{data}\n" if data else None)
        return process.returncode, output, ""


@pytest.fixture
def terminal() -> Iterator[int]:
    controller, device = os.openpty()
    yield device
    os.close(controller)
    os.close(device)


@pytest.mark.parametrize("stdin", ["", "token"])
def test_command_never_reads_from_the_terminal(tmp_path: Path, terminal: int, stdin: str) -> None:
    """On a terminal, commands such as ``hasys init`` ask questions, which nobody can answer during a playbook run."""
    program = tmp_path / "hasys"
    program.write_text("#!/bin/sh\nif [ -t 0 ]; then echo terminal; else cat; fi\n")
    program.chmod(0o755)
    collection = runpy.run_path(str(ROOT / "ansible/plugins/module_utils/command.py"))
    assert collection["Hasys"](ModuleOverSsh(program, terminal)).run("init", stdin=stdin).strip() == stdin
