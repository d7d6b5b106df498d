"""List the program files of unpackaged software. The comparison and the repair must agree on them.

A piece of software is named by a path: a directory, a single file, or ``SITE/NAME.dist-info`` for what pip has put into
a directory that several programs share. That name has no version, so that it is the same on every node.
"""

import csv
import os
import re
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from hasys.comparison.config_text import Digester
from hasys.comparison.script_text import SCRIPT_SUFFIXES, script_lines
from hasys.util.files import read_or_empty

MAX_ENTRIES = 200_000
"""The number of entries that are visited in one piece of software."""
MAX_RECORD_BYTES = 16 << 20
"""The part of a Python distribution's list of files that is read."""
DIST_INFO = ".dist-info"
ALTERNATIVES = "/etc/alternatives/"
TRANSIENT_NAME = re.compile(r"__pycache__|lost\+found|.*\.(pid|out|log([.-][\d-]+)?(\.gz)?|(dpkg|ucf)-\w+|quarantine)")
DATA_DIRECTORIES = frozenset(("log", "logs", "tmp", "temp", "work", "cache", "data", "var", "uploads"))
_SOURCE_DIRECTORIES = frozenset(("vendor", "src", "lib", "classes"))
_MODULE_NAMES = frozenset(("log", "cache", "data", "var"))
"""The names of data directories that are also common for modules, such as vendor/psr/log."""
_GENERATED_CODE = ("/var/cache", "/bootstrap/cache", "/storage/framework")
"""Symfony and Laravel compile their configuration and templates into these directories on each node."""
LIBRARY_DIRECTORIES = frozenset(("node_modules", "site-packages", "dist-packages"))
"""An installer fills these directories, so every file in them is a part of the program."""
_CODE_SUFFIXES = frozenset((
    "py", "pyz", "sh", "pl", "pm", "rb", "php", "phar", "js", "mjs", "cjs", "wasm", "node", "jar", "war", "ear",
    "class", "jsp", "so", "dll", "lua", "beam",
))  # fmt: skip
MODULE_DIRECTORY = re.compile(r"lib(s|32|64|exec)?|plugins|modules|ext")
MAX_SCRIPT_BYTES = 64 << 10
"""The size up to which a script may differ by the name of its node."""
_OWN_LIBRARY = re.compile(r"/(node_modules|lib(64)?/python[\d.]{1,8}/site-packages)/")
_LOCAL_NAMES = frozenset((".git", ".ssh", ".cache", ".npm", ".package-lock.json"))


class ProgramFile(NamedTuple):
    """A regular file or a symbolic link."""

    path: str
    info: os.stat_result


class Contents(NamedTuple):
    """The entries of one directory that can belong to a program."""

    files: list[ProgramFile]
    directories: list[str]
    visited: int


def is_in_library(path: str) -> bool:
    return not LIBRARY_DIRECTORIES.isdisjoint(path.split("/"))


def is_code(name: str) -> bool:
    """Return whether the name of a file marks it as code."""
    return ("." in name and name.rpartition(".")[2] in _CODE_SUFFIXES) or ".so." in name or name == "package.json"


def is_installed(root: str, path: str) -> bool:
    """Return whether a file lies where only an installer writes, and where a file too many changes the program."""
    if is_in_library(root) or _OWN_LIBRARY.match(path, len(root)):
        return True
    directory = os.path.dirname(path)
    is_near = root in (directory, os.path.dirname(directory))
    return path.endswith(".jar") and is_near and bool(MODULE_DIRECTORY.fullmatch(os.path.basename(directory)))


def describe_script(file: ProgramFile, digester: Digester) -> dict[str, str]:
    """Return the digests of a script that may hold the settings of its node. Other files have none."""
    is_small = stat.S_ISREG(file.info.st_mode) and file.info.st_size <= MAX_SCRIPT_BYTES
    if not (is_small and file.path.endswith(SCRIPT_SUFFIXES)) or is_in_library(file.path):
        return {}
    text = read_or_empty(Path(file.path), MAX_SCRIPT_BYTES).decode("latin-1")
    if file.path.endswith(".sh"):  # It can have settings such as NODE_ID.
        return digester.describe_lines("", script_lines(file.path, text))
    return {"content": digester.digest(text), "portable": digester.digest(digester.make_portable(text))}


def is_ignored(name: str) -> bool:
    """Return whether an entry differs between nodes that have the same program."""
    return name in _LOCAL_NAMES or "hasys" in name or bool(TRANSIENT_NAME.fullmatch(name))


def is_data_directory(root: str, path: str) -> bool:
    """Return whether a program writes to a directory, so that even code in it is not a part of the program."""
    parent, name = os.path.split(path)
    if name not in _MODULE_NAMES or path.endswith(_GENERATED_CODE):
        return name in DATA_DIRECTORIES or path.endswith(_GENERATED_CODE)
    is_among_sources = not _SOURCE_DIRECTORIES.isdisjoint(parent.removeprefix(os.path.dirname(root)).split("/"))
    return not (is_among_sources or (parent != root and os.path.lexists(f"{path}/__init__.py")))


