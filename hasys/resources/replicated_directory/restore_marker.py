"""The marker and the stamp of a restore on the root of a mounted directory.

An extended attribute changes atomically, no exclusion matches it, and only root can set one that is ``trusted``.
"""

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager

from hasys.directories.paths import RESTORE_MARKER
from hasys.model.data_restore import CHANGING, Marker, Source, Stamp
from hasys.util import dataclass_json

_STAMP = "trusted.hasys_restored"


def read_marker(path: str) -> Marker | None:
    """Return the marker, or None if there is none. Raises ``OSError``."""
    try:
        marker: Marker = dataclass_json.decode(Marker, os.getxattr(path, RESTORE_MARKER))
    except dataclass_json.DecodeError:  # The files may be mixed, and only another restore can replace this marker.
        return Marker("", "", Source(), phase=CHANGING)
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.ENOTSUP):
            raise
        return None
    return marker


def write_marker(path: str, marker: Marker | None) -> None:
    """Set or remove the marker durably on all in-sync replicas. Raises ``OSError``."""
    with _opened(path) as root:
        if marker is None:
            os.removexattr(root, RESTORE_MARKER)
        else:
            os.setxattr(root, RESTORE_MARKER, dataclass_json.encode(marker))
        os.fsync(root)


def read_stamp(path: str) -> Stamp:
    """Return the stamp, which is empty if the directory was never restored. Raises ``OSError``."""
    try:
        stamp: Stamp = dataclass_json.decode(Stamp, os.getxattr(path, _STAMP))
    except dataclass_json.DecodeError:
        return Stamp()
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.ENOTSUP):
            raise
        return Stamp()
    return stamp


def write_stamp(path: str, stamp: Stamp) -> None:
    """Set the stamp durably on all in-sync replicas. Raises ``OSError``."""
    with _opened(path) as root:
        os.setxattr(root, _STAMP, dataclass_json.encode(stamp))
        os.fsync(root)


@contextmanager
def _opened(path: str) -> Iterator[int]:
    root = os.open(path, os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        yield root
    finally:
        os.close(root)
