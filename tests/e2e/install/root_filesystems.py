"""Root file systems of freshly installed Debian machines, built once and cached.

Lab machines cannot reach a package mirror, so each root file system contains a local one. It holds everything that a
new user's ``apt install`` would download, and none of those packages is installed.
"""

import fcntl
import hashlib
import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

MIRRORED_PACKAGES = {
    "bullseye": ("dnf",),
    "bookworm": (
        "postgresql", "git", "make", "python3.11-venv", "iputils-arping", "procps", "nginx-light", "keepalived", "dnf",
    ),
    "trixie": ("postgresql",),
}  # fmt: skip
"""The packages besides hasys that the documentation has users install, or that a source installation needs.

dnf is for the tests of the .rpm.
"""
SUITES = ("bookworm", "trixie")
"""The releases on which the installation is tested."""
CACHE_DIR = Path(os.environ.get("HASYS_ROOTS", "/var/cache/hasys-roots"))
MIRROR_DIR = "/srv/debian"
"""The path of the local mirror within the root file system."""
BASE_PACKAGES = "dbus,ca-certificates,bash-completion"
"""The packages that the Debian installer adds on every server to those of priority "important"."""

_FILL_MIRROR_SCRIPT = """set -e
root=$1; shift
export APT_CONFIG=$MMDEBSTRAP_APT_CONFIG
apt-get -y -qq --download-only install "$@"
mkdir "$root$MIRROR"
mv "$root"/var/cache/apt/archives/*.deb "$root$MIRROR/"
cd "$root$MIRROR"
dpkg-scanpackages --multiversion . 2>/dev/null >Packages
rm -rf "$root"/etc/apt/sources.list "$root"/etc/apt/sources.list.d/*
echo "deb [trusted=yes] file:$MIRROR ./" >"$root/etc/apt/sources.list"
env -u APT_CONFIG chroot "$root" apt-get update -qq
"""
"""Runs after the base system is installed, and downloads the given packages and their dependencies to the mirror."""


def ensure_rootfs(suite: str, packages: Sequence[Path], extra: Sequence[str] = ()) -> Path:
    """Return the root file system of a release, building it if necessary. Use it read-only.

    Its mirror has the dependencies of ``packages``, the :data:`MIRRORED_PACKAGES` and the ``extra`` packages, including
    recommended packages.
    """
    mirrored = [*map(str, packages), *MIRRORED_PACKAGES[suite], *extra]
    name = f"extended-{suite}" if extra else suite
    cache_key = [
        suite,
        BASE_PACKAGES,
        _FILL_MIRROR_SCRIPT,
        *(_dependencies(Path(p)) if p.endswith(".deb") else p for p in sorted(mirrored)),
    ]
    rootfs_dir = CACHE_DIR / f"{name}-{hashlib.sha256(repr(cache_key).encode()).hexdigest()[:12]}"
    CACHE_DIR.mkdir(parents=True, exist_ok=True)
    with (CACHE_DIR / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not rootfs_dir.is_dir():
            for old in CACHE_DIR.glob(f"{name}-*"):
                shutil.rmtree(old)
            _build(suite, mirrored, rootfs_dir)
    return rootfs_dir


def _build(suite: str, mirrored: Sequence[str], target: Path) -> None:
    partial = target.with_name(f"half-{target.name}")
    shutil.rmtree(partial, ignore_errors=True)
    script = CACHE_DIR / "fill"
    script.write_text(_FILL_MIRROR_SCRIPT)
    quoted = " ".join(f"'{package}'" for package in mirrored)
    subprocess.run(
        ["mmdebstrap", "--quiet", "--skip=cleanup/apt/lists", "--variant=important", f"--include={BASE_PACKAGES}",
         f"--customize-hook=MIRROR={MIRROR_DIR} sh {script} \"$1\" {quoted}", suite, str(partial)],
        check=True, stdin=subprocess.DEVNULL,
    )  # fmt: skip
    partial.rename(target)


def _dependencies(package: Path) -> str:
    """Return the dependency fields of a package.

    They are part of the cache key, so a rebuilt package with the same dependencies reuses the root file system.
    """
    fields = ["Depends", "Pre-Depends", "Recommends"]
    return subprocess.run(["dpkg-deb", "-f", package, *fields], check=True, capture_output=True, text=True).stdout
