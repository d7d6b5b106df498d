"""What the agent does with the scheduled jobs of this machine. Any user can write them, so a child process does it."""

from collections.abc import Collection
from functools import partial
from pathlib import Path

from hasys.comparison.machine import Account, Accounts, Machine
from hasys.resources.scheduled_jobs import runs, timers
from hasys.resources.scheduled_jobs.job_files import JobFiles
from hasys.util import name_service, systemd

SYSTEMCTL_SECONDS = 30.0
"""Less than the time after which the child is killed, because it would forget that systemd must reload."""


class _JobOwners(Accounts):
    """Omits the groups, and outlasts a silent user database, so that one user's crontab cannot stop all jobs."""

    def user(self, name: str) -> Account | None:
        try:
            return Account(name_service.find_user(name).pw_uid, ())
        except KeyError:
            return None
        except name_service.NoAnswer:  # A gate does no harm in a crontab that cron ignores.
            return Account(-1, ())

    def home_of(self, name: str) -> str:
        try:
            return name_service.find_user(name).pw_dir
        except KeyError, name_service.NoAnswer:
            return f"~{name}"

    def user_name(self, uid: int) -> str:
        try:
            return name_service.find_user(uid).pw_name
        except KeyError, name_service.NoAnswer:
            return str(uid)


class LocalJobs:
    """The object in the child of a :class:`hasys.util.worker.Worker`. The methods block, and raise ``OSError``."""

    def __init__(self, quarantine_dir: Path, root: str = "") -> None:
        self._quarantine_dir, self._root = quarantine_dir, root
        self._maintained: dict[str, tuple[list[str] | None, JobFiles]] = {}

    def is_maintained(self, group: str, selection: list[str]) -> bool:
        """Return whether nothing has changed since :meth:`maintain`."""
        previous, files = self._maintained.get(group, (None, None))
        return files is not None and previous == selection and not files.machine.has_changed()

    def maintain(self, group: str, selection: list[str]) -> None:
        """Restore the gates of a group. The caller holds the lock of the job files."""
        _, files = self._maintained.get(group) or (None, self._open(group))
        self._maintained[group] = None, files  # After a failure, it still knows whether a reload is due.
        files.maintain(selection)
        self._maintained[group] = selection, files

    def forget(self, group: str) -> None:
        self._maintained.pop(group, None)

    def name_runs(self, group: str, activity: runs.Activity) -> dict[str, str]:
        return runs.name_runs(self._open(group).machine, group, activity)

    def start_timer(self, group: str, name: str) -> None:
        timers.start_timer(self._open(group), name)

    def list_services(self, group: str, names: Collection[str]) -> list[str]:
        return timers.list_services(self._open(group), names)

    def _open(self, group: str) -> JobFiles:
        machine = Machine(self._root, _JobOwners())
        machine.begin_pass(())
        return JobFiles(group, self._quarantine_dir, machine, partial(systemd.control, timeout=SYSTEMCTL_SECONDS))
