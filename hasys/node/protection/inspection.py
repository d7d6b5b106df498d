"""Inspect a running systemd service, and describe what a group needs to protect it."""

from __future__ import annotations

import grp
import os
import pwd
import re
import socket
import stat
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatch
from functools import cache
from itertools import islice
from pathlib import Path

from hasys.api.schema.string_formats import check_directory
from hasys.directories.storage.standby_read_only_mount import file_system_type, is_write_protected
from hasys.linux.listening_sockets import read_listening_sockets
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.service_protection import Account, Findings, Listener, Prerequisites, ServiceProfile, SingleFile
from hasys.model.unit_status import UnitStatus
from hasys.node.protection import obstacles, processes
from hasys.node.protection.address import list_local_addresses
from hasys.node.protection.packages import PackageDatabase, open_package_database
from hasys.node.protection.path_selection import PathEvidence, PathSelection, PathSelector, find_paths, is_within
from hasys.node.protection.prerequisites import fingerprint
from hasys.node.protection.programs import show_unit
from hasys.resources.config_file.managed_file import MAX_FILE_BYTES
from hasys.resources.postgresql.distribution_unit import list_server_units
from hasys.util import systemd

MAX_SCANNED_FILES = 20_000
"""The number of files in each directory whose owners are examined."""
MAX_TIMEOUT_SECONDS = 1800
"""The limit for the timeouts that are taken from a unit, which may have none."""
CONNECT_TIMEOUT_SECONDS = 2.0

_MACHINE_UNITS = (
    "hasys*", "systemd-*", "ssh.service", "sshd.service", "dbus*", "networking.service", "NetworkManager*", "getty@*",
    "serial-getty@*", "user@*", "ifup@*",
)  # fmt: skip
"""The services that every node needs for itself."""
_SHARED_USERS = frozenset(("root", "nobody", "daemon", "www-data", "apache", "wwwrun"))
_NETWORK_FILE_SYSTEMS = ("nfs", "cifs", "smb", "ceph", "gfs2", "ocfs2", "lustre", "fuse.glusterfs", "fuse.sshfs")
_TIME_UNITS = {"d": 86400, "h": 3600, "min": 60, "s": 1}


def resolve_unit(name: str) -> UnitStatus:
    """Return the service that a name, an alias or a socket unit refers to. Raises :class:`Refused`."""
    status = show_unit(name if name.endswith((".service", ".socket")) else f"{name}.service")
    if name.endswith(".socket") and status["Triggers"]:
        status = show_unit(status.get_list("Triggers")[0])
    if name == "postgresql" and not status.is_active:
        status = _find_postgresql_unit() or status
    unit = status["Id"] or name
    if status["LoadState"] != "loaded":
        raise Refused(
            msg(
                "protect.unit_not_found",
                "there is no service {unit} on this machine; 'systemctl list-units --type=service' lists the services",
                unit=unit,
            )
        )
    if is_machine_unit(unit):
        raise Refused(
            msg("protect.machine_unit", "{unit} cannot be protected, because every node needs its own", unit=unit)
        )
    return status


def is_machine_unit(unit: str) -> bool:
    """Return whether every node needs this service for itself."""
    return any(fnmatch(unit, pattern) for pattern in _MACHINE_UNITS)


def _find_postgresql_unit() -> UnitStatus | None:
    """Return the unit of this machine's PostgreSQL, such as PGDG's postgresql-16.service, if only one has data."""
    units = [show_unit(unit.name) for unit in list_server_units() if (unit.directory / "postgresql.conf").exists()]
    units = [status for status in units if status.is_active] or units
    return units[0] if len(units) == 1 else None


def find_running_unit(status: UnitStatus) -> UnitStatus:
    """Return the unit that runs the processes of a service. Raises :class:`Refused`.

    A unit such as postgresql.service has no process, and only stands for the instances that do.
    """
    unit = status["Id"]
    if status.is_active and processes.list_unit_processes(status):
        return status
    parts = [part for part in map(show_unit, status.get_list("ConsistsOf")) if processes.list_unit_processes(part)]
    if len(parts) > 1:
        raise Refused(
            msg(
                "protect.several_instances",
                "{unit} stands for several services; name one of {names}",
                unit=unit,
                names=", ".join(sorted(part["Id"] for part in parts)),
            )
        )
    if not parts:
        raise Refused(
            msg(
                "protect.unit_not_running",
                "{unit} has no running process to inspect; run this command on the server that has the service's "
                "data, after 'systemctl start {unit}'",
                unit=unit,
            )
        )
    return parts[0]


