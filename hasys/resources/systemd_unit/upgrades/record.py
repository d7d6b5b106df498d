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
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from hasys.resources.systemd_unit.upgrades.scope import Scope
from hasys.resources.systemd_unit.upgrades.versions import DataVersion
from hasys.util import dataclass_json
from hasys.util.files import sync_directory

log = logging.getLogger(__name__)

ATTRIBUTE = "trusted.hasys_packages"
"""Replication carries this name, unlike those below ``trusted.hasys.``. A restore leaves it as it is."""
_ABSENT = (errno.ENODATA, errno.ENOENT, errno.ENOTSUP)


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
