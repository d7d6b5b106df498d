"""Tests for the scripts of ``make setup``, which find a Python interpreter or explain why the given one is unusable."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT

LAUNCHER_ONLY_SCRIPT = "echo 'not installed: this is only its launcher' >&2; exit 127"


@pytest.fixture
def bin_dir(tmp_path: Path) -> Path:
    """Return a directory for ``PATH`` that contains basic shell tools but no Python."""
    for program in ("sh", "dirname", "sed"):
        location = shutil.which(program)
        assert location is not None
        (tmp_path / program).symlink_to(location)
    return tmp_path


def add_program(directory: Path, name: str, script: str) -> None:
    (directory / name).write_text(f"#!/bin/sh\n{script}\n")
    (directory / name).chmod(0o755)


def run_script(directory: Path, script: str, *args: str, **settings: str) -> subprocess.CompletedProcess[str]:
    environment = {"PATH": str(directory), "SYSTEM": str(directory / "system"), **settings}
    return subprocess.run(["sh", script, *args], cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


def test_launcher_without_interpreter_is_skipped(bin_dir: Path) -> None:
    add_program(bin_dir, "python3.11", LAUNCHER_ONLY_SCRIPT)
    add_program(bin_dir, "python3.13", "echo 3.13")
    assert run_script(bin_dir, "tools/python.sh").stdout == "python3.13\n"


def test_system_python_is_preferred_over_others_on_path(bin_dir: Path) -> None:
    (bin_dir / "system").mkdir()
    add_program(bin_dir, "python3.11", "echo 3.11")
    add_program(bin_dir / "system", "python3.12", "echo 3.12")
    assert run_script(bin_dir, "tools/python.sh").stdout == f"{bin_dir}/system/python3.12\n"


def test_each_version_is_listed_once(bin_dir: Path) -> None:
    for name, version in (("python3.12", "3.12"), ("python3.14", "3.14"), ("python3", "3.14")):
        add_program(bin_dir, name, f"echo {version}")
    assert run_script(bin_dir, "tools/python.sh", "--all").stdout.split() == ["python3.12", "python3.14"]


def test_missing_python_error_explains_how_to_specify_one(bin_dir: Path) -> None:
    result = run_script(bin_dir, "tools/python.sh")
    assert (result.returncode, result.stdout, "make setup PYTHON=" in result.stderr) == (1, "", True)


def test_explicit_python_is_used_or_rejected(bin_dir: Path) -> None:
    add_program(bin_dir, "python3.11", "echo 3.11")
    add_program(bin_dir, "mine", "echo 3.12")
    add_program(bin_dir, "old", "exit 1")
    assert run_script(bin_dir, "tools/python.sh", PYTHON="mine").stdout == "mine\n"
    refused = run_script(bin_dir, "tools/python.sh", PYTHON="old")
    assert (refused.returncode, refused.stdout, refused.stderr.count("\n")) == (1, "", 1)


@pytest.mark.parametrize(
    ("node", "npm", "usable"),
    [("v20.19.1", "11.0.0", True), ("v24.1.0", "11.13.0", True), ("v18.20.4", "11.0.0", False),
     ("v22.3.0", "10.9.2", False), ("command not found", "11.0.0", False), (None, None, False)],
)  # fmt: skip
def test_installed_nodejs_is_used_when_new_enough(
    bin_dir: Path, node: str | None, npm: str | None, usable: bool
) -> None:
    for program, version in (("node", node), ("npm", npm)):
        if version:
            add_program(bin_dir, program, f"echo {version}")
    code = "import nodejs; print(nodejs.is_here())"
    result = subprocess.run(
        [sys.executable, "-c", code],
        cwd=ROOT / "web",
        env={"PATH": str(bin_dir)},
        capture_output=True,
        text=True,
        check=True,
    )
    assert result.stdout == f"{usable}\n"


def test_non_debian_system_prints_required_packages_and_continues(bin_dir: Path) -> None:
    result = run_script(bin_dir, "tools/debian.sh", "nftables", "iproute2")
    assert (result.returncode, "nftables iproute2" in result.stderr) == (0, True)
