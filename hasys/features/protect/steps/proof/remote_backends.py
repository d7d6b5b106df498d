"""Find the databases and directory services that an application uses, and that a drill could not reach."""

import re
from collections.abc import Iterable, Iterator
from ipaddress import ip_address, ip_interface

from hasys.comparison import user_lookup
from hasys.comparison.collector import Collector, GroupRequest
from hasys.comparison.machine import Machine
from hasys.comparison.requirements import Requirements
from hasys.features.protect.steps.services.processes import inspect_processes, list_unit_processes
from hasys.model.difference_rules import USER_LOOKUP
from hasys.model.unit_status import UnitStatus
from hasys.node.address import list_local_addresses
from hasys.node.programs import query

_CONNECTION = re.compile(r"(?m)^(?:\S+ +){4}\[?(?:::ffff:)?([\da-f.:]+)\]?:(\d+) .*\bino:(\d+)")
_BACKEND_PORTS = frozenset((1433, 1521, 3050, 3306, 5432, 5672, 6379, 6432, 8629, 9200, 11211, 27017))


def parse_peers(output: str) -> Iterator[tuple[str, int, int]]:
    """Yield the remote address, the remote port and the inode of each connection that ``ss`` lists."""
    for host, port, inode in _CONNECTION.findall(output):
        yield host, int(port), int(inode)


def find_remote_backends(units: Iterable[UnitStatus], *, include_closed: bool) -> list[str]:
    """Return ``ADDRESS:PORT`` of each. A closed connection has no owner, but is the only trace of a PHP request."""
    inodes = {*inspect_processes(pid for unit in units for pid in list_unit_processes(unit)).sockets}
    local = {str(ip_interface(address).ip) for address in list_local_addresses()}
    return sorted(
        {
            f"{host}:{port}"
            for host, port, inode in parse_peers(
                query("ss", "--no-header", "--tcp", "--numeric", "--extended", "state", "connected")
            )
            if port in _BACKEND_PORTS and (inode in inodes if inode else include_closed)
            if host not in local and not ip_address(host).is_loopback
        }
    )


def needs_directory(units: Iterable[str]) -> bool:
    """Return whether the comparison counts a directory service among the dependencies of the units."""
    if not user_lookup.find_directories(machine := Machine()):
        return False
    request = GroupRequest(Requirements(units=tuple(units)))
    return USER_LOOKUP in Collector(machine, ()).collect({"": request}, b"")[""].discovered
