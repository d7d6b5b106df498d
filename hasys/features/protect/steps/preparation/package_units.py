"""Keep the services and scheduled jobs of new packages from running on a Standby."""

import os
import re
from collections.abc import Collection, Iterable
from pathlib import Path

from hasys.features.protect.steps.preparation.blueprint import Blueprint
from hasys.features.protect.steps.preparation.inventory import Inventory
from hasys.model.preparation import CRON_PLACEHOLDER
from hasys.node.programs import CHANGE_TIMEOUT_SECONDS, systemctl
from hasys.reconciler.upgrades import installer
from hasys.util import systemd
from hasys.util.files import PUBLIC_MODE, read_or_empty, replace_file

MARKER_VARIABLE = "HASYS_PREPARATION"
_MACHINE_UNIT = re.compile(
    r"(crond?|anacron|atd|logrotate|rsyslog|dbus|man-db|apparmor|docker|containerd|rpcbind|uuidd|procps|x11-common"
    r"|epmd|sysstat.*|systemd-.*|e2scrub.*|fstrim|postfix|exim4?|exim4-base|sendmail|nullmailer|opensmtpd)\.\w+"
)
"""The units that serve the whole machine. A mail server that no group has relays what its node sends.

Where epmd does not run, any Erlang command starts a copy of it, which would keep its port from a group.
"""


def quiet_environment() -> dict[str, str]:
    """Return an environment in which packages ask nothing, and in which systemctl ignores starts and stops."""
    return {**installer.environment(), MARKER_VARIABLE: "1", "SYSTEMD_OFFLINE": "1"}


def has_daemon(inventory: Inventory, name: str) -> bool:
    """Return whether a package has a service that no timer starts."""
    units = inventory.units_of(name)
    return any(unit.endswith(".service") and unit.replace(".service", ".timer") not in units for unit in units)


def find_enabled(inventory: Inventory, names: Iterable[str]) -> dict[str, tuple[str, ...]]:
    """Return the units of each package that start at boot."""
    enabled = {link.name for link in systemd.UNIT_DIR.glob("*.*/*") if link.parent.suffix in (".wants", ".requires")}
    enabled.update(f"{link.name[3:]}.service" for link in Path("/etc/rc3.d").glob("S*"))
    return {name: units for name in names if (units := tuple(sorted(enabled.intersection(inventory.units_of(name)))))}


def list_machine_units(blueprint: Blueprint, packages: Iterable[str]) -> list[str]:
    """Return the units of new packages that run on every node, such as cron."""
    enabled = (unit for name in packages for unit in blueprint.software.enabled_units.get(name, ()))
    return [unit for unit in enabled if _MACHINE_UNIT.fullmatch(unit) and not _is_grouped(blueprint, unit)]


def _is_grouped(blueprint: Blueprint, unit: str) -> bool:
    """Return whether a group has the unit, one of its instances, or the service that it triggers."""
    needs = blueprint.needs
    own = (*needs.units, *needs.jobs, *blueprint.managed_units, *(["postgresql.service"] if needs.databases else []))
    return unit.rpartition(".")[0] in {name.rpartition(".")[0].partition("@")[0] for name in own}


def list_applications(units: Iterable[str]) -> list[str]:
    """Return those of the units that do not serve the whole machine."""
    return [unit for unit in units if not _MACHINE_UNIT.fullmatch(unit)]


def list_idle_services(blueprint: Blueprint, packages: Iterable[str]) -> list[str]:
    """Return the services of new packages that the source runs outside the group."""
    enabled = (unit for name in packages for unit in blueprint.software.enabled_units.get(name, ()))
    services = list_applications(unit for unit in enabled if unit in blueprint.software.active_services)
    return [unit for unit in services if not _is_grouped(blueprint, unit)]


def hold_cron_files(blueprint: Blueprint, packages: Iterable[str]) -> None:
    """Occupy the paths of the packages' cron files. A package manager keeps a configuration file that it finds."""
    for name in packages:
        paths = () if list_machine_units(blueprint, [name]) else blueprint.software.cron_files.get(name, ())
        for file in (Path(path) for path in paths if not os.path.lexists(path)):
            file.parent.mkdir(mode=0o755, exist_ok=True)
            replace_file(file, CRON_PLACEHOLDER.encode(), PUBLIC_MODE, policy_label=True)


def release_cron_files(blueprint: Blueprint, packages: Iterable[str]) -> None:
    """Activate the cron files that serve the machine. Those of the group and the skipped ones stay inactive."""
    held = {name.partition(":")[0] for name in (*blueprint.needs.jobs, *blueprint.needs.skipped)}
    for path in {path for name in packages for path in blueprint.software.cron_files.get(name, ())} - held:
        for original in (Path(f"{path}.dpkg-dist"), Path(f"{path}.rpmnew")):
            if original.exists() and read_or_empty(Path(path)) == CRON_PLACEHOLDER.encode():
                replace_file(Path(path), original.read_bytes(), original.stat().st_mode & 0o777)
                original.unlink()


def settle_units(blueprint: Blueprint, inventory: Inventory, packages: Collection[str]) -> None:
    """Disable the units that new packages have enabled, except those of the machine."""
    systemctl("daemon-reload")
    enabled = {unit for units in find_enabled(inventory, packages).values() for unit in units}
    if unwanted := enabled - set(list_machine_units(blueprint, packages)):
        systemctl("disable", "--", *sorted(unwanted))
    # A reboot after an interrupted installation has started them.
    if started := sorted(unit for unit in unwanted - set(blueprint.managed_units) if "@." not in unit):
        systemd.control("stop", "--", *started, timeout=CHANGE_TIMEOUT_SECONDS, check=False)
