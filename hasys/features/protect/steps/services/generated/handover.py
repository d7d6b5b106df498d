"""Replace the old way of starting a program or project with its generated unit, and back. Steps can be repeated."""

import os
import signal
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from hasys.config.state import records
from hasys.features.protect.steps.services.generated import start_lines
from hasys.features.protect.steps.services.generated.offers import find_origin
from hasys.features.protect.steps.services.generated.project_unit import read_directory
from hasys.features.protect.steps.services.generated.running_programs import list_wrappers
from hasys.features.protect.steps.services.generated.unit_files import (
    ORIGIN_DIR,
    GeneratedUnit,
    Origin,
    environment_file,
    install,
    read_origin,
    read_unit,
    save_origin,
)
from hasys.features.protect.steps.services.handback_outcome import Outcome
from hasys.linux import procfs
from hasys.model.coded_messages import msg
from hasys.model.compose import UNIT_PREFIX
from hasys.model.errors import Refused
from hasys.model.unit_status import UnitStatus
from hasys.node.compose import layers, lifecycle
from hasys.node.compose import project as projects
from hasys.node.compose.containers import list_containers
from hasys.node.programs import QUERY_TIMEOUT_SECONDS, show_unit, systemctl
from hasys.util import commands, systemd
from hasys.util.files import PUBLIC_MODE, read_or_empty, replace_file
from hasys.util.waiting import wait_until

STOP_SECONDS = 90.0
TRIAL_SECONDS = 3.0
"""The time for which a returned program must stay up."""


def is_generated(unit: str) -> bool:
    """Return whether this module handles the unit. That of a project is already gone if a handback is repeated."""
    return bool(read_unit(unit)) or (unit.startswith(UNIT_PREFIX) and show_unit(unit)["LoadState"] == "not-found")


def take_over(unit: str) -> None:
    """If the unit is generated, disable what started its program or project before, and stop that."""
    if not (text := read_unit(unit)):
        return
    if (origin := read_origin(unit)) is None:  # An administrator may have set up this Standby like the first node.
        save_origin(unit, origin := find_origin(unit, text))
    for line in origin.lines:
        start_lines.disable(line)
    if read_directory(text):
        systemctl("start", "docker.service")
        lifecycle.take_over(name := _project_of(unit))
        if origin.units:  # They may remove the containers when they stop.
            lifecycle.save_layers([item for item in list_containers(name) if layers.list_changed_files(item)])
            systemctl("disable", "--now", "--", *origin.units)
    elif _is_still_running(origin):
        _stop_program(origin.process[0])


def _project_of(unit: str) -> str:
    return unit.removeprefix(UNIT_PREFIX).removesuffix(".service")


def _is_still_running(origin: Origin) -> bool:
    return bool(origin.process) and procfs.started_at(origin.process[0]) == origin.process[1]


def _stop_program(first: int) -> None:
    started = {pid: time for pid in procfs.process_tree(first) if (time := procfs.started_at(pid))}
    for pids, number in ((list_wrappers(first)[::-1], signal.SIGKILL), (list(started), signal.SIGTERM)):
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, number)
    if not wait_until(lambda: all(procfs.started_at(pid) != time for pid, time in started.items()), STOP_SECONDS):
        raise Refused(
            msg(
                "generated.not_stopped",
                "process {pid} did not exit after SIGTERM; write a unit with its stop command, and protect that",
                pid=first,
            )
        )


