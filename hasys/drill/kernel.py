"""Calls of Linux that make walls: namespaces and mounts. Each raises ``OSError``."""

from __future__ import annotations

import ctypes
import os

NEWNS, NEWCGROUP, NEWUTS, NEWIPC, NEWUSER, NEWPID, NEWNET = (
    0x20000, 0x2000000, 0x4000000, 0x8000000, 0x10000000, 0x20000000, 0x40000000,
)  # fmt: skip
"""Of linux/sched.h."""
READONLY, NOSUID, NODEV, NOEXEC, REMOUNT, BIND = 1, 2, 4, 8, 32, 4096
_REC, _SLAVE = 0x4000, 0x80000
_DETACH, _NOFOLLOW = 2, 8
_PR_SET_PDEATHSIG = 1
_PIVOT_ROOT_NUMBERS = {"x86_64": 155, "aarch64": 41, "riscv64": 41, "ppc64le": 203, "s390x": 217}
"""The number of the call: the C library offers none."""


def unshare(flags: int) -> None:
    """What this process shares with others becomes its own; with :data:`NEWPID`, that of its next children."""
    _call("unshare", flags)


def unshare_mounts() -> None:
    """A mount table of this process's own. What the machine unmounts goes here too, so that nothing stays in use."""
    unshare(NEWNS)
    mount("none", "/", "", _REC | _SLAVE)


def mount(source: str, mount_point: str, type: str, flags: int = 0, options: str = "") -> None:
    """As mount(2)."""
    arguments = (
        os.fsencode(source),
        os.fsencode(mount_point),
        type.encode(),
        ctypes.c_ulong(flags),
        os.fsencode(options),
    )
    _call("mount", *arguments, filename=source if flags & BIND else mount_point)


def bind(source: str, mount_point: str, flags: int = 0) -> None:
    """``source`` is seen at ``mount_point`` too, without what is mounted below it, and with these limits."""
    mount(source, mount_point, "", BIND)
    if flags:
        mount("none", mount_point, "", BIND | REMOUNT | flags)


def unmount(mount_point: str) -> None:
    """Out of this table at once; who has it open goes on."""
    _call("umount2", os.fsencode(mount_point), _DETACH | _NOFOLLOW, filename=mount_point)


def pivot_root(directory: str) -> None:
    """This mount is the root from now on, and everything else is out of the table."""
    os.chdir(directory)
    number = _PIVOT_ROOT_NUMBERS.get(os.uname().machine)
    if number is None:
        raise OSError(f"drills do not know this processor ({os.uname().machine})")
    _call("syscall", number, b".", b".")
    _call("umount2", b".", _DETACH)
    os.chdir("/")


def set_parent_death_signal(signal: int) -> None:
    """Also when it is killed."""
    _call("prctl", _PR_SET_PDEATHSIG, signal, 0, 0, 0)


def _call(function: str, *arguments: object, filename: str | None = None) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc[function](*arguments) < 0:
        error_code = ctypes.get_errno()
        raise OSError(error_code, os.strerror(error_code), filename)
