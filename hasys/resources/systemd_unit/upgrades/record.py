"""Store the versions that a group's data has seen, with the data itself.

The record thus changes without a majority, reaches a replica no later than the writes of the migration, and stays with
the data through a resync. It is an extended attribute of each mount point, which only root can read and write. A group
without one uses a comment in its database.
"""

from __future__ import annotations

import base64
import errno
import logging
import os
import zlib
from collections.abc import Collection, Mapping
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
MAX_FORMER = 6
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
class Record:
    """The field names are stored."""

    uid: str
    """The group. After ``hasys unprotect``, nothing keeps the record current, so a later group must ignore it."""
    serial: int = 0
    """Finds the latest record if a crash has interrupted the writes to several mount points."""
    packages: Mapping[str, DataVersion] = field(default_factory=dict)


def read(scope: Scope) -> Record:
    """Return the record, which is empty if the data has none. Raises ``OSError``."""
    texts = [_read_attribute(path) for path in scope.mount_points] or [scope.databases[0].read()]
    own = (record for record in map(_decode, filter(None, texts)) if record and record.uid == scope.uid)
    return max(own, key=lambda record: record.serial, default=Record(scope.uid))


def write(scope: Scope, previous: Record, packages: Mapping[str, DataVersion]) -> None:
    """Replace the record durably, if it differs. Raises ``OSError``."""
    if packages == previous.packages:
        return
    # ext4 has about 4 KiB for all attributes of a directory.
    text = base64.b64encode(zlib.compress(dataclass_json.encode(Record(scope.uid, previous.serial + 1, packages))))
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


def _decode(text: str) -> Record | None:
    try:
        record: Record = dataclass_json.decode(Record, zlib.decompress(base64.b64decode(text)))
    except (ValueError, zlib.error, dataclass_json.DecodeError):
        log.warning("ignoring a damaged record of package versions")
        return None
    return record
