"""Read the files of a directory or a ZIP archive for an importer, within fixed limits. Nothing is extracted or run."""

import os
import zipfile
import zlib
from collections.abc import Mapping
from pathlib import Path

from hasys.features.migration.importing.result import MAX_INPUT_CHARS
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.text_file_decoding import decode

type Files = Mapping[str, str | None]
"""The text of each file by its relative path. It is None for a file that is binary, too large or unreadable."""
MAX_FILES = 2000
MAX_TOTAL_CHARS = 32 * MAX_INPUT_CHARS


def read_directory(root: Path) -> Files:
    """Return the files below a directory. Links to directories are listed but not followed."""
    files: dict[str, str | None] = {}
    total = 0

    def list_unreadable(error: OSError) -> None:
        if Path(error.filename) == root:
            raise Refused(f"{root}: {error.strerror}")
        files[Path(error.filename).relative_to(root).as_posix()] = None

    for directory_count, (directory, subdirectories, names) in enumerate(os.walk(root, onerror=list_unreadable)):
        links = [name for name in subdirectories if Path(directory, name).is_symlink()]
        for path in (Path(directory, name) for name in (*names, *links)):
            text = files[path.relative_to(root).as_posix()] = _read_file(path)
            total += len(text or "")
            _check_limits(root, len(files), total)
        _check_limits(root, directory_count, total)
    return dict(sorted(files.items()))


def read_archive(path: Path) -> Files:
    """Return the files of a ZIP archive."""
    files: dict[str, str | None] = {}
    total = 0
    try:
        with zipfile.ZipFile(path) as archive:
            for count, member in enumerate(archive.infolist()):
                if not member.is_dir():
                    with archive.open(member) as file:
                        data = file.read(MAX_INPUT_CHARS + 1)
                    files[member.filename.replace("\\", "/").removeprefix("./")] = _to_text(data)
                    total += len(data)
                _check_limits(path, count, total)
    except zipfile.BadZipFile, zlib.error, OSError, EOFError, RuntimeError, ValueError:
        raise Refused(
            msg("importer.bad_archive", t"{path} is damaged or encrypted; unpack it and name the directory")
        ) from None
    return dict(sorted(files.items()))


def is_archive(path: Path) -> bool:
    """Return whether the path names a regular file that begins like a ZIP archive."""
    try:
        if not path.is_file():
            return False
        with path.open("rb") as file:
            return file.read(4) == b"PK\x03\x04"
    except OSError:
        return False


def find_file(files: Files, name: str) -> list[str]:
    """Return the paths of the files with this name that are closest to the top."""
    paths = [path for path in files if path.rpartition("/")[2] == name]
    depth = min((path.count("/") for path in paths), default=0)
    return [path for path in paths if path.count("/") == depth]


def _read_file(path: Path) -> str | None:
    try:
        if not path.is_file():  # Opening a device or a pipe can block or have effects.
            return None
        with path.open("rb") as file:
            return _to_text(file.read(MAX_INPUT_CHARS + 1))
    except OSError:
        return None


def _to_text(data: bytes) -> str | None:
    if len(data) > MAX_INPUT_CHARS:
        return None
    try:
        text = decode("", data)
    except Refused:  # A comment in an old encoding must not hide a script. Importers reject values with U+FFFD.
        text = data.decode("utf-8", "replace").replace("\r\n", "\n")
    return None if "\0" in text else text


def _check_limits(source: Path, count: int, total_chars: int) -> None:
    if count > MAX_FILES or total_chars > MAX_TOTAL_CHARS:
        raise Refused(
            msg(
                "importer.too_many_files",
                "{path} has more than {count} files or {size} MiB of text; import a copy without logs and data",
                path=source,
                count=MAX_FILES,
                size=MAX_TOTAL_CHARS >> 20,
            )
        )