def inspect_service(
    status: UnitStatus, node: str, added: Collection[str] = (), skipped: Collection[str] = ()
) -> ServiceProfile:
    """Describe the running service on this machine, which is the cluster's ``node``.

    ``added`` and ``skipped`` are the user's corrections to the paths.
    """
    unit, packages = status["Id"], open_package_database()
    facts = processes.inspect_processes(processes.list_unit_processes(status))
    users = _find_users(facts.uids)
    own_packages = _find_own_packages(status, facts.executables, packages)
    selection = _select_paths(status, facts, users, own_packages, packages, added, skipped)
    warnings = [*_drop_unsuitable_directories(selection), *_describe_side_effects(status, selection)]
    files = [file for path in sorted(selection.files) if (file := _read_single_file(path))]
    local_files = selection.files - {file.path for file in files}
    contents = [path for directory in sorted(selection.directories) for path in _list_contents(directory)]
    uids, gids = _find_owners((*contents, *selection.files))
    sockets = _find_socket_units(status)
    loaded = {path for path in facts.executables | facts.libraries if not is_within(path, selection.directories)}
    listeners = processes.find_listeners(facts.sockets)
    prerequisites = Prerequisites(
        source=node,
        unit=unit,
        packages={name: packages.version(name) for name in sorted(own_packages)},
        libraries=tuple(
            sorted(packages.owners(filter(os.path.isfile, loaded | selection.dependencies)) - own_packages)
        ),
        users=_find_users(uids | facts.uids) if status["DynamicUser"] != "yes" else (),
        groups=_find_groups(gids | facts.gids) if status["DynamicUser"] != "yes" else (),
        identical_files={
            path: fingerprint(path) for path in (*_list_custom_unit_files((status, *sockets), packages), *local_files)
        },
        directories=tuple(sorted(selection.directories)),
        excluded=tuple(sorted(selection.excluded)),
        existing_paths=tuple(sorted(filter(os.path.exists, selection.dependencies | (loaded & facts.executables)))),
    )
    warnings += (
        msg(
            "protect.file_not_replicated",
            "{path} is not replicated, because it is private, empty, large or binary; keep it identical on all nodes",
            path=path,
        )
        for path in sorted(local_files)
    )
    hosts = [socket.gethostname().partition(".")[0], *(text.partition("/")[0] for text in list_local_addresses())]
    found = (
        *obstacles.check_listeners(unit, listeners, selection.settings),
        *obstacles.check_other_writers(selection.directories, selection.excluded, status),
        *obstacles.check_host_name(unit, contents, hosts),
    )
    return ServiceProfile(
        unit=unit,
        prerequisites=prerequisites,
        users=tuple(user.name for user in users) or ("root",),
        listeners=listeners,
        config_directories=tuple(sorted(selection.config_directories)),
        data_directories=tuple(sorted(selection.data_directories)),
        written_files=tuple(
            sorted(path for path in facts.written_files if is_within(path, selection.data_directories))
        ),
        excluded=tuple(sorted(selection.excluded)),
        files=tuple(files),
        sockets=tuple(trigger["Id"] for trigger in sockets),
        unsupervised_program=facts.names[0] if status["MainPID"] == "0" and facts.names else "",
        is_enabled=systemd.control("is-enabled", "--", unit, check=False).exact_stdout.strip() != "disabled",
        start_seconds=parse_timeout(status["TimeoutStartUSec"]),
        stop_seconds=parse_timeout(status["TimeoutStopUSec"]),
        findings=Findings(found, tuple(warnings)),
    )


def is_listening(listener: Listener, address: str) -> bool:
    """Return whether this machine serves the listener's port at ``address``."""
    if listener.protocol == "udp":
        return any(
            (protocol, port) == ("udp", listener.port)
            and (host == address or Listener(protocol, port, host).is_wildcard)
            for protocol, host, port, _ in read_listening_sockets()
        )
    with suppress(OSError), socket.create_connection((address, listener.port), CONNECT_TIMEOUT_SECONDS):
        return True
    return False


def parse_timeout(text: str) -> int:
    """Return the seconds of a timeout that systemd prints, such as ``1min 30s`` or ``infinity``."""
    seconds = sum(int(float(number) * _TIME_UNITS[unit]) for number, unit in re.findall(r"([\d.]+)(d|h|min|s)\b", text))
    return min(seconds or MAX_TIMEOUT_SECONDS, MAX_TIMEOUT_SECONDS)


def _find_own_packages(status: UnitStatus, executables: Iterable[str], packages: PackageDatabase) -> set[str]:
    """Return the package of the unit and its sibling packages that have the programs. An interpreter is not one."""
    own = packages.owners(filter(None, (status["FragmentPath"], status["SourcePath"])))
    sources = set(map(packages.source, own))
    name = _base_name(status["Id"])
    return own | {item for item in packages.owners(executables) if item == name or packages.source(item) in sources}


def _select_paths(
    status: UnitStatus,
    facts: processes.ProcessFacts,
    users: Sequence[Account],
    own_packages: Collection[str],
    packages: PackageDatabase,
    added: Collection[str],
    skipped: Collection[str],
) -> PathSelection:
    own_users = [user for user in users if user.name not in _SHARED_USERS]
    system_users = [user.name.removeprefix("_") for user in own_users if is_within(user.home, ("/var", "/etc", "/run"))]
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
        created=[*(user.home for user in own_users), *(path for line in scripts for path in find_paths(line))],
    )
    sources = set(map(packages.source, own_packages))

    @cache
    def is_foreign(path: str) -> bool:
        owners = packages.owners([path])
        return bool(owners) and not sources & set(map(packages.source, owners))

    return PathSelector(evidence, is_foreign, _home_of).select(added, skipped)