def hand_back(unit: str, outcome: Outcome, *, is_holder: bool) -> None:
    """Remove a generated unit, and on the holder run its program or project as before."""
    if not (text := read_unit(unit)):
        return
    origin, restored = read_origin(unit) or Origin(), []
    for line in origin.lines if is_holder else ():
        with outcome.cleaning(line.location):
            restored += [line] if start_lines.restore(line) else []
    outcome.warnings += (
        msg("generated.stays_disabled", t"{name} stays disabled, because another node has the current data")
        for name in (*(line.location for line in origin.lines), *origin.enabled_units)
        if not is_holder
    )
    if directory := read_directory(text):
        outcome.warnings += lifecycle.hand_back(_project_of(unit), directory, is_holder=is_holder)
        for name in origin.enabled_units if is_holder else ():
            with outcome.enabling(name):
                systemctl("enable", "--now", "--", name)
    elif is_holder and not _is_still_running(origin):
        if not restored:
            _keep_unit(unit, outcome)
            return
        if _stays_up(unit):
            with outcome.cleaning(unit):
                _run_until_reboot(unit, text)
                discard(unit)
            return
        _run_start_line(unit, restored[0])  # The unit may be the reason for a rollback.
    with outcome.cleaning(unit):
        discard(unit)


@contextmanager
def installing(units: Sequence[GeneratedUnit]) -> Iterator[None]:
    """Write the units, and remove them again if the block fails. The block must not stop their programs."""
    try:
        for item in units:
            install(item)
        yield
    except BaseException:
        for item in units:
            discard(item.unit)
        raise


def discard(unit: str) -> None:
    """Remove the files of a generated unit that does not run."""
    if directory := read_directory(read_unit(unit)):
        with suppress(FileNotFoundError):
            os.unlink(os.path.join(directory, projects.RECORD_NAME))
    environment_file(unit).unlink(missing_ok=True)
    (systemd.UNIT_DIR / unit).unlink(missing_ok=True)
    _forget_origin(unit)
    systemctl("daemon-reload")


def _forget_origin(unit: str) -> None:
    records.remove(ORIGIN_DIR / unit)
    with suppress(OSError):  # Another unit has a record.
        ORIGIN_DIR.rmdir()


def _stays_up(unit: str) -> bool:
    systemd.control("reset-failed", "--", unit, check=False)
    systemd.control("start", "--", unit, check=False)
    if wait_until(lambda: _has_ended(show_unit(unit)), TRIAL_SECONDS, 0.5):
        systemd.control("stop", "--", unit, check=False)  # It would restart beside the program's start line.
        return False
    return True


def _has_ended(status: UnitStatus) -> bool:
    return not (status.is_active_or_pending and status["Result"] == "success")


def _keep_unit(unit: str, outcome: Outcome) -> None:
    """Leave the program to its unit, because this machine has nothing else that starts it."""
    if not _stays_up(unit):
        raise Refused(
            msg(
                "generated.start_by_hand",
                t"the program does not stay up in {unit}; start it as you did before, and see 'journalctl -u {unit}'",
            )
        )
    with outcome.enabling(unit):
        systemctl("enable", "--", unit)
        outcome.warnings.append(msg("generated.unit_kept", t"{unit} is kept, and starts the program at boot"))
    with outcome.cleaning(unit):
        _forget_origin(unit)


def _run_until_reboot(unit: str, text: str) -> None:
    """Let the program continue in a copy of its unit below /run. After a reboot, the restored line starts it."""
    environment = systemd.RUNTIME_DIR.parent.parent / environment_file(unit).name
    replace_file(environment, read_or_empty(environment_file(unit)), durable=False)
    text = text.replace(str(environment_file(unit)), str(environment))
    replace_file(systemd.RUNTIME_DIR / unit, text.encode(), PUBLIC_MODE, durable=False)


def _run_start_line(unit: str, line: start_lines.StartLine) -> None:
    settings = (f"User={line.user}", f"WorkingDirectory={line.directory}")
    options = ("--service-type=exec", "--remain-after-exit", *(f"--property={setting}" for setting in settings))
    command = ("/bin/bash", "-c", line.command.replace("$", "$$"))
    commands.run(
        ("systemd-run", f"--unit=start-line-{os.getpid()}-{unit}", *options, "--", *command),
        timeout=QUERY_TIMEOUT_SECONDS,
    )
