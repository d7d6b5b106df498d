"""The versions of Python, the libraries and the system programs that hasys runs on, and whether they were tested."""

import importlib.metadata
import json
import operator
import os
import platform
import re
import shutil
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from hasys.util import commands

_OPERATORS: dict[str, Callable[..., bool]] = {
    ">=": operator.ge, "<=": operator.le, "==": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt,
}  # fmt: skip
_SBIN_PATH = "/usr/local/sbin:/usr/sbin:/sbin"
"""The directories in which ``nft`` is installed. On Debian, an ordinary user's ``PATH`` lacks them."""
_TIMEOUT_SECONDS = 5
"""Time limit for a program to print its version."""


@dataclass(frozen=True, slots=True)
class Library:
    """A dependency of hasys, with its tested version range and its installed version ("" if it is not installed)."""

    name: str
    tested_range: str
    installed_version: str

    @property
    def is_tested(self) -> bool:
        """Whether the installed version is in the tested range.

        ``make lowest`` and ``make newest`` run all tests with the two ends of the range.
        """
        return bool(self.installed_version) and all(
            _OPERATORS[sign](_version_key(self.installed_version), _version_key(version))
            for sign, version in re.findall(r"([<>=!]+)\s*([^,\s]+)", self.tested_range)
        )


def _version_key(version: str) -> tuple[list[int], str, int]:
    """Return a sort key for a version, by which 0.66b2 precedes 0.66 and 6 equals 6.0."""
    release, letter, number = re.findall(r"^(\d+(?:\.\d+)*)(?:(a|b|rc)(\d+))?", version)[0]
    numbers = [int(part) for part in release.split(".")]
    while numbers and not numbers[-1]:
        numbers.pop()
    return numbers, letter or "release", int(number or 0)


def list_libraries() -> list[Library]:
    """Return the dependencies that the installed package declares.

    An optional dependency, such as one for ``hasys top`` or telemetry, is omitted if it is not installed.
    """
    package, libraries = _package_metadata(), []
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
    """Return the tested Python versions, such as ``3.15``, oldest first."""
    package = _package_metadata()
    classifiers = package.metadata.get_all("Classifier") or [] if package else []
    return [line.rpartition(" ")[2] for line in classifiers if re.search(r":: Python :: 3\.\d+$", line)]


def _package_metadata() -> importlib.metadata.Distribution | None:
    """Return the package metadata of hasys, or None if its directory was copied instead of installed."""
    try:
        return importlib.metadata.distribution("hasys")
    except importlib.metadata.PackageNotFoundError:
        return None


def system_facts() -> Iterator[tuple[str, str]]:
    """Yield the name and value of each fact about the system that could be determined, except for the libraries."""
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
    """Return the version that a program prints, or "" if the program is missing or its output does not match."""
    path = shutil.which(program, path=f"{os.environ.get('PATH', os.defpath)}:{_SBIN_PATH}")
    if path is None:
        return ""
    output = commands.output_or_empty([path, *(args or ["--version"])], timeout=_TIMEOUT_SECONDS, check=False)
    match = re.search(pattern, output)
    return match[1] if match else ""


def _source_commit() -> str:
    """Return the commit that this program was built from, or "" if it is unknown.

    In a Git clone, this is the current commit, with ``+`` if files are modified. Otherwise it is the commit that pip
    recorded during installation.
    """
    clone = Path(__file__).resolve().parents[3]
    if (clone / ".git").exists():
        args = ("--no-optional-locks", "-C", str(clone), "describe", "--always", "--exclude=*", "--dirty=+")
        return _program_version("git", r"^(\S+)", *args)
    package = _package_metadata()
    direct_url = package.read_text("direct_url.json") if package else None
    return str(json.loads(direct_url).get("vcs_info", {}).get("commit_id", ""))[:7] if direct_url else ""
