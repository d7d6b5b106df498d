"""Put the jobs of this machine behind the gate of a group, and give them back. Every change can be repeated."""

import fcntl
import fnmatch
import os
import stat
import sys
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from hasys.comparison.job_inventory import (
    UNIT_DIR,
    LocalJob,
    drop_in_of,
    group_of_placeholder,
    home_of,
    list_jobs,
    service_of,
)
from hasys.comparison.machine import Machine
from hasys.comparison.units import read_unit
from hasys.config.state.quarantine import Origin, Quarantine
from hasys.model import scheduled_jobs as names
from hasys.model.coded_messages import msg
from hasys.model.crontab import DISABLED_PREFIX, CronLine, Crontab
from hasys.model.preparation import CRON_PLACEHOLDER
from hasys.resources.scheduled_jobs import templates
from hasys.resources.scheduled_jobs.conffiles import Conffiles
from hasys.util import systemd
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty, read_regular, replace_file, replace_symlink
from hasys.util.installation import find_home, lasting_python

MAX_PROGRAM_BYTES = 128 << 20
"""The size up to which a job other than a crontab is read. One in /etc/cron.daily can be a large program."""
_LINK_NOTE = "# hasys made this copy in place of a link to "
_DEFAULT_ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}


class JobFiles:
    """The files of one group's jobs. The methods block, and raise ``OSError``.

    ``control`` runs ``systemctl``.
    """

    def __init__(
        self,
        group: str,
        quarantine_dir: Path,
        machine: Machine | None = None,
        control: Callable[..., object] = systemd.control,
    ) -> None:
        self.group, self.control = group, control
        self.machine = machine or Machine()
        self._quarantine_dir = quarantine_dir
        self._needs_reload = False
        self.conffiles = Conffiles(self.machine, self.quarantine)

    def path(self, name: str) -> Path:
        """Return the location of a file, or of its stand-in if it has one."""
        if names.is_job_file(name) and os.path.lexists(stand_in := self.machine.root + names.stand_in_of(name)):
            return Path(stand_in)
        return Path(self.machine.root + name)

    @property
    def directory(self) -> Path:
        return self.path(f"{names.CONFIG_DIR}/{self.group}")

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Exclude the agent and other commands. All groups share the lock, because they share crontabs."""
        make_public_directory(self.path(names.RUN_DIR))
        descriptor = os.open(self.path(f"{names.RUN_DIR}/.lock"), os.O_CREAT | os.O_RDWR, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield
        finally:
            os.close(descriptor)

    def list_jobs(self, timers: Collection[str] = ()) -> list[LocalJob]:
        self.machine.begin_pass(())
        return list_jobs(self.machine, timers)

    def list_own_jobs(self) -> list[LocalJob]:
        return [job for job in self.list_jobs() if job.group == self.group]

    # ------------------------------------------------------------ gates
    def take(self, selection: Collection[str]) -> None:
        """Gate the selected jobs, even if another group has them, and stop their timers. A run continues."""
        timers = [job for job in self.list_jobs(selection) if job.units and job.name in selection]
        for timer, service in (job.units for job in timers):
            # At the boot of a Standby, the service would start the units that it requires.
            if any(self.path(UNIT_DIR).glob(f"*.target.wants/{service}")):
                self.write(self.boot_marker(timer), "")
                self.control("disable", "--", service)
        self._gate(selection, from_other_groups=True)
        if new := [job for job in timers if job.group != self.group]:
            self.control("stop", "--", *(job.name for job in new))
            # A package upgrade restarts only enabled timers.
            self.control("enable", "--no-reload", "--", *(job.name for job in new), check=False)

    def maintain(self, selection: Collection[str]) -> None:
        """Restore the gates that an edit or a package upgrade has removed."""
        self._gate(selection, from_other_groups=False)

    def boot_marker(self, timer: str) -> str:
        """Return the file which records that a timer's service also started at boot."""
        return f"{names.CONFIG_DIR}/{self.group}/{timer}.boot"

    def _gate(self, selection: Collection[str], *, from_other_groups: bool) -> None:
        self.conffiles.synchronize()
        jobs = [job for job in self.list_jobs(selection) if job.is_among(selection) and job.is_scheduled]
        jobs = [job for job in jobs if from_other_groups or job.group in ("", self.group)]
        python = os.path.realpath(sys.executable)  # A virtual environment may be closed to other users.
        python = lasting_python() if python.startswith(f"{sys.prefix}/") and find_home() else python
        self.write(names.gate_program(self.group), templates.gate_program(self.group, python), 0o755)
        self.write(names.restore_program(self.group), templates.restore_program(self.group), 0o755)
        for job in jobs:
            if not job.group:
                self.conffiles.add_stand_in(job.source)
            if job.units:
                self._gate_timer(job.name)
            elif job.group != self.group and job.line:
                self._edit_line(job, lambda line: line.render(self.group) if line.fits_gate(self.group) else None)
            elif job.group != self.group:
                self._move_in(job)
        self.conffiles.synchronize()
        self._update_runners()
        self._reload()

    def _gate_timer(self, name: str) -> None:
        timer = read_unit(self.machine, name)
        service_name = service_of(name, timer)
        service = read_unit(self.machine, service_name)
        is_open = self.machine.observe(os.path.exists, names.open_link(self.group))
        is_allowed = is_open and templates.starts_services(service) and "RefuseManualStart" not in service.settings
        self._set_unit_file(drop_in_of(service_name), templates.service_drop_in(self.group, service))
        self._set_unit_file(drop_in_of(name), templates.timer_drop_in(self.group, timer))
        self._set_unit_file(_runtime_drop_in(service_name), templates.ALLOW_MANUAL_START if is_allowed else "")

    def _move_in(self, job: LocalJob) -> None:
        target = names.moved_path(self.group, job.name)
        if self.read(target) != self.read(job.file):
            self.quarantine(target)
        self._copy(job.file, target)
        self.write_placeholder(job.name)
        if job.group:
            self.path(job.file).unlink()

    def write_placeholder(self, name: str) -> None:
        mode = 0o644 if names.is_file_in(name, names.LOGROTATE_DIR) else 0o755  # The package's next file inherits it.
        replace_file(self.path(name), templates.placeholder(self.group, name).encode(), mode, policy_label=True)

    def _list_moved(self, directory: str) -> list[Path]:
        files = self.path(names.moved_path(self.group, directory)).glob("*")
        return [file for file in files if file.is_symlink() or not file.is_dir()]

    def _update_runners(self) -> None:
        """Create or remove the crontab and the timer that run the moved files."""
        used = [name for name in names.MOVED_DIRS if self._list_moved(name)]
        self._update_periodic_crontab([name for name in used if name in names.PERIODIC_DIRS])
        timer = names.rotation_timer(self.group)
        service = timer.replace(".timer", ".service")
        if names.LOGROTATE_DIR in used:
            config = templates.rotation_config(self.group, self.machine.read_text("/etc/logrotate.conf"))
            self.write(names.moved_path(self.group, "/etc/logrotate.conf"), config)
            make_public_directory(self.path(templates.rotation_state(self.group)).parent)
            self._set_unit_file(f"{UNIT_DIR}/{service}", templates.rotation_service(self.group))
            self._set_unit_file(f"{UNIT_DIR}/{timer}", templates.rotation_timer(self.group))
            self._gate_timer(timer)
        elif any(self.path(f"{UNIT_DIR}/{unit}").exists() for unit in (timer, service)):
            self.control("stop", "--", timer, check=False)
            self.path(templates.rotation_state(self.group)).unlink(missing_ok=True)
            for file in (drop_in_of(service), drop_in_of(timer), f"{UNIT_DIR}/{service}", f"{UNIT_DIR}/{timer}"):
                self._set_unit_file(file, "")

    def _update_periodic_crontab(self, directories: Collection[str]) -> None:
        """Give each directory a line with the machine's schedule. An existing line may have been edited, and stays."""
        path = names.periodic_crontab(self.group)
        if not directories:
            self.path(path).unlink(missing_ok=True)
            return
        crontab = Crontab(self.read(path) or templates.header(self.group), "", home_of)
        lines, system = crontab.jobs, self.crontab(names.SYSTEM_CRONTAB).jobs
        for directory in directories:
            moved = names.moved_path(self.group, directory)
            if moved not in crontab.text:
                model = next((line for line in system if directory in line.command), None)
                schedule = model.schedule if model else names.PERIODIC_DIRS[directory]
                command = f"cd / && run-parts {'--report ' if model and '--report' in model.command else ''}{moved}"
                environment = model.environment if model else _DEFAULT_ENVIRONMENT
                lines.append(CronLine(0, f"{schedule} root ", schedule, "root", command, self.group, environment))
        self.write(path, crontab.with_jobs(self.group, lines))

    # ------------------------------------------------------------ release
    def release(self, selection: Collection[str] | None, *, is_holder: bool) -> None:
        """Remove the gates of some jobs, or of all. The jobs then run on the holder, and are off on other nodes."""
        self.conffiles.synchronize()
        jobs = [job for job in self.list_own_jobs() if job.source != names.periodic_crontab(self.group)]
        jobs = [job for job in jobs if selection is None or job.is_among(selection)]
        if timers := [job for job in jobs if job.units]:
            self._release_timers(timers, is_holder=is_holder)
        for job in jobs:
            if job.line:
                self._edit_line(job, lambda line: ("" if is_holder else DISABLED_PREFIX) + line.render(""))
                self._restore_link(job.file)
            elif not job.units:
                self._move_back(job.name, is_enabled=is_holder)
        if selection is None:
            self._remove_unfinished_writes()
            self._release_leftovers()
        self.conffiles.synchronize(forget_missing=selection is None)
        self._update_runners()
        self._reload()
        if is_holder and timers:
            self.control("start", "--", *(job.name for job in timers), check=False)
        if selection is None:
            self._remove_directories()

    def _remove_unfinished_writes(self) -> None:
        """Remove the temporary files of a process that was killed. logrotate would read them as rules."""
        directories = (names.CRON_DIR, names.CONFFILE_DIR, *names.MOVED_DIRS, *names.SPOOL_DIRS)
        patterns = (f"{UNIT_DIR}/*.d/.{names.DROP_IN_NAME}", f"{UNIT_DIR}/.{names.GENERATED_PREFIX}*")
        for pattern in (
            "/etc/.crontab",
            "/etc/.logrotate.conf",
            *patterns,
            *(f"{directory}/.*" for directory in directories),
        ):
            for file in self.path("/").glob(f"{pattern[1:]}.hasys-new"):
                file.unlink(missing_ok=True)

    def _remove_directories(self) -> None:
        """Remove what hasys has made. Any other file stays in place, because a job may still use it."""
        run_dir = self.path(f"{names.RUN_DIR}/{self.group}")
        own = ("epoch", "logrotate.conf", "*.timer.boot", ".*.hasys-new", "restore", "gate")
        for directory, patterns in (
            (run_dir, ("open", names.SOCKET_NAME, f"{names.RUN_PREFIX}[0-9]*")),
            (self.directory, own),
        ):
            for pattern in patterns:
                for name in fnmatch.filter(os.listdir(directory) if directory.is_dir() else (), pattern):
                    (directory / name).unlink(missing_ok=True)
        moved = (self.path(names.moved_path(self.group, name)) for name in names.MOVED_DIRS)
        for directory in (run_dir, *moved, self.directory, self.directory.parent):
            with suppress(OSError):  # It is missing or not empty.
                directory.rmdir()

    def _release_timers(self, jobs: Collection[LocalJob], *, is_holder: bool) -> None:
        timers = [job.name for job in jobs]
        if is_holder:
            services = (job.units[1] for job in jobs if self.path(self.boot_marker(job.name)).exists())
            self.control("enable", "--no-reload", "--", *timers, *services, check=False)
        else:
            self.control("disable", "--no-reload", "--now", "--", *timers)
        for timer, service in (job.units for job in jobs):
            for file in (_runtime_drop_in(service), drop_in_of(service), drop_in_of(timer)):
                self._set_unit_file(file, "")
            self.path(self.boot_marker(timer)).unlink(missing_ok=True)

    def _release_leftovers(self) -> None:
        """Release what is no job at present: masked timers, disabled scripts, and files that were added directly."""
        for file in self.path(UNIT_DIR).glob(f"*.d/{names.DROP_IN_NAME}"):
            if file.read_text().startswith(templates.owner_mark(self.group)):
                self._set_unit_file(drop_in_of(file.parent.stem), "")
        for directory in names.MOVED_DIRS:
            for file in self._list_moved(directory):
                if group_of_placeholder(self.read(name := f"{directory}/{file.name}")) == self.group:
                    self._move_back(name, is_enabled=True)
                else:
                    self.discard(names.moved_path(self.group, name))

    def _move_back(self, name: str, *, is_enabled: bool) -> None:
        moved = names.moved_path(self.group, name)
        # Both versions of run-parts, and logrotate, skip a name that ends in a tilde.
        self._copy(moved, name if is_enabled else f"{name}.disabled~")
        if not is_enabled:
            self.write(name, f"#!/bin/sh\n{DISABLED_PREFIX}{name}.disabled~\n")
        self.path(moved).unlink()

    # ------------------------------------------------------------ files
    def read(self, name: str) -> str:
        """Return the exact text of a file, or "" if it is missing or lies in a replicated directory."""
        path = self.path(name)
        if path.is_symlink() and self.machine.locate(name).is_off_limits:
            return ""
        limit = MAX_TEXT_BYTES if names.is_crontab(name) else MAX_PROGRAM_BYTES
        try:
            return read_regular(path, limit).decode(errors="surrogateescape")
        except FileNotFoundError, NotADirectoryError:  # After any other error, a caller would write an empty file.
            return ""

    def crontab(self, name: str) -> Crontab:
        return Crontab(self.read(name), names.crontab_user(name), home_of)

    def write(self, name: str, text: str, mode: int = 0o644, owner: tuple[int, int] | None = None) -> None:
        """Write a file if it differs. An existing file keeps its owner and mode, which cron checks."""
        path = self.path(name)
        if path.exists():
            if self.read(name) == text:
                return
            info = path.stat()
            mode, owner = stat.S_IMODE(info.st_mode), (info.st_uid, info.st_gid)
        make_public_directory(path.parent)
        replace_file(path, text.encode(errors="surrogateescape"), mode, owner=owner, policy_label=True)

    def quarantine(self, name: str) -> None:
        """Keep a copy of a file that is about to lose content."""
        if self.read(name) not in ("", CRON_PLACEHOLDER):
            reason = msg("jobs.quarantined", "the definition of a scheduled job was replaced or removed")
            origin, path = Origin("ScheduledJobs", self.group, "jobs", name, reason), self.path(name)
            parent = self._quarantine_dir.with_name("replaced-jobs")
            parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            Quarantine(self._quarantine_dir).copy(origin, {path.name: path.resolve()}, parent)

    def discard(self, name: str) -> None:
        self.quarantine(name)
        self.path(name).unlink(missing_ok=True)

    def _edit_line(self, job: LocalJob, change: Callable[[CronLine], str | None]) -> None:
        def change_own(line: CronLine) -> str | None:
            is_same = (f"{job.source}:{line.id}", line.group, line.schedule) == (job.name, job.group, job.schedule)
            return change(line) if is_same else None

        text, path = self.crontab(job.file).rewrite(change_own), self.path(job.file)
        # The target of a link is often part of the application, whose next deployment would remove the gate.
        self.write(job.file, f"{_LINK_NOTE}{path.readlink()}\n{text}" if path.is_symlink() else text)

    def _restore_link(self, name: str) -> None:
        """Replace the copy of a linked crontab with the link, unless one of the two files has changed."""
        note, _, text = self.read(name).partition("\n")
        path, target = self.path(name), Path(note.removeprefix(_LINK_NOTE))
        is_copy = note.startswith(_LINK_NOTE) and not names.crontab_user(name)
        if is_copy and read_or_empty(path.parent / target).decode(errors="surrogateescape") == text:
            replace_symlink(path, target)

    def _copy(self, source: str, target: str) -> None:
        old, new = self.path(source), self.path(target)
        make_public_directory(new.parent)
        if old.is_symlink():
            replace_symlink(new, Path(os.path.normpath(old.parent / old.readlink())))
        else:
            info = old.stat()
            mode, owner = stat.S_IMODE(info.st_mode), (info.st_uid, info.st_gid)
            replace_file(new, read_regular(old, MAX_PROGRAM_BYTES), mode, owner=owner, policy_label=True)

    def _set_unit_file(self, name: str, text: str) -> None:
        if text:
            self._needs_reload |= systemd.write_drop_in(self.path(name), text)
        elif self.path(name).exists():
            systemd.remove_drop_in(self.path(name))
            self._needs_reload = True

    def _reload(self) -> None:
        if self._needs_reload:
            self.control("daemon-reload")
            self._needs_reload = False


def make_public_directory(path: Path) -> None:
    """Create a directory and its parents so that every user can enter them, whatever the umask is."""
    for directory in (*reversed(path.parents), path):
        if not directory.is_dir():
            directory.mkdir(exist_ok=True)
            directory.chmod(0o755)


def _runtime_drop_in(service: str) -> str:
    return f"{systemd.RUNTIME_DIR}/{service}.d/z{names.DROP_IN_NAME}"  # The name sorts after the permanent one.
