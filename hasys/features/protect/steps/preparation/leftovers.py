"""Find the files that another version of an unpackaged program has left on this node."""

import glob
import os
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cached_property
from pathlib import Path

from hasys.comparison.config_text import find_paths
from hasys.comparison.software import listing
from hasys.comparison.software.listing import DIST_INFO
from hasys.features.protect.steps.preparation.entries import CONFIG_TREES, Files
from hasys.features.protect.steps.preparation.inventory import Inventory
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty

UNIT_DIRECTORY = "/etc/systemd/system"
JOB_FILES = ("/etc/rc.local", "/etc/crontab", "/etc/cron.*/*", "/var/spool/cron/*", "/var/spool/cron/crontabs/*")


class Leftovers:
    """Decides what a node gives up because the source lacks it. Data and the files of other software always stay."""

    def __init__(self, files: Files, inventory: Inventory, known: Collection[str], units: Collection[str]) -> None:
        """``known`` has the paths that the source has, and ``units`` those of the group."""
        self.kept: list[str] = []
        """The paths that stay only because something outside the group names them."""
        self._files, self._inventory, self._known, self._units = files, inventory, known, units

    def find(self, programs: Sequence[str]) -> list[str]:
        """Return the additional files of the software at these real paths. A directory stands for all that it has."""
        files, foreign = self._files, set(_list_other_distributions(programs))
        found = (
            file.path
            for path in programs
            if self._can_list(path)
            for file in listing.list_files(path, files.boundaries)
            if listing.is_installed(path, file.path)
            if listing.is_in_library(file.path) or os.path.dirname(file.path) in self._known
        )
        extra = [path for path in dict.fromkeys(found) if path not in self._known and path not in foreign]
        extra = [path for path in extra if not (files.is_off_limits(path) or self._inventory.owners_of(path))]
        extra = self.spare_other_software(extra)
        tops, removable = dict.fromkeys(map(self._find_unknown_top, extra)), set(extra)
        # The list of a distribution's files goes last, so that an interrupted removal can continue.
        return sorted(
            (path for top in tops for path in self._collapse(top, removable)[1]), key=lambda path: DIST_INFO in path
        )

    def spare_other_software(self, paths: Sequence[str]) -> list[str]:
        """Return the paths without the programs that a unit or a job outside the group names, and those beside them."""
        removable = []
        for path in paths:
            top = self._find_unknown_top(path)
            # A script can call its neighbors by a relative name.
            is_beside = (
                top == path and not listing.is_in_library(path) and os.path.dirname(path) in self._used_directories
            )
            if path.startswith(CONFIG_TREES) or not (top in self._used or is_beside):
                removable.append(path)
            elif top not in self.kept:
                self.kept.append(top)
        return removable

    def _can_list(self, path: str) -> bool:
        return not self._files.is_off_limits(path) and not os.path.islink(path)

    @cached_property
    def _used(self) -> set[str]:
        own = tuple(f"{UNIT_DIRECTORY}/{unit}" for unit in (*self._units, *map(_name_template, self._units)))
        patterns = (f"{UNIT_DIRECTORY}/*.service", f"{UNIT_DIRECTORY}/*.service.d/*.conf", *JOB_FILES)
        starters = (path for pattern in patterns for path in glob.glob(pattern) if not path.startswith(own))
        named = {
            path for file in starters for path in find_paths(os.fsdecode(read_or_empty(Path(file), MAX_TEXT_BYTES)))
        }
        # Other paths are not resolved, because their file system may hang.
        named |= {os.path.realpath(path) for path in named if path.startswith(("/usr/local/", "/opt/"))}
        return {self._find_unknown_top(path) for path in named if path not in self._known}

    @cached_property
    def _used_directories(self) -> set[str]:
        programs = (path for path in self._used if listing.is_code(os.path.basename(path)))
        return set(map(os.path.dirname, programs))

    def _find_unknown_top(self, path: str) -> str:
        """Return the outermost directory around a path that the source lacks, or the path itself."""
        while (parent := os.path.dirname(path)) not in self._known and parent != "/":
            path = parent
        return path

    def _collapse(self, path: str, removable: Collection[str]) -> tuple[bool, list[str]]:
        """Return whether nothing at or below a path has to stay, and what to remove.

        An empty directory must go too, because Python would import it in place of a module.
        """
        if path in removable:
            return True, [path]
        if path in self._files.boundaries or os.path.islink(path) or not os.path.isdir(path):
            return False, []
        if os.path.basename(path) == "__pycache__":
            return True, []
        results = [self._collapse(f"{path}/{name}", removable) for name in sorted(os.listdir(path))]
        inner = [item for _, paths in results for item in paths]
        if all(is_free for is_free, _ in results) and not self._inventory.owners_of(path):
            return True, [path] if inner else []
        return False, inner


def _list_other_distributions(programs: Iterable[str]) -> Iterator[str]:
    """Yield the files of the Python distributions that only this node has. Two distributions can share a file."""
    own = {path for path in programs if path.endswith(DIST_INFO)}
    for site in set(map(os.path.dirname, own)):
        for metadata in glob.glob(f"{glob.escape(site)}/*{DIST_INFO}"):
            if f"{site}/{listing.name_distribution(os.path.basename(metadata))}" not in own:
                yield from (f"{site}/{name}" for name in listing.read_record(metadata))


def _name_template(unit: str) -> str:
    return f"{unit.partition('@')[0]}@.service" if "@" in unit else unit
