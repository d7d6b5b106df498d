"""Export the definitions of a group's jobs on one node, and install them on another. They may contain passwords."""

import os
import stat
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.comparison.job_inventory import group_of_placeholder, home_of
from hasys.model import scheduled_jobs as names
from hasys.model.coded_messages import msg
from hasys.model.crontab import Crontab
from hasys.model.errors import Refused
from hasys.resources.scheduled_jobs.job_files import JobFiles, make_public_directory
from hasys.util import name_service
from hasys.util.files import replace_file, replace_symlink


@dataclass(frozen=True, slots=True)
class Definition:
    """A timer, or the part of a file that belongs to the group. The units of a timer are copied like any other."""

    name: str
    text: str = ""
    mode: int = 0o644
    link: str = ""
    """The target if a script or a rule is a symbolic link."""
    starts_at_boot: bool = False


def export_definitions(files: JobFiles) -> list[Definition]:
    definitions = []
    for name, job in {job.source: job for job in files.list_own_jobs()}.items():
        path = files.path(job.file)
        if job.units:
            definitions.append(Definition(name, starts_at_boot=files.path(files.boot_marker(name)).exists()))
        elif job.line:
            text = files.crontab(name).rewrite(lambda line: None if line.group == files.group else "")
            definitions.append(Definition(name, text, stat.S_IMODE(path.stat().st_mode)))
        elif path.is_symlink():
            definitions.append(Definition(name, link=os.readlink(path)))
        else:
            definitions.append(Definition(name, files.read(job.file), stat.S_IMODE(path.stat().st_mode)))
    return definitions


def install_definitions(files: JobFiles, definitions: list[Definition]) -> None:
    """Make these the group's jobs on this machine. No job is ever without its gate. Raises :class:`Refused`."""
    wanted = {definition.name for definition in definitions}
    files.maintain(())
    for name, job in {job.source: job for job in files.list_own_jobs() if job.source not in wanted}.items():
        if job.units:
            files.release([name], is_holder=False)
        elif job.line:
            _install_lines(files, Definition(name))
        else:
            files.quarantine(job.file)
            Path(files.machine.root + name).unlink()  # Its stand-in, if it has one, then goes too.
            files.path(job.file).unlink()
    for definition in definitions:
        files.conffiles.add_stand_in(definition.name)
        if names.is_crontab(definition.name):
            _install_lines(files, definition)
        elif names.is_job_file(definition.name):
            _install_file(files, definition)
        elif definition.starts_at_boot:
            files.write(files.boot_marker(definition.name), "")
    files.take([name for name in wanted if names.is_timer(name)])


def _install_lines(files: JobFiles, definition: Definition) -> None:
    name, present = definition.name, files.crontab(definition.name)
    lines = Crontab(definition.text, present.user, home_of).jobs
    ids, meanings = {line.id for line in lines}, {line.meaning for line in lines}
    loses_job = any(job.meaning not in meanings for job in present.jobs if job.group == files.group or job.id in ids)
    is_whole = not present.user and name != names.SYSTEM_CRONTAB and all(j.group == files.group for j in present.jobs)
    loses_text = is_whole and set(present.text.splitlines()) - set(definition.text.splitlines())
    if loses_job or loses_text:
        files.quarantine(name)
    text = definition.text if is_whole or not present.text else present.with_jobs(files.group, lines)
    files.write(name, text, definition.mode, _find_owner(present.user) if present.user else None)


def _find_owner(user: str) -> tuple[int, int]:
    try:
        account = name_service.find_user(user)
    except KeyError:
        raise Refused(msg("jobs.user_missing", t"user {user} has a job, but does not exist; create it")) from None
    with suppress(KeyError):  # Only Debian has this group.
        return account.pw_uid, name_service.find_group("crontab").gr_gid
    return account.pw_uid, account.pw_gid


def _install_file(files: JobFiles, definition: Definition) -> None:
    name = definition.name
    moved, group = names.moved_path(files.group, name), group_of_placeholder(files.read(name))
    previous = names.moved_path(group, name) if group else name
    for file in {previous, moved}:
        if not files.path(file).is_symlink() and files.read(file) != definition.text:
            files.quarantine(file)
    for file in (name, moved):
        make_public_directory(files.path(file).parent)
    if definition.link:
        replace_symlink(files.path(moved), Path(definition.link))
    else:
        replace_file(files.path(moved), definition.text.encode(errors="surrogateescape"), definition.mode)
    files.write_placeholder(name)
    if previous not in (name, moved):
        files.path(previous).unlink(missing_ok=True)
