"""The private Python of the .deb and the .rpm.

It is a subset of the conda-forge packages in ``packaging/python/MACHINE.lock``: the interpreter, the standard library,
and the shared libraries that its extension modules need.
"""

import hashlib
import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tools.packages import PACKAGING_DIR, ROOT, elf, tree

_PYTHON = f"python{tree.PYTHON_VERSION}"
_OMITTED = (
    "__pycache__", "*.orig", "*.a", "config-3.*", "site-packages", "test", "tests", "_test*", "_xx*", "xx*",
    "ensurepip", "idlelib", "pydoc_data", "turtle*", "venv",
    # These modules need large libraries, or libraries under the GPL or the LGPL.
    "tkinter", "_tkinter.*", "curses", "_curses*", "readline.*",
)  # fmt: skip
"""The parts of the standard library that hasys does not use."""
_CA_BUNDLES = {"deb": "/etc/ssl/certs/ca-certificates.crt", "rpm": "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem"}


def fetch(machine: str, work: Path) -> Path:
    """Install the pinned packages below ``work``, with the paths of the installed package, and return their prefix."""
    lock = PACKAGING_DIR / "python" / f"{machine}.lock"
    prefix = work / f"runtime-{machine}-{hashlib.sha256(lock.read_bytes()).hexdigest()[:12]}"
    if not prefix.is_dir():
        options = "--machine", machine, "--final-prefix", f"/{tree.RUNTIME_DIR}"
        subprocess.run(["sh", ROOT / "tools/conda.sh", lock, prefix, *options], check=True)
    if not (prefix / "licenses").is_dir():  # They are in conda's cache, which may be gone at the next build.
        for record in _read_records(prefix):
            if record["license"] != "blessing":  # SQLite is in the public domain, and has no license text.
                licenses = Path(record["extracted_package_dir"], "info/licenses")
                shutil.copytree(licenses, prefix / "partial-licenses" / record["name"], dirs_exist_ok=True)
        (prefix / "partial-licenses").rename(prefix / "licenses")
    return prefix


def copy(prefix: Path, root: Path) -> str:
    """Copy the needed files from ``prefix`` into the tree at ``root``. Return a line for each package's license."""
    home = root / tree.RUNTIME_DIR
    shutil.copytree(prefix / "lib" / _PYTHON, home / "lib" / _PYTHON, ignore=shutil.ignore_patterns(*_OMITTED))
    (home / "bin").mkdir()
    shutil.copy(prefix / "bin" / _PYTHON, home / "bin/python")
    _copy_libraries(prefix, home)
    for path in (home / "lib").rglob("*"):
        if path.is_file():  # Debian forbids executable libraries, and some modules' shebang lines name another Python.
            path.chmod(0o644)
    subprocess.run(["eu-strip", str(home / "bin/python")], check=True)
    (home / "share").mkdir()
    (home / "share/zoneinfo").symlink_to("/usr/share/zoneinfo")  # The distribution keeps the time zones up to date.
    shutil.copytree(prefix / "licenses", root / tree.DOC_DIR / "licenses")
    return "".join(f"{record['name']} {record['version']}: {record['license']}\n" for record in _read_records(prefix))


def link_certificates(root: Path, package_format: str, epoch: int) -> None:
    """Make the private OpenSSL trust the CAs of the system. SUSE has only the directory, and Red Hat only the file."""
    directory = root / tree.RUNTIME_DIR / "ssl"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    (directory / "cert.pem").symlink_to(_CA_BUNDLES[package_format])
    (directory / "certs").symlink_to("/etc/ssl/certs")
    tree.normalize(root, epoch)


def _read_records(prefix: Path) -> Iterator[Any]:
    for path in sorted(prefix.glob("conda-meta/*.json")):
        yield json.loads(path.read_text("utf-8"))


def _copy_libraries(prefix: Path, home: Path) -> None:
    """Copy the shared libraries that the files below ``home`` need, directly or indirectly.

    The lock files omit the C++ runtime on purpose. The interpreter searches its own directory first, so a copy would
    also replace the system's version for the system libraries that hasys loads.
    """
    pending = [home / "bin/python", *home.rglob("*.so")]
    while pending:
        binary = elf.read(pending.pop())
        for name in binary.libraries if binary else ():
            source, target = prefix / "lib" / name, home / "lib" / name
            if source.exists() and not target.exists():
                shutil.copy(source, target)
                pending.append(target)
