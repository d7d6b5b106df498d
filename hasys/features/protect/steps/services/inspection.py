"""Inspect running systemd services, and describe what a group needs to protect them."""

import grp
import os
import pwd
import re
import shlex
import socket
import stat
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path

from hasys.api.schema.string_formats import check_directory
from hasys.comparison.machine import Machine
from hasys.directories.fs.syscalls import is_immutable
from hasys.directories.storage.standby_read_only_mount import file_system_type, is_write_protected
from hasys.features.protect.steps.services import host_name, obstacles, processes, skipped_units
from hasys.features.protect.steps.services.application_paths import HOMES, join_neighbors, select_for_application
from hasys.features.protect.steps.services.boot_units import (
    find_boot_units,
    list_generated_wrappers,
    list_parents,
    list_stranded_instances,
)
from hasys.features.protect.steps.services.data_search import add_found_data
from hasys.features.protect.steps.services.generated.offers import offer_of
from hasys.features.protect.steps.services.hosted_applications import find_extensions
from hasys.features.protect.steps.services.module_choice import find_check_command
from hasys.features.protect.steps.services.packages import PackageDatabase, open_package_database
from hasys.features.protect.steps.services.path_selection import (
    PathSelection,
    find_data_links,
    is_within,
    merge_selections,
)
from hasys.features.protect.steps.services.prerequisites import fingerprint
from hasys.features.protect.steps.services.service_links import find_engine
from hasys.features.protect.steps.services.service_paths import RunningService, examine_service
from hasys.linux.listening_sockets import read_listening_sockets
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.machine_services import is_machine_unit
from hasys.model.secret_patterns import sets_password
from hasys.model.service_protection import (
    Account,
    Findings,
    Listener,
    Prerequisites,
    ServiceProfile,
    SingleFile,
    UnitProfile,
)
from hasys.model.unit_status import UnitStatus
from hasys.node.address import list_local_addresses
from hasys.node.programs import show_unit
from hasys.resources.config_file.managed_file import MAX_FILE_BYTES
from hasys.resources.postgresql.distribution_unit import list_server_units
from hasys.util import systemd
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty

MAX_SCANNED_FILES = 20_000
"""The number of files in each directory whose owners and flags are examined."""
MAX_NAMED_FILES = 10
MAX_TIMEOUT_SECONDS = 1800
"""The limit for the timeouts that are taken from a unit, which may have none."""
POSTGRESQL_STOP_SECONDS = 90
MAX_BACKOFF_SECONDS = 3600
CONNECT_TIMEOUT_SECONDS = 2.0

_NETWORK_FILE_SYSTEMS = ("nfs", "cifs", "smb", "ceph", "gfs2", "ocfs2", "lustre", "fuse.glusterfs", "fuse.sshfs")
_SECRET = re.compile(
    r"^[^#;\n]*(\b(?>\w*?(pass|pwd|secret|token|key))\w*+(?>\W*?[=: ])\s*\S|://(?>[^/\s]+?:)[^/\s]+@)",
    re.IGNORECASE | re.MULTILINE,
)
_STOP_TIMEOUT_SETTING = re.compile(rb"^[ \t]*Timeout(Stop)?Sec\s*=", re.MULTILINE)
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
                t"there is no service {unit} on this machine; 'systemctl list-units --type=service' lists the services",
            )
        )
    if is_machine_unit(unit):
        raise Refused(msg("protect.machine_unit", t"{unit} cannot be protected, because every node needs its own"))
    return status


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
    if not parts and not status.is_active and find_socket_units(status):
        return status
    if not parts:
        raise Refused(
            msg(
                "protect.unit_not_running",
                t"{unit} has no running process to inspect; run this command on the server that has the service's "
                t"data, after 'systemctl start {unit}'",
            )
        )
    return parts[0]


@dataclass(frozen=True, slots=True)
class FoundUnit:
    """A running unit, and its place in an application. :class:`UnitProfile` describes the fields."""

    status: UnitStatus
    reason: str = ""
    after: tuple[str, ...] = ()
    local_endpoint: str = ""
    is_front: bool = False
    """Whether this is the unit that the application's clients connect to."""
    service: RunningService | None = None
    """The result of an earlier examination, without corrections to the paths."""


