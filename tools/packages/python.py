"""Build the installation tree of hasys-python, a private Python for distributions that have no suitable one.

The tree is a subset of the conda-forge packages in ``packaging/python/MACHINE.lock``: the interpreter, the standard
library, and the shared libraries that its extension modules need.
"""

import hashlib
import json
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from tools.packages import PACKAGING_DIR, elf, shrink, tree

NAME = "hasys-python"
INSTALL_DIR = Path("usr/lib") / NAME
_PYTHON = "python3.11"
_PLATFORMS = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}
_OMITTED = (
    "__pycache__", "*.orig", "*.a", "config-3.*", "site-packages", "test", "tests", "_test*", "_xx*", "xx*", "distutils",
    "ensurepip", "idlelib", "lib2to3", "pydoc_data", "turtle*", "venv",
    # These modules need large libraries, or libraries under the GPL or the LGPL.
    "tkinter", "_tkinter.*", "curses", "_curses*", "readline.*", "_crypt.*", "nis.*",
)  # fmt: skip
"""The parts of the standard library that hasys does not use."""
_CA_BUNDLES = {"deb": "/etc/ssl/certs/ca-certificates.crt", "rpm": "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem"}
_COPYRIGHT = """\
This package contains unmodified releases of the following software as built by conda-forge, except that the
installation path was changed and unused files were removed. The license texts are in the directory licenses.
On Debian, the Apache License is also in /usr/share/common-licenses/Apache-2.0.

"""


def is_available() -> bool:
    """Return whether this machine has the program that downloads the packages."""
    return shutil.which("micromamba") is not None


def build(root: Path, machine: str, work: Path, epoch: int) -> None:
    """Write the tree to ``root``."""
    lock = (PACKAGING_DIR / "python" / f"{machine}.lock").read_text("utf-8")
    digest = hashlib.sha256(lock.encode()).hexdigest()
    prefix = work / f"python-{machine}-{digest[:12]}"
    hashes = dict(line.split() for line in lock.splitlines() if not line.startswith("#"))
    if not prefix.is_dir():
        _download(hashes, machine, prefix)
    shutil.rmtree(root, ignore_errors=True)
    home = root / INSTALL_DIR
    shutil.copytree(prefix / "lib" / _PYTHON, home / "lib" / _PYTHON, ignore=shutil.ignore_patterns(*_OMITTED))
    (home / "bin").mkdir()
    shutil.copy(prefix / "bin" / _PYTHON, home / "bin")
    _copy_libraries(prefix, home)
    shrink.strip_debug_symbols(home)
    for path in (home / "lib").rglob("*"):
        if path.is_file():  # Debian forbids executable libraries, and some modules' shebang lines name another Python.
            path.chmod(0o644)
    subprocess.run(["eu-strip", str(home / "bin" / _PYTHON)], check=True)
    (home / "build-id").write_text(f"{digest}\n")
    documentation = root / "usr/share/doc" / NAME
    shutil.copytree(prefix / "licenses", documentation / "licenses")
    lines = [f"{record['name']} {record['version']}: {record['license']}\n" for record in _read_records(prefix)]
    (documentation / "copyright").write_text(_COPYRIGHT + "".join(lines), "utf-8")
    elf.check(root, machine)
    tree.normalize(root, epoch)


def link_certificates(root: Path, package_format: str, epoch: int) -> None:
    """Make the private OpenSSL trust the CAs of the system. SUSE has only the directory, and Red Hat only the file."""
    directory = root / INSTALL_DIR / "ssl"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    (directory / "cert.pem").symlink_to(_CA_BUNDLES[package_format])
    (directory / "certs").symlink_to("/etc/ssl/certs")
    tree.normalize(root, epoch)


def _download(hashes: Mapping[str, str], machine: str, prefix: Path) -> None:
    """Install the pinned packages in ``prefix``, with their embedded paths changed to the installation directory."""
    partial = prefix.with_name(f"partial-{prefix.name}")
    shutil.rmtree(partial, ignore_errors=True)
    subprocess.run(
        ["micromamba", "create", "--quiet", "--yes", "--prefix", str(partial), "--relocate-prefix", f"/{INSTALL_DIR}",
         "--platform", _PLATFORMS[machine], "--override-channels", "--channel", "conda-forge", "--no-deps", "--no-pyc",
         "--always-copy", *hashes],
        check=True, stdout=subprocess.DEVNULL,
    )  # fmt: skip
    for unused in partial.glob("conda-meta/pip-*.json"):  # micromamba adds pip to every Python. It is not packaged.
        unused.unlink()
    records = list(_read_records(partial))
    installed = {"{name}={version}={build}".format_map(record): record["sha256"] for record in records}
    if different := sorted({name for name, _ in installed.items() ^ hashes.items()}):
        raise SystemExit(f"packages: these downloads differ from {machine}.lock: {', '.join(different)}")
    for record in records:
        licenses = Path(record["extracted_package_dir"], "info/licenses")
        if record["license"] != "blessing":  # SQLite is in the public domain, and has no license text.
            shutil.copytree(licenses, partial / "licenses" / record["name"])
    partial.rename(prefix)


def _read_records(prefix: Path) -> Iterator[Any]:
    for path in sorted(prefix.glob("conda-meta/*.json")):
        yield json.loads(path.read_text("utf-8"))


def _copy_libraries(prefix: Path, home: Path) -> None:
    """Copy the shared libraries that the files below ``home`` need, directly or indirectly.

    The lock files omit the C++ runtime on purpose. The interpreter searches its own directory first, so a copy would
    also replace the system's version for the system libraries that hasys loads.
    """
    pending = [home / "bin" / _PYTHON, *home.rglob("*.so")]
    while pending:
        binary = elf.read(pending.pop())
        for name in binary.libraries if binary else ():
            source, target = prefix / "lib" / name, home / "lib" / name
            if source.exists() and not target.exists():
                shutil.copy(source, target)
                pending.append(target)
