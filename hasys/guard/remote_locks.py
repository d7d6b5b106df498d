"""Find what processes may have locked on other servers, and whether those servers can be reached."""

import os
import socket
import struct
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import NamedTuple

from hasys.model import mount_table

_ESTABLISHED, _LISTEN = "01", "0A"
_GONE = (FileNotFoundError, ProcessLookupError)
_CONNECT_SECONDS, _MAX_PROBED_SERVERS = 0.5, 4


class _Socket(NamedTuple):
    """A row of a socket table. The addresses and ports are in the kernel's notation."""

    address: str
    port: str
    peer: str
    peer_port: str
    state: str
    link: str


class _Lock(NamedTuple):
    place: str
    """The path of a file, or the address of a server."""
    port: int = 0
    """The server's port, if the connection is in the network namespace of this process."""


def find_remote_lock(pids: Iterable[int], ignored: Collection[str], proc: Path = Path("/proc")) -> str:
    """Return a locked file on a network file system or the server of an outgoing TCP connection, or "".

    A connection to one of the ``ignored`` addresses does not count. This can take seconds, and may raise ``OSError``.
    """
    return next((lock.place for lock in _list_locks(pids, ignored, proc)), "")


def find_reachable_lock(pids: Iterable[int], ignored: Collection[str], proc: Path = Path("/proc")) -> str:
    """Like :func:`find_remote_lock`, but omit the servers that do not answer a new connection."""
    for count, (place, port) in enumerate(dict.fromkeys(_list_locks(pids, ignored, proc))):
        if not port or count == _MAX_PROBED_SERVERS:
            return place
        with suppress(OSError):
            with suppress(ConnectionRefusedError):
                socket.create_connection((place, port), _CONNECT_SECONDS).close()
            return place
    return ""


def _list_locks(pids: Iterable[int], ignored: Collection[str], proc: Path) -> Iterator[_Lock]:
    links, tables = set[str](), dict[Path, list[_Socket]]()
    for process in (proc / str(pid) for pid in pids):
        with suppress(*_GONE):
            files = dict(_list_open_files(process))
            links.update(files.values())
            if (namespace := (process / "ns/net").readlink()) not in tables:
                tables[namespace] = list(_list_sockets(process))
            yield from map(_Lock, _list_locked_network_files(process, files))
    local = {row.address for table in tables.values() for row in table}
    known = {*map(_parse_address, local), *map(ip_address, ignored)}
    own_namespace = Path("/proc/thread-self/ns/net").readlink()
    for namespace, table in tables.items():
        served_ports = {row.port for row in table if row.state == _LISTEN}
        for row in table:
            is_outgoing = row.state == _ESTABLISHED and row.port not in served_ports and row.link in links
            if is_outgoing and (peer := _parse_address(row.peer)) not in known and not peer.is_loopback:
                yield _Lock(str(peer), int(row.peer_port, 16) if namespace == own_namespace else 0)


def _list_open_files(process: Path) -> Iterator[tuple[str, str]]:
    for descriptor in (process / "fd").iterdir():
        with suppress(*_GONE):
            yield descriptor.name, str(descriptor.readlink())


def _list_locked_network_files(process: Path, files: dict[str, str]) -> Iterator[str]:
    mounts = mount_table.parse_mountinfo(os.fsdecode((process / "mountinfo").read_bytes()))
    remote = {f"\nmnt_id:\t{mount.id}\n" for mount in mounts if mount.type in mount_table.NETWORK_FILE_SYSTEMS}
    for descriptor, path in files.items() if remote else ():
        info = (process / "fdinfo" / descriptor).read_text()
        if "\nlock:" in info and any(line in info for line in remote):
            yield path


def _list_sockets(process: Path) -> Iterator[_Socket]:
    for name in ("tcp", "tcp6"):
        with suppress(FileNotFoundError), (process / "net" / name).open() as table:  # IPv6 can be disabled.
            for row in map(str.split, table):
                if row[3] in (_ESTABLISHED, _LISTEN):
                    (address, port), (peer, peer_port) = row[1].split(":"), row[2].split(":")
                    yield _Socket(address, port, peer, peer_port, row[3], f"socket:[{row[9]}]")


def _parse_address(text: str) -> IPv4Address | IPv6Address:
    words = [int(text[start : start + 8], 16) for start in range(0, len(text), 8)]
    address = ip_address(struct.pack(f"={len(words)}I", *words))
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address