def inspect_units(
    found: Sequence[FoundUnit],
    node: str,
    added: Collection[str] = (),
    skipped: Collection[str] = (),
    replicated: Collection[str] = (),
    *,
    joins_group: bool = False,
    own_paths: Collection[str] = (),
    siblings: Collection[str] = (),
    left_out: Collection[str] = (),
    adds_found_data: bool = True,
) -> ServiceProfile:
    """Describe running units of this machine, which is the cluster's ``node``. They are given in start order.

    ``added`` and ``skipped`` are the user's corrections to the paths, and ``replicated`` has the directories of other
    groups. With ``joins_group``, even one unit is part of an application, and need not be open to the network.
    ``siblings`` are the units that the group already has. Without ``adds_found_data``, directories that no
    configuration names are only reported. ``left_out`` are the units that the user has skipped. ``own_paths`` are the
    directories that the group already replicates.
    """
    packages, statuses = open_package_database(), [item.status for item in found]
    services = [
        item.service
        if item.service and not (added or skipped)
        else examine_service(item.status, packages, added, skipped)
        for item in found
    ]
    parts = [_describe_unit(item, service) for item, service in zip(found, services, strict=True)]
    front = next((part for item, part in zip(found, parts, strict=True) if item.is_front), parts[-1])
    unit = front.unit
    is_application = joins_group or len(parts) > 1 or bool(offer_of(statuses[0]) or list_generated_wrappers(unit))
    facts = processes.merge_facts(service.facts for service in services)
    users = _find_users(facts.uids)
    own_packages = {name for service in services for name in service.packages}
    outsiders = skipped_units.examine(left_out, packages)
    skipped = (*skipped, *skipped_units.find_private_directories(outsiders, services, added))
    selected = {path for item in services for path in item.selection.directories}
    foreign = {*replicated, *({path for item in outsiders for path in item.selection.directories} - selected)}
    selection = _select_paths(services, added, skipped, foreign, is_application=is_application)
    undecided = add_found_data(selection, services, replicated, skipped, siblings, only_reports=not adds_found_data)
    warnings = [
        *_drop_unsuitable_directories(selection, replicated, own_paths),
        *_describe_side_effects(statuses, selection),
    ]
    warnings += skipped_units.describe_directories(outsiders, services, added, selection)
    files = [file for path in sorted(selection.files) if (file := _read_single_file(path))]
    files = [file for file in files if not (is_application and _SECRET.search(file.content))]
    files = [file for file in files if not sets_password(file.content)]
    local_files = selection.files - {file.path for file in files}
    contents = [path for directory in sorted(selection.directories) for path in list_contents(directory)]
    warnings += describe_cleared_flags(contents, selection.excluded)
    # The users of a container only happen to have the IDs of users of this machine.
    mounted = [
        path for part, item in zip(parts, services, strict=True) if part.runs_in for path in item.selection.directories
    ]
    uids, gids = _find_owners((*(path for path in contents if not is_within(path, mounted)), *selection.files))
    sockets = [trigger for status in statuses for trigger in find_socket_units(status)]
    dynamic = {uid for service in services if service.status["DynamicUser"] == "yes" for uid in service.facts.uids}
    loaded = {path for path in facts.executables | facts.libraries if not is_within(path, selection.directories)}
    libraries = packages.owners(filter(os.path.isfile, loaded | selection.dependencies))
    if is_application or any(service.hosted for service in services):
        stems = {name.partition("-")[0] for name in own_packages}  # postgresql-common has the unit of postgresql-15.
        servers = {name for name in packages.owners(facts.executables) if name.partition("-")[0] in stems}
        libraries |= find_extensions(own_packages | servers, packages)
    data_links = find_data_links(selection)
    used_paths = selection.dependencies | (loaded & facts.executables) | data_links
    prerequisites = Prerequisites(
        source=node,
        unit=unit,
        other_units=tuple(part.unit for part in parts if part is not front),
        packages={name: packages.version(name) for name in sorted(own_packages)},
        libraries=tuple(sorted(libraries - own_packages)),
        users=_find_users((uids | facts.uids) - dynamic),
        groups=_find_groups((gids | facts.gids) - dynamic),
        identical_files={
            path: fingerprint(path)
            for path in (*_list_custom_unit_files((*statuses, *sockets), packages), *local_files)
        },
        directories=tuple(sorted(selection.directories)),
        excluded=tuple(sorted(selection.excluded)),
        existing_paths=tuple(sorted(filter(os.path.exists, used_paths))),
    )
    warnings += (
        msg(
            "protect.file_not_replicated",
            t"{path} is not replicated, because it is private, empty, large or binary; keep it identical on all nodes",
        )
        for path in sorted(local_files)
        if not is_within(path, ("/etc/dbconfig-common",))
    )
    for index, part in enumerate(parts):
        if is_application and _has_excessive_stop_timeout(statuses[index], packages):
            parts[index] = replace(part, stop_seconds=POSTGRESQL_STOP_SECONDS)
            warnings.append(
                msg(
                    "protect.stalled_stop_limited",
                    "{unit} will be killed if its stop makes no progress for {seconds} s, and then recovers from its "
                    "log; to allow more time, first set TimeoutStopSec with 'systemctl edit {unit}'",
                    unit=part.unit,
                    seconds=POSTGRESQL_STOP_SECONDS,
                )
            )
    hosts = [socket.gethostname().partition(".")[0], *(text.partition("/")[0] for text in list_local_addresses())]
    warnings += () if is_application else undecided
    identities = sum(
        map(host_name.check_samba, (part.unit for part in parts), (s.facts for s in services), strict=False), Findings()
    )
    data = (path for path in contents if is_within(path, selection.data_directories))
    lines = [line for service in services for _, line in service.selection.settings]
    warnings += (*identities.warnings, *host_name.check_named_data(unit, data, lines, socket.gethostname()))
    problems = (
        *identities.obstacles,
        *host_name.check_sasl_realm(Machine(), (part.unit for part in parts), lines),
        *(undecided if is_application else ()),
        *(
            line
            for part, service in zip(parts, services, strict=True)
            if part.main_listener or (part is front and not joins_group)
            for line in obstacles.check_listeners(part.unit, part.listeners, service.selection.settings)
        ),
        # The group's own units would count as others. Every node is checked for such programs later.
        *(() if joins_group else obstacles.check_other_writers(selection.directories, selection.excluded, *statuses)),
        *obstacles.check_host_name(unit, contents, hosts),
    )
    return ServiceProfile(
        unit=unit,
        prerequisites=prerequisites,
        users=tuple(user.name for user in users) or ("root",),
        listeners=front.listeners,
        config_directories=tuple(sorted(selection.config_directories)),
        data_directories=tuple(sorted(selection.data_directories)),
        written_files=tuple(
            sorted(path for path in facts.written_files if is_within(path, selection.data_directories))
        ),
        excluded=tuple(sorted(selection.excluded)),
        files=tuple(files),
        engine=front.engine,
        sockets=front.sockets,
        unsupervised_program=front.unsupervised_program,
        is_enabled=systemd.control("is-enabled", "--", unit, check=False).exact_stdout.strip() != "disabled",
        start_seconds=front.start_seconds,
        stop_seconds=front.stop_seconds,
        findings=Findings(problems, tuple(warnings)),
        parts=tuple(parts) if is_application else (),
        data_links={link: os.path.realpath(link) for link in sorted(data_links)},
        aliases=tuple(sorted(selection.aliases)),
    )


