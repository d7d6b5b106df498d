"""Find the files outside /etc that are no longer as their package has installed them."""

import os
from collections.abc import Collection, Iterator
from functools import cache
from pathlib import Path

from hasys.comparison.packages import hash_file
from hasys.features.protect.steps.preparation import inventory
from hasys.features.protect.steps.preparation.blueprint import Package
from hasys.features.protect.steps.preparation.entries import CONFIG_TREES, Files
from hasys.node.programs import query
from hasys.util.files import read_or_empty

CLOCK_MARGIN_SECONDS = 5.0
"""Allows for coarse timestamps, and for the difference between the synchronized clocks of two nodes."""
_ALGORITHMS = {32: "md5", 64: "sha256"}
_STATE_TREES = ("/var/lib/", "/var/log/", "/var/cache/", "/var/spool/")
"""Programs change their packaged files there."""


def is_changed_after(path: str, time: float) -> bool:
    """Return whether a path may have been changed or deleted after a time. Unlike mtime, ctime cannot be put back."""
    while not os.path.lexists(path):
        path = os.path.dirname(path)
    return os.lstat(path).st_ctime > time - CLOCK_MARGIN_SECONDS


class PackageFiles:
    """Compares this machine's files with the checksums in its package database."""

    def __init__(self, installed: inventory.Inventory, files: Files) -> None:
        self._installed, self._files = installed, files
        self._diverted = set(os.fsdecode(read_or_empty(inventory.DPKG_DIR / "diversions")).splitlines()[::3])
        self._uses_apt = inventory.uses_apt()

    def find_deviations(self, package: Package, since: float, known: Collection[str] = ()) -> tuple[str, ...]:
        """Return the missing and edited paths, among the ``known`` ones and those that changed after ``since``."""
        digests, suspects = cache(lambda: dict(self._read_digests(package))), set(known)

        def deviates(path: str) -> bool:
            if not os.path.lexists(path):
                return True
            expected = digests().get(path, "")
            if not expected.strip("0") or len(expected) not in _ALGORITHMS:
                return False
            return not os.path.isfile(path) or hash_file(path, _ALGORITHMS[len(expected)]) != expected

        return tuple(
            path
            for path in self._installed.files_of(package.name)
            if not (path.startswith((*CONFIG_TREES, *_STATE_TREES)) or path in self._diverted)
            and (path in suspects or is_changed_after(path, since))
            and deviates(path)
            and not self._files.is_off_limits(locate(path))
        )

    def _read_digests(self, package: Package) -> Iterator[tuple[str, str]]:
        if self._uses_apt:
            text = os.fsdecode(read_or_empty(inventory.dpkg_info(package.name, package.architecture, "md5sums")))
        else:
            text = query("rpm", "--query", r"--queryformat=[%{FILEDIGESTS}  %{FILENAMES}\n]", "--", package.name)
        for digest, _, path in (line.partition("  ") for line in text.split("\n")):
            yield f"/{path.lstrip('/')}", digest


def locate(path: str) -> str:
    """Return the real path of a package's entry, such as /usr/lib/x for /lib/x. Only root's links are followed."""
    parents = Path(path).parents
    if any(parent.is_symlink() and parent.lstat().st_uid for parent in parents):
        return path
    return os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path))
