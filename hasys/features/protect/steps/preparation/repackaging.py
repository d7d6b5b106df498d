"""Provide the archive of an installed Debian package, for a Standby that cannot download it. See deb(5)."""

import hashlib
import io
import os
import shutil
import stat
import tarfile
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO

from hasys.config.state.quarantine import check_space
from hasys.features.protect.steps.preparation import inventory
from hasys.features.protect.steps.preparation.apt import archive_name
from hasys.features.protect.steps.preparation.blueprint import Package
from hasys.util.files import read_or_empty, replacing

_APT_CACHE = Path("/var/cache/apt/archives")
_CONTROL_FILES = (
    "preinst", "postinst", "prerm", "postrm", "config", "templates", "triggers", "shlibs", "symbols", "md5sums",
)  # fmt: skip
_FIRST_ALLOCATED_ID = 100
"""Lower IDs are the same on every Debian system. A package's scripts assign the other owners."""


def provide_archives(names: Sequence[str], directory: Path) -> list[Path]:
    """Put the archives into a private directory. A rebuilt one has this machine's edits, which may be secret."""
    installed = inventory.read_inventory()
    packages = [installed.packages[name] for name in names if name in installed.packages]
    check_space(directory, sum(package.size for package in packages), str(directory))
    stanzas = inventory.read_stanzas(inventory.DPKG_DIR / "status")
    rows = (line.split() for fields in stanzas for line in fields.get("Conffiles", "").splitlines())
    conffiles = {row[0]: row[1] for row in rows if len(row) > 1}
    for package in packages:
        with replacing(directory / archive_name(package), durable=False) as archive:
            if (cached := _APT_CACHE / archive_name(package)).is_file():
                with cached.open("rb") as original:
                    shutil.copyfileobj(original, archive)
            else:
                _rebuild(package, installed.files_of(package.name), conffiles, archive, directory)
    return [directory / archive_name(package) for package in packages]


def _rebuild(
    package: Package, paths: Sequence[str], conffiles: Mapping[str, str], archive: IO[bytes], scratch: Path
) -> None:
    lines = os.fsdecode(read_or_empty(inventory.DPKG_DIR / "diversions")).splitlines()
    diversions = zip(lines[::3], lines[1::3], lines[2::3], strict=False)
    diverted = {path: target for path, target, owner in diversions if owner != package.name}
    parents, included = set(map(os.path.dirname, paths)), []
    with tempfile.TemporaryFile(dir=scratch) as data, io.BytesIO() as control:
        with tarfile.open(fileobj=data, mode="w:gz", compresslevel=1, format=tarfile.GNU_FORMAT) as tar:
            for path in paths:
                file = diverted.get(path, path)
                if path in parents or path in conffiles:  # A link may have replaced it, as with /lib.
                    file = os.path.realpath(file)
                if os.path.lexists(file) and _add_file(tar, path, file, conffiles.get(path, "")):
                    included.append(path)
        with tarfile.open(fileobj=control, mode="w:gz", format=tarfile.GNU_FORMAT) as tar:
            _add_bytes(tar, tarfile.TarInfo("./control"), package.control.encode())
            if own := "".join(f"{path}\n" for path in included if path in conffiles):
                _add_bytes(tar, tarfile.TarInfo("./conffiles"), os.fsencode(own))
            for name in _CONTROL_FILES:
                if (script := inventory.dpkg_info(package.name, package.architecture, name)).exists():
                    tar.add(script, f"./{name}")
        archive.write(b"!<arch>\n")
        _add_member(archive, "debian-binary", io.BytesIO(b"2.0\n"))
        _add_member(archive, "control.tar.gz", control)
        _add_member(archive, "data.tar.gz", data)


def _add_file(tar: tarfile.TarFile, path: str, file: str, original_digest: str) -> bool:
    """Add an entry, and return whether it is a regular file."""
    info = tar.gettarinfo(file, "." if path == "/." else f".{path}")
    if max(info.uid, info.gid) >= _FIRST_ALLOCATED_ID:
        # dpkg looks up the names first. If they are unknown there, the numbers must not select a stranger.
        info.uid = info.gid = 0
        info.mode &= ~(stat.S_ISUID | stat.S_ISGID)
    if not info.isreg():
        tar.addfile(info)
    elif original_digest:
        versions = Path(file).read_bytes(), read_or_empty(Path(f"{file}.dpkg-dist"))
        originals = (
            text for text in versions if hashlib.md5(text, usedforsecurity=False).hexdigest() == original_digest
        )
        # If the package had exactly the edited file, dpkg would take it as unedited, and an upgrade would replace it.
        _add_bytes(tar, info, next(originals, versions[0] + b"\n"))
    else:
        with open(file, "rb") as content:
            tar.addfile(info, content)
    return info.isreg()


def _add_bytes(tar: tarfile.TarFile, info: tarfile.TarInfo, content: bytes) -> None:
    info.size = len(content)
    tar.addfile(info, io.BytesIO(content))


def _add_member(archive: IO[bytes], name: str, content: IO[bytes]) -> None:
    size = content.seek(0, os.SEEK_END)
    content.seek(0)
    archive.write(f"{name:<16}{0:<12}{0:<6}{0:<6}{100644:<8}{size:<10}`\n".encode())
    shutil.copyfileobj(content, archive)
    archive.write(b"\n" * (size % 2))
