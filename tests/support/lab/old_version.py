"""An earlier commit of hasys in its own virtual environment, and a cluster whose members can be upgraded from it."""

import fcntl
import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
import venv
from collections.abc import Sequence
from pathlib import Path

from hasys.api.schema.max_supported_cluster_level import LEVEL
from hasys.lab.shell import LabError, run, until
from tests import ROOT
from tests.support.lab.exclusive_resources import exclusive_resources_of
from tests.support.lab.instrumented import Cluster, Lab

OLD_COMMIT = os.environ.get("HASYS_OLD", "194744553")
NEW_ENVIRONMENT = Path(sys.prefix)
"""The environment of the version under test."""
STEP_TIMEOUT_SECONDS = 90.0
"""The timeout of each step. Only a fault should reach it."""


def install_old_version(commit: str = OLD_COMMIT) -> Path:
    """Return an environment that has the commit and the libraries of its lock file. It is cached in the current one."""
    lock = (ROOT / "requirements.lock").read_bytes()
    revision = _resolve(commit)
    key = hashlib.sha256(f"{revision} {NEW_ENVIRONMENT} {sys.version}".encode() + lock).hexdigest()[:16]
    directory = NEW_ENVIRONMENT / "old-versions" / key
    directory.parent.mkdir(exist_ok=True)
    with (directory.parent / "lock").open("w") as mutex:
        fcntl.flock(mutex, fcntl.LOCK_EX)  # Tests in other processes wait for the same installation.
        if not (directory / "complete").exists():
            shutil.rmtree(directory, ignore_errors=True)
            _install(revision, directory, lock)
            (directory / "complete").touch()
    return directory / "venv"


def _resolve(commit: str) -> str:
    try:
        return run("git", "-C", str(ROOT), "rev-parse", "--verify", f"{commit}^{{commit}}").strip()
    except LabError as error:
        advice = "in a shallow clone, run 'git fetch --unshallow'"
        raise LabError(f"the upgrade tests need commit {commit}; {advice} ({error})") from None


def _install(revision: str, directory: Path, current_lock: bytes) -> None:
    source, environment = directory / "source", directory / "venv"
    source.mkdir(parents=True)
    archive = subprocess.run(["git", "-C", ROOT, "archive", revision], capture_output=True, check=True).stdout
    subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
    inside = ("env", "-C", str(source))
    if _pins((source / "requirements.lock").read_bytes()) <= _pins(current_lock):
        # A path in a .pth file is not searched for further .pth files, so the current hasys stays invisible.
        venv.create(environment, symlinks=True)
        (packages,) = environment.glob("lib/python*/site-packages")
        (packages / "old.pth").write_text(f"{source}\n{sysconfig.get_path('purelib')}\n")
        run(*inside, python(environment), "setup.py", "-q", "build_ext", "--inplace", timeout=600)
        if (source / "hasys/locale/ko.po").exists() and not (source / "hasys/locale/ko.mo").exists():
            run(*inside, python(environment), "-m", "tools.messages", "--compile", timeout=600)
    else:  # Without PYTHON, the commit chooses an interpreter for which its libraries were built.
        run(*inside, f"VENV={environment}", "PYTHON=", "APT=", "sh", "tools/setup.sh", timeout=1200)
    loaded = _evaluate(environment, "hasys.directories.native._native", "__file__")
    assert Path(loaded).is_relative_to(source), f"the old environment loads {loaded}"


def _pins(lock: bytes) -> set[bytes]:
    return set(re.findall(rb"^[\w.\[\],-]+==\S+", lock, re.M))


def python(environment: Path) -> str:
    return str(environment / "bin" / "python")


def hasys(environment: Path) -> tuple[str, ...]:
    """Return the command that starts the hasys of an environment."""
    return (python(environment), "-P", "-m", "hasys")


def _evaluate(environment: Path, module: str, name: str) -> str:
    return run(python(environment), "-P", "-c", f"import {module}; print({module}.{name})").strip()


class UpgradableCluster(Cluster):
    """A cluster that the old version creates and runs, until :meth:`install` is called for a member.

    Each member reaches its environment through a symbolic link. Replacing the link acts like a package upgrade: running
    processes keep their code, and everything that they start from then on is the new version.
    """

    def __init__(self, lab: Lab, old: Path, *, witness: str | None = "w", options: Sequence[str] = ()) -> None:
        self.old = old
        self._old_pids: dict[str, set[int]] = {}
        super().__init__(lab, witness=witness, options=options)

    def _run_offline(self, *words: str) -> None:
        run(*hasys(self.old), *words, timeout=STEP_TIMEOUT_SECONDS)

    def _link(self, name: str) -> Path:
        return self.lab.record.data / f"{name}.venv"

    def start(self, *, pid1: bool = False, prefix: Sequence[str] = ()) -> None:
        for name, host in self._hosts.items():
            self._link(name).symlink_to(self.old)
            config = str(self.folder / name / "node.yaml")
            boot = (*prefix, *hasys(self._link(name)), self._role(name), "run", "--config", config)
            self.lab.machine(name, host, boot, pid1=pid1)

    def _role(self, name: str) -> str:
        return "witness" if name == self.witness else "node"

    def old_command(self, *argv: str) -> list[str]:
        """Return a command line for the old version's client."""
        return [*hasys(self.old), "--context", str(self.client_settings), *argv]

    def apply_as_old(self, manifest: str) -> None:
        """Apply manifests with the old version's client, so that the stored objects are those that it would create."""
        self.lab.client.run(*self.old_command("apply", "-f", "-"), feed=manifest, timeout=STEP_TIMEOUT_SECONDS)
        self.lab.holders.track(exclusive_resources_of(manifest))

    def install(self, name: str) -> None:
        """Install the new version on a member without restarting anything."""
        machine = self.machine(name)
        self._old_pids[name] = set(machine.processes()) if machine.on else set()
        replacement = self._link(name).with_suffix(".next")
        replacement.symlink_to(NEW_ENVIRONMENT)
        replacement.rename(self._link(name))

    def version(self, name: str, role: str) -> str:
        """Return ``old`` if the process with that role was started before the member's upgrade, else ``new``."""
        (pid,) = self.machine(name).processes(role)
        return "old" if name not in self._old_pids or pid in self._old_pids[name] else "new"

    def restart(self, name: str, role: str, signum: int = signal.SIGTERM) -> None:
        """Send a signal to one process of a member, and wait until another process has replaced it."""
        machine = self.machine(name)
        before = set(machine.kill(role, signum))
        until(lambda: set(machine.processes(role)) - before, STEP_TIMEOUT_SECONDS, f"the next {role} of {name}")
        until(lambda: not set(machine.processes(role)) & before, STEP_TIMEOUT_SECONDS, f"the {role} of {name} to end")

    def upgrade(self, name: str) -> None:
        """Install the new version on a member and restart the member gracefully, as ``systemctl restart`` does."""
        self.install(name)
        self.restart(name, self._role(name))

    def event_reasons(self) -> set[str]:
        return {event["reason"] for event in json.loads(self.hasys("events", "--limit", "1000", "-o", "json"))}

    def wait_upgraded(self) -> None:
        """Wait until the cluster has noticed that every member runs the new version."""
        assert {self.version(name, "store") for name in self.members} == {"new"}
        if int(_evaluate(self.old, "hasys.api.schema.max_supported_cluster_level", "LEVEL")) < LEVEL:
            until(
                lambda: "LevelRaised" in self.event_reasons(), STEP_TIMEOUT_SECONDS, "the event LevelRaised", every=0.5
            )
