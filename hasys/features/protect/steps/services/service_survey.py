"""Examine the services of this machine, and build the graph of their links."""

import os
import re
import socket
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import islice
from pathlib import Path

from hasys.comparison.local_servers import Endpoint
from hasys.features.protect.steps.services import processes
from hasys.features.protect.steps.services.application_paths import select_for_application
from hasys.features.protect.steps.services.boot_units import find_wrappers, list_generated_wrappers
from hasys.features.protect.steps.services.generated import offers
from hasys.features.protect.steps.services.packages import open_package_database
from hasys.features.protect.steps.services.path_selection import read_settings, walk_top
from hasys.features.protect.steps.services.service_graph import ServiceGraph
from hasys.features.protect.steps.services.service_links import Service, find_links
from hasys.features.protect.steps.services.service_paths import RunningService, examine_service
from hasys.linux import local_sockets
from hasys.model.machine_services import serves_machine
from hasys.model.unit_status import UnitStatus, parse_units
from hasys.node.address import list_local_addresses
from hasys.node.programs import show_unit
from hasys.util import systemd

MAX_SOURCE_FILES = 200
"""The number of files in each data directory that are searched for the address of a server."""
MAX_HIDDEN = 10
"""The number of hidden directories at the top of a data directory that are searched too."""
MAX_LINE_LENGTH = 1000

