"""This node's records of writes that it has acknowledged, and that the replica which serves now lacks.

A record is written before the data is replaced, and stays until a user has chosen between the two sides. The agent
repeats it to the store for as long, because a new cluster generation may lack it. Every method blocks on disk I/O.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from hasys.config.state import records
from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class
from hasys.portable import files as portable_files
from hasys.util import dataclass_json
from hasys.util.files import is_directory, sync_directory

WAITING_FOR_REPORT = msg(
    "divergence.waiting_for_report", "its diverged writes must be recorded in the cluster before they are replaced"
)


@value_class
class Divergence:
    """The writes that one replica has acknowledged without the other side. The field names are JSON keys."""

    id: str
    group: str
    kind: str
    resources: tuple[str, ...]
    since: int
    """The time of the first such write, in seconds since the epoch. 0 if it is unknown."""
    found: int
    """The time at which the sides met. The quarantine entries with these writes are no older."""
    commits: int = 0
    """For a database, the number of commits. 0 if it is unknown."""
    is_reported: bool = False
    """Whether the store has accepted the record at least once."""


class DivergenceIndex:
    """The records of one node. Several processes can use them at once, because each is a file of its own."""

    def __init__(self, data_dir: Path) -> None:
        self._directory = data_dir / "divergences"
        self._yield_path = self._directory / "yielded"

    def add(self, divergence: Divergence) -> None:
        """Store a record, unless it exists or a user has given up its writes already. Raises ``OSError``."""
        path = self._path(divergence)
        if not records.exists(path) and not 0 < divergence.since <= self._read_yield_time() <= divergence.found:
            self._write(path, dataclass_json.encode(divergence))

    def entries(self) -> list[Divergence]:
        """Return the records, the oldest first. One that is beyond repair leaves a damage notice instead."""
        found = []
        for name in records.list_names(self._directory):
            with suppress(records.Damaged):
                if name.endswith(".json"):
                    found.append(records.read(self._directory / name, dataclass_json.parser(Divergence)))
        return sorted(filter(None, found), key=lambda divergence: (divergence.found, divergence.id))

    def remove(self, divergence: Divergence) -> None:
        records.remove(self._path(divergence))

    def mark_reported(self, divergence: Divergence) -> None:
        self._write(self._path(divergence), dataclass_json.encode(replace(divergence, is_reported=True)))

    def become_reporter(self) -> int:
        """Return a descriptor that makes the replicas wait for reports for as long as it is open."""
        self._create_directory()
        return self._lock(is_reporter=True)

    def awaits_report(self, group: str, resources: Sequence[str]) -> bool:
        """Return whether this replica must not rejoin yet, because the status would then show nothing but "in sync".

        It does not wait for an agent that is stopped or too old. The record remains for the next one.
        """
        own = (each for each in self.entries() if (each.group, each.resources) == (group, tuple(resources)))
        if all(divergence.is_reported for divergence in own):
            return False
        try:
            os.close(self._lock(is_reporter=False))
        except BlockingIOError:
            return True
        return False

    def _lock(self, *, is_reporter: bool) -> int:
        descriptor = portable_files.open_for_lock(self._directory)
        try:
            portable_files.lock(descriptor, wait=is_reporter, shared=is_reporter)
        except OSError:
            os.close(descriptor)
            raise
        return descriptor

    def note_yield(self, time: int) -> None:
        """Note that a user who saw both sides has given up this one at this Unix time. Raises ``OSError``."""
        self._write(self._yield_path, str(time).encode())

    def _read_yield_time(self) -> int:
        try:
            return records.read(self._yield_path, int) or 0
        except records.Damaged:
            return 0

    def _path(self, divergence: Divergence) -> Path:
        return self._directory / f"{divergence.id}.json"

    def _write(self, path: Path, content: bytes) -> None:
        self._create_directory()
        records.write(path, content)

    def _create_directory(self) -> None:
        if not is_directory(self._directory):
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            sync_directory(self._directory.parent)
