"""Build the wheel and the sdist of hasys itself."""

import gzip
import io
import os
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

from tools.packages import ROOT, Release, compiler, remove_earlier_builds
from tools.packages.progress import Progress

_RUN_HOOK_SCRIPT = (
    "import importlib, sys; sys.path.insert(0, 'web'); _, module, step, directory = sys.argv;"
    " getattr(importlib.import_module(module), step)(directory)"
)
_BUILD_HOOKS = {"build_sdist": "backend", "build_wheel": "setuptools.build_meta"}
"""The module of each build hook. The first hook also builds the web manager's page, which the second reuses."""
_FAST_PATH = "hasys/directories/native/_native.abi3.so"
_STEPS = {"build_sdist": "building the web manager and the sdist", "build_wheel": "building the wheel"}


def build(release: Release, dist: Path, progress: Progress) -> tuple[Path, Path]:
    """Build the wheel and the sdist and return their paths."""
    for stale in (*ROOT.glob("build/lib*"), ROOT / "hasys.egg-info", *dist.glob("hasys-*.whl")):  # would be packaged
        shutil.rmtree(stale) if stale.is_dir() else stale.unlink(missing_ok=True)
    remove_earlier_builds(dist, "hasys-[0-9]*.tar.gz")
    environment = {**os.environ, "SOURCE_DATE_EPOCH": str(release.epoch)}
    progress("preparing the C compiler")
    compiler_environment = compiler.environment(release.machine, ROOT / "build")
    for hook, module in _BUILD_HOOKS.items():
        progress(_STEPS[hook])
        command = [sys.executable, "-c", _RUN_HOOK_SCRIPT, module, hook, str(dist)]
        if hook == "build_wheel":
            environment |= compiler_environment
        result = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
        if result.returncode:
            raise SystemExit(f"packages: {hook} failed:\n{result.stderr}")
    sdist = dist / f"hasys-{release.version}.tar.gz"
    _normalize_sdist(sdist, release.epoch)
    (wheel,) = dist.glob(f"hasys-{release.version}-*.whl")
    with zipfile.ZipFile(wheel) as archive:
        if _FAST_PATH not in archive.namelist():  # setuptools ignores the errors of an optional extension.
            raise SystemExit(f"packages: the fast path could not be compiled:\n{result.stderr}")
        unexpected = {name.partition("/")[0] for name in archive.namelist()} - {
            "hasys",
            *_metadata_directories(release.version),
        }
    if unexpected:  # these would be installed at the top of site-packages
        raise SystemExit(f"packages: the wheel must have nothing but hasys at its top: {', '.join(sorted(unexpected))}")
    return wheel, sdist


def _metadata_directories(version: str) -> tuple[str, ...]:
    return f"hasys-{version}.dist-info", f"hasys-{version}.data"


def _normalize_sdist(sdist: Path, epoch: int) -> None:
    """Rewrite the sdist in a fixed order, without this machine's timestamps and owners."""
    buffer = io.BytesIO()
    with tarfile.open(sdist) as old, tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as new:
        for member in sorted(old.getmembers(), key=lambda entry: entry.name):
            member.mtime, member.uid, member.gid, member.uname, member.gname = epoch, 0, 0, "root", "root"
            member.pax_headers = {}
            new.addfile(member, old.extractfile(member) if member.isfile() else None)
    sdist.write_bytes(gzip.compress(buffer.getvalue(), 9, mtime=epoch))
