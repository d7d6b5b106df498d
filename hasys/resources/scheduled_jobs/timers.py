"""Start a group's timers so that none repeats a run of another node. The functions block, and raise ``OSError``."""

from collections.abc import Collection

from hasys.comparison.job_inventory import service_of
from hasys.comparison.units import read_unit
from hasys.model import scheduled_jobs as names
from hasys.resources.scheduled_jobs import templates
from hasys.resources.scheduled_jobs.job_files import JobFiles
from hasys.util import systemd


def forget_outdated_runs(files: JobFiles, timers: Collection[str], epoch: int, reported_epoch: int) -> None:
    """Delete this node's records of past runs if another node may have run the jobs since.

    A stop and a start take two epochs, but so do two moves. ``reported_epoch`` tells them apart: it is the epoch of
    the resource's last status if that came from this node.
    """
    record = f"{names.CONFIG_DIR}/{files.group}/epoch"
    last = files.read(record)
    if last != str(epoch) and not (last == str(reported_epoch) and 0 < epoch - reported_epoch <= 2):
        for path in (templates.rotation_state(files.group), *(names.STAMP_PREFIX + timer for timer in timers)):
            files.path(path).unlink(missing_ok=True)
    files.write(record, str(epoch))


def prepare_stamp(files: JobFiles, name: str) -> None:
    """Make a stopped timer continue from now, unless it is persistent and this node knows its last run."""
    timer, stamp = read_unit(files.machine, name), files.path(names.STAMP_PREFIX + name)
    if not templates.is_calendar_only(timer):
        stamp.unlink(missing_ok=True)  # With a stamp, an OnBootSec= that has passed never elapses.
    elif not (stamp.exists() and "".join(timer.words("Persistent")).lower() in ("1", "yes", "true", "on")):
        stamp.parent.mkdir(parents=True, exist_ok=True)
        stamp.touch()


def start_timer(files: JobFiles, name: str) -> None:
    if not systemd.is_active(name):
        prepare_stamp(files, name)
        files.control("start", "--", name)


def list_services(files: JobFiles, timers: Collection[str]) -> list[str]:
    return [service_of(name, read_unit(files.machine, name)) for name in timers]