def _drop_unsuitable_directories(selection: PathSelection) -> Iterator[str]:
    """Turn the directories that hasys cannot or need not replicate into dependencies, and yield a warning for each."""
    for directory in sorted(selection.directories):
        if file_system_type(directory).startswith(_NETWORK_FILE_SYSTEMS):
            reason = msg("protect.network_file_system", "it is on a network file system")
        elif is_write_protected(directory):
            reason = msg("protect.replicated_by_other_group", "another group replicates it")
        elif not (reason := check_directory(directory)):
            continue
        selection.config_directories.discard(directory)
        selection.data_directories.discard(directory)
        selection.dependencies.add(directory)
        yield msg("protect.directory_not_replicated", "{path} is left out: {reason}", path=directory, reason=reason)


def _describe_side_effects(status: UnitStatus, selection: PathSelection) -> Iterator[str]:
    for path in sorted(selection.unreplicated):
        yield msg(
            "protect.writes_to_shared_directory",
            "{path} is not replicated, because other programs share its directory; if it holds data, move it to a "
            "directory of the service",
            path=path,
        )
    related = (name for relation in ("RequiredBy", "BoundBy", "WantedBy") for name in status.get_list(relation))
    if dependents := sorted({name for name in related if name.endswith(".service")}):
        yield msg(
            "protect.dependent_units",
            "{names} can start {unit} on a node that does not run the group; disable them or add them to the group",
            names=", ".join(dependents),
            unit=status["Id"],
        )


def _read_single_file(path: str) -> SingleFile | None:
    """Return a file for the cluster's store, or None if it does not fit there. Every viewer can read the store."""
    with suppress(OSError, UnicodeDecodeError, KeyError):
        info = os.stat(path)
        if stat.S_ISREG(info.st_mode) and info.st_mode & stat.S_IROTH and 0 < info.st_size <= MAX_FILE_BYTES:
            content = Path(path).read_bytes().decode()
            owner, group = pwd.getpwuid(info.st_uid).pw_name, grp.getgrgid(info.st_gid).gr_name
            if "\0" not in content:
                return SingleFile(path, content, owner, group, f"{stat.S_IMODE(info.st_mode):04o}")
    return None


def _find_socket_units(status: UnitStatus) -> list[UnitStatus]:
    """Return the socket units that currently pass their sockets to the service."""
    triggers = (show_unit(name) for name in status.get_list("TriggeredBy") if name.endswith(".socket"))
    return [trigger for trigger in triggers if trigger.is_active and trigger["UnitFileState"] != "static"]


def _list_custom_unit_files(units: Iterable[UnitStatus], packages: PackageDatabase) -> Iterator[str]:
    """Yield the unit files and drop-ins that the administrator wrote for these units.

    A drop-in for all services is a setting of the machine. Copying it would change the other node's other services.
    """
    for status in units:
        for path in (status["FragmentPath"], status["SourcePath"], *status.get_list("DropInPaths")):
            is_generated = path.startswith("/run/") or "hasys" in os.path.basename(path)
            is_for_all_units = Path(path).parent.name in ("service.d", "socket.d")
            if path and not is_generated and not is_for_all_units and not packages.owners([path]):
                yield path


def _list_contents(directory: str) -> Iterator[str]:
    below = (
        os.path.join(parent, name) for parent, directories, files in os.walk(directory) for name in directories + files
    )
    yield directory
    yield from islice(below, MAX_SCANNED_FILES)


def _find_owners(paths: Iterable[str]) -> tuple[set[int], set[int]]:
    uids, gids = set(), set()
    for path in paths:
        with suppress(OSError):
            info = os.lstat(path)
            uids.add(info.st_uid)
            gids.add(info.st_gid)
    return uids, gids


def _find_users(uids: Collection[int]) -> tuple[Account, ...]:
    """Return the local users with these IDs, except root. Users from a directory service are the same everywhere."""
    groups = {entry.gr_gid: entry.gr_name for entry in grp.getgrall()}
    return tuple(
        Account(entry.pw_name, entry.pw_uid, groups.get(entry.pw_gid, str(entry.pw_gid)), entry.pw_dir)
        for entry in pwd.getpwall()
        if entry.pw_uid and entry.pw_uid in uids
    )


def _find_groups(gids: Collection[int]) -> tuple[Account, ...]:
    return tuple(Account(entry.gr_name, entry.gr_gid) for entry in grp.getgrall() if entry.gr_gid in set(gids) - {0})


def _home_of(user: str) -> str:
    try:
        return pwd.getpwnam(user).pw_dir
    except KeyError:
        return ""


def _base_name(unit: str) -> str:
    return unit.removesuffix(".service").partition("@")[0]
