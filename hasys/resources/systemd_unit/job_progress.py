"""Decide whether the start or stop of a unit makes progress.

A service asks systemd for more time with ``EXTEND_TIMEOUT_USEC``. No property shows that request, so it is recognized
by its effect: the unit stays in one phase for longer than systemd's own timeout. See
docs/development/architecture/processes.md.
"""

import math
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import anyio

from hasys.model.coded_messages import join_texts, msg, program_output
from hasys.model.unit_status import TRANSITION_STATES, UnitStatus
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.deadline import Deadline, DiskProbe
from hasys.resources.disk_threads import DiskThreadPool
from hasys.resources.driver import TemporaryError
from hasys.resources.systemd_unit.systemctl import QUERY_TIMEOUT_SECONDS
from hasys.util.files import read_note
from hasys.util.waiting import Attempts

TIMEOUT_MARGIN_SECONDS = 5.0
"""The amount by which systemd's timeouts exceed those of the manifest, so that hasys times out first."""
BACKSTOP_SECONDS = 24 * 3600.0
"""systemd's timeout for a database whose progress only hasys can see."""
TIMER_SLACK_SECONDS = 1.0
"""The time by which a timer of systemd may be late."""
RECOVERY_POLL_SECONDS = 0.2
_FIRST_POLL_SECONDS, _USUAL_EXECUTION_SECONDS = 0.005, 1.0
_MAX_STATUS_LENGTH = 200
_DATABASE = re.compile(r"(postgresql|mysql|mariadb)d?(-[\d.]+)?(@.*)?\.service")


def find_database(status: UnitStatus) -> str:
    """Return the database that a unit runs, or "" if it is none whose work counts as progress."""
    match = _DATABASE.fullmatch(status["Id"])
    return match[1] if match else ""


def timeout_for_systemd(status: UnitStatus, seconds: float) -> float:
    """Return systemd's timeout for one of the manifest. Of the known databases, only MariaDB can extend it."""
    return (seconds if find_database(status) in ("", "mariadb") else BACKSTOP_SECONDS) + TIMEOUT_MARGIN_SECONDS


def _can_notify(status: UnitStatus) -> bool:
    return status["NotifyAccess"] not in ("", "none")


async def is_recovering(status: UnitStatus) -> bool:
    """Return whether PostgreSQL still recovers. Debian's unit counts as started after a minute in any case."""
    if find_database(status) != "postgresql" or not status["MainPID"]:
        return False
    text = await DiskThreadPool().run(read_note, Path(f"/proc/{status['MainPID']}/cwd/postmaster.pid"))
    return text.split("\n")[7:8] == ["starting"]


async def wait_for_recovery(status: UnitStatus) -> None:
    while await is_recovering(status):  # noqa: ASYNC110  # PostgreSQL sends no event.
        await anyio.sleep(RECOVERY_POLL_SECONDS)


def can_wait_for_user(status: UnitStatus) -> bool:
    """Return whether systemd calls the unit active before it looks up its user, which may ask a directory server."""
    return status["Type"] in ("simple", "idle") and bool(status["User"])


def is_unexecuted(status: UnitStatus) -> bool:
    """Return whether the main process of such a unit still runs systemd's code. No property of systemd 252 shows it."""
    with suppress(OSError):
        program = Path(f"/proc/{status['MainPID']}/exe").readlink().name.removesuffix(" (deleted)")
        return can_wait_for_user(status) and program in ("systemd", "systemd-executor")
    return False


async def wait_for_execution(status: UnitStatus, on_wait: Callable[[str], None]) -> None:
    """Wait until systemd has executed the program. A long wait is reported once, because it is no progress."""

    async def wait(seconds: float) -> bool:
        async for _ in Attempts(seconds, RECOVERY_POLL_SECONDS, first_interval=_FIRST_POLL_SECONDS):
            if not is_unexecuted(status):
                return True
        return False

    if not await wait(_USUAL_EXECUTION_SECONDS):
        on_wait(
            msg(
                "systemd_unit.not_executed",
                "systemd has not executed the program yet; check that 'id {user}' answers on this node",
                user=status["User"],
            )
        )
        await wait(math.inf)


