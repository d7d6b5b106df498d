"""Collect the evidence about the packages and paths of one running service, and select its paths."""

import grp
import os
import pwd
import re
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from hasys.comparison.machine import Machine
from hasys.features.protect.steps.services import processes
from hasys.features.protect.steps.services.generated import offer_paths, offers
from hasys.features.protect.steps.services.hosted_applications import find_hosted_applications, find_unpackaged_paths
from hasys.features.protect.steps.services.login_homes import find_login_homes
from hasys.features.protect.steps.services.packages import PackageDatabase
from hasys.features.protect.steps.services.path_selection import (
    PathEvidence,
    PathSelection,
    PathSelector,
    find_paths,
    is_within,
    read_settings,
)
from hasys.linux.local_sockets import read_unix_listeners
from hasys.model.service_protection import Listener
from hasys.model.unit_status import UnitStatus
from hasys.node.programs import show_unit

_SHARED_USERS = frozenset(("root", "nobody", "daemon", "www-data", "apache", "wwwrun"))
_DBCONFIG = Path("/etc/dbconfig-common")
_RUNTIME_DIRECTORY = re.compile(r"/run/([\w.-]+)")
_EXECUTABLE = re.compile(r'path=(?:/bin/sh ; argv\[\]=/bin/sh -c exec "\$\$?0" "\$\$?@" )?(/\S+)')
"""The program of a command in ``systemctl show``, also if it replaces a shell."""
_PHP_SERVER = re.compile(r"php-(fpm|cgi)|(lib|mod_)php")
_PHP_PATHS = ("/etc/php", "/etc/php.d", "/etc/php.ini", "/var/lib/php/sessions", "/var/lib/php/session")
"""The settings and the default session directories of PHP on Debian and Red Hat."""


@dataclass(frozen=True, slots=True)
class RunningService:
    """A unit with its processes, packages and paths."""

    status: UnitStatus
    facts: processes.ProcessFacts
    packages: Collection[str]
    selection: PathSelection
    hosted: Collection[str] = ()
    """The names of the packaged applications that it serves."""
    listeners: tuple[Listener, ...] = ()
    socket_paths: tuple[str, ...] = ()
    """The Unix sockets of its socket units."""


def examine_service(
    status: UnitStatus, packages: PackageDatabase, added: Collection[str] = (), skipped: Collection[str] = ()
) -> RunningService:
    """Return the facts about a running unit. ``added`` and ``skipped`` are the user's corrections to the paths."""
    if offer := offers.offer_of(status):
        facts, selection = offer_paths.examine(offer, packages, added, skipped)
        return RunningService(status, facts, (), selection, listeners=offer.listeners)
    pids = processes.list_unit_processes(status)
    facts = processes.inspect_processes(pids) if pids else _predict_facts(status)
    own = _find_own_packages(status, facts.executables, packages)
    selection = _select_paths(status, facts, own, packages, added, skipped)
    found = find_hosted_applications(selection, (*facts.working_directories, *facts.arguments), packages)
    sources = set(map(packages.source, own)) if found else set()
    hosted = [name for name, owners in sorted(found.items()) if sources.isdisjoint(map(packages.source, owners))]
    if hosted:
        own = own.union(*(found[name] for name in hosted))
        selection = _select_paths(status, facts, own, packages, added, skipped, hosted)
    for name in hosted:
        packaged = {path for package in found[name] for path in packages.files(package)}
        selection.dependencies.update(find_unpackaged_paths(f"/usr/share/{name}", packaged))
    for name in {*own, *hosted}:  # Without these files, the next upgrade of the package would reset the password.
        for file in (*_DBCONFIG.glob(f"{name}.conf"), *_DBCONFIG.glob(f"{name}/**/*.conf")):
            selection.files.add(str(file))
            selection.settings += read_settings(file, str(file))
    selection.dependencies.update(_find_runtime_rules(status, facts, selection))
    triggers = (show_unit(name) for name in status.get_list("TriggeredBy") if name.endswith(".socket"))
    streams = re.findall(r"(?m)^(.+) \(Stream\)", "\n".join(item["Listen"] for item in triggers if item.is_active))
    listeners = processes.find_listeners(facts.sockets) if pids else tuple(sorted(_parse_listeners(streams)))
    for home in find_login_homes(Machine(), {_base_name(status["Id"]), *own}, listeners):
        selection.data_directories.add(home)
        selection.excluded.add("/home/*/.ssh" if home == "/home" else f"{home}/.ssh")
    selection.simplify(skipped)
    paths = tuple(name for name in streams if name.startswith("/"))
    return RunningService(status, facts, own, selection, hosted, listeners, paths)


def _find_runtime_rules(status: UnitStatus, facts: processes.ProcessFacts, selection: PathSelection) -> Iterator[str]:
    """Yield the administrator's tmpfiles rules that create a directory below /run which the service uses."""
    sockets = (path for inode, path in read_unix_listeners().items() if inode in facts.sockets)
    texts = (
        *sockets,
        *facts.written_files,
        status["ExecStart"],
        status["PIDFile"],
        *(line for _, line in selection.settings),
    )
    used = set(_RUNTIME_DIRECTORY.findall("\n".join(texts)))
    for file in Path("/etc/tmpfiles.d").glob("*.conf"):
        if any(used.intersection(_RUNTIME_DIRECTORY.findall(line)) for _, line in read_settings(file, "")):
            yield str(file)


def _predict_facts(status: UnitStatus) -> processes.ProcessFacts:
    """Return what its unit says about a service that waits for its first client or for its restart."""
    facts = processes.ProcessFacts()
    facts.executables.update(map(os.path.realpath, _EXECUTABLE.findall(status["ExecStart"])))
    facts.arguments += find_paths(status["ExecStart"])
    facts.working_directories.update(find_paths(status["WorkingDirectory"].lstrip("!-")))
    with suppress(KeyError):
        user = pwd.getpwnam(status["User"])
        facts.uids.add(user.pw_uid)
        facts.gids.add(grp.getgrnam(status["Group"]).gr_gid if status["Group"] else user.pw_gid)
    return facts


def _parse_listeners(streams: Iterable[str]) -> Iterator[Listener]:
    for stream in streams:
        if match := re.fullmatch(r"\[?([\da-f:.]+?)\]?:(\d+)", stream):
            yield Listener("tcp", int(match[2]), match[1])


def _find_php_paths(facts: processes.ProcessFacts) -> tuple[str, ...]:
    is_server = any(_PHP_SERVER.match(os.path.basename(path)) for path in facts.executables | facts.libraries)
    return _PHP_PATHS if is_server else ()


def _find_own_packages(status: UnitStatus, executables: Iterable[str], packages: PackageDatabase) -> set[str]:
    """Return the package of the unit and its sibling packages that have the programs. An interpreter is not one."""
    own = packages.owners(filter(None, (status["FragmentPath"], status["SourcePath"]))) - {"systemd"}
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
    hosted: Collection[str] = (),
) -> PathSelection:
    own_users = [user for user in pwd.getpwall() if user.pw_uid in facts.uids and user.pw_name not in _SHARED_USERS]
    system_users = [
        user.pw_name.removeprefix("_") for user in own_users if is_within(user.pw_dir, ("/var", "/etc", "/run"))
    ]
    settings = ("EnvironmentFiles", "Environment", "ReadWritePaths", "ExecStart")
    scripts = (line for name in own_packages for line in packages.install_script(name).splitlines())
    evidence = PathEvidence(
        names={*map(_base_name, status.get_list("Names")), *own_packages, *system_users, *hosted},
        platform=_find_php_paths(facts),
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
