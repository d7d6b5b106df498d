"""Clone the directories of one or more groups at one instant: copy while they change, and freeze them for the rest."""

import math
import os
import select
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import suppress

from hasys.directories.clone import disk_space, messages
from hasys.directories.clone.change_set import ChangeSet
from hasys.directories.clone.messages import CloneReady, CloneRequest, WorkerReply
from hasys.directories.clone.tree_copy import MAX_ENTRIES, TreeCopier
from hasys.directories.clone.worker_link import DirectLink
from hasys.directories.clone.workspace import Workspace
from hasys.directories.paths import RESTORE_MARKER
from hasys.linux import priority
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util.waiting import Attempts

POLL_SECONDS = 0.2
"""The interval at which changes are fetched from the workers, and a request to give up is noticed."""
SHORT_PASS_SECONDS = 0.03
"""After a pass as short as this, further ones would gain nothing."""
HOPELESS_PASS_SECONDS, MAX_FREEZES = 0.5, 8
"""After a longer pass, or after so many failures, a freeze would only delay the application."""
RETRY_SECONDS, RETRY_TIMEOUT_SECONDS, MIN_ATTEMPTS = 1.0, 60.0, 3
"""The pause between two attempts, and the time and the number after which no further one is made."""
WALK_NICE = 5
"""The lowest priority would delay the application, because a copy holds locks of the file system."""


class _FreezeExpiredError(Exception):
    """Interrupts a final pass that the workers no longer wait for."""


