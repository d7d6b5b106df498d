"""What this program runs on, and whether that was tested: Python, the libraries, the programs of the system."""

from __future__ import annotations

import importlib.metadata
import json
import operator
import os
import platform
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

_OPERATORS: dict[str, Callable[..., bool]] = {
    ">=": operator.ge, "<=": operator.le, "==": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt,
}  # fmt: skip
_SBIN_PATH = "/usr/local/sbin:/usr/sbin:/sbin"
"""Where nft is; an ordinary user's PATH lacks them on Debian."""
_TIMEOUT_SECONDS = 5
"""Seconds for a program to say its version."""


@dataclass(frozen=True, slots=True)
class Library:
    """A package that hasys asks for; ``installed_version`` is empty when it is not installed."""

    name: str
    tested_range: str
    installed_version: str

    @property
    def is_tested(self) -> bool:
        """Both ends of the range are tried with every test (``make lowest``, ``make newest``)."""
        return bool(self.installed_version) and all(
            _OPERATORS[sign](_version_key(self.installed_version), _version_key(version))
            for sign, version in re.findall(r"([<>=!]+)\s*([^,\s]+)", self.tested_range)
        )


def _version_key(version: str) -> tuple[list[int], str, int]:
    """What sorts versions; 0.66b2 is before 0.66, and 6 is 6.0."""
    release, letter, number = re.findall(r"^(\d+(?:\.\d+)*)(?:(a|b|rc)(\d+))?", version)[0]
    numbers = [int(part) for part in release.split(".")]
    while numbers and not numbers[-1]:
        numbers.pop()
    return numbers, letter or "release", int(number or 0)


def list_libraries() -> list[Library]:
    """As the installed package names them; one that only ``hasys top`` or the telemetry needs may be missing."""
    package, libraries = _distribution(), []
    for line in (package and package.requires) or []:
        requirement, _, marker = line.partition(";")
        name, tested_range = re.findall(r"^([\w.-]+)(?:\[.*?\])?\s*(.*?)\s*$", requirement)[0]
        try:
            libraries.append(Library(name, tested_range, importlib.metadata.version(name)))
        except importlib.metadata.PackageNotFoundError:
            if not marker:
                libraries.append(Library(name, tested_range, ""))
    return libraries


def tested_pythons() -> list[str]:
    """As ``3.11``; the oldest first."""
    package = _distribution()
    classifiers = package.metadata.get_all("Classifier") or [] if package else []
    return [line.rpartition(" ")[2] for line in classifiers if re.search(r":: Python :: 3\.\d+$", line)]


def _distribution() -> importlib.metadata.Distribution | None:
    """None in a folder that was copied instead of installed."""
    try:
        return importlib.metadata.distribution("hasys")
    except importlib.metadata.PackageNotFoundError:
        return None


def system_facts() -> Iterator[tuple[str, str]]:
    """Name and value of each thing that could be found out, but for the libraries."""
    facts = {
        "commit": _source_commit(),
        "python": platform.python_version(),
        "installed": sys.prefix,
        "system": _os_name(),
        "kernel": f"{platform.system()} {platform.release()} {platform.machine()}",
        "systemd": _program_version("systemctl", r"^systemd (\d+)"),
        "nftables": _program_version("nft", r"^nftables v(\S+)"),
    }
    return ((name, value) for name, value in facts.items() if value)


def _os_name() -> str:
    try:
        return platform.freedesktop_os_release()["PRETTY_NAME"]
    except OSError:
        return ""


def _program_version(program: str, pattern: str, *args: str) -> str:
    """The version that a program tells; empty when it is not here, or does not say."""
    path = shutil.which(program, path=f"{os.environ.get('PATH', os.defpath)}:{_SBIN_PATH}")
    if path is None:
        return ""
    try:
        result = subprocess.run(
            [path, *(args or ["--version"])], capture_output=True, text=True, timeout=_TIMEOUT_SECONDS, check=False
        )
    except (OSError, subprocess.SubprocessError):
        return ""
    match = re.search(pattern, result.stdout)
    return match[1] if match else ""


def _source_commit() -> str:
    """Of the clone that this runs from, with a + when files differ from it; or what pip noted when it installed it."""
    clone = Path(__file__).resolve().parents[2]
    if (clone / ".git").exists():
        args = ("--no-optional-locks", "-C", str(clone), "describe", "--always", "--exclude=*", "--dirty=+")
        return _program_version("git", r"^(\S+)", *args)
    package = _distribution()
    direct_url = package.read_text("direct_url.json") if package else None
    return str(json.loads(direct_url).get("vcs_info", {}).get("commit_id", ""))[:7] if direct_url else ""
