"""Machines with hasys installed from the source of 0.6.0: a clone, its setup script, and ``hasys install``."""

import shutil
import subprocess
from pathlib import Path

from tests import ROOT
from tests.e2e.install import root_filesystems
from tests.e2e.install.bare_machine import BareMachine
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.old_version import install_old_version, python

COMMIT = "194744553"
SUITE = "bookworm"
_SETUP_COMMANDS = (
    "apt install git python3.11-venv",
    "git clone -q -b old /srv/hasys.git hasys",
    "printf '[global]\\nno-index = true\\nfind-links = /srv/wheels\\n' >/etc/pip.conf",
    "cd hasys && VENV=.venv PYTHON=python3 sh tools/setup.sh",
    "rm -rf /etc/pip.conf /srv/wheels /var/log/journal; : >/etc/machine-id",  # Each machine gets its own ID.
)


def build_layer(root: Path) -> Path:
    """Return an overlay layer for ``root`` that contains the installation. The layer is built once and cached."""
    layer_dir = root.with_name(f"clone-{COMMIT}-{root.name}")
    if layer_dir.is_dir():
        return layer_dir
    with lab_or_skip() as lab:
        machine = BareMachine(lab, "n1", 1, root, "192.0.2.11/24")
        machine.wait_booted()
        srv = machine.machine.root / "srv"
        _create_repository(lab.record.data / "hasys.git")
        shutil.copytree(lab.record.data / "hasys.git", srv / "hasys.git")
        shutil.copytree(_download_wheels(), srv / "wheels")
        for command in _SETUP_COMMANDS:
            machine.run(command)
        machine.run("sync")
        machine.power_off()
        for stale in layer_dir.parent.glob("clone-*"):  # Their root file system no longer exists.
            shutil.rmtree(stale)
        partial = layer_dir.with_suffix(".half")
        subprocess.run(["cp", "-a", machine.disk / "files", partial], check=True)  # It keeps owners and whiteouts.
        partial.rename(layer_dir)
    return layer_dir


def _create_repository(directory: Path) -> None:
    """Create a bare repository whose only branch, ``old``, points at :data:`COMMIT`."""
    subprocess.run(["git", "init", "-q", "--bare", str(directory)], check=True)
    commit = subprocess.run(["git", "-C", str(ROOT), "rev-parse", COMMIT], check=True, capture_output=True, text=True)
    push = ["git", "-C", str(ROOT), "push", "-q", str(directory), f"{commit.stdout.strip()}:refs/heads/old"]
    subprocess.run(push, check=True)


def _download_wheels() -> Path:
    """Return a cached directory with the wheels that the lock file of :data:`COMMIT` lists.

    They are downloaded for this machine's Debian Python, which is the same version as on the machines.
    """
    directory = root_filesystems.CACHE_DIR / f"wheels-{COMMIT}"
    if not directory.is_dir():
        partial = directory.with_suffix(".half")
        partial.mkdir(parents=True, exist_ok=True)
        lock = subprocess.run(
            ["git", "-C", str(ROOT), "show", f"{COMMIT}:requirements.lock"], check=True, capture_output=True
        )
        (partial / "lock").write_bytes(lock.stdout)
        pip = [python(install_old_version(COMMIT)), "-m", "pip", "download", "-q", "--no-deps", "-d", str(partial)]
        subprocess.run([*pip, "--require-hashes", "-r", str(partial / "lock")], check=True)
        partial.rename(directory)
    return directory