class GroupCloner:
    """Makes the clones for one request. Methods raise ``Refused``, ``OSError`` and ``sqlite3.Error``."""

    def __init__(self, request: CloneRequest, links: Mapping[str, DirectLink], on_poll: Callable[[], None]) -> None:
        """``links`` leads to the worker of each group. ``on_poll`` is called regularly while files are copied."""
        self._request, self._links, self._on_poll = request, links, on_poll
        self._changes = {path: ChangeSet(MAX_ENTRIES) for paths in request.groups.values() for path in paths}
        self._copiers: list[TreeCopier] = []
        self._next_poll, self._is_frozen, self._freezes = 0.0, False, 0
        self._awaits_agent = False

    def run(self) -> CloneReady:
        _set_nice(WALK_NICE)
        try:
            self._open_workspaces()
            self._run_pass()
            if self._request.quiesces:
                self._wait_for_quiescence()
            result = self._converge()
            if self._request.quiesces:
                messages.send_to_agent(messages.QuiesceStep())  # The applications need not wait for the sync.
        except Refused:
            self._close_links()
            if self._request.is_backup:
                self.check_wanted()
                self._save()
            raise
        self._close_links()
        self._save()
        for copier in self._copiers:
            if RESTORE_MARKER in os.listxattr(copier.workspace.files):
                path = copier.workspace.path
                raise Refused(msg("directory_clone.restoring", t"a restore of {path} is unfinished"))
        return result

    def check_wanted(self) -> None:
        """Raise ``Refused`` if a clone has to be given up."""
        for workspace in (copier.workspace for copier in self._copiers):
            if disk_space.lacks_space_or_inodes(workspace.home):
                raise disk_space.disk_full_error(workspace.home_path)
            if not workspace.is_wanted():
                raise Refused(
                    msg(
                        "directory_clone.reclaimed",
                        "the clone of {path} was removed, because a write needed its disk space or quota, or because "
                        "the directory is no longer replicated",
                        path=workspace.path,
                    )
                )

    def _open_workspaces(self) -> None:
        is_backup, needed = self._request.is_backup, dict[int, int]()
        check_space = disk_space.check_space_for_backup if is_backup else disk_space.check_space_for_copy
        for group, paths in self._request.groups.items():
            exclusions = self._links[group].request(messages.TAKE, self._changes).exclusions
            for path in paths:
                if is_backup and path not in exclusions:
                    raise Refused(
                        msg(
                            "directory_clone.not_loaded",
                            t"{path} is not replicated yet; stop group {group}, then start it",
                        )
                    )
                # A drill sees this node's excluded files, as the service would after a failover.
                exclude, home = exclusions[path] if is_backup else (), self._request.homes.get(path, "")
                workspace = Workspace(path, exclude, is_backup=is_backup, home=home)
                if workspace.is_new and not workspace.has_reflinks:
                    device = os.fstat(workspace.home).st_dev
                    size = disk_space.estimate_copy(workspace.source, exclude, workspace.home)
                    needed[device] = needed.get(device, 0) + size
                    check_space(workspace.home_path, needed[device], workspace.home)
                self._copiers.append(TreeCopier(workspace, self._before_step))

    def _close_links(self) -> None:
        for link in self._links.values():
            link.close()

    def _save(self) -> None:
        _set_nice(WALK_NICE)
        for copier in self._copiers:
            copier.names.purge()
            copier.workspace.save()

    def _before_step(self) -> None:
        if time.monotonic() >= self._next_poll:
            if self._is_frozen:
                raise _FreezeExpiredError
            self._poll()

    def _poll(self) -> None:
        if not self._awaits_agent:
            self._on_poll()
        self.check_wanted()
        for link in self._links.values():
            link.request(messages.TAKE, self._changes)
        self._next_poll = time.monotonic() + POLL_SECONDS

    def _copy_changes(self, taken_at: int, *, is_urgent: bool) -> None:
        for copier in self._copiers:
            copier.add_changes(self._changes[copier.workspace.path], taken_at)
            self._changes[copier.workspace.path] = ChangeSet(MAX_ENTRIES)
        for copier in self._copiers:
            copier.run_pass(is_urgent=is_urgent)

    def _run_pass(self, *, is_urgent: bool = False) -> float:
        """Copy the changes so far while further ones happen, and return the seconds that this took."""
        began, taken_at = time.monotonic(), time.time_ns()
        self._poll()
        self._copy_changes(taken_at, is_urgent=is_urgent)
        for copier in self._copiers:
            copier.drop_obsolete_work()
        return time.monotonic() - began

    def _catch_up(self, *, is_urgent: bool) -> float:
        """Run passes for as long as they get shorter, and return the seconds that the last one took."""
        previous = math.inf
        while SHORT_PASS_SECONDS < (seconds := self._run_pass(is_urgent=is_urgent)) < previous * 0.9:
            previous = seconds
        return seconds

    def _wait_for_quiescence(self) -> None:
        """Catch up before the applications are frozen, so that their pause depends only on their latest changes."""
        _set_nice(0)
        self._catch_up(is_urgent=False)
        messages.send_to_agent(messages.QuiesceStep())
        self._awaits_agent = True  # Its answer is no dismissal.
        while not select.select([sys.stdin], [], [], POLL_SECONDS)[0]:
            self._run_pass()
        os.read(sys.stdin.fileno(), 1)  # If the input has ended instead, the next poll notices that.
        self._awaits_agent = False

    def _converge(self) -> CloneReady:
        began = time.monotonic()
        for attempt, _ in enumerate(Attempts(math.inf, RETRY_SECONDS), 1):
            _set_nice(0)
            self._catch_up(is_urgent=False)
            _set_nice(priority.NICE)  # It has to outrun the worker, and the application is about to wait for it.
            is_promising = self._catch_up(is_urgent=True) < HOPELESS_PASS_SECONDS
            result = self._run_final_pass() if is_promising else _too_slow_message()
            if isinstance(result, CloneReady):
                return result
            is_overdue = attempt >= MIN_ATTEMPTS and time.monotonic() - began > RETRY_TIMEOUT_SECONDS
            if is_overdue or self._freezes >= MAX_FREEZES:
                break
        raise Refused(
            msg(
                "agent.drill_files_changing",
                "the files change faster than they can be cloned ({error}); retry when the load is lower",
                error=result,
            )
        )

    def _run_final_pass(self) -> CloneReady | str:
        """Freeze the replicas and copy the last changes. Return the reason if the clones are not consistent."""
        frozen: dict[str, WorkerReply] = {}
        began, taken_at, refusal = time.monotonic(), time.time_ns(), ""
        for group, link in self._links.items():
            reply = link.request(messages.FREEZE, self._changes)
            if refusal := reply.refusal:
                break
            frozen[group] = reply
        frozen_at = time.time()
        if not refusal:
            self._freezes += 1
            self._is_frozen, self._next_poll = True, time.monotonic() + messages.MAX_FREEZE_SECONDS
            try:
                self._copy_changes(taken_at, is_urgent=True)
            except _FreezeExpiredError:
                refusal = _too_slow_message()
            self._is_frozen = False
        for group in frozen:
            refusal = self._links[group].request(messages.THAW, self._changes).refusal or refusal
        seconds = time.monotonic() - began
        if refusal or not all(copier.confirm_complete() for copier in self._copiers):
            return refusal or _too_slow_message()
        examined = sum(copier.examined for copier in self._copiers)
        copied_bytes = sum(copier.files.copied_bytes for copier in self._copiers)
        return CloneReady(frozen_at, frozen, self._freezes, seconds, examined, copied_bytes)


def _too_slow_message() -> str:
    return msg("directory_clone.freeze_ended", "the last changes took too long to copy")


def _set_nice(value: int) -> None:
    with suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, 0, value)
