"""Start or stop a service that hasys takes over or hands back, however long its data makes that take."""

from hasys.linux import disk_work, procfs
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.unit_status import TRANSITION_STATES, UnitStatus
from hasys.node.programs import CHANGE_TIMEOUT_SECONDS, show_unit
from hasys.node.step_runner import note_progress
from hasys.resources.systemd_unit.job_progress import find_database
from hasys.util import commands, systemd
from hasys.util.waiting import Attempts

CHECK_SECONDS = 30.0
_POLL_SECONDS = 0.02


def run_job(verb: str, *units: str) -> None:
    """Run ``systemctl`` for as long as the last of the units makes progress. Raises :class:`Refused`."""
    attempts, meter, checked_at = Attempts(CHANGE_TIMEOUT_SECONDS, _POLL_SECONDS), disk_work.WorkMeter(), 0.0
    with commands.Process(systemd.command_line(verb, "--", *units), timeout=commands.NO_TIMEOUT, cwd="/") as process:
        for elapsed in attempts:
            if result := process.poll():
                result.check()
                return
            if elapsed >= checked_at + CHECK_SECONDS:
                checked_at = elapsed
                if _is_advancing(show_unit(units[-1]), meter, elapsed):
                    attempts.end_in(CHANGE_TIMEOUT_SECONDS)
                    note_progress()
    raise Refused(
        msg(
            "program.stalled",
            "'{command}' made no progress for {seconds:g} s",
            command=f"systemctl {verb} {units[-1]}",
            seconds=CHANGE_TIMEOUT_SECONDS,
        )
    )


def _is_advancing(status: UnitStatus, meter: disk_work.WorkMeter, now: float) -> bool:
    """Return whether systemd's own timer still runs, which the service may extend, or a database works on its data."""
    is_starting = status["ActiveState"] == "activating"
    if status["ActiveState"] not in TRANSITION_STATES or (is_starting and int(status["NRestarts"] or 0)):
        return False  # The job waits for another unit, or the service fails in a loop.
    if status.get_seconds("TimeoutStartUSec" if is_starting else "TimeoutStopUSec"):
        return True
    pid = int(status["MainPID"] or 0) or int(status["ControlPID"] or 0)
    pids = procfs.process_tree(pid) if pid and find_database(status) else []
    return meter.update(disk_work.sample_threads(pids), now) and not disk_work.has_connections(pids)