def inspect_paths(paths: Collection[str], node: str, skipped: Collection[str] = ()) -> ServiceProfile:
    """Describe directories and files that are added to a group without a unit. Raises :class:`Refused`."""
    outermost = sorted(path for path in set(paths) if not is_within(path, set(paths) - {path}))
    selection = PathSelection(data_directories=set(filter(os.path.isdir, outermost)))
    if problem := next(_drop_unsuitable_directories(selection, ()), ""):
        raise Refused(problem)
    directories = tuple(sorted(selection.directories))
    files = {path: _read_single_file(path) for path in outermost if path not in directories}
    if private := [path for path, file in files.items() if file is None or _SECRET.search(file.content)]:
        raise Refused(
            msg(
                "group_change.unsuitable_file",
                "{path} cannot be replicated alone, because it is private, empty, large or binary; add its directory",
                path=private[0],
            )
        )
    contents = [path for directory in directories for path in list_contents(directory)]
    uids, gids = _find_owners((*files, *contents))
    excluded = tuple(path for path in skipped if is_within(path, directories))
    # Each node keeps the keys with which its users log in.
    excluded += ("/home/*/.ssh",) if "/home" in directories else ()
    excluded += tuple(sorted({f"{user.pw_dir}/.ssh" for user in pwd.getpwall() if user.pw_dir in directories}))
    needed = Prerequisites(node, "", users=_find_users(uids), groups=_find_groups(gids), directories=directories)
    return ServiceProfile(
        "",
        needed,
        data_directories=directories,
        excluded=excluded,
        files=tuple(filter(None, files.values())),
        findings=Findings(warnings=tuple(describe_cleared_flags(contents, excluded))),
    )


