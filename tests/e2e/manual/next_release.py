"""A mirror of Debian 13, from which the manual's Debian 12 servers can upgrade."""

import fcntl
import shutil
import subprocess
from pathlib import Path

from tests.e2e.install.bare_machine import BareMachine
from tests.e2e.install.root_filesystems import CACHE_DIR, MIRROR_DIR


def download(dpkg_status: Path) -> Path:
    """Return a mirror with what ``apt full-upgrade`` needs on a machine that has the packages in ``dpkg_status``."""
    directory = CACHE_DIR / "downloads/trixie"
    mirror = directory / "archives"
    for partial in (mirror / "partial", directory / "lists/partial"):
        partial.mkdir(parents=True, exist_ok=True)
    query = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Codename: bookworm", "Label: Debian"]
    settings = {
        "Dir::Etc::sourcelist": directory / "sources.list", "Dir::Etc::sourceparts": "-",
        "Dir::State::lists": directory / "lists", "Dir::State::status": directory / "status",
        "Dir::State::extended_states": directory / "extended_states", "Dir::Cache::archives": mirror,
        "Dir::Cache::pkgcache": "", "Dir::Cache::srcpkgcache": "", "Debug::NoLocking": 1,
        "APT::Install-Recommends": 1,
    }  # fmt: skip
    apt = ["apt-get", "-y", "-qq", *(f"-o{name}={value}" for name, value in settings.items())]
    with (directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        # A copy, because apt would resolve /proc/PID/root to the root of this host. It must fetch held packages too.
        (directory / "status").write_bytes(dpkg_status.read_bytes().replace(b"\nStatus: hold ", b"\nStatus: install "))
        url = subprocess.check_output(query, text=True).split()[0]
        (directory / "sources.list").write_text(f"deb {url} trixie main\n")
        for action in (["update"], ["--download-only", "dist-upgrade"]):
            subprocess.run([*apt, *action], check=True, stdin=subprocess.DEVNULL)
        index = mirror / "Packages"
        # apt gives an archive the server's modification time, but its inode changes on arrival.
        if not index.exists() or any(deb.stat().st_ctime > index.stat().st_ctime for deb in mirror.glob("*.deb")):
            index.write_bytes(subprocess.check_output(["dpkg-scanpackages", "."], cwd=mirror))
    return mirror


def offer(machine: BareMachine) -> None:
    """Name the machine's mirror after its release, and put that of the next release beside it."""
    root = machine.machine.root
    shutil.copytree(download(root / "var/lib/dpkg/status"), root / "srv/trixie")
    machine.run(f"ln -s {MIRROR_DIR} /srv/bookworm && sed -i 's|{MIRROR_DIR}|/srv/bookworm|' /etc/apt/sources.list")
    machine.run("chmod -R a+rX /srv/trixie && apt-get -qq update")
