"""Collect the evidence about the packages and paths of one running service, and select its paths."""

from __future__ import annotations

import pwd
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import cache

from hasys.model.unit_status import UnitStatus
from hasys.node.protection import processes
from hasys.node.protection.packages import PackageDatabase
from hasys.node.protection.path_selection import PathEvidence, PathSelection, PathSelector, find_paths, is_within

_SHARED_USERS = frozenset(("root", "nobody", "daemon", "www-data", "apache", "wwwrun"))


@dataclass(frozen=True, slots=True)
class RunningService:
    """A unit with its processes, packages and paths."""

    status: UnitStatus
    facts: processes.ProcessFacts
    packages: Collection[str]
    selection: PathSelection


def examine_service(
    status: UnitStatus, packages: PackageDatabase, added: Collection[str] = (), skipped: Collection[str] = ()
) -> RunningService:
    """Return the facts about a running unit. ``added`` and ``skipped`` are the user's corrections to the paths."""
    facts = processes.inspect_processes(processes.list_unit_processes(status))
    own = _find_own_packages(status, facts.executables, packages)
    return RunningService(status, facts, own, _select_paths(status, facts, own, packages, added, skipped))


def _find_own_packages(status: UnitStatus, executables: Iterable[str], packages: PackageDatabase) -> set[str]:
    """Return the package of the unit and its sibling packages that have the programs. An interpreter is not one."""
    own = packages.owners(filter(None, (status["FragmentPath"], status["SourcePath"])))
    sources = set(map(packages.source, own))
    name = _base_name(status["Id"])
    return own | {item for item in packages.owners(executables) if item == name or packages.source(item) in sources}


def _select_paths(
    status: UnitStatus,
    facts: processes.ProcessFacts,
    own_packages: Collection[str],
    packages: PackageDatabase,
    added: Collection[str],
    skipped: Collection[str],
) -> PathSelection:
    own_users = [user for user in pwd.getpwall() if user.pw_uid in facts.uids and user.pw_name not in _SHARED_USERS]
    system_users = [
        user.pw_name.removeprefix("_") for user in own_users if is_within(user.pw_dir, ("/var", "/etc", "/run"))
    ]
    settings = ("EnvironmentFiles", "Environment", "ReadWritePaths", "ExecStart")
    scripts = (line for name in own_packages for line in packages.install_script(name).splitlines())
    evidence = PathEvidence(
        names={*map(_base_name, status.get_list("Names")), *own_packages, *system_users},
        used=[
            *facts.written_files,
            *facts.working_directories,
            *(f"/var/lib/{name.partition(':')[0]}" for name in status.get_list("StateDirectory")),
        ],
        declared=[
            *(path for text in (*facts.arguments, *(status[name] for name in settings)) for path in find_paths(text)),
            *(argument for argument in facts.arguments if argument.startswith("/")),
            *(f"/etc/{name}" for name in status.get_list("ConfigurationDirectory")),
        ],
        packaged=[path for name in own_packages for path in packages.files(name) if not path.startswith("/usr/")],
        created=[*(user.pw_dir for user in own_users), *(path for line in scripts for path in find_paths(line))],
    )
    sources = set(map(packages.source, own_packages))

    @cache
    def is_foreign(path: str) -> bool:
        owners = packages.owners([path])
        return bool(owners) and not sources & set(map(packages.source, owners))

    return PathSelector(evidence, is_foreign, _home_of).select(added, skipped)


def _home_of(user: str) -> str:
    try:
        return pwd.getpwnam(user).pw_dir
    except KeyError:
        return ""


def _base_name(unit: str) -> str:
    return unit.removesuffix(".service").partition("@")[0]
