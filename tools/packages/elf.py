"""Check that the compiled files of a package load on every system that the package claims to support."""

import os
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

GLIBC = "2.28"
"""The oldest supported version of glibc, which is that of Red Hat 8."""
_NEWEST_SYMBOL_VERSIONS = {"GLIBC": GLIBC, "GLIBCXX": "3.4.25", "CXXABI": "1.3.11", "GCC": "7.0.0"}
"""The newest symbol versions of glibc and of the runtime libraries of GCC 8, which Red Hat 8 was built with."""
SYSTEM_LIBRARIES = frozenset({
    "ld-linux-aarch64.so.1", "ld-linux-x86-64.so.2", "libc.so.6", "libdl.so.2", "libgcc_s.so.1", "libm.so.6",
    "libpthread.so.0", "libresolv.so.2", "librt.so.1", "libstdc++.so.6", "libutil.so.1", "libz.so.1",
})  # fmt: skip
"""The libraries that the dependencies of the packages provide. A package must contain all others that it needs."""
_MACHINES = {62: "x86_64", 183: "aarch64"}
_MAGIC = b"\x7fELF"


@dataclass(frozen=True, slots=True)
class Binary:
    """The requirements of an executable or a shared library."""

    machine: str
    libraries: tuple[str, ...]
    symbol_versions: tuple[str, ...]


def read(path: Path) -> Binary | None:
    """Return the requirements of a file, or ``None`` if it is not an ELF file."""
    with path.open("rb") as file:
        header = file.read(20)
    if not header.startswith(_MAGIC):
        return None
    command = ["readelf", "--wide", "--dynamic", "--version-info", str(path)]
    output = subprocess.check_output(command, text=True, env={**os.environ, "LC_ALL": "C"})
    return Binary(
        _MACHINES.get(int.from_bytes(header[18:], "little"), "another machine"),
        tuple(re.findall(r"\(NEEDED\).*\[(.+)\]", output)),
        tuple(re.findall(r"Name: (\S+) +Flags: none +Version:", output)),
    )


def check(root: Path, machine: str) -> None:
    """Abort the build if a file below ``root`` is for another machine or needs more than the oldest system has."""
    files = sorted(path for path in root.rglob("*") if path.is_file() and not path.is_symlink())
    available = SYSTEM_LIBRARIES | {path.name for path in files}
    problems = [
        f"  {path.relative_to(root)}: {problem}"
        for path in files
        if (binary := read(path))
        for problem in find_problems(binary, machine, available)
    ]
    if problems:
        raise SystemExit(
            "\n".join([f"packages: these files would not load on {machine} with glibc {GLIBC}:", *problems])
        )


def find_problems(binary: Binary, machine: str, available: frozenset[str]) -> Iterator[str]:
    """Yield each reason why the file would not load on the oldest system, with the ``available`` libraries."""
    if binary.machine != machine:
        yield f"is built for {binary.machine}"
    for library in binary.libraries:
        if library not in available:
            yield f"needs {library}"
    for symbol_version in binary.symbol_versions:
        family, _, version = symbol_version.partition("_")
        newest = _NEWEST_SYMBOL_VERSIONS.get(family)
        if newest is None or symbol_version in ("CXXABI_TM_1", "CXXABI_FLOAT128"):
            continue
        if not version[0].isdigit() or _parse(version) > _parse(newest):  # GLIBC_ABI_DT_RELR is of glibc 2.36.
            yield f"needs {symbol_version}"


def _parse(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))