def read_directory(root: str, directory: str, excluded: Collection[str]) -> Contents:
    """Return the program files and subdirectories, sorted. The ``excluded`` paths are not even accessed.

    Outside a library, a program's data can lie beside its code, so only code and the executables in bin count.
    """
    files, directories, entries = list[ProgramFile](), list[str](), list[os.DirEntry[str]]()
    is_library, is_bin = is_in_library(directory), directory.endswith(("/bin", "/sbin", "/libexec"))
    with suppress(OSError), os.scandir(directory) as iterator:
        entries = [entry for entry, _ in zip(iterator, range(MAX_ENTRIES), strict=False)]
    for entry in sorted(entries, key=lambda entry: entry.name):
        name, path = entry.name, entry.path
        if path in excluded or is_ignored(name):
            continue
        try:
            if entry.is_dir(follow_symlinks=False):
                directories += [path] if is_library or not is_data_directory(root, path) else []
            elif (is_certain := is_library or is_code(name)) or is_bin:
                info = entry.stat(follow_symlinks=False)
                if stat.S_ISLNK(info.st_mode):
                    is_program = not os.readlink(path).startswith(ALTERNATIVES)
                else:
                    is_program = stat.S_ISREG(info.st_mode) and (is_certain or bool(info.st_mode & stat.S_IXUSR))
                files += [ProgramFile(path, info)] if is_program else []
        except OSError:
            continue
    return Contents(files, directories, len(entries))


def walk(root: str, excluded: Collection[str]) -> Iterator[tuple[str, Contents]]:
    """Yield the directories of a tree in an order that is the same on every node."""
    pending, visited = [root], 0
    while pending and visited < MAX_ENTRIES:
        contents = read_directory(root, directory := pending.pop(), excluded)
        visited += contents.visited
        pending += reversed(contents.directories)
        yield directory, contents


def list_files(path: str, excluded: Collection[str] = ()) -> list[ProgramFile]:
    """Return the files of the software at a real path."""
    if path.endswith(DIST_INFO):
        return _list_distribution(path, excluded)
    if os.path.isdir(path):
        return [file for _, contents in walk(path, excluded) for file in contents.files]
    return _describe(path)


def name_distribution(directory: str) -> str:
    """Return the name without a version for a directory such as ``Flask_Login-0.6.dist-info``."""
    return re.sub(r"[_.]+", "_", directory.removesuffix(DIST_INFO).partition("-")[0]).lower() + DIST_INFO


def find_metadata(path: str) -> list[str]:
    """Return the directories that describe the installed versions of a distribution."""
    site, _, name = path.rpartition("/")
    with suppress(OSError):
        found = (item for item in os.listdir(site) if item.endswith(DIST_INFO) and name_distribution(item) == name)
        return sorted(f"{site}/{item}" for item in found if not os.path.islink(f"{site}/{item}"))
    return []


def parse_record(data: bytes) -> list[str]:
    """Return the paths in a RECORD file that lie in the directory of the distribution, relative to it."""
    names = []
    with suppress(csv.Error):
        for row in csv.reader(os.fsdecode(data).splitlines()):
            parts = row[0].split("/") if row else [""]
            if {"", ".", ".."}.isdisjoint(parts) and row[0].isprintable() and not any(map(is_ignored, parts)):
                names.append(row[0])
    return names[:MAX_ENTRIES]


def read_record(metadata: str) -> list[str]:
    return parse_record(read_or_empty(Path(metadata, "RECORD"), MAX_RECORD_BYTES))


def _list_distribution(path: str, excluded: Collection[str]) -> list[ProgramFile]:
    site, metadata = os.path.dirname(path), find_metadata(path)
    enterable = {site: True}

    def can_enter(directory: str) -> bool:
        pending = []
        while directory not in enterable:
            pending.append(directory)
            directory = os.path.dirname(directory)
        result = enterable[directory]
        for inner in reversed(pending):
            result = enterable[inner] = result and inner not in excluded and not os.path.islink(inner)
        return result

    # A name that exceeds PATH_MAX cannot exist, and would make the check of its parents slow.
    names = {f"{site}/{name}" for directory in metadata for name in read_record(directory) if len(name) < 4096}
    files = (_describe(name) for name in sorted(names) if name not in excluded and can_enter(os.path.dirname(name)))
    return [file for found in files for file in found]


def _describe(path: str) -> list[ProgramFile]:
    with suppress(OSError):
        if stat.S_ISREG((info := os.lstat(path)).st_mode) or stat.S_ISLNK(info.st_mode):
            return [ProgramFile(path, info)]
    return []
