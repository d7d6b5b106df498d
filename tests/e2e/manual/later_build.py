"""The packages of a later build and of the previous release, and the libraries that pip needs without the internet."""

import fcntl
import hashlib
import re
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Callable
from pathlib import Path

from tests import ROOT
from tests.e2e.install.root_filesystems import CACHE_DIR
from tests.support.lab.old_version import OLD_COMMIT
from tools.packages.tree import RUNTIME_DIR, SITE_DIR
from tools.version import write_version

LATER_VERSION = "99.0.0"


def later_package(package: Path) -> Path:
    """Return the same .deb with the version :data:`LATER_VERSION`."""
    name = f"hasys_{LATER_VERSION}.deb"

    def build(directory: Path) -> None:
        tree = directory / "tree"
        subprocess.run(["dpkg-deb", "--raw-extract", package, tree], check=True)
        write_version(tree / SITE_DIR, LATER_VERSION)
        (tree / RUNTIME_DIR / "version").write_text(f"{LATER_VERSION}\n")
        _set_version_field(tree / "DEBIAN/control")
        subprocess.run(["dpkg-deb", "-Znone", "--build", tree, directory / name], check=True)
        shutil.rmtree(tree)

    return _cached("later-package", package, build) / name


def previous_package() -> Path:
    """Return the .deb of the previous release, which its own tools build with Debian's Python."""

    def build(directory: Path) -> None:
        script = """git clone -q --shared "$1" source; cd source; git checkout -q "$2"
            PYTHON=/usr/bin/python3 VENV=.venv sh tools/setup.sh; .venv/bin/python -m tools.packages deb
            mv dist/hasys_*.deb ..; cd ..; rm -rf source"""
        subprocess.run(["sh", "-ec", script, "build", ROOT, OLD_COMMIT], cwd=directory, check=True)

    return next(_cached("previous-package", OLD_COMMIT, build).glob("*.deb"))


def later_wheel(wheel: Path, directory: Path) -> Path:
    """Write the same wheel with the version :data:`LATER_VERSION` to ``directory``, and return its path."""
    old, new = "-".join(wheel.name.split("-")[:2]), f"hasys-{LATER_VERSION}"
    tree, target = directory / "tree", directory / wheel.name.replace(old, new)
    shutil.unpack_archive(wheel, tree, "zip")
    write_version(tree, LATER_VERSION)
    metadata = (tree / f"{old}.dist-info").rename(tree / f"{new}.dist-info")
    _set_version_field(metadata / "METADATA")
    (metadata / "RECORD").write_text((metadata / "RECORD").read_text("utf-8").replace(old, new), "utf-8")
    with zipfile.ZipFile(target, "w") as archive:
        for path in sorted(tree.rglob("*")):
            archive.write(path, path.relative_to(tree))
    return target


def wheel_libraries(wheel: Path) -> Path:
    """Return a directory with the wheels that hasys needs with all its extras, for the Python that runs the tests."""

    def build(directory: Path) -> None:
        requirement = f"{wheel}[top,telemetry,manager]"
        subprocess.run([sys.executable, "-m", "pip", "wheel", "-q", "-w", directory, requirement], check=True)
        (directory / wheel.name).unlink()

    return _cached("libraries", wheel, build)


def _set_version_field(path: Path) -> None:
    path.write_text(re.sub(r"(?m)^Version: .*", f"Version: {LATER_VERSION}", path.read_text("utf-8")), "utf-8")


def _cached(kind: str, source: Path | str, build: Callable[[Path], None]) -> Path:
    """Return the directory that ``build`` fills for ``source``. It replaces the one for any other source."""
    identity = (source.name, source.stat().st_mtime) if isinstance(source, Path) else source
    key = hashlib.sha256(repr(identity).encode()).hexdigest()[:12]
    directory, partial = CACHE_DIR / f"{kind}-{key}", CACHE_DIR / f"{kind}-partial"
    with (CACHE_DIR / f"{kind}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not directory.is_dir():
            for outdated in CACHE_DIR.glob(f"{kind}-*"):
                shutil.rmtree(outdated)
            partial.mkdir()
            build(partial)
            partial.rename(directory)
    return directory
