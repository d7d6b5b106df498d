"""Read and create the access control lists of files. :mod:`hasys.portable.access_lists` has the rules."""

import ctypes
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from ctypes import byref
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPCWSTR, LPWSTR
from functools import cache
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.portable import access_lists
from hasys.portable.access_lists import ADMINISTRATORS, READ_RIGHTS, SYSTEM, WRITE_RIGHTS, Permission
from hasys.portable.windows.api import POINTER, advapi32, check, close_handle, declare, local_free

assert sys.platform == "win32"

_OWNER_AND_ACL, _FILE_OBJECT, _TOKEN_QUERY, _TOKEN_USER, _ALLOW = 0x5, 1, 0x8, 1, 0
_CURRENT_PROCESS = HANDLE(-1)

_parse_sddl = declare(
    advapi32, "ConvertStringSecurityDescriptorToSecurityDescriptorW", BOOL, LPCWSTR, DWORD, POINTER, POINTER
)
_format_sid = declare(advapi32, "ConvertSidToStringSidW", BOOL, POINTER, POINTER)
_get_security = declare(advapi32, "GetNamedSecurityInfoW", DWORD, LPCWSTR, DWORD, DWORD, *[POINTER] * 5)
_get_entry = declare(advapi32, "GetAce", BOOL, POINTER, DWORD, POINTER)
_open_token = declare(advapi32, "OpenProcessToken", BOOL, HANDLE, DWORD, POINTER)
_query_token = declare(advapi32, "GetTokenInformation", BOOL, HANDLE, DWORD, POINTER, DWORD, POINTER)


class _SecurityAttributes(ctypes.Structure):
    _fields_ = (("length", DWORD), ("descriptor", POINTER), ("inherit_handle", BOOL))


class _AllowEntry(ctypes.Structure):
    _fields_ = (("type", ctypes.c_ubyte), ("flags", ctypes.c_ubyte), ("size", ctypes.c_ushort), ("rights", DWORD))


def _sid_text(sid: int | None) -> str:
    text = LPWSTR()
    check(_format_sid(sid, byref(text)))
    try:
        return text.value or ""
    finally:
        local_free(text)


@cache
def current_user() -> str:
    """Return the security identifier (SID) of the account of this process."""
    token, buffer = HANDLE(), ctypes.create_string_buffer(256)
    check(_open_token(_CURRENT_PROCESS, _TOKEN_QUERY, byref(token)))
    try:
        check(_query_token(token, _TOKEN_USER, buffer, len(buffer), byref(DWORD())))
    finally:
        close_handle(token)
    return _sid_text(POINTER.from_buffer(buffer).value)


@contextmanager
def private_attributes() -> Iterator[object]:
    """Yield the ``SECURITY_ATTRIBUTES`` argument with which a new file or directory is private from the start."""
    descriptor = POINTER()
    check(_parse_sddl(access_lists.private_descriptor(current_user()), 1, byref(descriptor), None))
    try:
        yield byref(_SecurityAttributes(ctypes.sizeof(_SecurityAttributes), descriptor, False))
    finally:
        local_free(descriptor)


def read_access(path: Path) -> tuple[str, list[Permission]]:
    """Return the owner of a file, and the entries of its ACL that allow access."""
    owner, acl, descriptor, entry = POINTER(), POINTER(), POINTER(), POINTER()
    if code := _get_security(
        str(path), _FILE_OBJECT, _OWNER_AND_ACL, byref(owner), None, byref(acl), None, byref(descriptor)
    ):
        ctypes.set_last_error(code)
        check(False, path)
    try:
        # A file system without ACLs, such as FAT, gives everyone all rights.
        permissions, index = [] if acl else [Permission("S-1-1-0", READ_RIGHTS | WRITE_RIGHTS)], 0
        while acl and _get_entry(acl, index, byref(entry)):
            index += 1
            address = entry.value or 0
            if (header := _AllowEntry.from_address(address)).type == _ALLOW:
                permissions.append(Permission(_sid_text(address + ctypes.sizeof(header)), header.rights))
        return _sid_text(owner.value) if owner else "", permissions
    finally:
        local_free(descriptor)


def _refuse_broad_access(path: Path, permissions: list[Permission], rights: int) -> None:
    if group := access_lists.find_broad_group(permissions, rights):
        inheritance = "(OI)(CI)" if path.is_dir() else ""
        grants = " ".join(f'"*{sid}:{inheritance}F"' for sid in dict.fromkeys((SYSTEM, ADMINISTRATORS, current_user())))
        raise ConfigRefused(
            msg(
                "private_file.accessible_to_group",
                "{path} is accessible to the group {group}; run: {command}",
                path=path,
                group=group,
                command=f'icacls "{path}" /reset, then icacls "{path}" /inheritance:r /grant:r {grants}',
            )
        )


def check_private_file(path: Path) -> None:
    """Raise :class:`ConfigRefused` if ordinary users can read or change a file."""
    _refuse_broad_access(path, read_access(path)[1], READ_RIGHTS | WRITE_RIGHTS)


def check_own_directory(path: Path) -> None:
    """Raise :class:`ConfigRefused` if another user could have prepared a directory or can change it.

    Every user may create directories in ProgramData, and the owner of a directory can always change its ACL.
    """
    owner, permissions = read_access(path)
    # A service cannot tell whether an account is that of an administrator. The installation has checked the owner.
    if current_user() != SYSTEM and owner not in (SYSTEM, ADMINISTRATORS, current_user()):
        raise ConfigRefused(
            msg(
                "private_file.directory_foreign_owner",
                "{path} belongs to another user (uid {uid}); remove it",
                path=path,
                uid=owner,
            )
        )
    _refuse_broad_access(path, permissions, WRITE_RIGHTS)
