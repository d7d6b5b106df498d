"""Build the installation tree of the .deb and the .rpm: a virtual environment and its supporting files.

``/usr/lib/hasys`` is a virtual environment, shipped as plain files, for the distribution's own Python. Files compiled
for one Python version are below ``lib/python3.X``, and everything else is stored once in ``lib/all``. An upgrade of the
distribution's Python therefore needs no change.
"""

import email
import gzip
import os
import shutil
import zipfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from tools.packages import PACKAGING_DIR, ROOT, shrink
from tools.packages.wheels import ANY_PYTHON

INSTALL_DIR = Path("usr/lib/hasys")
_DOC_DIR = Path("usr/share/doc/hasys")
_ENTRY_POINTS = {"hasys": "hasys.__main__", "hasys-witness": "hasys.cli.witness"}
_LAUNCHER_TEMPLATE = """\
#!/usr/lib/hasys/bin/python -I
import sys

from {module} import main

sys.exit(main())
"""
_PYVENV_CFG = "home = /nonexistent\ninclude-system-site-packages = false\n"
"""An interpreter that finds no standard library near ``home`` uses the one that it was built for.

With ``/usr/bin``, the interpreter of hasys-python would load the standard library of Ubuntu 22.04's Python 3.11.0rc1.
"""
_COPYRIGHT = """\
Copyright: the hasys developers

hasys is under the Apache License 2.0 (/usr/share/common-licenses/Apache-2.0 on Debian, LICENSE in its dist-info directory).

These libraries are in the package too, below /usr/lib/hasys/lib, each with its licence in its dist-info directory:

"""


def build(root: Path, hasys_wheel: Path, wheels: Mapping[str, list[Path]], epoch: int) -> None:
    """Write the tree to ``root``. ``wheels`` holds the dependencies of hasys by Python version."""
    shutil.rmtree(root, ignore_errors=True)
    for python, dependencies in wheels.items():
        site = root / INSTALL_DIR / "lib" / (f"python{python}/site-packages" if python != ANY_PYTHON else "all")
        for wheel in [*dependencies, *([hasys_wheel] if python == ANY_PYTHON else [])]:
            _unpack(wheel, site, root / "usr" if wheel == hasys_wheel else None)
        if python != ANY_PYTHON:
            (site / "hasys.pth").write_text("/usr/lib/hasys/lib/all\n")
    shrink.strip_debug_symbols(root / INSTALL_DIR / "lib")
    shrink.link_duplicates(root / INSTALL_DIR / "lib")
    (root / INSTALL_DIR / "pyvenv.cfg").write_text(_PYVENV_CFG)
    shutil.copytree(
        PACKAGING_DIR / "home", root / INSTALL_DIR, ignore=shutil.ignore_patterns("__pycache__"), dirs_exist_ok=True
    )
    for name, module in _ENTRY_POINTS.items():
        write_executable(root / "usr/bin" / name, _LAUNCHER_TEMPLATE.format(module=module))
    for page in (root / "usr/share/man/man1").iterdir():
        write_gzip(page.with_name(f"{page.name}.gz"), page.read_text("utf-8"))
        page.unlink()
    for directory in ("etc/hasys", "var/lib/hasys", _DOC_DIR):
        (root / directory).mkdir(parents=True)
    for name, target in {"manual": "pages", "examples": "examples"}.items():  # symlinks, because hasys reads these too
        (root / _DOC_DIR / name).symlink_to(os.path.relpath(INSTALL_DIR / "lib/all/hasys" / target, _DOC_DIR))
    (root / _DOC_DIR / "copyright").write_text(
        _COPYRIGHT + "".join(sorted(_license_lines(root / INSTALL_DIR / "lib"))), "utf-8"
    )
    write_gzip(root / _DOC_DIR / "NEWS.gz", (ROOT / "CHANGELOG.md").read_text("utf-8"))
    normalize(root, epoch)


def normalize(root: Path, epoch: int) -> None:
    """Set modes and timestamps that do not depend on the time or the user of the build.

    Only root can access the directories for keys and data.
    """
    for path in [root, *root.rglob("*")]:
        if not path.is_symlink():
            path.chmod(0o755 if path.is_dir() or path.stat().st_mode & 0o100 else 0o644)
    for directory in filter(Path.exists, (root / "etc/hasys", root / "var/lib/hasys")):
        directory.chmod(0o700)
    for path in [root, *root.rglob("*")]:
        os.utime(path, (epoch, epoch), follow_symlinks=False)


def size_kib(root: Path) -> int:
    """Return the size of the files in KiB, counting hard-linked files once."""
    files = {(status := path.lstat()).st_ino: status.st_size for path in root.rglob("*") if not path.is_dir()}
    return sum(-(-size // 1024) for size in files.values())


def write_executable(path: Path, text: str) -> None:
    """Write ``text`` to an executable file."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, "utf-8")
    path.chmod(0o755)


def write_gzip(path: Path, text: str) -> None:
    """Write ``text`` compressed in the same way as by ``gzip -9n``."""
    path.write_bytes(gzip.compress(text.encode(), 9, mtime=0))


def _license_lines(lib: Path) -> Iterator[str]:
    """Yield one line per bundled library, with its name, version and license."""
    listed: set[str] = set()
    for file in lib.rglob("*.dist-info/METADATA"):
        metadata = email.message_from_string(file.read_text("utf-8"))
        if metadata["Name"] not in listed | {"hasys"}:
            listed.add(metadata["Name"])
            declared = metadata["License-Expression"] or (metadata["License"] or "").strip().partition("\n")[0]
            classifiers = [
                c.rpartition(":: ")[2] for c in metadata.get_all("Classifier") or [] if c.startswith("License")
            ]
            yield f"{metadata['Name']} {metadata['Version']}: {declared or ', '.join(classifiers) or 'see there'}\n"


def _unpack(wheel: Path, site: Path, share: Path | None) -> None:
    """Unpack a wheel as an installer would, but without its scripts and headers.

    Third-party scripts are not needed, and the hasys launchers are generated separately. Without ``share``, data files
    such as man pages are omitted too, because they would conflict with the distribution's package of the library.
    """
    with zipfile.ZipFile(wheel) as archive:
        for member in archive.infolist():
            rest = member.filename.partition(".data/")[2]
            kind, _, relative_path = rest.partition("/")
            if member.is_dir() or kind in ("scripts", "headers") or (kind == "data" and share is None):
                continue
            target = (share if share and kind == "data" else site) / (relative_path if rest else member.filename)
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(archive.read(member))
