"""Read which sockets of this machine are connected to its own listening sockets. Sockets are identified by inode."""

import os
import socket
import struct
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

from hasys.linux.listening_sockets import decode_address
from hasys.linux.netlink import Netlink, attributes

_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY = 4, 20
_ESTABLISHED, _UDIAG_SHOW_PEER, _UNIX_DIAG_PEER = 1, 4, 2
_UNIX_REQUEST = struct.Struct("=B3xI4xI8x")  # family, states, attributes to show
_UNIX_REPLY = struct.Struct("=4xI8x")  # inode
_ACCEPTS_CONNECTIONS = 1 << 16


def read_socket_inodes(pid: int) -> set[int]:
    """Return the sockets of a process, or none if it has exited."""
    inodes = set()
    with suppress(OSError):
        for name in os.listdir(f"/proc/{pid}/fd"):
            with suppress(OSError):
                if (target := os.readlink(f"/proc/{pid}/fd/{name}")).startswith("socket:["):
                    inodes.add(int(target.removeprefix("socket:[")[:-1]))
    return inodes


def read_unix_listeners() -> dict[int, str]:
    """Return the path of each listening Unix socket that has an absolute one."""
    return {inode: path for inode, path, flags in _read_named_unix_sockets() if flags & _ACCEPTS_CONNECTIONS}


def read_unix_clients() -> dict[int, str]:
    """Return the path to which each Unix socket is connected. The result is empty without CONFIG_UNIX_DIAG."""
    paths = {inode: path for inode, path, _ in _read_named_unix_sockets()}  # An accepted socket inherits the path.
    request = _UNIX_REQUEST.pack(socket.AF_UNIX, 1 << _ESTABLISHED, _UDIAG_SHOW_PEER)
    clients = {}
    with suppress(OSError), closing(Netlink(_NETLINK_SOCK_DIAG)) as kernel:
        for body in kernel.dump(_SOCK_DIAG_BY_FAMILY, request):
            peer = dict(attributes(body[_UNIX_REPLY.size :])).get(_UNIX_DIAG_PEER)
            if peer and (path := paths.get(struct.unpack("=I", peer)[0])):
                clients[_UNIX_REPLY.unpack_from(body)[0]] = path
    return clients


def read_local_tcp_peers() -> dict[int, tuple[str, int]]:
    """Return the peer's address and port for each TCP connection that has both ends on this machine."""
    rows = [line.split() for table in ("tcp", "tcp6") for line in _read_table(table)]
    ends = [(int(row[9]), _decode_end(row[1]), _decode_end(row[2])) for row in rows if int(row[3], 16) == _ESTABLISHED]
    pairs = {(local, peer) for _, local, peer in ends}
    return {inode: peer for inode, local, peer in ends if (peer, local) in pairs}


def _decode_end(text: str) -> tuple[str, int]:
    host, _, port = text.partition(":")
    return decode_address(host), int(port, 16)


def _read_named_unix_sockets() -> Iterator[tuple[int, str, int]]:
    for line in _read_table("unix"):
        with suppress(ValueError):  # The socket has no name, or its name contains a line break.
            _, _, _, flags, _, _, inode, path = line.split(maxsplit=7)
            if path.startswith("/"):
                yield int(inode), path, int(flags, 16)


def _read_table(name: str) -> list[str]:
    try:
        return os.fsdecode(Path(f"/proc/net/{name}").read_bytes()).splitlines()[1:]
    except FileNotFoundError:
        return []
