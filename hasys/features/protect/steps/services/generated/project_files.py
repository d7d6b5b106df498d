"""Find the files that Compose reads for a project, and who can change them.

Each start of the group applies these files as root, so whoever can change one of them can become root.
"""

import grp
import os
import pwd
import shlex
import stat
import struct
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import yaml

from hasys.features.protect.steps.services.path_selection import is_within
from hasys.model.coded_messages import msg
from hasys.node.compose.project import OVERRIDE_NAME, RECORD_NAME, Project
from hasys.util.files import read_untrusted

MAX_DOCUMENT_BYTES = 1 << 20
_ADMINISTRATOR_GROUPS = ("root", "docker", "sudo", "wheel", "admin")
_ACL_USER, _ACL_OWNING_GROUP, _ACL_GROUP, _ACL_WRITE = 2, 4, 8, 2


def list_inputs(project: Project) -> list[str]:
    """Return the files that Compose reads if they exist. ``config`` no longer names them."""
    found = [*project.files, *project.environment_files, os.path.join(project.directory, ".env")]
    pending, seen = [(file, project.directory) for file in project.files], set[tuple[str, str]]()

    def locate(base: str, value: object, key: str = "path") -> list[str]:
        names = (item.get(key) if isinstance(item, dict) else item for item in _as_list(value))
        paths = (project.home + name[1:] if name.startswith("~/") else name for name in names if isinstance(name, str))
        return [os.path.normpath(os.path.join(base, path)) for path in paths]

    while pending:
        file, base = pending.pop()  # The relative paths in the file begin at the base.
        found.append(file)
        if not os.path.isfile(file) or (identity := (os.path.realpath(file), os.path.realpath(base))) in seen:
            continue
        seen.add(identity)
        document = _read_document(file)
        for item in _as_list(document.get("include")):
            options = item if isinstance(item, dict) else {"path": item}
            if files := locate(base, options.get("path")):
                directory = next(iter(locate(base, options.get("project_directory"))), os.path.dirname(files[0]))
                found += locate(base, options.get("env_file")) or [os.path.join(directory, ".env")]
                pending += ((path, directory) for path in files)
        for service in map(_merge, _merge(document.get("services")).values()):
            found += locate(base, service.get("env_file"))
            pending += ((path, os.path.dirname(path)) for path in locate(base, _merge(service.get("extends")), "file"))
    return list(dict.fromkeys(found))


def _read_document(file: str) -> dict[str, Any]:
    # Compose explains what is wrong with its files. PyYAML raises the last two errors for an invalid escape sequence.
    with suppress(OSError, yaml.YAMLError, RecursionError, ValueError, OverflowError):
        if len(content := read_untrusted(Path(os.path.realpath(file)), MAX_DOCUMENT_BYTES + 1)) <= MAX_DOCUMENT_BYTES:
            return _merge(yaml.load(content, yaml.BaseLoader))  # noqa: S506  # It builds only strings.
    return {}


def _merge(value: object) -> dict[str, Any]:
    """Return a mapping with the entries that it takes from others through ``<<``, or nothing for another value."""
    merged, pending, seen = dict[str, Any](), [value], set[int]()
    while pending:
        if isinstance(mapping := pending.pop(), dict) and id(mapping) not in seen:
            seen.add(id(mapping))
            merged = {**mapping, **merged}
            pending += reversed(_as_list(mapping.get("<<")))
    merged.pop("<<", None)
    return merged


def _as_list(value: object) -> list[Any]:
    return value if isinstance(value, list) else [value]


def check_owners(project: Project) -> Iterator[str]:
    """Yield an obstacle if a user who may not use Docker owns the project's directory or one of its files."""
    trust = _Trust()
    if paths := [path for path in _list_existing(project) if not trust.covers_user(os.stat(path).st_uid)]:
        yield msg(
            "compose.untrusted_owner",
            "{user} may not use Docker, but could become root by editing the project; run:\n  {command}",
            user=pwd.getpwuid(os.stat(paths[0]).st_uid).pw_name,
            command=shlex.join(("chown", "root:", *paths)),
        )


def check_write_access(project: Project, mounted: Mapping[str, bool]) -> Iterator[str]:
    """Yield warnings about others who can change the files. ``mounted`` says where a container can write."""
    trust, paths = _Trust(), _list_existing(project)
    writable = [path for path in mounted if mounted[path]]
    if exposed := [path for path in paths if is_within(os.path.realpath(path), writable)]:
        yield msg(
            "compose.writable_project",
            "a container can change the Compose files in {path}, which hasys applies as root at each start",
            path=exposed[0] if os.path.isdir(exposed[0]) else os.path.dirname(exposed[0]),
        )
    shared = [path for path in paths if not trust.covers_writers(path)]
    parents = {
        str(parent) for path in paths for form in (path, os.path.realpath(path)) for parent in Path(form).parents
    }
    for parent in sorted(parents.difference(paths)):  # Whoever can change a directory can replace what is in it.
        info = os.stat(parent)
        if not (trust.covers_user(info.st_uid) and (info.st_mode & stat.S_ISVTX or trust.covers_writers(parent))):
            shared.append(parent)
    if shared:
        yield msg(
            "compose.untrusted_writers",
            "users who may not use Docker can write to {names}, and could become root, because hasys applies the "
            "project's files as root at each start; remove their write access",
            names=", ".join(shared),
        )


def _list_existing(project: Project) -> list[str]:
    # hasys keeps the owner and the mode of these two files if they exist.
    own = (os.path.join(project.directory, name) for name in (OVERRIDE_NAME, RECORD_NAME))
    return [project.directory, *filter(os.path.isfile, (*list_inputs(project), *own))]


class _Trust:
    """The accounts that can become root anyway."""

    def __init__(self) -> None:
        self._gids = {group.gr_gid for group in grp.getgrall() if group.gr_name in _ADMINISTRATOR_GROUPS}

    def covers_user(self, uid: int) -> bool:
        try:
            user = pwd.getpwuid(uid)
        except KeyError:  # Nobody can log in with this ID.
            return True
        return not self._gids.isdisjoint(os.getgrouplist(user.pw_name, user.pw_gid))

    def covers_group(self, gid: int) -> bool:
        if gid in self._gids:
            return True
        try:
            names = grp.getgrgid(gid).gr_mem
        except KeyError:
            return True
        members = {user.pw_name: user.pw_uid for user in pwd.getpwall() if user.pw_gid == gid or user.pw_name in names}
        # A directory service need not list its users, so a group without known members may still have some.
        return bool(members) and members.keys() >= set(names) and all(map(self.covers_user, members.values()))

    def covers_writers(self, path: str) -> bool:
        """Return whether it covers everyone besides the owner who can write to a path."""
        info = os.stat(path)
        if info.st_mode & stat.S_IWOTH:
            return False
        if not info.st_mode & stat.S_IWGRP:  # With an ACL, this bit limits all its entries.
            return True
        entries = [(_ACL_OWNING_GROUP, _ACL_WRITE, 0)]
        with suppress(OSError):
            entries = list(struct.iter_unpack("<HHI", os.getxattr(path, "system.posix_acl_access")[4:]))
        return all(
            self.covers_user(number)
            if tag == _ACL_USER
            else self.covers_group(number if tag == _ACL_GROUP else info.st_gid)
            for tag, mode, number in entries
            if mode & _ACL_WRITE and tag in (_ACL_USER, _ACL_OWNING_GROUP, _ACL_GROUP)
        )
