"""Download the wheels that the .deb and the .rpm bundle.

The versions and the hashes come from requirements.lock.
"""

import hashlib
import importlib.metadata
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name, parse_wheel_filename

from tools.packages import ROOT
from tools.packages.progress import Progress
from tools.packages.tree import PYTHON_VERSION

_MANYLINUX_SUFFIXES = ("2014", *(f"_2_{minor}" for minor in range(17, 29)))
"""The manylinux tags whose wheels work with the oldest supported glibc."""
_FROM_SOURCE = {"pysyncobj"}
"""Projects without a wheel on PyPI. They are pure Python, so a wheel is built from the sdist that the lock file
pins.
"""
_LOCK_ENTRY_PATTERN = re.compile(r"^([a-z0-9._-]+)==.*?(?=^[a-z])", re.M | re.S)
_MARKER_PATTERN = re.compile(r"^([^\s;]+) *;[^\\\n]*")


def fetch(machine: str, directory: Path, progress: Progress) -> list[Path]:
    """Return the wheels of all dependencies of hasys for an architecture (``x86_64`` or ``aarch64``)."""
    needed = _required_projects(PYTHON_VERSION)
    lock = hashlib.sha256((ROOT / "requirements.lock").read_bytes()).hexdigest()[:12]
    cache = directory / f"{machine}-{PYTHON_VERSION}-{lock}"
    cache.mkdir(parents=True, exist_ok=True)
    if {parse_wheel_filename(wheel.name)[0] for wheel in cache.glob("*.whl")} != needed:
        progress(f"downloading {len(needed)} libraries")
        _download(needed, machine, PYTHON_VERSION, cache)
    return sorted(cache.glob("*.whl"))


def _download(names: set[str], machine: str, python: str, directory: Path) -> None:
    for old in directory.iterdir():
        old.unlink()
    locked = {
        m[1]: m[0] for m in _LOCK_ENTRY_PATTERN.finditer((ROOT / "requirements.lock").read_text("utf-8") + "\nend")
    }
    target = ["--only-binary=:all:", "--python-version", python, "--implementation", "cp"]
    target += [arg for abi in (f"cp{python.replace('.', '')}", "abi3", "none") for arg in ("--abi", abi)]
    target += [arg for glibc in _MANYLINUX_SUFFIXES for arg in ("--platform", f"manylinux{glibc}_{machine}")]
    _run_pip("download", *target, lines=[locked[n] for n in sorted(names - _FROM_SOURCE)], destination=directory)
    _run_pip(
        "wheel", "--no-build-isolation", lines=[locked[n] for n in sorted(names & _FROM_SOURCE)], destination=directory
    )


def _run_pip(command: str, *args: str, lines: list[str], destination: Path) -> None:
    if not lines:
        return
    requirements_file = destination / "wanted.txt"
    requirements_file.write_text("\n".join(_MARKER_PATTERN.sub(r"\1 ", line) for line in lines), "utf-8")
    common_args = ["-qq", "--disable-pip-version-check", "--no-deps", "--require-hashes"]
    output_option = "--wheel-dir" if command == "wheel" else "--dest"
    argv = [
        sys.executable,
        "-m",
        "pip",
        command,
        *common_args,
        *args,
        "--requirement",
        str(requirements_file),
        output_option,
        str(destination),
    ]
    subprocess.run(argv, check=True)
    requirements_file.unlink()


def _required_projects(python: str) -> set[str]:
    """Return the names of all dependencies of hasys on a Python version, including extras.

    The dependencies are read from the metadata of the installed packages.
    """
    environment = {"python_version": python, "python_full_version": f"{python}.0"}
    visited: set[tuple[str, str]] = set()

    def walk(name: str, extras: Iterable[str]) -> Iterator[str]:
        for extra in {"", *extras} - {extra for visited_name, extra in visited if visited_name == name}:
            visited.add((name, extra))
            for requirement in map(Requirement, importlib.metadata.requires(name) or []):
                if requirement.marker is None or requirement.marker.evaluate({**environment, "extra": extra}):
                    needed = canonicalize_name(requirement.name)
                    yield needed
                    yield from walk(needed, requirement.extras)

    return set(walk("hasys", importlib.metadata.metadata("hasys").get_all("Provides-Extra") or []))
