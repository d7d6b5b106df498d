"""Choose the built-in module that fits a service."""

import re
from collections.abc import Collection
from dataclasses import dataclass, field

from hasys.features.protect.steps.services.path_selection import CERTIFICATE_STORES, is_within
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.service_protection import ServiceProfile
from hasys.modules.builtin import builtin_modules
from hasys.resources.postgresql.distribution_unit import list_server_units
from hasys.resources.postgresql.local_instance_discovery import find_cluster
from hasys.resources.postgresql.pre_adoption_checks import check_unit_options

_MODULES = {
    "mariadb": r"mariadb|mysqld?",
    "redis": r"(redis|valkey)(-server)?",
    "firebird": r"firebird[\d.]*",
}
"""The modules that take the unit as a parameter and detect the rest, with the names of their units."""
_MODULES_WITH_QUESTIONS = {
    "nfs": r"nfs-.*",
    "mail": r"postfix(@-)?",
    "docker": r"docker|containerd",
    "podman": r"podman",
    "kvm": r"libvirtd|virtqemud",
    "k3s": r"k3s",
    "sqlserver": r"mssql-server",
}
"""The modules whose parameters, such as a container or a disk, an inspection cannot find."""
_WEB_ROOT = "/var/www"


@dataclass(frozen=True, slots=True)
class ModuleChoice:
    """A module, and the values of its parameters that follow from the inspection."""

    name: str
    values: dict[str, str] = field(default_factory=dict)


def choose_module(profile: ServiceProfile) -> ModuleChoice | None:
    """Return the module for the service, if one fits. Raises :class:`Refused` if its module needs more answers."""
    unit, name = profile.unit, profile.unit.removesuffix(".service")
    if instance := re.fullmatch(r"postgresql@(\d+)-(.+)", name):
        return ModuleChoice("postgresql", {"cluster": f"{instance[1]}/{instance[2]}"})
    if cluster := find_postgresql_directory(unit):
        check_unit_options(find_cluster(cluster))
        return ModuleChoice("postgresql", {"cluster": cluster})
    if name == "haproxy":
        return ModuleChoice("haproxy")
    if is_web_server(unit):
        content = (path for path in profile.data_directories if not is_within(path, ("/var/lib", "/var/cache")))
        roots = {_WEB_ROOT if is_within(path, (_WEB_ROOT,)) else path for path in content}
        return (
            None if len(roots) > 1 else ModuleChoice("website", {"unit": unit, "folder": next(iter(roots), _WEB_ROOT)})
        )
    if module := find_required_module(unit):
        raise Refused(
            msg(
                "protect.use_module",
                t"the module for {unit} needs more than an address; run 'hasys protect --module {module}'",
            )
        )
    return ModuleChoice(module, {"unit": unit}) if (module := _match(_MODULES, name)) else None


def find_required_module(unit: str) -> str:
    """Return the module without which a service cannot be protected alone, or ""."""
    return _match(_MODULES_WITH_QUESTIONS, unit.removesuffix(".service"))


def is_web_server(unit: str) -> bool:
    return unit.removesuffix(".service") in ("nginx", "apache2", "httpd")


def find_directories_outside(profile: ServiceProfile, choice: ModuleChoice) -> list[str]:
    """Return the sessions, certificates and packaged applications that a module would leave behind."""
    parents = ("/etc", "/var/lib") if choice.name == "website" else CERTIFICATE_STORES
    own = [f"{parent}/{profile.unit.removesuffix('.service')}" for parent in parents]
    return [path for path in profile.directories if is_within(path, parents) and not is_within(path, own)]


def find_check_command(programs: Collection[str], endpoint: str) -> tuple[str, ...]:
    """Return a module's check for a server in an application, if its monitor must not merely connect.

    MariaDB logs each connection that ends before the login, and blocks the host after 100 of them.
    """
    if not endpoint.startswith("/") or {"mariadbd", "mysqld"}.isdisjoint(programs):
        return ()
    return "sh", "-c", builtin_modules()["mariadb"].files["scripts/mariadb-answers.sh"], "answers", endpoint


def has_module_for_helpers(unit: str) -> bool:
    """Return whether a module, rather than an inspection, knows which other units this service needs."""
    return find_required_module(unit) not in ("", "mail")


def find_postgresql_directory(unit: str) -> str:
    """Return the directory of the PostgreSQL server that a unit starts, or "". Debian's units do not count."""
    return next((str(server.directory) for server in list_server_units() if server.name == unit), "")


def find_data_outside(profile: ServiceProfile, directory: str) -> list[str]:
    """Return the data files that the service writes outside the one directory that a module replicates."""
    outside = (path for path in profile.written_files if not is_within(path, (directory,)))
    return [path for path in outside if not re.search(r"[._](log|err|pid)$", path)]


def _match(modules: dict[str, str], name: str) -> str:
    return next((module for module, pattern in modules.items() if re.fullmatch(pattern, name)), "")
