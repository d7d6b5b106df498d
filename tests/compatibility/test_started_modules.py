"""Check that modules which other programs start by name keep their names and arguments.

After a package upgrade, the old processes are still running and start these modules from the new files. The package
scripts of the old version do the same.
"""

from __future__ import annotations

import ast
import importlib
import inspect
import subprocess
import sys

import pytest


def run_module(*argv: str) -> str:
    result = subprocess.run(
        [sys.executable, "-P", "-m", *argv], capture_output=True, text=True, timeout=60, check=False
    )
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.mark.parametrize(
    ("command", "accepted"),
    [
        ("hasys.directories", "--run-dir --group"),
        ("hasys.drill", "clone play inside remove --cgroup --folder --node --groups --last --systemd"),
        ("hasys.guard.unmount", "device point --number --seq --opened --kill"),
        ("hasys.cli.tell", "inventory monitor log"),
        ("hasys.cli.tell log", "--follow"),
        ("hasys renew", ""),
    ],
)
def test_module_starts_and_accepts_its_arguments(command: str, accepted: str) -> None:
    usage = run_module(*command.split(), "--help")
    assert usage.lower().startswith("usage:")
    assert [argument for argument in accepted.split() if argument not in usage] == []


def test_certificate_module_prints_key_and_certificate() -> None:
    output = run_module("hasys.postgresql.certificate")
    assert "BEGIN PRIVATE KEY" in output
    assert "BEGIN CERTIFICATE" in output


@pytest.mark.parametrize("name", ["hasys.disks.size", "hasys.cli.door"])
def test_module_that_needs_device_or_socket_is_executable(name: str) -> None:
    body = ast.parse(inspect.getsource(importlib.import_module(name))).body
    assert "__name__ == '__main__'" in [ast.unparse(node.test) for node in body if isinstance(node, ast.If)]


@pytest.mark.parametrize(
    ("module", "function"), [("hasys.cli.main", "main"), ("hasys.cli.witness", "main"), ("hasys.cli.renew", "renew")]
)
def test_entry_point_can_be_imported(module: str, function: str) -> None:
    assert callable(getattr(importlib.import_module(module), function))
