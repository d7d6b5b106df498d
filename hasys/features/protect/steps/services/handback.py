"""Return the services of a deleted group to systemd on this machine. Every step can be repeated."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from hasys.directories.storage.metadata_removal import not_released_error, remove_metadata
from hasys.directories.storage.standby_read_only_mount import is_write_protected
from hasys.features.protect.steps.services import takeover
from hasys.features.protect.steps.services.boot_units import (
    POSTGRESQL_CONFIG_DIR,
    find_postgresql_config,
    list_parents,
    name_template_wrapper,
    restore_generated_start,
)
from hasys.features.protect.steps.services.generated import handover
from hasys.features.protect.steps.services.handback_outcome import Outcome
from hasys.features.protect.steps.services.unit_jobs import run_job
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.manager_protection import MANAGER_UNIT
from hasys.model.service_protection import Findings, Handback
from hasys.model.unit_status import UnitStatus
from hasys.node.config_discovery import load_local_config
from hasys.node.feature_table import BEGIN_MANAGER_HANDBACK, REMOVE_MANAGER_UNIT
from hasys.node.programs import show_unit, systemctl
from hasys.resources.postgresql import distribution_unit
from hasys.resources.postgresql.atomic_file_io import read_file
from hasys.resources.postgresql.local_instance_discovery import MANAGED_CONFIG_NAME
from hasys.resources.systemd_unit import start_blocker
from hasys.resources.systemd_unit.drop_in_removal import remove_drop_in
from hasys.util import systemd
from hasys.util.waiting import wait_until

RELEASE_TIMEOUT_SECONDS = 120.0
"""The time that the agent gets to release the data of a deleted group."""

_MODULE_SETTINGS = "conf.d/hasys-clients.conf"
"""The file that the module ``postgresql`` writes if PostgreSQL does not replicate the data itself."""


def hand_back(request: Handback, node: str) -> Findings:
    """Remove what hasys added to the services. Start them if ``node``, which is this machine, has the current data.

    Only missing data keeps a service from being started. Raises :class:`Refused` after all other steps if a service
    does not run on the holder, or could start on another node.
    """
    outcome, is_holder = Outcome(node), node == request.holder
    if MANAGER_UNIT in request.units:
        with outcome.required():
            BEGIN_MANAGER_HANDBACK.require()(node)
    for directory in request.directories:  # Any of the services may need it.
        wait_for_release(directory, node, partial(is_write_protected, directory))
    databases = [unit for name in request.databases for unit in _release_database(name, request, outcome)]
    names = [*request.units, *databases]
    for name in names:
        with outcome.cleaning(name):
            takeover.remove_self_alias(name)
    units = [status for name in names if (status := _unblock(name, outcome, is_holder=is_holder))]
    _reload(outcome)
    generated, started = set[str](), list[UnitStatus]()
    for status in units:
        with outcome.required():
            if status["Id"] in request.units and handover.is_generated(status["Id"]):
                generated.add(status["Id"])
                handover.hand_back(status["Id"], outcome, is_holder=is_holder)
            elif is_holder:
                _start(status["Id"])
            started.append(status)
    restored = [
        status
        for status in units
        if status["Id"] in generated or _restore_boot_settings(status["Id"], request, outcome, is_holder=is_holder)
    ]
    # A unit that could not be enabled still needs its aliases and sockets, and a second run needs their record.
    for status in (status for status in started if status in restored):
        with outcome.cleaning(status["Id"]):
            _remove_takeover_files(status)
    _reload(outcome)
    for unit in (status["Id"] for status in started if is_holder and status["Id"] not in generated):
        with outcome.cleaning(unit):
            _start_wrappers(unit, request)
    if MANAGER_UNIT in request.units and not is_holder:
        with outcome.cleaning(MANAGER_UNIT):
            REMOVE_MANAGER_UNIT.require()()
    return outcome.conclude()


def _release_database(name: str, request: Handback, outcome: Outcome) -> list[str]:
    """Return the units of a PostgreSQL cluster once the agent has released it, and otherwise none."""
    with outcome.required():
        wait_for_release(name, outcome.node, partial(is_database_managed, name))
        units, is_holder = _units_of_cluster(name), outcome.node == request.holder
        if units and name.startswith("/") and not is_holder:  # A former standby must not start at boot.
            systemctl("disable", "--", *units)
        if is_holder and not units:
            outcome.warnings.append(
                msg(
                    "unprotect.start_database_yourself",
                    "hasys does not know the unit of the database in {path}; start it with its unit, or with "
                    "'pg_ctl start -D {path}'",
                    path=shell_word(name),
                )
            )
        return units
    return []


def _unblock(name: str, outcome: Outcome, *, is_holder: bool) -> UnitStatus | None:
    """Remove what affects the next start of a unit. Return its status, or None if this Standby lacks it."""
    status = UnitStatus({"Id": name})
    with outcome.cleaning(name):
        status = shown if (shown := show_unit(name))["Id"] else status
    if not is_holder and status["LoadState"] not in ("", "loaded"):
        return None
    with outcome.cleaning(name):
        remove_drop_in(systemd.RUNTIME_DIR / f"{status['Id']}.d")
    if directory := find_postgresql_config(status["Id"]):
        with outcome.cleaning(name):
            (directory / _MODULE_SETTINGS).unlink(missing_ok=True)
    if is_holder:  # If a package manager is running, the stop has blocked the unit.
        start_blocker.allow(systemd.RUNTIME_DIR, name)
    return status


def _reload(outcome: Outcome) -> None:
    with outcome.cleaning("systemd"):
        systemctl("daemon-reload")


def _restore_boot_settings(unit: str, request: Handback, outcome: Outcome, *, is_holder: bool) -> bool:
    """Make a unit start at boot as it did before on the holder, and on no other node. Return whether that worked."""
    recorded = request.boot_units.get(unit)
    enable = is_holder and (request.enable if recorded is None else unit in recorded)
    names, pending = list[str](), {unit}
    with outcome.enabling(unit) if is_holder else outcome.required():
        wrapper = restore_generated_start(unit, enable=enable)
        if recorded is not None:
            names = [name for name in _list_boot_units(unit, request) if is_holder and not (wrapper and name == unit)]
        elif enable:
            names = [wrapper] if wrapper else [unit, *takeover.read_socket_units(unit)]
        pending = set(names)
    for name in names:
        with outcome.enabling(name):
            systemctl("enable", "--no-reload", "--", name)
            pending.discard(name)
    return not pending


def _start_wrappers(unit: str, request: Handback) -> None:
    """Start the wrappers of a unit, because an inactive one passes no reload on."""
    for name in _list_boot_units(unit, request):
        if name != unit and not name.endswith(".socket") and not show_unit(name).is_active:
            systemctl("start", "--", name)


def _list_boot_units(unit: str, request: Handback) -> list[str]:
    """Return the recorded boot units. Whoever may edit their label must not be able to enable any other unit."""
    if not (recorded := request.boot_units.get(unit)):
        return []
    status = show_unit(unit)
    related = (unit, name_template_wrapper(unit), *list_parents(status), *status.get_list("TriggeredBy"))
    return [name for name in recorded if name in related]


def _start(unit: str) -> None:
    with suppress(Refused):  # systemd refuses if it has unloaded the unit, which also resets it.
        systemctl("reset-failed", "--", unit)
    run_job("start", unit)
    if (status := show_unit(unit))["ActiveState"] and not status.is_active:
        raise Refused(
            msg(
                "unprotect.start_failed",
                "{unit} is {state} after its start; see 'journalctl -u {unit}'",
                unit=unit,
                state=status["ActiveState"],
            )
        )


def _remove_takeover_files(status: UnitStatus) -> None:
    for link in takeover.alias_links(status):
        if link.is_symlink() and link.resolve() == Path(status["FragmentPath"]).resolve():
            link.unlink()
    systemd.remove_drop_in(takeover.socket_drop_in(status["Id"]))


def _units_of_cluster(name: str) -> list[str]:
    if name.startswith("/"):
        return [unit.name for unit in distribution_unit.find_units(Path(name))]
    return [f"postgresql@{name.replace('/', '-')}.service"]


def is_database_managed(cluster: str) -> bool:
    """Return whether the agent has yet to restore the configuration of a PostgreSQL cluster."""
    directory = POSTGRESQL_CONFIG_DIR / cluster  # An absolute path replaces the prefix.
    has_settings = any((parent / MANAGED_CONFIG_NAME).exists() for parent in (directory, directory / "conf.d"))
    return (
        has_settings
        or "hasys" in read_file(directory / "start.conf")
        or bool(distribution_unit.list_drop_ins(directory))
    )


def wait_for_release(name: str, node: str, is_managed: Callable[[], bool]) -> None:
    """Wait for the agent, which releases replicas after the group is gone and does not report when it has finished."""
    if not wait_until(lambda: not is_managed(), RELEASE_TIMEOUT_SECONDS, 0.1):
        raise not_released_error(name, node)


def remove_metadata_of(handback: Handback) -> None:
    """Wait until the agent has released the directories, and remove their metadata. Raises :class:`Refused`."""
    wait_until(lambda: not any(map(is_write_protected, handback.directories)), RELEASE_TIMEOUT_SECONDS)
    try:
        config = load_local_config()
        remove_metadata(config.data_dir, config.name, handback.group, handback.directories)
    except OSError as e:
        raise Refused(f"{e.filename}: {e.strerror}" if e.filename else str(e)) from None
