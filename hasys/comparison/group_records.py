"""Keep what this node has learned about each group across restarts."""

import logging
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from hasys.config.state import records
from hasys.util import dataclass_json

log = logging.getLogger(__name__)

RECORDS_FILE = "comparison.json"
"""The name of the file in the node's data directory."""


@dataclass(frozen=True, slots=True)
class WrittenData:
    """The evidence that a group keeps data in a path."""

    file: str
    since: float
    """The modification time of the file when it was found. Files that are not older can take its place."""


@dataclass(frozen=True, slots=True)
class KnownAccount:
    """A local user as this node last saw it."""

    digest: str
    """The digest of the password's hash, or "" if the user cannot log in with a password."""
    changed: int = 0
    """When the user or the password first appeared, in seconds since 1970, or 0 if that was before the group."""
    is_new: bool = False
    """Whether the user was added after the group."""


@dataclass(slots=True)
class GroupRecord:
    """The findings that cannot be repeated at will, or only while the group runs here. The field names are stored."""

    written: Mapping[str, WrittenData] = field(default_factory=dict)
    running_since: float = 0.0
    """When the group was first seen running here in ``epoch``. It is 0 while the group does not run here."""
    epoch: int = 0
    named: tuple[str, ...] = ()
    """The directories that the configuration names."""
    first_named: tuple[str, ...] | None = None
    accounts: Mapping[str, KnownAccount] | None = None
    owners: tuple[str, ...] = ()
    """The users who own replicated files or have logged in."""
    services: tuple[str, ...] = ()
    """The local services that the group uses."""
    keys: tuple[str, ...] = ()
    """What any node has discovered. A backup on a Standby cannot see what the group's processes have loaded."""


class GroupRecords:
    """The records by the UID of their group. Without a file, they are kept only in memory."""

    def __init__(self, file: Path | None) -> None:
        self._file = file
        self._records: dict[str, GroupRecord] = {}
        if file is not None:
            with suppress(OSError, records.Damaged):
                self._records = records.read(file, partial(dataclass_json.decode, Mapping[str, GroupRecord])) or {}
        self._saved = dataclass_json.encode(self._records)

    def get(self, uid: str) -> GroupRecord:
        return self._records.setdefault(uid, GroupRecord())

    def save(self, uids: Collection[str]) -> None:
        """Forget all but these groups, and write the file if anything has changed. The next call repeats a failure."""
        self._records = {uid: record for uid, record in self._records.items() if uid in uids}
        if self._file is not None and (content := dataclass_json.encode(self._records)) != self._saved:
            try:
                records.write(self._file, content)
                self._saved = content
            except OSError as error:
                log.warning("cannot write %s: %s", self._file, error.strerror)
