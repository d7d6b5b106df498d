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

VERSION = (ROOT / ".python-version").read_text().strip()
LAUNCHER_ONLY_SCRIPT = "echo 'not installed: this is only its launcher' >&2; exit 127"


@pytest.fixture
def bin_dir(tmp_path: Path) -> Path:
    """Return a directory for ``PATH`` that contains basic shell tools but no Python."""
    for program in ("sh", "dirname", "sha256sum", "cut", "mkdir", "flock", "rm", "ln", "chmod", "touch"):
        location = shutil.which(program)
        assert location is not None
        (tmp_path / program).symlink_to(location)
    return tmp_path


def add_program(directory: Path, name: str, script: str) -> None:
    (directory / name).write_text(f"#!/bin/sh\n{script}\n")
    (directory / name).chmod(0o755)


def run_script(directory: Path, script: str, *args: str, **settings: str) -> subprocess.CompletedProcess[str]:
    environment = {"PATH": str(directory), **settings}
    return subprocess.run(["sh", script, *args], cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


def test_launcher_without_interpreter_is_skipped(bin_dir: Path) -> None:
    add_program(bin_dir, f"python{VERSION}", LAUNCHER_ONLY_SCRIPT)
    add_program(bin_dir, "python3", f"echo {VERSION}")
    assert run_script(bin_dir, "tools/python.sh").stdout == "python3\n"


def test_explicit_python_is_used_or_rejected(bin_dir: Path) -> None:
    for name, version in (("python3", VERSION), ("mine", VERSION), ("old", "3.11")):
        add_program(bin_dir, name, f"echo {version}")
    assert run_script(bin_dir, "tools/python.sh", PYTHON="mine").stdout == "mine\n"
    refused = run_script(bin_dir, "tools/python.sh", PYTHON="old")
    assert (refused.returncode, refused.stdout, refused.stderr.count("\n")) == (1, "", 1)


def find_python_on_debian_12(
    bin_dir: Path, *, user: int = 0, machine: str = "x86_64", download_status: int = 0
) -> subprocess.CompletedProcess[str]:
    """Run tools/python.sh. A stand-in for tools/conda.sh logs its lock file, and installs an empty script."""
    (bin_dir / "sh").unlink()
    download = f"""[ "$1" = tools/conda.sh ] || exec /bin/sh "$@"
        echo "$2" >>{bin_dir}/downloads; mkdir -p "$3/bin"
        echo '#!/bin/sh' >"$3/bin/python{VERSION}"; chmod 700 "$3/bin/python{VERSION}"; exit {download_status}"""
    programs = {"sh": download, "python3": "echo 3.11", "id": f"echo {user}", "uname": f"echo {machine}"}
    for name, script in programs.items():
        add_program(bin_dir, name, script)
    return run_script(bin_dir, "tools/python.sh", HASYS_PYTHONS=f"{bin_dir}/opt", HOME=f"{bin_dir}/home")


@pytest.mark.parametrize(("user", "place"), [(0, "opt"), (1000, "home")])
def test_python_of_the_packages_is_downloaded_once_and_open_to_other_users(
    bin_dir: Path, user: int, place: str
) -> None:
    first, second = (find_python_on_debian_12(bin_dir, user=user).stdout for _ in range(2))
    python = Path(first.strip())
    assert (second, python.is_relative_to(bin_dir / place), python.stat().st_mode & 0o777) == (first, True, 0o755)
    assert (bin_dir / "downloads").read_text() == "packaging/python/x86_64.lock\n"


def test_failed_download_explains_how_to_name_a_python_and_is_repeated(bin_dir: Path) -> None:
    result = find_python_on_debian_12(bin_dir, download_status=1)
    assert (result.returncode, result.stdout, "make setup PYTHON=" in result.stderr) == (1, "", True)
    assert find_python_on_debian_12(bin_dir).returncode == 0
    assert len((bin_dir / "downloads").read_text().split()) == 2


def test_processor_without_a_lock_file_is_refused(bin_dir: Path) -> None:
    result = find_python_on_debian_12(bin_dir, machine="riscv64")
    assert (result.returncode, result.stdout, "riscv64" in result.stderr) == (1, "", True)


@pytest.mark.parametrize("machine", ["x86_64", "aarch64"])
def test_packages_carry_the_version_of_the_project(machine: str) -> None:
    assert f"\npython={VERSION}." in (ROOT / f"packaging/python/{machine}.lock").read_text()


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

    assert packages("unit") == {"python3-venv", "libc6-dev", "gcc", "ca-certificates"}
    assert packages("demo") - packages("unit") == {"mount", "util-linux", "nftables", "libnftables1", "iproute2"}