_SOURCE_FILE = re.compile(r"\.(php|inc|py|rb|pl|cgi|jsp?|env|ya?ml|toml|ini|cfg|conf|json|xml|properties)$|/\.env\.")
_OBJECT_START = re.compile(r'(?=\{")')
_TOOL_DIRECTORY = re.compile(r"\.(git|svn|hg|cache|npm|nvm|local|m2|gradle|venv|ssh|hasys.*)")
_LIKELY_SETTINGS = re.compile(r"conf|setting|database|\bdb|connect|\.env|context|application|parameters", re.IGNORECASE)
_NO_SETTINGS = re.compile(r"sample|example|\bdist\b|composer|package(-lock)?\.json|compose\.ya?ml", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Survey:
    """The services that can be part of an application."""

    running: Mapping[str, RunningService]
    graph: ServiceGraph
    stopped: Sequence[str] = ()
    """The enabled services that are stopped or have failed, so that their links are unknown."""


def survey_services(named: Sequence[UnitStatus] = ()) -> Survey:
    """Examine the ``named`` units, and every service that runs or waits behind a socket unit."""
    packages = open_package_database()
    offered = offers.list_offers().values()
    replaced = {status["Id"] for offer in offered for status in offer.replaced}
    found = (*_list_services(), *(offer.status for offer in offered if offer.is_service), *named)
    statuses = {status["Id"]: status for status in found if status["Id"] not in replaced}
    running = {unit: examine_service(status, packages) for unit, status in sorted(statuses.items())}
    paths, clients = local_sockets.read_unix_listeners(), local_sockets.read_unix_clients()
    peers: dict[int, tuple[str, Endpoint]] = {inode: ("", os.path.realpath(path)) for inode, path in clients.items()}
    peers.update(local_sockets.read_local_tcp_peers())
    wrappers = {unit: [wrapper["Id"] for wrapper in find_wrappers(status)] for unit, status in statuses.items()}
    aliases = {
        unit: {unit, *status.get_list("Names"), *status.get_list("TriggeredBy"), *wrappers[unit]}
        for unit, status in statuses.items()
    }
    read_sources = cache(_read_sources)
    services = {}
    for unit, item in running.items():
        status, facts = item.status, item.facts
        directories = sorted(select_for_application(item).data_directories)
        listening = [*(paths[inode] for inode in facts.sockets if inode in paths), *item.socket_paths]
        settings = [*_read_own_settings(item), *(line for path in directories for line in read_sources(path))]
        services[unit] = Service(
            unit,
            programs=set(facts.names),
            libraries=facts.libraries,
            listeners=item.listeners,
            socket_paths=sorted(set(map(os.path.realpath, listening))),
            connections={peers[inode][1]: peers[inode][0] for inode in facts.sockets if inode in peers},
            settings=[(place, part) for place, line in settings for part in split_line(line)],
            requires=_find_related(status, ("Requires", "Requisite", "BindsTo", "Wants", "PartOf"), aliases),
            after=_find_related(status, ("After",), aliases),
            targets=[
                *(name for name in wrappers[unit] if name.rpartition(".")[0] != unit.partition("@")[0]),
                *list_generated_wrappers(unit),  # Once that is disabled, none of its instances starts at boot.
            ],
            directories=directories,
        )
    name = socket.gethostname()
    hosts = {name, name.partition(".")[0], *(text.partition("/")[0] for text in list_local_addresses())}
    stopped = [unit for unit in _list_stopped_services() if unit not in running and unit not in replaced]
    return Survey(running, ServiceGraph(services, find_links(list(services.values()), hosts)), stopped)


def _list_stopped_services() -> list[str]:
    """Return the services that start at boot and are meant to keep running, but do not run now."""
    listed = systemd.list_active_services(state="inactive,failed") if systemd.is_running() else []
    if not (units := [unit for unit in listed if unit.endswith(".service") and not serves_machine(unit)]):
        return []
    return sorted(
        status["Id"]
        for status in parse_units(systemd.control(*systemd.show_arguments(units, ()), check=False).exact_stdout)
        if status["UnitFileState"] == "enabled"
        and status["Type"] not in ("oneshot", "idle", "dbus")
        # The result is also "no" before the conditions are first checked.
        and (status["ConditionResult"] != "no" or status["ConditionTimestampMonotonic"] == "0")
        and _is_ordinary(status)
    )


def _list_services() -> Iterator[UnitStatus]:
    if not systemd.is_running():
        return
    rows = systemd.control("list-sockets", "--no-legend", "--full").stdout.split()
    activated = {word for word in rows if word.endswith(".service") and not word.endswith("@.service")}
    activated.update(systemd.list_active_services(state="auto-restart"))  # A worker between two of its runs.
    for unit in sorted({*systemd.list_active_services(), *activated}):
        if not serves_machine(unit):
            status = show_unit(unit)
            is_waiting = unit in activated and status["LoadState"] == "loaded" and status["Type"] != "oneshot"
            if _is_ordinary(status) and (is_waiting or processes.list_unit_processes(status)):
                yield status


def _is_ordinary(status: UnitStatus) -> bool:
    """Return False for a unit of the early boot, a transient one, and a scheduled job, which may be running now."""
    has_timer = any(name.endswith(".timer") for name in status.get_list("TriggeredBy"))
    is_job = has_timer and status["Restart"] != "always"
    return not (is_job or status["DefaultDependencies"] == "no" or status["Transient"] == "yes")


def _find_related(status: UnitStatus, relations: Iterable[str], aliases: Mapping[str, Collection[str]]) -> set[str]:
    """Return the services that a unit refers to, also through their sockets and wrappers."""
    names = {name for relation in relations for name in status.get_list(relation)}.difference(aliases[status["Id"]])
    return {unit for unit, others in aliases.items() if not names.isdisjoint(others)}


def _read_own_settings(service: RunningService) -> Iterator[tuple[str, str]]:
    # php.ini has defaults for every database, and loads the drivers by name.
    for location, line in service.selection.settings:
        if not re.match(r"/etc/php.*\.ini:", location) or line.startswith("session."):
            yield location, line
    for text in (*service.status["Environment"].split(), *dict.fromkeys(service.facts.arguments)):
        yield service.status["FragmentPath"] or service.status["Id"], text


def split_line(line: str) -> Iterator[str]:
    """Yield a line of code or configuration in parts of limited length. A program may save its JSON as one line."""
    if not line.startswith(("*", "/*")):
        parts = _OBJECT_START.split(line) if len(line) > MAX_LINE_LENGTH else [line]
        yield from (part[:MAX_LINE_LENGTH] for part in parts if part)


def _read_sources(directory: str) -> list[tuple[str, str]]:
    """Return the lines of the files in which an application that lives in this directory may name its servers."""
    entries = [entry for entry in walk_top(Path(directory)) if not entry.is_symlink()]
    # A program that runs in its user's home keeps its settings in a hidden directory, such as .node-red.
    hidden = [entry for entry in entries if entry.name.startswith(".") and os.path.dirname(entry.path) == directory]
    for top in [entry for entry in hidden if entry.is_dir() and not _TOOL_DIRECTORY.fullmatch(entry.name)][:MAX_HIDDEN]:
        entries += (entry for entry in walk_top(Path(top.path)) if not entry.is_symlink())
    names = (entry.path.removeprefix(directory) for entry in entries)
    files = [name for name in names if _SOURCE_FILE.search(name) and not _NO_SETTINGS.search(os.path.basename(name))]
    files.sort(key=lambda name: not _LIKELY_SETTINGS.search(name))
    return [
        line
        for name in islice(files, MAX_SOURCE_FILES)
        for line in read_settings(Path(directory + name), directory + name)
    ]
