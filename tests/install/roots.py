"""Root file systems of Debian machines as their installer leaves them, made once and kept in a folder.

The machines of a lab reach no mirror. So each root has one of its own, a folder that apt reads like any other: in it is
what a new user's ``apt install`` would fetch, and nothing of that is installed.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

MIRRORED_PACKAGES = {
    "bookworm": (
        "postgresql", "git", "make", "python3.11-venv", "iputils-arping", "procps", "nginx-light", "keepalived",
    ),
    "trixie": ("postgresql",),
}  # fmt: skip
"""What pages tell their readers to install besides hasys, and what it took before there were packages."""
SUITES = tuple(MIRRORED_PACKAGES)
CACHE_DIR = Path(os.environ.get("HASYS_ROOTS", "/var/cache/hasys-roots"))
MIRROR_DIR = "/srv/debian"
"""The folder with packages, in the root."""
BASE_PACKAGES = "dbus,ca-certificates,bash-completion"
"""What the installer adds to the packages of priority "important" wherever it makes a server."""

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
"""After the packages of the system: what users will ask for, with all that it needs, goes to the mirror."""


def ensure_rootfs(suite: str, packages: Sequence[Path]) -> Path:
    """The root file system of a release, to be used read-only: apt can install there what these packages need, and what
    is offered; recommended ones come along."""
    mirrored = [*map(str, packages), *MIRRORED_PACKAGES[suite]]
    cache_key = [
        suite,
        BASE_PACKAGES,
        _FILL_MIRROR_SCRIPT,
        *(_dependencies(Path(p)) if p.endswith(".deb") else p for p in sorted(mirrored)),
    ]
    rootfs_dir = CACHE_DIR / f"{suite}-{hashlib.sha256(repr(cache_key).encode()).hexdigest()[:12]}"
    CACHE_DIR.mkdir(parents=True, exist_ok=True)
    with (CACHE_DIR / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not rootfs_dir.is_dir():
            for old in CACHE_DIR.glob(f"{suite}-*"):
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
    """What a package wants beside it: a rebuilt one wants the same, and the root is used again."""
    fields = ["Depends", "Pre-Depends", "Recommends"]
    return subprocess.run(["dpkg-deb", "-f", package, *fields], check=True, capture_output=True, text=True).stdout
