"""Find the reasons why a service that works on this machine would not work at a virtual IP or on another machine."""

import os
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import islice

from hasys.features.protect.steps.services.path_selection import is_within
from hasys.features.protect.steps.services.processes import list_unit_processes, list_written_files
from hasys.model.coded_messages import msg
from hasys.model.service_protection import Listener
from hasys.model.unit_status import UnitStatus

MAX_LOCATIONS = 3
"""The number of configuration lines that a message names."""
_LISTEN_SETTING = re.compile(r"listen|bind|addr|interface|services|^-l\b", re.IGNORECASE)
_HOST_SETTING = re.compile(r"host", re.IGNORECASE)


def check_listeners(unit: str, listeners: Sequence[Listener], settings: Sequence[tuple[str, str]]) -> Iterator[str]:
    """Yield an obstacle if the service is configured to listen only on loopback or on this machine's own address.

    A socket on the machine's address is no obstacle by itself, because some servers open one for every address.
    """
    public = [listener for listener in listeners if not listener.is_loopback]
    if any(listener.is_wildcard for listener in public) or not listeners:
        return
    hosts = sorted({listener.host for listener in public or listeners})
    locations = _find_settings(settings, hosts if public else (*hosts, "localhost"))
    if locations:
        yield msg(
            "protect.listen_setting",
            "{unit} listens only on {addresses}; change the address in {locations} to 0.0.0.0, and restart the service",
            unit=unit,
            addresses=", ".join(hosts),
            locations=", ".join(locations),
        )
    elif not public:
        yield msg(
            "protect.listens_on_loopback",
            "{unit} listens only on {addresses}; configure it to listen on all addresses, and restart it",
            unit=unit,
            addresses=", ".join(hosts),
        )


def _find_settings(settings: Iterable[tuple[str, str]], hosts: Iterable[str]) -> list[str]:
    pattern = re.compile(rf"(?<![\w.])({'|'.join(map(re.escape, hosts))})(?![\w.])")
    matches = [(location, line) for location, line in settings if pattern.search(line)]
    # A setting such as "host" can also be that of a client, so it counts only if no other is found.
    found = [location for location, line in matches if _LISTEN_SETTING.search(line)]
    found = found or [
        location for location, line in matches if _HOST_SETTING.search(line) and "/debian.cnf:" not in location
    ]
    return list(islice(dict.fromkeys(found), MAX_LOCATIONS))


def check_other_writers(directories: Collection[str], excluded: Collection[str], *units: UnitStatus) -> Iterator[str]:
    """Yield an obstacle if a program outside the units writes in a directory that is to be replicated.

    On the Active its writes would bypass the replication, and on a Standby its files would be replaced.
    """
    for program, path in list_written_files([pid for unit in units for pid in list_unit_processes(unit)]):
        if is_within(path, directories) and not is_within(path, excluded):
            yield msg(
                "protect.other_writer",
                "{program} is not part of {unit} but writes to {path}; stop that program, or add --skip with the "
                "directory that it uses",
                program=program,
                unit=", ".join(unit["Id"] for unit in units),
                path=path,
            )
            return


def check_host_name(unit: str, paths: Iterable[str], hosts: Iterable[str]) -> Iterator[str]:
    """Yield an obstacle if the data is stored under a node name such as rabbit@n1 or emqx@192.0.2.11.

    ``hosts`` are the short name and the addresses of this machine. On another machine, such a service ignores the
    replica and starts empty, without an error.
    """
    pattern = re.compile(rf"(?:Mnesia\.)?[\w-]+@({'|'.join(map(re.escape, hosts))})(\.[\w.-]+)?")
    if path := next((path for path in paths if pattern.fullmatch(os.path.basename(path)) and os.path.isdir(path)), ""):
        yield msg(
            "protect.data_named_after_host",
            "{unit} stores its data under the host name ({path}), so it would start empty on another node; "
            "move the service and its data to a node name that is the same on every node, such as {example}",
            unit=unit,
            path=path,
            example=f"{os.path.basename(path).removeprefix('Mnesia.').partition('@')[0]}@localhost",
        )
