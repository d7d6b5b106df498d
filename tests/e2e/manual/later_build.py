"""The package and the wheel of a later build, and the libraries that pip needs on a machine without internet access."""

import fcntl
import hashlib
import re
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Callable
from pathlib import Path

from tests.e2e.install.root_filesystems import CACHE_DIR
from tools.version import write_version

LATER_VERSION = "99.0.0"


def later_package(package: Path) -> Path:
    """Return the same .deb with the version :data:`LATER_VERSION`."""
    name = f"hasys_{LATER_VERSION}.deb"

    def build(directory: Path) -> None:
        tree = directory / "tree"
        subprocess.run(["dpkg-deb", "--raw-extract", package, tree], check=True)
        write_version(tree / "usr/lib/hasys/lib/all", LATER_VERSION)
        _set_version_field(tree / "DEBIAN/control")
        subprocess.run(["dpkg-deb", "-Znone", "--build", tree, directory / name], check=True)
        shutil.rmtree(tree)

    return _cached("later-package", package, build) / name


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


def _cached(kind: str, source: Path, build: Callable[[Path], None]) -> Path:
    """Return the directory that ``build`` fills for ``source``. It replaces the one for any other source."""
    key = hashlib.sha256(repr((source.name, source.stat().st_mtime)).encode()).hexdigest()[:12]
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
