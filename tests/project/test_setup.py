"""Tests for the scripts of ``make setup``, which find a Python interpreter and install Debian packages."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.makefile import dry_run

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


def test_version_of_the_project_is_preferred_over_the_systems(bin_dir: Path) -> None:
    version = (ROOT / ".python-version").read_text().strip()
    (bin_dir / "system").mkdir()
    add_program(bin_dir / "system", "python3.11", "echo 3.11")
    add_program(bin_dir, f"python{version}", f"echo {version}")
    assert run_script(bin_dir, "tools/python.sh").stdout == f"python{version}\n"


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
    [("v26.0.0", "11.0.0", True), ("v27.1.0", "11.13.0", True), ("v24.1.0", "11.0.0", False),
     ("v26.3.0", "10.9.2", False), ("command not found", "11.0.0", False), (None, None, False)],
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


INSTALLATION = """
[ "$1" != update ] || exit 0
cd "$DPKG_ROOT"
usr/sbin/policy-rc.d || echo "start refused: $?" >&2
touch lib/systemd/system/named.service etc/init.d/named
ln -s /lib/systemd/system/named.service etc/systemd/system/multi-user.target.wants/
ln -s /lib/systemd/system/named.service etc/systemd/system/bind9.service
ln -s ../init.d/named etc/rc2.d/S01named
ln -s /lib/systemd/system/cron.service etc/systemd/system/multi-user.target.wants/
"""
"""What apt does for BIND, while the administrator enables cron."""


def install_bind(root: Path, *options: str, user: int = 0, ending: str = "") -> subprocess.CompletedProcess[str]:
    for name in ("etc/systemd/system/multi-user.target.wants", "etc/rc2.d", "etc/init.d", "lib/systemd/system"):
        (root / name).mkdir(parents=True)
    (root / "usr/sbin").mkdir(parents=True)
    (root / "lib/systemd/system/cron.service").touch()
    (root / "etc/rc2.d/S01ssh").symlink_to("../init.d/ssh")
    for name, script in {"id": f"echo {user}", "dpkg-query": "exit 1", "apt-get": INSTALLATION + ending}.items():
        add_program(root, name, script)
    return run_script(root, "tools/debian.sh", *options, "bind9", DPKG_ROOT=str(root), PATH=f"{root}:{os.defpath}")


@pytest.mark.parametrize(("ending", "status"), [("", 0), ("exit 100", 100), ("kill -TERM $PPID", 1)])
def test_installed_services_are_neither_started_nor_left_enabled(tmp_path: Path, ending: str, status: int) -> None:
    result = install_bind(tmp_path, ending=ending)
    assert (result.returncode, result.stderr) == (status, "start refused: 101\n")
    assert {path.name for path in tmp_path.rglob("*") if path.is_symlink()} == {"S01ssh", "cron.service", "K01named"}
    assert not (tmp_path / "usr/sbin/policy-rc.d").exists()


@pytest.mark.parametrize(("options", "status"), [((), 1), (("--if-root",), 0)])
def test_user_without_root_is_told_what_is_missing(tmp_path: Path, options: tuple[str, ...], status: int) -> None:
    result = install_bind(tmp_path, *options, user=1000)
    assert (result.returncode, result.stderr.split()[-1]) == (status, "bind9")


def test_demo_and_unit_tests_install_no_server() -> None:
    def packages(target: str) -> set[str]:
        lists = re.findall(r'(?:APT="|debian\.sh )([^"\n]*)', dry_run(target, "--always-make"))
        return set(" ".join(lists).split())

    assert packages("unit") == {"python3-venv", "python3-dev", "gcc", "ca-certificates"}
    assert packages("demo") - packages("unit") == {"mount", "util-linux", "nftables", "libnftables1", "iproute2"}
