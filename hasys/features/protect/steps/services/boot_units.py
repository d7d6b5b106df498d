"""Find and change what starts a service at boot: its own links, its wrapper units, and systemd generators."""

import os
import re
from collections.abc import Collection
from pathlib import Path

from hasys.model.unit_status import UnitStatus
from hasys.node.programs import show_unit
from hasys.resources.postgresql.atomic_file_io import read_file, rewrite_keeping_permissions
from hasys.util import systemd

POSTGRESQL_CONFIG_DIR = Path("/etc/postgresql")
POSTFIX_GENERATOR_MASK = Path("/etc/systemd/system-generators/postfix-instance-generator")
"""The link that keeps Postfix from starting at boot. The module ``mail`` creates it too."""

_POSTGRESQL_UNIT = re.compile(r"postgresql@(\d+)-(.+)\.service")
_POSTFIX_UNIT = "postfix@-.service"


def _can_leave_wrapper(unit: str) -> bool:
    """Return whether :func:`disable_generated_start` knows the generator of a unit."""
    return bool(find_postgresql_config(unit)) or unit == _POSTFIX_UNIT


def name_template_wrapper(unit: str) -> str:
    """Return the wrapper to which a generator may add an instance once the node has its configuration, or ""."""
    return f"{unit.partition('@')[0]}.service" if "@" in unit and not _can_leave_wrapper(unit) else ""


def list_generated_wrappers(unit: str) -> list[str]:
    """Return the services to which a generator adds a unit, if only disabling them keeps it from starting at boot."""
    if _can_leave_wrapper(unit):
        return []
    return [link.parent.stem for link in systemd.list_generated_links(unit) if link.parent.stem.endswith(".service")]


def list_parents(status: UnitStatus) -> list[str]:
    return list(dict.fromkeys((*status.get_list("PartOf"), *list_generated_wrappers(status["Id"]))))


def find_wrappers(status: UnitStatus) -> list[UnitStatus]:
    """Return the units without a process that stand for this service, such as postgresql.service or shop.target."""
    parents = map(show_unit, list_parents(status))
    return [
        parent
        for parent in parents
        if parent["SubState"] == "exited" or (parent["Id"].endswith(".target") and parent["UnitFileState"] != "static")
    ]


def find_boot_units(status: UnitStatus) -> tuple[str, ...]:
    """Return those of a service, its socket units and its wrappers that are enabled.

    An instance that only a generator enables is left out. Its template's wrapper comes alone or before the instance if
    the wrapper starts it even after ``systemctl disable``.
    """
    unit, wrappers = status["Id"], [wrapper["Id"] for wrapper in find_wrappers(status)]
    state = _read_boot_state(unit)
    is_enabled = state == "enabled" or (state == "enabled-runtime" and not list_generated_wrappers(unit))
    if not is_enabled and name_template_wrapper(unit) not in list_starters(status):
        wrappers = [name for name in wrappers if name != name_template_wrapper(unit)]
    sockets = (name for name in status.get_list("TriggeredBy") if name.endswith(".socket"))
    others = [name for name in (*sockets, *wrappers) if _read_boot_state(name).startswith("enabled")]
    return (*others, *[unit] * is_enabled) if list_generated_wrappers(unit) else (*[unit] * is_enabled, *others)


def list_starters(status: UnitStatus) -> set[str]:
    return {*status.get_list("WantedBy"), *status.get_list("RequiredBy")}


def list_stranded_instances(wrapper: str, protected: Collection[str]) -> list[str]:
    """Return the other instances that start at boot only as long as a generator's wrapper is enabled."""
    if _read_boot_state(wrapper) != "enabled":
        return []
    others = {name for key in ("Wants", "Requires") for name in show_unit(wrapper).get_list(key)} - set(protected)
    generated = (name for name in sorted(others) if systemd.list_generated_links(name) and "@" in name)
    return [name for name in generated if _read_boot_state(name) != "enabled"]


def _read_boot_state(unit: str) -> str:
    # Unlike the property UnitFileState, is-enabled also knows the links of an init script.
    return systemd.control("is-enabled", "--", unit, check=False).stdout.partition("\n")[0]


def find_postgresql_config(unit: str) -> Path | None:
    """Return the configuration directory if the unit is an instance of Debian's PostgreSQL."""
    instance = _POSTGRESQL_UNIT.fullmatch(unit)
    return POSTGRESQL_CONFIG_DIR / instance[1] / instance[2] if instance else None


def disable_generated_start(unit: str) -> None:
    """Keep a generator from adding an instance to its wrapper. The caller must reload systemd.

    The wrapper stays enabled, because other instances may need it, and because it passes reloads on.
    """
    if directory := find_postgresql_config(unit):
        _set_start_mode(directory, "manual")
    elif unit == _POSTFIX_UNIT and not os.path.lexists(POSTFIX_GENERATOR_MASK):
        POSTFIX_GENERATOR_MASK.parent.mkdir(exist_ok=True)
        POSTFIX_GENERATOR_MASK.symlink_to(os.devnull)


def restore_generated_start(unit: str, *, enable: bool) -> str:
    """Undo :func:`disable_generated_start`. Return the wrapper of the unit, or "" if no generator starts it."""
    if directory := find_postgresql_config(unit):
        _set_start_mode(directory, "auto" if enable else "manual")
        return "postgresql.service"
    if unit != _POSTFIX_UNIT:
        return ""
    if not enable:  # The generator cannot leave out one instance.
        systemd.control("disable", "--", "postfix.service")
    if POSTFIX_GENERATOR_MASK.is_symlink():
        POSTFIX_GENERATOR_MASK.unlink()
    return "postfix.service"


def _set_start_mode(directory: Path, mode: str) -> None:
    before = read_file(file := directory / "start.conf")
    if (after := re.sub(r"^(auto|manual)\b", mode, before, flags=re.MULTILINE)) != before:
        rewrite_keeping_permissions(file, after, "postgres")
