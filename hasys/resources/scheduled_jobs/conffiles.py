"""Gate the job files of Debian packages without changing their content. The methods block, and raise ``OSError``.

unattended-upgrades holds a package back if one of its conffiles has changed both here and in the package. It reads the
original path even if that is diverted. A conffile therefore only gets a mode with which its scheduler ignores it, and
which dpkg keeps in an upgrade. A *stand-in* beside it gets the gate, and a change to either reaches the other.

Since version 3.22, logrotate exits with status 1 after it has ignored a file for its mode. A file of rules therefore
keeps its mode too, and a line in /etc/logrotate.conf makes logrotate skip its name.
"""

import fnmatch
import hashlib
import logging
import os
import re
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from hasys.comparison.job_inventory import group_of_placeholder, home_of
from hasys.comparison.machine import Machine
from hasys.comparison.packages import DpkgDatabase, open_database
from hasys.config.state import records
from hasys.model import scheduled_jobs as names
from hasys.model.crontab import CronLine, Crontab
from hasys.resources.scheduled_jobs.templates import with_taboos
from hasys.util.files import read_regular, replace_file, sync_directory

log = logging.getLogger(__name__)

_LOGROTATE_CONFIG = "/etc/logrotate.conf"


def needs_stand_in(machine: Machine, name: str) -> bool:
    """Return whether a file is a conffile that can be disabled without an edit. rpm never holds an upgrade back."""
    path = Path(machine.root + name)
    if not names.is_job_file(name) or path.is_symlink() or not path.is_file():
        return False
    if (path.stat().st_uid, path.stat().st_gid) != (os.geteuid(), os.getegid()):  # Its group must not gain access.
        return False
    if _is_rotation(name) and not re.fullmatch(r"[\w.+-]+", path.name, re.ASCII):  # It must be a literal pattern.
        return False
    if _is_rotation(name) and machine.locate(_LOGROTATE_CONFIG).is_off_limits:
        return False
    packages = open_database(machine)
    is_conffile = isinstance(packages, DpkgDatabase) and bool(packages.owner_of(name))
    return is_conffile and not (names.is_crontab(name) and "systemd-cron" in packages.packages)  # It ignores modes.