def describe_cleared_flags(contents: Iterable[str], excluded: Collection[str]) -> Iterator[str]:
    """Name the files that lose their protection, because a replica could not apply changes to them."""
    if paths := sorted(path for path in contents if is_immutable(path) and not is_within(path, excluded)):
        more = f" (+{len(paths) - MAX_NAMED_FILES})" if len(paths) > MAX_NAMED_FILES else ""
        yield msg(
            "protect.flags_cleared",
            "replication removes the protection of chattr +i or +a from {paths}; to keep it, move those files out of "
            "the replicated directories first",
            paths=", ".join(os.fsencode(path).decode(errors="replace") for path in paths[:MAX_NAMED_FILES]) + more,
        )


def _select_paths(
    services: Sequence[RunningService],
    added: Collection[str],
    skipped: Collection[str],
    foreign: Collection[str],
    *,
    is_application: bool,
) -> PathSelection:
    selection = merge_selections(
        select_for_application(item, added) if is_application else item.selection for item in services
    )
    if is_application:
        join_neighbors(selection, foreign)
    selection.simplify(skipped)
    return selection


def _describe_unit(found: FoundUnit, service: RunningService) -> UnitProfile:
    status, names = found.status, service.facts.names
    sockets = tuple(trigger["Id"] for trigger in find_socket_units(status))
    return UnitProfile(
        unit=status["Id"],
        reason=found.reason,
        after=found.after,
        listeners=service.listeners,
        local_endpoint=found.local_endpoint,
        check_command=find_check_command(names, found.local_endpoint),
        engine=engine.name if (engine := find_engine(names)) else "",
        sockets=sockets,
        unsupervised_program=names[0] if status["MainPID"] == "0" and names else "",
        boot_units=find_boot_units(status),
        runs_in=offer.runs_in if (offer := offer_of(status)) else (),
        restart=status["Restart"],
        restart_seconds=min(_parse_seconds(status["RestartUSec"]) or 1, MAX_BACKOFF_SECONDS),
        reports_readiness=bool(sockets) or status["Type"] not in ("simple", "exec", "idle"),
        start_seconds=parse_timeout(status["TimeoutStartUSec"]),
        stop_seconds=parse_timeout(status["TimeoutStopUSec"]),
    )


