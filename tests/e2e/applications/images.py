"""Cached root file systems with a mirror of an application's packages, and with the installed application."""

import fcntl
import hashlib
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from hasys.lab.shell import until
from tests.e2e.install.bare_machine import BareMachine
from tests.e2e.install.root_filesystems import CACHE_DIR
from tests.e2e.manual.images import Images, _add_layer
from tests.support.lab.environment import lab_or_skip

INSTALL_SECONDS = 1800
_MIRROR = "/srv/mirror"
_WHEELS = "/srv/wheels"
_PREAMBLE = "set -e; export DEBIAN_FRONTEND=noninteractive\n"


@dataclass(frozen=True)
class Software:
    """What an administrator has installed on the first server."""

    packages: Sequence[str]
    """The Debian packages. Each entry is one ``apt-get install``, so that a database can run before its client."""
    setup: str = ""
    """A shell script that runs after the installation, on the booted server."""
    answers: str = ""
    """The input of debconf-set-selections."""
    wheels: Sequence[str] = ()
    """The requirements that ``pip install`` can satisfy on the first server."""
    recommends: bool = False
    mirrored: Sequence[str] = ()
    """Further Debian packages that are in the mirror, but not installed. An entry may be the path of a .deb."""
    npm_packages: Sequence[str] = ()
    """What ``npm install --global`` has installed on the first server."""

    @property
    def apt_options(self) -> list[str]:
        return ["-y", "-qq", "--install-recommends" if self.recommends else "--no-install-recommends"]


def bare(images: Images, software: Software) -> str:
    """Return a server that has only hasys, and whose package mirror has the software."""
    lower, packages = images.installed(), [*software.packages, *software.mirrored]

    def download(files: Path) -> None:
        mirror = Path(f"{files}{_MIRROR}")
        (mirror / "partial").mkdir(parents=True)
        subprocess.run(
            ["apt-get", *software.apt_options, "--download-only", "-o", "Debug::NoLocking=1",
             "-o", f"Dir::State::status={lower.split(':')[0]}/var/lib/dpkg/status", "-o", "Dir::Cache::pkgcache=",
             "-o", f"Dir::Cache::archives={mirror}", "install", *" ".join(packages).split()],
            check=True, stdin=subprocess.DEVNULL,
        )  # fmt: skip
        for path in (entry for entry in software.mirrored if entry.endswith(".deb")):
            shutil.copy(path, mirror)
        index = subprocess.run(["dpkg-scanpackages", "."], cwd=mirror, check=True, capture_output=True).stdout
        (mirror / "Packages").write_bytes(index)

    source = f"echo 'deb [trusted=yes] file:{_MIRROR} ./' >>/etc/apt/sources.list; apt-get -qq update"
    return _add_layer(_cached(lower, (packages, software.recommends), download), source)


def installed(images: Images, software: Software) -> str:
    """Return a server on which the software is installed and set up."""
    layers = bare(images, software)
    # An earlier system user shifts the IDs, as on any server with a history.
    commands = ["adduser -q --system --group agent", f"debconf-set-selections <<'END'\n{software.answers}\nEND"]
    commands += (f"apt-get {' '.join(software.apt_options)} install {names}" for names in software.packages)
    layers = _run_booted(layers, "\n".join(commands))
    if software.wheels:
        pip = [sys.executable, "-m", "pip", "wheel", "-q", *software.wheels, "--wheel-dir"]
        layers = _cached(layers, software.wheels, lambda files: subprocess.run([*pip, f"{files}{_WHEELS}"], check=True))
    if names := software.npm_packages:
        npm = ["npm", "install", "--global", "--silent", "--ignore-scripts", *names, "--prefix"]
        layers = _cached(layers, names, lambda files: subprocess.run([*npm, f"{files}/usr/local"], check=True))
    if not software.setup:
        return layers
    return _run_booted(layers, f"export PIP_NO_INDEX=1 PIP_FIND_LINKS={_WHEELS}\n{software.setup}")


def wait_booted(machine: BareMachine) -> None:
    machine.wait_booted(timeout=300)
    machine.run("echo nameserver 127.0.0.1 >/etc/resolv.conf")  # The lab has no name server.


def _run_booted(lower: str, script: str) -> str:
    def build(files: Path) -> None:
        with lab_or_skip() as lab:
            machine = BareMachine(lab, "n1", 11, lower, "192.0.2.11/24")
            wait_booted(machine)
            machine.run(f"{_PREAMBLE}{script}\n", timeout=INSTALL_SECONDS)
            machine.machine.spawn("poweroff")
            until(lambda: not machine.machine.on, 300, "the shutdown", every=0.2)
            machine.power_off()
            subprocess.run(["mv", machine.disk / "files", files], check=True)

    return _cached(lower, script, build)


def _cached(lower: str, key: object, build: Callable[[Path], object]) -> str:
    """Return ``lower`` with one more layer, which ``build`` creates at the given path unless it is cached."""
    layer = CACHE_DIR / "layers" / hashlib.sha256(repr((lower, key)).encode()).hexdigest()[:12]
    with layer.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (layer / "complete").exists():
            shutil.rmtree(layer, ignore_errors=True)
            layer.mkdir()
            build(layer / "files")
            (layer / "complete").touch()
    return f"{layer / 'files'}:{lower}"
