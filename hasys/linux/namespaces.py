"""Wrappers for the namespace and mount calls, as for the sandbox of a drill. All of them raise ``OSError``."""

import ctypes
import os
import pwd
from contextlib import suppress

from hasys.linux.syscalls import call_libc
from hasys.model.coded_messages import msg

NEWNS, NEWCGROUP, NEWUTS, NEWIPC, NEWUSER, NEWPID, NEWNET = (
    0x20000, 0x2000000, 0x4000000, 0x8000000, 0x10000000, 0x20000000, 0x40000000,
)  # fmt: skip
"""The ``CLONE_*`` flags from linux/sched.h."""
READONLY, NOSUID, NODEV, NOEXEC, REMOUNT, BIND = 1, 2, 4, 8, 32, 4096
_REC, _PRIVATE, _SLAVE = 0x4000, 0x40000, 0x80000
_DETACH = 2
_PR_SET_PDEATHSIG, _PR_SET_NO_NEW_PRIVS = 1, 38
_PIVOT_ROOT_NUMBERS = {"x86_64": 155, "aarch64": 41, "riscv64": 41, "ppc64le": 203, "s390x": 217}
"""The system call number for each architecture. The C library has no wrapper for pivot_root."""


def unshare(flags: int) -> None:
    """Move this process into new namespaces. :data:`NEWPID` applies to its future children instead."""
    call_libc("unshare", flags)


def unshare_mounts() -> None:
    """Give this process its own mount table. The host's unmounts propagate to it, so it keeps no disk busy."""
    unshare(NEWNS)
    mount("none", "/", "", _REC | _SLAVE)


def isolate_mounts() -> None:
    """Give this process its own mount table, which no later mount or unmount of the host changes."""
    unshare(NEWNS)
    mount("none", "/", "", _REC | _PRIVATE)


def mount(source: str, mount_point: str, type: str, flags: int = 0, options: str = "") -> None:
    """Call mount(2)."""
    arguments = (
        os.fsencode(source),
        os.fsencode(mount_point),
        type.encode(),
        ctypes.c_ulong(flags),
        os.fsencode(options),
    )
    call_libc("mount", *arguments, filename=source if flags & BIND else mount_point)


def bind(source: str, mount_point: str, flags: int = 0) -> None:
    """Bind-mount ``source`` at ``mount_point`` without its submounts, and apply the restrictions in ``flags``."""
    mount(source, mount_point, "", BIND)
    if flags:
        mount("none", mount_point, "", BIND | REMOUNT | flags)


def pivot_root(directory: str) -> None:
    """Make the mount at ``directory`` the root, and detach all other mounts."""
    os.chdir(directory)
    number = _PIVOT_ROOT_NUMBERS.get(os.uname().machine)
    if number is None:
        raise OSError(
            msg(
                "drill_sandbox.unsupported_architecture",
                "drills are not supported on this architecture ({machine})",
                machine=os.uname().machine,
            )
        )
    call_libc("syscall", number, b".", b".")
    call_libc("umount2", b".", _DETACH)
    os.chdir("/")


def become_user(uid: int, gid: int) -> None:
    """Give up root's rights for good, so that not even a setuid program returns them."""
    groups = [gid]
    with suppress(KeyError):
        groups = os.getgrouplist(pwd.getpwuid(uid).pw_name, gid)
    call_libc("prctl", _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    os.setgroups(groups)
    os.setgid(gid)
    os.setuid(uid)


def set_parent_death_signal(signal: int) -> None:
    """Have the kernel send ``signal`` to this process when its parent exits or is killed."""
    call_libc("prctl", _PR_SET_PDEATHSIG, signal, 0, 0, 0)