def _has_excessive_stop_timeout(status: UnitStatus, packages: PackageDatabase) -> bool:
    """Return whether this is PostgreSQL with its package's timeout, for which a hung server would hold up a failover.

    Other databases keep theirs, because a kill can cost them data, such as MyISAM tables or the memory of Redis.
    """
    files = _list_custom_unit_files([status], packages)
    return (
        status["Id"].startswith("postgresql")
        and parse_timeout(status["TimeoutStopUSec"]) > POSTGRESQL_STOP_SECONDS
        and not any(_STOP_TIMEOUT_SETTING.search(read_or_empty(Path(file), MAX_TEXT_BYTES)) for file in files)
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
    return min(_parse_seconds(text) or MAX_TIMEOUT_SECONDS, MAX_TIMEOUT_SECONDS)


def _parse_seconds(text: str) -> int:
    parts = re.findall(r"(?<![\d.])([\d.]+)(d|h|min|s)\b", text)
    return sum(int(float(number) * _TIME_UNITS[unit]) for number, unit in parts)


def _drop_unsuitable_directories(
    selection: PathSelection, replicated: Collection[str], own_paths: Collection[str] = ()
) -> Iterator[str]:
    """Turn the directories that hasys cannot or need not replicate into dependencies, and yield a warning for each."""
    for inner in sorted(replicated):
        for directory in map(str, reversed(Path(inner).parents)):
            for selected in (selection.config_directories, selection.data_directories):
                if directory in selected:
                    selected.remove(directory)
                    children = (
                        str(path) for path in Path(directory).iterdir() if path.is_dir() and not path.is_symlink()
                    )
                    selected.update(path for path in children if path not in selection.excluded)
                    yield msg(
                        "protect.directory_split",
                        "only the subdirectories of {path} are replicated, because {inner} already is",
                        path=directory,
                        inner=inner,
                    )
    for directory in sorted(selection.directories):
        if file_system_type(directory).startswith(_NETWORK_FILE_SYSTEMS):
            reason = msg("protect.network_file_system", "it is on a network file system")
        elif is_write_protected(directory) or is_within(directory, replicated):
            reason = msg("protect.replicated_by_other_group", "another group replicates it")
        elif not (reason := check_directory(directory)):
            continue
        selection.config_directories.discard(directory)
        selection.data_directories.discard(directory)
        selection.dependencies.add(directory)
        if not is_within(directory, own_paths):
            yield msg("protect.directory_not_replicated", "{path} is left out: {reason}", path=directory, reason=reason)


def _describe_side_effects(statuses: Sequence[UnitStatus], selection: PathSelection) -> Iterator[str]:
    if HOMES in selection.directories:
        yield msg(
            "protect.homes_replicated",
            "/home is replicated, so it is read-only on a Standby; use --skip for a home directory that stays local",
        )
    for path in sorted(selection.unreplicated):
        yield msg(
            "protect.writes_to_shared_directory",
            t"{path} is not replicated, because other programs share its directory; if it holds data, move it to a "
            t"directory of the service",
        )
    own = {name for status in statuses for name in (status["Id"], *list_parents(status))}
    for wrapper in sorted({name for status in statuses for name in list_generated_wrappers(status["Id"])}):
        if stranded := list_stranded_instances(wrapper, own):
            yield msg(
                "protect.wrapper_disabled",
                "{wrapper} will be disabled, so {names} will no longer start at boot; add them to the group, or run "
                "'{command}'",
                wrapper=wrapper,
                names=", ".join(stranded),
                command=f"systemctl enable {shlex.join(stranded)}",
            )
    for status in statuses:
        related = (name for relation in ("RequiredBy", "BoundBy", "WantedBy") for name in status.get_list(relation))
        if dependents := sorted(
            {name for name in related if name.endswith(".service") and not _is_scheduled(name)} - own
        ):
            yield msg(
                "protect.dependent_units",
                "{names} can start {unit} on a node that does not run the group; disable them or add them to the group",
                names=", ".join(dependents),
                unit=status["Id"],
            )


def _is_scheduled(unit: str) -> bool:
    """Return whether a timer starts the unit, in which case the search for jobs reports it."""
    return any(name.endswith(".timer") for name in show_unit(unit).get_list("TriggeredBy"))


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


def find_socket_units(status: UnitStatus) -> list[UnitStatus]:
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


def list_contents(directory: str) -> Iterator[str]:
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
        Account(entry.pw_name, entry.pw_uid, groups.get(entry.pw_gid, str(entry.pw_gid)), entry.pw_dir, entry.pw_shell)
        for entry in pwd.getpwall()
        if entry.pw_uid and entry.pw_uid in uids
    )


def _find_groups(gids: Collection[int]) -> tuple[Account, ...]:
    return tuple(Account(entry.gr_name, entry.gr_gid) for entry in grp.getgrall() if entry.gr_gid in set(gids) - {0})
