"""Block the network traffic of cgroups, except on the loopback interface. This needs Linux 5.7.

The BPF filter covers the IP sockets that were created in a cgroup or below it, even earlier. It ends with this process,
so a crash or a downgrade leaves no cgroup without a network.
"""

import errno
import os
import socket
import struct
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, closing, suppress
from ipaddress import IPv4Address, IPv6Address
lazy import ctypes  # It costs memory.

from hasys.linux import cgroup
from hasys.linux.netlink import Netlink, Request, attributes
from hasys.linux.syscalls import call_libc

_BPF_SYSCALLS = {"x86_64": 321, "aarch64": 280}
_PROG_LOAD, _LINK_CREATE, _PROG_TYPE_CGROUP_SKB = 5, 28, 8
_INTERFACE_OFFSETS = {0: 36, 1: 40}
"""The offset of the interface index in ``struct __sk_buff``, for the attach types ingress and egress."""
PROGRAM_NAME = b"hasys_stopping"
_LOOPBACK_INDEX = 1
_INSTRUCTION = struct.Struct("<BBhi")  # operation, registers, offset, constant
NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY, _SOCK_DESTROY, _INET_DIAG_CGROUP_ID = 4, 20, 21, 21
_DIAG_REQUEST = struct.Struct("=BB2xI48s")  # family, protocol, states, socket ID
_DIAG_REPLY = struct.Struct("=4x48s16xI")  # socket ID, inode
_ESTABLISHED_STATE = 1 << 1
_CLOSING_STATES = 1 << 4 | 1 << 9 | 1 << 11  # FIN_WAIT1, LAST_ACK and CLOSING


class Firewall:
    """Blocks the matching cgroups that exist, until it is closed. Its creation may raise ``OSError``."""

    def __init__(self, paths: Collection[str]) -> None:
        self._cgroup_ids = read_cgroup_ids(paths)
        self._links: list[tuple[str, int]] = []
        with ExitStack() as on_error, ExitStack() as temporary:
            on_error.callback(self.close)
            for attach_type, offset in _INTERFACE_OFFSETS.items():
                temporary.callback(os.close, program := _load_filter(offset))
                for match in (match for path in paths for match in cgroup.expand_wildcards(path)):
                    with suppress(FileNotFoundError):
                        temporary.callback(os.close, directory := os.open(match, os.O_RDONLY | os.O_CLOEXEC))
                        link = _call_bpf(_LINK_CREATE, struct.pack("=III", program, directory, attach_type))
                        self._links.append((match, link))
            on_error.pop_all()

    def close(self) -> None:
        """Discard what exited programs have left in their TCP connections, and then unblock the cgroups.

        The kernel would otherwise deliver that data now. If some remains, the cgroups that were removed stay blocked.
        """
        is_clean = False
        with suppress(OSError), closing(Netlink(NETLINK_SOCK_DIAG)) as kernel:
            for request in self._list_orphans(kernel):
                kernel.change([request])
            is_clean = not self._list_orphans(kernel)
        links, self._links = self._links, []
        for path, link in links:
            if is_clean or os.path.isdir(path):
                os.close(link)

    def _list_orphans(self, kernel: Netlink) -> list[Request]:
        """Return a request to destroy each connection of the cgroups that has unsent data and no process."""
        return [
            _build_destroy_request(family, socket_id)
            for family, socket_id, inode, cgroup_id in list_sockets(kernel, socket.IPPROTO_TCP, _CLOSING_STATES)
            if not inode and cgroup_id in self._cgroup_ids
        ]


def reset_connections(paths: Iterable[str]) -> None:
    """Reset the TCP connections between these cgroups and other machines. Raise ``OSError`` if that fails."""
    cgroup_ids = read_cgroup_ids(paths)
    with closing(Netlink(NETLINK_SOCK_DIAG)) as kernel:
        for family, socket_id, _, cgroup_id in list(list_sockets(kernel, socket.IPPROTO_TCP, _ESTABLISHED_STATE)):
            if cgroup_id in cgroup_ids and not _is_local(family, socket_id):
                kernel.change([_build_destroy_request(family, socket_id)])


def _is_local(family: int, socket_id: bytes) -> bool:
    source, destination = socket_id[4:20], socket_id[20:36]
    ipv4 = IPv4Address(destination[:4]) if family == socket.AF_INET else IPv6Address(destination).ipv4_mapped
    return source == destination or (ipv4 is not None and ipv4.is_loopback)


def _build_destroy_request(family: int, socket_id: bytes) -> Request:
    return Request(_SOCK_DESTROY, 0, _DIAG_REQUEST.pack(family, socket.IPPROTO_TCP, 0, socket_id), (errno.ENOENT,))


def read_cgroup_ids(paths: Iterable[str]) -> set[bytes]:
    """Return the IDs of the matching cgroups and their descendants."""
    matches = (match for path in paths for match in cgroup.expand_wildcards(path))
    return {struct.pack("=Q", os.stat(directory).st_ino) for match in matches for directory, _, _ in os.walk(match)}


def list_sockets(kernel: Netlink, protocol: int, states: int = 0xFFFFFFFF) -> Iterator[tuple[int, bytes, int, bytes]]:
    """Yield the family, ID and inode of each IP socket, and the ID of the cgroup in which it was created."""
    for family in (socket.AF_INET, socket.AF_INET6):
        for reply in kernel.dump(_SOCK_DIAG_BY_FAMILY, _DIAG_REQUEST.pack(family, protocol, states, b"")):
            socket_id, inode = _DIAG_REPLY.unpack_from(reply)
            yield family, socket_id, inode, dict(attributes(reply[_DIAG_REPLY.size :])).get(_INET_DIAG_CGROUP_ID, b"")


def _load_filter(interface_offset: int) -> int:
    instructions = (
        (0x61, 0x12, interface_offset, 0),  # r2 = the packet's interface
        (0xB7, 0x00, 0, 1),  # r0 = accept
        (0x15, 0x02, 1, _LOOPBACK_INDEX),  # if r2 is the loopback interface, skip one instruction
        (0xB7, 0x00, 0, 0),  # r0 = drop
        (0x95, 0x00, 0, 0),  # return r0
    )
    code = ctypes.create_string_buffer(b"".join(_INSTRUCTION.pack(*each) for each in instructions))
    no_license = ctypes.create_string_buffer(1)
    fields = _PROG_TYPE_CGROUP_SKB, len(instructions), ctypes.addressof(code), ctypes.addressof(no_license)
    return _call_bpf(_PROG_LOAD, struct.pack("=IIQQ24x16s", *fields, PROGRAM_NAME))


def _call_bpf(command: int, attributes: bytes) -> int:
    if (number := _BPF_SYSCALLS.get(os.uname().machine)) is None:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS), "bpf")
    return call_libc("syscall", number, command, attributes, len(attributes), filename="bpf")
