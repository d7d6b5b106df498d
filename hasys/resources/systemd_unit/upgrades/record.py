"""Store the versions that a group's data has seen, with the data itself.

The record thus changes without a majority, reaches a replica no later than the writes of the migration, and stays with
the data through a resync. It is an extended attribute of each mount point, which only root can read and write. A group
without one uses a comment in its database.

The unpackaged programs are stored as one entry among the packages, under a name that no package has. An older hasys
therefore keeps them when it writes the record, and a database needs no second comment.
"""

import base64
import errno
import logging
import os
import zlib
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from hasys.model.package_versions import are_ordered, is_older_release
from hasys.resources.systemd_unit.upgrades.scope import Scope
from hasys.resources.systemd_unit.upgrades.versions import DataVersion
from hasys.util import dataclass_json
from hasys.util.files import sync_directory

log = logging.getLogger(__name__)

ATTRIBUTE = "trusted.hasys_packages"
"""Replication carries this name, unlike those below ``trusted.hasys.``. A restore leaves it as it is."""
_ABSENT = (errno.ENODATA, errno.ENOENT, errno.ENOTSUP)
_PROGRAMS = "hasys-unpackaged-programs"
MAX_PROGRAMS, MAX_FORMER = 12, 6
"""The record shares about 4 KiB with the other attributes of its directory."""


@dataclass(frozen=True, slots=True)
class DataRelease:
    """What the data has seen of a program. The field names are stored."""

    version: str
    former: tuple[str, ...] = ()
    """The releases that the data has left behind, if their names do not show that, as with digests."""
    restore: str = ""
    """The last restore of the data when this was recorded."""

    def forbids(self, version: str) -> bool:
        """The names decide if they can. A rollback by way of a digest leaves a newer version among the former ones."""
        return is_older_release(version, self.version) if are_ordered(version, self.version) else version in self.former

    def move_to(self, version: str, *, was_brief: bool = False, in_use: Collection[str] = ()) -> DataRelease:
        """Return the state once another release runs on the data. If that goes back, the abandoned one is newer.

        A file that is being written has many digests. Each ``was_brief``, and must not displace a real release.
        Nor must any number of upgrades displace one that is still ``in_use`` on another node.
        """
        former = [item for item in self.former if item != version]
        if version != self.version and not (self.forbids(version) or are_ordered(version, self.version)):
            former.insert(len(former) if was_brief else 0, self.version)
        former.sort(key=lambda item: item not in in_use)
        return replace(self, version=version, former=tuple(former[:MAX_FORMER]))


@dataclass(frozen=True, slots=True)
class _Stored:
    """The field names are stored."""

    WIRE_NAME = "Record"

    uid: str
    """The group. After ``hasys unprotect``, nothing keeps the record current, so a later group must ignore it."""
    serial: int = 0
    """Finds the latest record if a crash has interrupted the writes to several mount points."""
    packages: Mapping[str, DataVersion] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Record:
    """What the data of a group has seen."""

    uid: str
    serial: int = 0
    packages: Mapping[str, DataVersion] = field(default_factory=dict)
    programs: Mapping[str, DataRelease] = field(default_factory=dict)
    entry: DataVersion | None = None
    """The programs as they were stored. A write of the packages keeps what a later hasys has added there."""

    def complete(self, assumed: Mapping[str, DataVersion]) -> dict[str, DataVersion]:
        """Return the packages, together with the ``assumed`` ones that the record lacks."""
        return _omit_programs({**assumed, **self.packages})  # An older hasys copies that entry into its notes.


def read(scope: Scope) -> Record:
    """Return the record, which is empty if the data has none. Raises ``OSError``."""
    texts = [_read_attribute(path) for path in scope.mount_points] or [scope.databases[0].read()]
    own = (record for record in map(_decode, filter(None, texts)) if record and record.uid == scope.uid)
    stored = max(own, key=lambda record: record.serial, default=_Stored(scope.uid))
    entry = stored.packages.get(_PROGRAMS)
    return Record(scope.uid, stored.serial, _omit_programs(stored.packages), _decode_programs(entry), entry)


def write(scope: Scope, previous: Record, changed: Record) -> None:
    """Replace the record durably, if it differs. Raises ``OSError``."""
    if changed == previous:
        return
    entry = previous.entry
    if changed.programs != previous.programs:
        entry = DataVersion("0", "0", digest=dataclass_json.encode(changed.programs).decode())
    stored = _Stored(scope.uid, previous.serial + 1, {**changed.packages, **({_PROGRAMS: entry} if entry else {})})
    text = base64.b64encode(zlib.compress(dataclass_json.encode(stored)))
    if not scope.mount_points:
        scope.databases[0].write(text.decode())
    for path in filter(os.path.ismount, scope.mount_points):
        try:
            os.setxattr(path, ATTRIBUTE, text)
            sync_directory(Path(path))
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.EROFS):  # There, each node has only its notes.
                raise


def _read_attribute(path: str) -> str:
    try:
        return os.getxattr(path, ATTRIBUTE).decode(errors="replace")
    except OSError as error:
        if error.errno in _ABSENT:
            return ""
        raise


def _decode(text: str) -> _Stored | None:
    try:
        record: _Stored = dataclass_json.decode(_Stored, zlib.decompress(base64.b64decode(text)))
    except ValueError, zlib.error, dataclass_json.DecodeError:
        log.warning("ignoring a damaged record of package versions")
        return None
    return record


def _decode_programs(entry: DataVersion | None) -> dict[str, DataRelease]:
    if entry:
        with suppress(dataclass_json.DecodeError):
            return dict(dataclass_json.decode(Mapping[str, DataRelease], entry.digest.encode()))
        log.warning("ignoring a damaged record of program versions")
    return {}


def _omit_programs(entries: Mapping[str, DataVersion]) -> dict[str, DataVersion]:
    return {name: entry for name, entry in entries.items() if name != _PROGRAMS}
