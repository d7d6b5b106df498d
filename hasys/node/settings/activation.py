"""Bring the processes of this member in line with a changed node.yaml.

The store, the guard and the agent reload the file, so no lease is at stake. Only the health endpoint and the exporter
are restarted.
"""

import json
import os
import re
import signal
import socket
from contextlib import suppress
from pathlib import Path

from hasys.config import NodeConfig, reloading
from hasys.guard.watchdog import load_driver
from hasys.model.coded_messages import msg, restore_codes
from hasys.model.errors import Refused
from hasys.node.installation import systemd_unit_installer as units
from hasys.node.installation.unit_files import write_units
from hasys.node.installation.upgrade_restart import read_command_files_unit
from hasys.node.supervision.process_specs import member_roles
from hasys.util import systemd
from hasys.util.files import read_or_empty
from hasys.util.role_lock import ProcessIdentity, RoleLock
from hasys.util.waiting import Attempts
from hasys.workflows.progress import ignore_progress

RELOAD_TIMEOUT_SECONDS, START_TIMEOUT_SECONDS = 20.0, 60.0
_STABLE_SECONDS = 2.0
"""How long a new process must live to count as started."""
_POLL_SECONDS = 0.1
_RELOADING_ROLES = ("guard", "agent", "store", "supervisor")
"""The guard comes first, because it may refuse."""
_RESTARTING_ROLES = ("health", "telemetry")


def listeners(config: NodeConfig) -> dict[str, tuple[str, int]]:
    """Return the address and the port of each optional process that has them."""
    sections = {"health": config.health, "telemetry": config.telemetry}
    return {role: (each.address, each.port) for role, each in sections.items() if each is not None and each.port}


def check_processes(config: NodeConfig) -> None:
    """Raise ``Refused`` if a running process cannot reload its settings."""
    for role in _RELOADING_ROLES:
        _find_reloadable(config, role)


def activate(old: NodeConfig, new: NodeConfig) -> None:
    """Make the processes follow ``new``, which is already in node.yaml. Raises ``HasysError`` and ``OSError``."""
    before = {role: _process(new, role) for role in _RESTARTING_ROLES}
    is_supervised = _process(new, "supervisor") is not None
    has_units = not is_supervised and systemd.is_running() and units.is_service_installed(new)
    load_driver(new.watchdog)
    for role in _RELOADING_ROLES:
        _reload(new, role)
    if has_units and units.render_units(old) != units.render_units(new):
        _update_units(new)
    if not (is_supervised or (has_units and systemd.is_active(units.node_unit_name(new)))):
        return
    roles = member_roles(new)
    if has_units and new.auto_restart and not old.auto_restart:
        systemd.control("start", "--no-block", *(units.role_unit_name(new, role) for role in roles))
    for role, process in before.items():
        if role in roles and (getattr(old, role), old.log.format) != (getattr(new, role), new.log.format):
            if has_units:
                systemd.control("restart", "--no-block", units.role_unit_name(new, role))
            elif process is not None:
                _send(process, signal.SIGTERM)
            _wait_for_start(new, role, process)


def _update_units(config: NodeConfig) -> None:
    texts = units.render_units(config, read_command_files_unit(config, units.UNIT_DIR))
    for name in (units.role_unit_name(config, role) for role in _RESTARTING_ROLES):
        if name not in texts and (units.UNIT_DIR / name).exists():
            systemd.control("stop", name)
            (units.UNIT_DIR / name).unlink()
    write_units(texts, units.UNIT_DIR, config.path.parent, ignore_progress)
    systemd.reload()


def _process(config: NodeConfig, role: str) -> ProcessIdentity | None:
    return RoleLock(config.run_dir, role).recorded_holder()


def _send(process: ProcessIdentity, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        if process.alive:
            os.kill(process.pid, number)


def _find_reloadable(config: NodeConfig, role: str) -> ProcessIdentity | None:
    """Return the role's process, if any, once it handles the signal. The signal would kill any other process."""
    for _ in Attempts(RELOAD_TIMEOUT_SECONDS, _POLL_SECONDS):
        if (process := _process(config, role)) is None:
            return None
        caught = re.search(rb"SigCgt:\s*(\w+)", read_or_empty(Path(f"/proc/{process.pid}/status")))
        if caught and int(caught[1], 16) >> (signal.SIGUSR1 - 1) & 1:
            return process
    raise Refused(
        msg(
            "node_settings.cannot_reload",
            "the {process} is still starting, or runs an older version; wait, or run 'hasys node upgrade' there",
            process=role,
        )
    )


def _reload(config: NodeConfig, role: str) -> None:
    if (process := _find_reloadable(config, role)) is None:
        return
    file = reloading.answer_file(config.run_dir, role)
    file.unlink(missing_ok=True)
    _send(process, signal.SIGUSR1)
    for _ in Attempts(RELOAD_TIMEOUT_SECONDS, _POLL_SECONDS):
        if answer := read_or_empty(file):
            if error := restore_codes(*json.loads(answer)):
                raise Refused(error)
            return
        if not process.alive:  # Its successor reads the file.
            return
    raise Refused(msg("node_settings.no_answer", "the {process} did not reload its settings in time", process=role))


def _wait_for_start(config: NodeConfig, role: str, previous: ProcessIdentity | None) -> None:
    seen, since = previous, 0.0
    for elapsed in Attempts(START_TIMEOUT_SECONDS, _POLL_SECONDS):
        if (process := _process(config, role)) != seen:
            seen, since = process, elapsed
        if seen not in (None, previous) and elapsed - since >= _STABLE_SECONDS:
            with suppress(OSError):
                if listener := listeners(config).get(role):
                    socket.create_connection((listener[0] or "127.0.0.1", listener[1]), timeout=1).close()
                return
    raise Refused(
        msg(
            "node_settings.not_started",
            "the {process} process did not start (see 'hasys node logs {node}')",
            process=role,
            node=config.name,
        )
    )
