"""The incarnation of a replica, which ends with a reboot, an unmount or a write-back error.

Each of these events can lose changes that were made but not synced. The state is stored next to the worker's socket, in
a directory that a reboot clears, because the replica's own disk may be what has failed.
"""

import ctypes
import os
from collections.abc import Collection, Mapping
from dataclasses import field
from pathlib import Path
from struct import Struct

from hasys.linux import procfs
from hasys.linux.procfs import boot_id
from hasys.model.value_class import value_class
from hasys.util import dataclass_json
from hasys.util.files import replace_file

_EMPTY_PATH = 0x1000
_STATX_MNT_ID_UNIQUE = 0x4000
"""Requests a mount ID that is never reused (since Linux 6.8)."""
_MASK, _NUMBER = Struct("=I"), Struct("=Q")
_MNT_ID_OFFSET = 144
"""The offset of ``stx_mnt_id`` in ``struct statx``."""
_STATMOUNT, _MNT_ID_REQUEST, _STATMOUNT_BASIC, _PARENT_ID_OFFSET = 457, Struct("=IIQQ"), 2, 48
"""For statmount(2) of Linux 6.8: the call number, ``struct mnt_id_req``, the mask, and the offset of
``mnt_parent_id``.
"""
_STATX_BTIME, _BTIME_OFFSET, _TIME = 0x800, 80, Struct("=qI")
"""The mask bit, the offset and the layout of ``stx_btime``."""


@value_class
class _IncarnationState:
    """The contents of the state file. The field names are stored in it."""

    WIRE_NAME = "_Known"

    name: str = ""
    """The name of the current incarnation, or empty if it has ended."""
    mounts: Mapping[str, int] = field(default_factory=dict)
    """The ID of the mount in which each directory was opened."""
    ended: int = 0
    """The number of incarnations that :meth:`IncarnationTracker.end` has ended."""


class IncarnationTracker:
    """Tracks the incarnation of a group's replica on this node."""

    def __init__(self, file: Path) -> None:
        """Use ``file`` for the state. It must be in a directory that a reboot clears."""
        self._file = file

    def name(self, mounts: Mapping[str, int]) -> str:
        """Return the name of the current incarnation, and start a new one if the boot or a mount has changed.

        ``mounts`` maps each directory to the ID of its mount. Adding or removing a directory does not end an
        incarnation.
        """
        boot, state = boot_id(), self._read_state()
        if not (
            state.name.startswith(f"{boot}.")
            and mounts.keys() & state.mounts.keys()
            and all(state.mounts.get(name, number) == number for name, number in mounts.items())
        ):
            numbers = "+".join(map(str, mounts.values()))
            state = _IncarnationState(f"{boot}.{numbers}.{state.ended}", ended=state.ended)
        if state.mounts != mounts:
            state = _IncarnationState(state.name, mounts, state.ended)
            replace_file(self._file, dataclass_json.encode(state))
        return state.name

    def end_if_known(self, directories: Collection[str]) -> None:
        """End the incarnation if it includes one of these directories, whose disks may have been mounted again.

        Raises ``OSError``.
        """
        if self._read_state().mounts.keys() & directories:
            self.end()

    def end(self) -> None:
        """End the incarnation, because data was or may have been lost.

        Raises ``OSError`` if that cannot be recorded.
        """
        replace_file(self._file, dataclass_json.encode(_IncarnationState(ended=self._read_state().ended + 1)))

    def _read_state(self) -> _IncarnationState:
        try:
            state: _IncarnationState = dataclass_json.decode(_IncarnationState, self._file.read_bytes())
        except FileNotFoundError, dataclass_json.DecodeError:
            return _IncarnationState()
        return state


def mount_id(directory: int) -> int:
    """Return the ID of the mount in which a directory was opened."""
    unique = _unique_mount_ids(directory)
    return unique[0] if unique else procfs.mount_id(directory)


def parent_mount_id(directory: int, fallback: int) -> int:
    """Return the ID of the parent of the mount in which a directory was opened.

    ``fallback`` is that ID from the mount table. It is used on kernels that have no unique mount IDs.
    """
    unique = _unique_mount_ids(directory)
    return unique[1] if unique else fallback


def is_unique(mount: int) -> bool:
    """Return whether no later mount can get this ID. The kernel keeps unique IDs apart from the reusable 31 bits."""
    return mount >= 1 << 31


def _unique_mount_ids(directory: int) -> tuple[int, int] | None:
    """Return the unique IDs of a directory's mount and of its parent, or None unless the kernel provides both."""
    status = _statx(directory, b"", _STATX_MNT_ID_UNIQUE)
    if not _MASK.unpack_from(status)[0] & _STATX_MNT_ID_UNIQUE:
        return None
    own = _NUMBER.unpack_from(status, _MNT_ID_OFFSET)[0]
    request = _MNT_ID_REQUEST.pack(_MNT_ID_REQUEST.size, 0, own, _STATMOUNT_BASIC)
    buffer = ctypes.create_string_buffer(1024)
    if ctypes.CDLL(None).syscall(_STATMOUNT, request, buffer, ctypes.c_size_t(len(buffer)), 0) < 0:
        return None
    return own, _NUMBER.unpack_from(buffer, _PARENT_ID_OFFSET)[0]


def birth_time(directory: int, name: str) -> int:
    """Return the creation time of an entry in nanoseconds, or 0 if the file system does not record it.

    A copy of the entry never has the same creation time.
    """
    buffer = _statx(directory, name.encode(), _STATX_BTIME)
    seconds, fraction = _TIME.unpack_from(buffer, _BTIME_OFFSET)
    return seconds * 10**9 + fraction if _MASK.unpack_from(buffer)[0] & _STATX_BTIME else 0


def _statx(directory: int, name: bytes, mask: int) -> ctypes.Array[ctypes.c_char]:
    """Call statx(2), and return the raw ``struct statx``."""
    buffer = ctypes.create_string_buffer(256)
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.statx(directory, name, 0 if name else _EMPTY_PATH, mask, buffer) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return buffer
