"""Recognize the data that a program keeps in its own tree, such as /opt/NAME.

After a failover, the former Active has the only current version of data that is not replicated. The modification times
do not show that, because the new Active goes on to write to its outdated copy.
"""

import os
import re
import stat
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from functools import cache

from hasys.comparison.discovery import CODE_OR_CONFIGURATION
from hasys.comparison.software import listing
from hasys.features.protect.steps.preparation.blueprint import FILE, LINK, Blueprint, Entry
from hasys.features.protect.steps.preparation.entries import CONFIG_TREES, Files
from hasys.features.protect.steps.preparation.file_survey import INSTALLATION_SECONDS, JOURNAL_SUFFIXES, walk
from hasys.features.protect.steps.preparation.inventory import Inventory
from hasys.util.files import open_without_blocking

_DATABASE_SUFFIXES = (".db", ".sqlite", ".sqlite3", ".mdb", ".fdb", ".rdb", ".aof", ".rrd")
_SQLITE_HEADER = b"SQLite format 3\0"
_JOURNAL = re.compile(f"({'|'.join(JOURNAL_SUFFIXES)})$")


class LocalData:
    """Decides which of the files that differ must stay as they are on this node."""

    def __init__(
        self, blueprint: Blueprint, files: Files, inventory: Inventory, locations: Mapping[str, str], written: set[str]
    ) -> None:
        """``locations`` has the real path of each entry here, and ``written`` the paths of those that differ."""
        self._files, self._inventory, self._locations, self._written = files, inventory, locations, written
        self._sources = {location: path for path, location in locations.items()}
        named = [*blueprint.needs.paths, *(key.partition(":")[2] for key in blueprint.needs.differences)]
        # Other paths are not resolved, because their file system may hang.
        self._named = {*named, *(os.path.realpath(path) for path in named if path.startswith(("/usr/local/", "/opt/")))}
        self._code: dict[str, list[str]] = defaultdict(list)
        for entry in blueprint.entries:
            if entry.type == FILE and entry.path in locations and _is_program(entry):
                self._code[entry.root].append(locations[entry.path])
        self._is_in_use = cache(self._has_own_files)
        self._installed_at = cache(lambda root: _find_last_change(self._code[root]))

    def find(self, entry: Entry, new_packages: Collection[str]) -> str:
        """Return the real path of the data that an entry would replace or be mixed with, or ""."""
        path = self._locations[entry.path]
        if (
            entry.type not in (FILE, LINK)
            or not entry.path.startswith(f"{entry.root or entry.path}/")
            or entry.path.startswith(CONFIG_TREES)
            or entry.path in self._named
            or listing.is_code(os.path.basename(path))
            or listing.is_in_library(path)
            or self._inventory.owners_of(path)
            or any(name in new_packages for name in self._inventory.owners_of(entry.root))
        ):
            return ""
        directory = entry.root
        for name in entry.path.removeprefix(f"{entry.root}/").split("/")[:-1]:
            if listing.is_data_directory(entry.root, directory := f"{directory}/{name}"):
                if entry.type == LINK and not self._selects_data(entry, directory):
                    return ""
                is_in_use = directory not in self._written and self._is_in_use(directory)
                return self._locations[directory] if is_in_use else ""
        if entry.type == LINK or os.path.dirname(entry.path) in self._written:
            return ""
        # SQLite would apply the source's journal to this node's database.
        if _is_database(database := _JOURNAL.sub("", path)):
            return database
        if _is_program(entry) or CODE_OR_CONFIGURATION.fullmatch(path) or not os.path.isfile(path):
            return ""
        changed_at, installed_at = _find_last_change([path]), self._installed_at(entry.root)
        is_later = bool(installed_at) and changed_at > installed_at + INSTALLATION_SECONDS
        return path if is_later and changed_at > entry.modified_ns / 1e9 else ""

    def _selects_data(self, link: Entry, directory: str) -> bool:
        """Return whether a link such as data/current would be turned to files of the source that are not copied."""
        target = os.path.normpath(os.path.join(os.path.dirname(link.path), link.content))
        is_named = any(path.startswith(f"{link.path}/") for path in self._named)
        return target.startswith(f"{directory}/") and os.path.islink(self._locations[link.path]) and not is_named

    def _has_own_files(self, directory: str) -> bool:
        """Return False for a part of the source's directory, which an interrupted copy leaves."""
        for path in walk(self._files, os.path.realpath(self._locations[directory])):
            is_own = path not in self._sources or self._sources[path] in self._written
            is_own &= not listing.is_ignored(os.path.basename(path))
            if is_own and not (os.path.isdir(path) or self._inventory.owners_of(path)):
                return True
        return False


def _is_program(entry: Entry) -> bool:
    return listing.is_code(os.path.basename(entry.path)) or bool(entry.mode & stat.S_IXUSR)


def _is_database(path: str) -> bool:
    if os.path.islink(path) or not os.path.isfile(path):
        return False
    with open(path, "rb", opener=open_without_blocking) as file:
        return path.endswith(_DATABASE_SUFFIXES) or file.read(len(_SQLITE_HEADER)) == _SQLITE_HEADER


def _find_last_change(paths: Iterable[str]) -> float:
    latest = 0.0
    for path in paths:
        with suppress(OSError):
            latest = max(latest, os.lstat(path).st_mtime)
    return latest
