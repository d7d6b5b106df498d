"""Adapt the paths of a service to its platform when it is part of an application.

Each replicated directory lengthens a failover, so those without lasting data are dropped, and neighbors are joined.
"""

import glob
import os
import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

from hasys.features.protect.steps.services.boot_units import find_postgresql_config
from hasys.features.protect.steps.services.path_selection import (
    PathSelection,
    entry_below,
    find_paths,
    is_within,
    merge_selections,
)
from hasys.features.protect.steps.services.service_paths import RunningService
from hasys.util import systemd

HOMES = "/home"

_WEB_SERVER_STATE = tuple(f"/var/{kind}/{name}" for kind in ("lib", "cache") for name in ("nginx", "apache2", "httpd"))
_DISPOSABLE = (*_WEB_SERVER_STATE, "/etc/postgresql-common")
_POSTFIX_LOCAL = ("dev", "etc", "lib", "pid", "private", "public", "usr")
"""The sockets and the chroot in Postfix's queue directory, which each start creates."""
_MAIL_FILES = ("/etc/mailname", "/etc/aliases", "/etc/aliases.db")
_MAIL_SPOOLS = ("/var/mail", "/var/spool/mail")
_MAILBOX_SETTING = re.compile(r"(home_mailbox|mail_location|mail_path|mail_inbox_path|mail_home)\s*=\s*(.*)")


def select_for_application(service: RunningService, added: Collection[str] = ()) -> PathSelection:
    """Return the paths that an application needs for one of its services. The ``added`` ones are always kept."""
    selection, unit = merge_selections([service.selection]), service.status["Id"]
    dropped = {path for path in selection.directories if is_within(path, _DISPOSABLE)}
    if service.hosted:  # Its configuration directory may also name the logs of the application's other services.
        dropped |= {path for path in selection.directories if is_within(path, ("/var/log",))}
    if config := find_postgresql_config(unit):  # Other instances have their directories next to these.
        dropped |= {"/etc/postgresql", "/var/lib/postgresql"}
        selection.config_directories.add(str(config))
        for data in filter(lambda path: os.path.exists(f"{path}/PG_VERSION"), service.facts.working_directories):
            linked = (f"{data}/pg_wal", *glob.glob(f"{glob.escape(data)}/pg_tblspc/*"))
            selection.data_directories |= {data, *map(os.path.realpath, linked)}
    for data in service.facts.working_directories:  # After a failover, the file could name another process.
        if os.path.exists(f"{data}/PG_VERSION"):
            selection.excluded.add(f"{data}/postmaster.pid")
    selection.config_directories -= dropped.difference(added)
    selection.data_directories -= dropped.difference(added)
    for path in added:
        if is_within(path, dropped):
            (selection.data_directories if os.path.isdir(path) else selection.files).add(path)
    programs = (*service.facts.arguments, *service.facts.libraries, *find_paths(service.status["ExecStart"]))
    selection.data_directories.update(find_virtual_environments(programs))
    related = (name for key in ("Requires", "Wants", "PartOf") for name in service.status.get_list(key))
    files = (systemd.UNIT_DIR / name for name in related if name.endswith((".service", ".target")))
    selection.dependencies.update(str(file) for file in files if file.is_file() and not file.is_symlink())
    if unit.startswith("postfix"):
        queues = [path for path in selection.data_directories if os.path.isdir(f"{path}/deferred")]
        selection.excluded |= {f"{queue}/{name}" for queue in queues for name in _POSTFIX_LOCAL}
        selection.files.update(filter(os.path.isfile, _MAIL_FILES))
    selection.data_directories.update(find_mail_directories(line for _, line in selection.settings))
    if HOMES in selection.data_directories:
        selection.excluded.add(f"{HOMES}/*/.ssh")
    selection.simplify()
    return selection


def join_neighbors(selection: PathSelection, replicated: Collection[str]) -> None:
    """Replace several directories below one /opt/NAME by that directory, unless another group has a part of it."""
    counts = Counter(entry_below(path, ("/opt",)) for path in selection.data_directories)
    for parent, count in counts.items():
        if parent and count > 1 and not any(is_within(path, (parent,)) for path in replicated):
            has_mount = any(os.path.ismount(path) for path in selection.directories if is_within(path, (parent,)))
            if not has_mount:
                selection.data_directories.add(parent)


def find_virtual_environments(paths: Iterable[str]) -> set[str]:
    """Return the Python environments that contain any of the paths, which must not be resolved."""
    parents = {parent for path in paths if path.startswith("/") for parent in Path(path).parents}
    return {os.path.realpath(parent) for parent in parents if os.path.isfile(parent / "pyvenv.cfg")}


def find_mail_directories(lines: Iterable[str], homes: str = HOMES) -> Iterator[str]:
    """Yield the directories in which Postfix or Dovecot keeps mailboxes, including those of later users."""
    for match in filter(None, map(_MAILBOX_SETTING.match, lines)):
        value = f"~/{match[2]}" if match[1] == "home_mailbox" else match[2]
        names = re.findall(r"(?:~|%h|%\{home\}|/home/%\w)/([\w.-]+)", value)
        if names and match[1] == "home_mailbox":  # Postfix creates a mailbox with the first mail.
            names = ["."]
        if any(glob.glob(f"{homes}/*/{name}") for name in names):
            yield homes
        for path in find_paths(value):
            yield from (os.path.realpath(spool) for spool in _MAIL_SPOOLS if is_within(path, (spool,)))
