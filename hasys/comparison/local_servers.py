"""Find the services of this machine that some processes are connected to, or that their configuration names."""

import os
import re
from collections.abc import Collection, Iterable, Iterator
from ipaddress import ip_address

from hasys.comparison.named_ports import LOCAL_HOST
from hasys.linux import cgroup, local_sockets, procfs
from hasys.linux.listening_sockets import read_listening_sockets
from hasys.model.machine_services import is_mail_transfer_agent, serves_machine

Endpoint = str | int
"""The real path of a Unix socket, or a TCP port."""

MANAGED_DATABASE = "postgresql.service"
"""Stands for a PostgreSQL server that hasys runs, which is in no unit."""
DNS_PORT = 53
"""A resolver is no part of the applications that query it."""

_LOCAL_PORT = re.compile(rf"{LOCAL_HOST}\]?(?::|['\"], *| +port[ =])(\d{{1,5}})\b")
_DEFAULT_LDAP_SOCKET = re.compile(r"\bldapi://(?![%\w])")
_LDAP_SOCKETS = ("/run/slapd/ldapi", "/run/ldapi")
_PATH = re.compile(r"/[\w.@+/-]{1,4095}")
_SOCKET_NAME = re.compile(r"^/+(var/)?run/|sock|\.s\.", re.IGNORECASE)


def find_endpoints(line: str) -> Iterator[Endpoint]:
    """Yield the local ports and the possible Unix sockets that a line of configuration names."""
    yield from map(int, _LOCAL_PORT.findall(line))
    if _DEFAULT_LDAP_SOCKET.search(line):
        yield from map(os.path.realpath, _LDAP_SOCKETS)
    for path in _PATH.findall(line):  # Other paths are not resolved, because their file system may hang.
        yield os.path.realpath(f"/{path.lstrip('/')}") if _SOCKET_NAME.search(path) else path


def find_used_units(pids: Collection[int], lines: Iterable[str]) -> dict[str, str]:
    """Return the other services that the processes reach locally, each with its socket or ``localhost:PORT``.

    The services of the machine are left out.
    """
    own = {inode for pid in pids for inode in local_sockets.read_socket_inodes(pid)}
    used = {endpoint for line in lines for endpoint in find_endpoints(line)}
    used |= {os.path.realpath(path) for inode, path in local_sockets.read_unix_clients().items() if inode in own}
    peers = (peer for inode, peer in local_sockets.read_local_tcp_peers().items() if inode in own)
    used |= {port for host, port in peers if ip_address(host).is_loopback}
    wanted = {
        inode: path for inode, path in local_sockets.read_unix_listeners().items() if os.path.realpath(path) in used
    }
    for protocol, _, port, inode in read_listening_sockets():
        if protocol == "tcp" and port in used and port != DNS_PORT:
            wanted[inode] = f"localhost:{port}"
    foreign, root = wanted.keys() - own, cgroup.mount_point()
    units: dict[str, str] = {}
    for pid in {int(name) for name in os.listdir("/proc") if name.isdecimal()} - set(pids) if foreign else ():
        names = cgroup.parse_membership(procfs.read_value(f"/proc/{pid}/cgroup"), root).split("/")
        unit = next((name for name in names if name.endswith(".service")), "")
        if not unit and procfs.read_value(f"/proc/{pid}/comm") == "postgres":
            unit = MANAGED_DATABASE
        is_candidate = unit and unit not in units and not serves_machine(unit) and not is_mail_transfer_agent(unit)
        if is_candidate and (inodes := foreign & local_sockets.read_socket_inodes(pid)):
            units[unit] = min(wanted[inode] for inode in inodes)
    return units
