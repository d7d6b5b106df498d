"""Return the services of a deleted group to systemd on this machine. Every step can be repeated."""

from __future__ import annotations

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
from hasys.features.protect.steps.services.unit_jobs import run_job
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import join_texts, msg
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
    """Remove what hasys added to the services. Start them if ``node``, which is this machine, has the current data."""
    is_holder = node == request.holder
    if MANAGER_UNIT in request.units:
        BEGIN_MANAGER_HANDBACK.require()(node)
    for directory in request.directories:
        wait_for_release(directory, node, partial(is_write_protected, directory))
    for cluster in request.databases:
        wait_for_release(cluster, node, partial(is_database_managed, cluster))
    database_units = {name: _units_of_cluster(name) for name in request.databases}
    names = [*request.units, *(unit for own_units in database_units.values() for unit in own_units)]
    for name, own_units in database_units.items():
        if own_units and name.startswith("/") and not is_holder:  # A former standby must not start at boot.
            systemctl("disable", "--", *own_units)
    units = [status for status in map(show_unit, names) if is_holder or status["LoadState"] == "loaded"]
    generated = set(filter(handover.is_generated, request.units))
    for status in units:
        if status["Id"] not in generated:
            _restore_boot_settings(status["Id"], request, is_holder=is_holder)
        remove_drop_in(systemd.RUNTIME_DIR / f"{status['Id']}.d")
    for name in names if is_holder else ():  # If a package manager is running, the stop has blocked the unit.
        start_blocker.allow(systemd.RUNTIME_DIR, name)
    systemctl("daemon-reload")
    failures, notes = [], []
    for status in units:
        try:
            if status["Id"] in generated:
                notes += handover.hand_back(status["Id"], is_holder=is_holder)
            elif is_holder:
                _start(status["Id"])
        except Refused as error:  # The other units may be able to serve without this one.
            failures.append(str(error))
    if failures:
        raise Refused(join_texts("\n", failures))
    for unit in set(request.units) - generated if is_holder else ():
        for name in _list_boot_units(unit, request):
            if name != unit and not name.endswith(".socket") and not show_unit(name).is_active:
                systemctl("start", "--", name)  # An inactive wrapper passes no reload on.
    for status in units:
        _remove_takeover_files(status)  # Last, because a second run needs the record of the socket units.
    systemctl("daemon-reload")
    if MANAGER_UNIT in request.units and not is_holder:
        REMOVE_MANAGER_UNIT.require()()
    return Findings(
        warnings=tuple(notes)
        + tuple(
            msg(
                "unprotect.start_database_yourself",
                "hasys does not know the unit of the database in {path}; start it with its unit, or with "
                "'pg_ctl start -D {path}'",
                path=shell_word(name),
            )
            for name, own_units in database_units.items()
            if is_holder and not own_units
        )
    )


def _restore_boot_settings(unit: str, request: Handback, *, is_holder: bool) -> None:
    """Undo the changes with which hasys and its modules keep a unit from starting at boot, if this is the holder."""
    recorded = request.boot_units.get(unit)
    enable = is_holder and (request.enable if recorded is None else unit in recorded)
    if directory := find_postgresql_config(unit):
        (directory / _MODULE_SETTINGS).unlink(missing_ok=True)
    wrapper = restore_generated_start(unit, enable=enable)
    if recorded is not None:
        names = [name for name in _list_boot_units(unit, request) if is_holder and not (wrapper and name == unit)]
    else:
        names = [] if not enable else [wrapper] if wrapper else [unit, *takeover.read_socket_units(unit)]
    if names:
        systemctl("enable", "--no-reload", "--", *names)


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
    if not (status := show_unit(unit)).is_active:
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
