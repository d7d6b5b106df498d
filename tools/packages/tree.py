"""Build the installation tree of the .deb and the .rpm.

``/usr/lib/hasys/runtime`` is a complete Python, with hasys and its libraries in ``site-packages``. It runs from any
path, because ``packaging/home/package`` links it into a directory for each version.
"""

import email
import gzip
import os
import shutil
import zipfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from tools.packages import PACKAGING_DIR, ROOT, Release, shrink

PYTHON_VERSION = "3.15"
INSTALL_DIR = Path("usr/lib/hasys")
RUNTIME_DIR = INSTALL_DIR / "runtime"
SITE_DIR = RUNTIME_DIR / f"lib/python{PYTHON_VERSION}/site-packages"
DOC_DIR = Path("usr/share/doc/hasys")
_UNIT_DIR = Path("usr/lib/systemd/system")
_ENTRY_POINTS = {"hasys": "hasys.__main__", "hasys-witness": "hasys.cli.witness"}
_LAUNCHER_TEMPLATE = """\
#!/usr/lib/hasys/bin/python -I
import sys

from {module} import main

sys.exit(main())
"""
_PYVENV_CFG = "include-system-site-packages = false\n"
"""Without this file, Python would prefer the libraries in the user's ``~/.local``."""
_COPYRIGHT = """\
Copyright: the hasys developers

hasys is under the Apache License 2.0 (/usr/share/common-licenses/Apache-2.0 on Debian, LICENSE in its dist-info directory).

The package also contains Python and the libraries that it needs, as built by conda-forge, except that the installation
path was changed and unused files were removed. Their license texts are in the directory licenses.

{python}
These libraries are in the package too, each with its license in its dist-info directory below /{site}:

{libraries}"""


def build(
    root: Path, hasys_wheel: Path, wheels: Sequence[Path], release: Release, add_python: Callable[[Path], str]
) -> None:
    """Write the tree to ``root``. ``add_python`` puts the interpreter there, and returns the list of its licenses."""
    shutil.rmtree(root, ignore_errors=True)
    for directory in ("etc/hasys", "var/lib/hasys", DOC_DIR):
        (root / directory).mkdir(parents=True)
    python_licenses = add_python(root)
    for wheel in (*wheels, hasys_wheel):
        _unpack(wheel, root / SITE_DIR, root / "usr" if wheel == hasys_wheel else None)
    shrink.strip_debug_symbols(root / RUNTIME_DIR)
    (root / RUNTIME_DIR / "pyvenv.cfg").write_text(_PYVENV_CFG)
    (root / RUNTIME_DIR / "version").write_text(f"{release.version}\n")
    shutil.copytree(PACKAGING_DIR / "systemd", root / _UNIT_DIR)
    (root / _UNIT_DIR / "timers.target.wants").mkdir()
    (root / _UNIT_DIR / "timers.target.wants/hasys-prune.timer").symlink_to("../hasys-prune.timer")
    shutil.copytree(PACKAGING_DIR / "home", root / INSTALL_DIR, dirs_exist_ok=True)
    for name, module in _ENTRY_POINTS.items():
        write_executable(root / "usr/bin" / name, _LAUNCHER_TEMPLATE.format(module=module))
    for page in (root / "usr/share/man/man1").iterdir():
        write_gzip(page.with_name(f"{page.name}.gz"), page.read_text("utf-8"))
        page.unlink()
    for name, target in {"manual": "pages", "examples": "examples"}.items():  # symlinks, because hasys reads these too
        (root / DOC_DIR / name).symlink_to(os.path.relpath(SITE_DIR / "hasys" / target, DOC_DIR))
    libraries = "".join(sorted(_license_lines(root / SITE_DIR)))
    notice = _COPYRIGHT.format(python=python_licenses, site=SITE_DIR, libraries=libraries)
    (root / DOC_DIR / "copyright").write_text(notice, "utf-8")
    write_gzip(root / DOC_DIR / "NEWS.gz", (ROOT / "CHANGELOG.md").read_text("utf-8"))
    normalize(root, release.epoch)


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
    """Return the size of the files in KiB."""
    return sum(-(-path.lstat().st_size // 1024) for path in root.rglob("*") if not path.is_dir())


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
