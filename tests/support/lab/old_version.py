"""An earlier commit of hasys in its own virtual environment, and a cluster whose members can be upgraded from it."""

import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from hasys.api.schema.max_supported_cluster_level import LEVEL
from hasys.lab.shell import LabError, run, until
from tests import ROOT
from tests.support.lab.exclusive_resources import exclusive_resources_of
from tests.support.lab.instrumented import Cluster, Lab

OLD_COMMIT = os.environ.get("HASYS_OLD", "194744553")
"""The start of a rolling upgrade: 0.6.0, or a later commit."""
RELEASED_MAINS = ("9096a1b", "72836f7e", "5144097a", "4b9a1772", "9fe53334d")
"""The commits whose stored data every later version must open."""
SYSTEM_PYTHON = "/usr/bin/python3"
"""The packages up to 0.6.0 ran on the distribution's Python."""
NEW_ENVIRONMENT = Path(sys.prefix)
"""The environment of the version under test."""
STEP_TIMEOUT_SECONDS = 90.0
"""The timeout of each step. Only a fault should reach it."""


def install_old_version(commit: str = OLD_COMMIT) -> Path:
    """Return an environment that has the commit and the libraries of its lock file. It is cached in the current one."""
    revision = _resolve(commit)
    directory = NEW_ENVIRONMENT / "old-versions" / revision
    directory.parent.mkdir(exist_ok=True)
    with (directory.parent / "lock").open("w") as mutex:
        fcntl.flock(mutex, fcntl.LOCK_EX)  # Tests in other processes wait for the same installation.
        if not (directory / "complete").exists():
            shutil.rmtree(directory, ignore_errors=True)
            _install(revision, directory)
            (directory / "complete").touch()
    return directory / "venv"


def _resolve(commit: str) -> str:
    try:
        return run("git", "-C", str(ROOT), "rev-parse", "--verify", f"{commit}^{{commit}}").strip()
    except LabError as error:
        advice = "in a shallow clone, run 'git fetch --unshallow'"
        raise LabError(f"the upgrade tests need commit {commit}; {advice} ({error})") from None


def _install(revision: str, directory: Path) -> None:
    source, environment = directory / "source", directory / "venv"
    source.mkdir(parents=True)
    archive = subprocess.run(["git", "-C", ROOT, "archive", revision], capture_output=True, check=True).stdout
    subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
    run(SYSTEM_PYTHON, "-m", "venv", str(environment), timeout=600)
    if revision.startswith(RELEASED_MAINS[0]):  # Its lock file needs a newer pip than Debian 12 has.
        run(python(environment), "-m", "pip", "install", "--quiet", "--upgrade", "pip", timeout=600)
    run("env", "-C", str(source), f"VENV={environment}", "APT=", "sh", "tools/setup.sh", timeout=1200)


def _with_old_flags(words: Sequence[str]) -> list[str]:
    return ["--out" if word == "--save-to" else word for word in words]


def python(environment: Path) -> str:
    return str(environment / "bin" / "python")


def hasys(environment: Path) -> tuple[str, ...]:
    """Return the command that starts the hasys of an environment."""
    return (python(environment), "-P", "-m", "hasys")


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
        run(*hasys(self.old), *_with_old_flags(words), timeout=STEP_TIMEOUT_SECONDS)

    def _link(self, name: str) -> Path:
        return self.lab.record.data / f"{name}.venv"

    def start(self, *, pid1: bool = False, prefix: Sequence[str] = ()) -> None:
        for name, host in self._hosts.items():
            self._link(name).symlink_to(self.old)
            config = str(self.folder / name / "node.yaml")
            # 72836f7e starts a helper without -P, which would import the hasys of the current directory.
            boot = (*prefix, "env", "-C", "/", *hasys(self._link(name)), self._role(name), "run", "--config", config)
            self.lab.machine(name, host, boot, pid1=pid1)

    def _role(self, name: str) -> str:
        return "witness" if name == self.witness else "node"

    def old_command(self, *argv: str) -> list[str]:
        """Return a command line for the old version's client."""
        return [*hasys(self.old), "--context", str(self.client_settings), *_with_old_flags(argv)]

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
        until(lambda: self._level() == LEVEL, STEP_TIMEOUT_SECONDS, "the cluster level to rise", every=0.5)

    def _level(self) -> int:
        return int(json.loads(self.hasys("config", "get", "cluster", "demo", "-o", "json"))["status"]["level"])