class Conffiles:
    """The conffiles that have a stand-in. A record has the mode of each, and the digest of the last common content."""

    def __init__(self, machine: Machine, quarantine: Callable[[str], None]) -> None:
        self._machine, self._quarantine = machine, quarantine

    def add_stand_in(self, name: str) -> None:
        """Prepare a file that is about to get its first gate, if it is a conffile."""
        path, stand_in = self._path(name), self._path(names.stand_in_of(name))
        if stand_in.exists() or not needs_stand_in(self._machine, name) or _has_gate(name, text := _read(path)):
            return
        mode = stat.S_IMODE(path.stat().st_mode) & ~0o022
        self._write_record(name, mode, text)
        path.chmod(_disable(name, mode))
        try:
            self._update_taboos()
            replace_file(stand_in, os.fsencode(text), mode)
        except OSError:
            self._synchronize(name)
            self._update_taboos()
            raise

    def synchronize(self, *, forget_missing: bool = False) -> None:
        """Pass on edits and upgrades, and remove the stand-ins that have lost their gate."""
        for name in self._list_recorded():
            self._synchronize(name)
            if forget_missing and not os.path.lexists(self._path(name)):
                records.remove(self._record(name))
        self._update_taboos()
        with suppress(OSError):
            self._path(names.CONFFILE_DIR).rmdir()

    def _list_recorded(self) -> list[str]:
        found = fnmatch.filter(records.list_names(self._path(names.CONFFILE_DIR)), "*:*")
        return [f"/etc/{record.replace(':', '/')}" for record in found]

    def _update_taboos(self) -> bool:
        """Make the machine's logrotate skip exactly the files of rules that have a record, and return whether it does.

        A configuration that cannot be written is no error while the mode from an earlier version disables the files.
        """
        rules = [self._path(name) for name in self._list_recorded() if _is_rotation(name)]
        # This also makes the agent call again when logrotate is installed, or when the file loses its lines.
        self._machine.read_text(_LOGROTATE_CONFIG)
        location = self._machine.locate(_LOGROTATE_CONFIG)
        if location.is_off_limits:
            return False
        path = self._path(location.path).resolve()  # The location may be from before the latest change.
        if path.is_file() and (text := with_taboos(old := _read(path), (rule.name for rule in rules))) != old:
            try:
                _replace(path, text)
            except OSError as error:
                enabled = (rule.name for rule in rules if rule.exists() and not rule.stat().st_mode & stat.S_IWGRP)
                if with_taboos(old, enabled) != old:
                    raise
                log.warning("cannot write %s, so a mode still disables the group's rules: %s", path, error)
                return False
        return True

    def _read_record(self, name: str) -> tuple[int, str] | None:
        return records.read_or_refuse(self._record(name), _parse_record)

    def _synchronize(self, name: str) -> None:
        path, stand_in = self._path(name), self._path(names.stand_in_of(name))
        if (record := self._read_record(name)) is None:
            return
        mode, digest = record
        text = _read(stand_in) if stand_in.exists() and not stand_in.is_symlink() else ""
        group = group_of_placeholder(text)
        copy = names.moved_path(group, name) if group else names.stand_in_of(name)
        for file in (name, copy):  # The agent calls again when something that the machine has read changes.
            self._machine.read_text(file)
        if not os.path.lexists(path):
            self._quarantine(copy)
            self._path(copy).unlink(missing_ok=True)
            stand_in.unlink(missing_ok=True)
            return  # The record stays, because a file that was only moved away returns with its disabling mode.
        if path.is_symlink() or not os.path.lexists(self._path(copy)):
            self._quarantine(copy)
            stand_in.unlink(missing_ok=True)
            if not path.is_symlink():
                path.chmod(mode)
        else:
            if not self._path(copy).is_symlink():
                self._exchange(name, copy, mode, digest)
            present = stat.S_IMODE(path.stat().st_mode)
            if _is_rotation(name) and present == mode | stat.S_IWGRP:  # Earlier versions disabled it with this mode.
                if _has_gate(name, text) and not self._update_taboos():
                    return
                path.chmod(present := mode)
            if present != _disable(name, present):  # The administrator's mode stays, so the file itself gets the gate.
                stand_in.chmod(present)
            elif _has_gate(name, text):
                return
            elif _is_rotation(name):
                stand_in.chmod(present)
            stand_in.replace(path)
        sync_directory(path.parent)
        records.remove(self._record(name))

    def _exchange(self, name: str, copy: str, mode: int, digest: str) -> None:
        """Copy the side that has changed. If both have, the conffile wins and the other goes to the quarantine."""
        original, gated = _read(self._path(name)), _read(self._path(copy))
        plain = Crontab(gated, "", home_of).rewrite(lambda line: line.render("")) if names.is_crontab(name) else gated
        if original != plain and _digest(original) == digest:
            _replace(self._path(name), original := plain)
        elif original != plain:
            if _digest(plain) != digest:
                self._quarantine(copy)
            _replace(self._path(copy), _copy_gates(gated, original) if names.is_crontab(name) else original)
        if _digest(original) != digest:
            self._write_record(name, mode, original)

    def _write_record(self, name: str, mode: int, text: str) -> None:
        self._record(name).parent.mkdir(mode=0o700, exist_ok=True)
        # With a space instead of a line break, the seal is only a further field for the script that releases the jobs.
        records.write(self._record(name), f"{mode:o} {_digest(text)} ".encode())

    def _record(self, name: str) -> Path:
        return self._path(names.CONFFILE_DIR) / name.removeprefix("/etc/").replace("/", ":")

    def _path(self, name: str) -> Path:
        return Path(self._machine.root + name)


def _parse_record(content: bytes) -> tuple[int, str]:
    mode, digest = content.decode().split()
    return int(mode, 8), digest


def _disable(name: str, mode: int) -> int:
    """run-parts skips a file that is not executable, and cron one that its group can write. logrotate has a taboo."""
    if _is_rotation(name):
        return mode
    return mode & ~0o111 if names.is_file_in(name, *names.PERIODIC_DIRS) else mode | 0o020


def _is_rotation(name: str) -> bool:
    return names.is_file_in(name, names.LOGROTATE_DIR)


def _has_gate(name: str, text: str) -> bool:
    if names.is_crontab(name):
        return any(line.group for line in Crontab(text, "", home_of).jobs)
    return bool(group_of_placeholder(text))


def _copy_gates(old: str, new: str) -> str:
    """Return the new crontab with the gates of the old one. A new line gets the gate that all old lines have."""
    groups = {line.id: line.group for line in Crontab(old, "", home_of).jobs if line.is_scheduled}
    common = next(iter(groups.values())) if len(set(groups.values())) == 1 else ""

    def gate(line: CronLine) -> str | None:
        group = line.group or groups.get(line.id, common)
        return line.render(group) if line.is_scheduled and line.fits_gate(group) else None

    return Crontab(new, "", home_of).rewrite(gate)


def _read(path: Path) -> str:
    return os.fsdecode(read_regular(path))


def _replace(path: Path, text: str) -> None:
    info = path.stat()
    replace_file(path, os.fsencode(text), stat.S_IMODE(info.st_mode), owner=(info.st_uid, info.st_gid))


def _digest(text: str) -> str:
    return hashlib.sha256(os.fsencode(text)).hexdigest()
