"""The life of a copy: it ends with a reboot, an unmount, or when something could not be written back.

After each of these something may be gone that was done and not synced. What ended it is noted beside the worker's
socket, which ends with the boot: the copy's own disk may just be what failed.
"""

from __future__ import annotations

import ctypes
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from struct import Struct

from hasys.directories import forms
from hasys.files import replace_file
from hasys.procfs import boot_id

_EMPTY_PATH = 0x1000
_STATX_MNT_ID, _STATX_MNT_ID_UNIQUE = 0x1000, 0x4000
"""Number of a mount: one that a later mount may get again, or (Linux 6.8) one that none ever gets."""
_MASK, _NUMBER = Struct("=I"), Struct("=Q")
_MNT_ID_OFFSET = 144
"""``stx_mnt_id`` in ``struct statx``."""
_STATMOUNT, _MNT_ID_REQUEST, _STATMOUNT_BASIC, _PARENT_ID_OFFSET = 457, Struct("=IIQQ"), 2, 48
"""The call of Linux 6.8, ``struct mnt_id_req``, and ``mnt_parent_id`` in ``struct statmount``."""
_STATX_BTIME, _BTIME_OFFSET, _TIME = 0x800, 80, Struct("=qI")
"""``stx_btime``."""


@dataclass(frozen=True, slots=True)
class _Known:
    """What the file says."""

    name: str = ""
    """Of the present life; empty: it has ended."""
    mounts: Mapping[str, int] = field(default_factory=dict)
    """Directory -> the mount that it was opened in."""
    ended: int = 0
    """So many lives ended by :meth:`Incarnation.end`."""


class Incarnation:
    """Of the copy that lies in a group's directories."""

    def __init__(self, file: Path) -> None:
        """``file``: below the folder for what ends with the boot."""
        self._file = file

    def name(self, mounts: Mapping[str, int]) -> str:
        """Another one in each life. ``mounts``: directory -> mount that it lies in; one more or one less ends no
        life."""
        boot, state = boot_id(), self._read_state()
        if not (
            state.name.startswith(f"{boot}.")
            and mounts.keys() & state.mounts.keys()
            and all(state.mounts.get(name, number) == number for name, number in mounts.items())
        ):
            numbers = "+".join(map(str, mounts.values()))
            state = _Known(f"{boot}.{numbers}.{state.ended}", ended=state.ended)
        if state.mounts != mounts:
            state = _Known(state.name, mounts, state.ended)
            replace_file(self._file, forms.encode(state))
        return state.name

    def end(self) -> None:
        """Something is lost, or may be. Raises OSError when that cannot be written down."""
        replace_file(self._file, forms.encode(_Known(ended=self._read_state().ended + 1)))

    def _read_state(self) -> _Known:
        try:
            state: _Known = forms.decode(_Known, self._file.read_bytes())
        except (FileNotFoundError, forms.DecodeError):
            return _Known()
        return state


def mount_id(directory: int) -> int:
    """Of the mount that a directory was opened in."""
    number: int = _NUMBER.unpack_from(_statx(directory, b"", _STATX_MNT_ID | _STATX_MNT_ID_UNIQUE), _MNT_ID_OFFSET)[0]
    return number


def parent_mount_id(directory: int, fallback: int) -> int:
    """Of the mount that the one stands on in which a directory was opened. ``fallback``: as the table of mounts has
    it, for a kernel whose numbers are used again."""
    request, buffer = (
        _MNT_ID_REQUEST.pack(_MNT_ID_REQUEST.size, 0, mount_id(directory), _STATMOUNT_BASIC),
        ctypes.create_string_buffer(1024),
    )
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.syscall(_STATMOUNT, request, buffer, ctypes.c_size_t(len(buffer)), 0) < 0:
        return fallback
    return int(_NUMBER.unpack_from(buffer, _PARENT_ID_OFFSET)[0])


def birth_time(directory: int, name: str) -> int:
    """When something in it was made: the same for no copy of that. 0: the file system does not say."""
    buffer = _statx(directory, name.encode(), _STATX_BTIME)
    seconds, fraction = _TIME.unpack_from(buffer, _BTIME_OFFSET)
    return seconds * 10**9 + fraction if _MASK.unpack_from(buffer)[0] & _STATX_BTIME else 0


def _statx(directory: int, name: bytes, mask: int) -> ctypes.Array[ctypes.c_char]:
    """``struct statx``."""
    buffer = ctypes.create_string_buffer(256)
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.statx(directory, name, 0 if name else _EMPTY_PATH, mask, buffer) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return buffer