class JobDeadline(Deadline):
    """The deadline of one start or stop of the unit that ``status`` describes."""

    def __init__(
        self,
        timeout: float,
        status: UnitStatus,
        cgroup: Cgroup,
        query_unit: Callable[[], Awaitable[UnitStatus]],
        on_progress: Callable[[str], None],
        on_overrun: Callable[[float], None],
    ) -> None:
        super().__init__(timeout, self._check, on_progress, on_overrun)
        self.has_yielded = False
        """Whether systemd's timer was given the chance to expire first."""
        self._query_unit = query_unit
        # Debian's unit ends all sessions at once, so only replicas remain connected.
        may_serve = not status["Id"].startswith("postgresql@")
        self._disk = DiskProbe(cgroup, unless_serving=may_serve) if find_database(status) else None
        self._can_notify = _can_notify(status)
        self._other_disk = None if self._disk else DiskProbe(cgroup, unless_serving=True)
        self._has_longer_timer, self._status_text = False, status["StatusText"]
        self._phase, self._phase_since = ("", ""), 0.0
        self._earliest = self.time
        """The deadline without the time that systemd has granted."""

    async def _check(self) -> str:
        progress = await self._disk() if self._disk else ""
        if progress:
            self._earliest = anyio.current_time() + self.timeout
        if self._can_notify:
            with suppress(TemporaryError):
                status = await self._query_unit()
                if self._follow_timer(status):
                    progress = progress or msg("systemd_unit.extended", "the service has asked systemd for more time")
                elif not progress and self._awaits_stop_timer(status):
                    # The group's limit may end before an extension can show. This deadline itself must not move.
                    self._on_progress(msg("systemd_unit.awaiting_stop", "waiting for the service to stop"))
                elif not progress and self._has_longer_timer:
                    progress = await self._find_activity(status)
                if progress and status["StatusText"]:
                    return join_texts(": ", (progress, program_output(status["StatusText"])[:_MAX_STATUS_LENGTH]))
        return progress

    async def _find_activity(self, status: UnitStatus) -> str:
        """Describe any sign of life while the unit's own timer hides extensions. That timer ends a false one."""
        previous, self._status_text = self._status_text, status["StatusText"]
        work = await self._other_disk() if self._other_disk else ""
        return work or (status["ActiveState"] if self._status_text != previous else "")

    def _awaits_stop_timer(self, status: UnitStatus) -> bool:
        """Return whether systemd's timer has yet to tell a long stop from a hung one."""
        return self.has_yielded and status["ActiveState"] == "deactivating" and status["Result"] != "timeout"

    def _follow_timer(self, status: UnitStatus) -> bool:
        """Keep the deadline behind systemd's timer, and return whether the service has extended that timer."""
        now, self._has_longer_timer = anyio.current_time(), False
        if status["ActiveState"] not in TRANSITION_STATES:  # The job waits for another unit.
            return False
        if status["Result"] == "timeout":
            self.move_to(self._earliest)
            return False
        if (phase := (status["SubState"], status["ControlPID"])) != self._phase:  # Each command gets a new timer.
            self._phase, self._phase_since = phase, now
        name = "TimeoutStartUSec" if status["ActiveState"] == "activating" else "TimeoutStopUSec"
        limit = status.get_seconds(name) or math.inf
        expiry = self._phase_since + limit + TIMER_SLACK_SECONDS
        if limit <= self.timeout + TIMEOUT_MARGIN_SECONDS + TIMER_SLACK_SECONDS:
            self.has_yielded = True
            self.move_to(max(self.time, max(expiry, now) + self.interval + QUERY_TIMEOUT_SECONDS))
        else:
            self._has_longer_timer = limit < BACKSTOP_SECONDS
        return now > expiry
