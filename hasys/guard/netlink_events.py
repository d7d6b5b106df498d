"""Kernel events that trigger a check by the guard: changes of links, addresses and the guard's nftables table.

The message layouts are in linux/rtnetlink.h and linux/netfilter/nf_tables.h. Each socket belongs to the network
namespace in which it was created.
"""

import socket
from collections.abc import Collection

from hasys.linux.netlink import NETLINK_ROUTE, attach_filter, attributes, messages, read_events

NETLINK_NETFILTER = 12
RTMGRP_LINK, RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR = 0x1, 0x10, 0x100
NFNLGRP_NFTABLES = 7
NFNL_SUBSYS_NFTABLES = 10
NFT_MSG_NEWGEN = 15
NFTA_TABLE = 1
"""The table name is attribute 1 of every nftables message about a table or its contents."""


class RouteEvents:
    """Signals changes of links or addresses.

    The socket becomes readable on a change, and :meth:`drain_and_check_changed` empties it.
    """

    family, groups = NETLINK_ROUTE, RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR

    def __init__(self) -> None:
        flags = socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
        self._socket = socket.socket(socket.AF_NETLINK, flags, self.family)
        self._socket.bind((0, self.groups))

    def fileno(self) -> int:
        return self._socket.fileno()

    def close(self) -> None:
        self._socket.close()

    def drain_and_check_changed(self) -> bool:
        """Return whether anything relevant happened since the last call. Lost events count as relevant."""
        # a list, to read every event
        relevant = [not data or self._is_relevant(data) for data in read_events(self._socket)]
        return any(relevant)

    def _is_relevant(self, data: bytes) -> bool:
        return bool(data)


class NftEvents(RouteEvents):
    """Signals changes that other processes make to the nftables tables with these names.

    A socket filter in the kernel drops the guard's own changes by the netlink port of their sender, because a refresh
    must not wake the process that made it.
    """

    family, groups = NETLINK_NETFILTER, 0

    def __init__(self, tables: Collection[str], own_ports: Collection[int]) -> None:
        super().__init__()
        self._tables = {(NFTA_TABLE, table.encode() + b"\0") for table in tables}
        _ignore_messages_from_ports(self._socket, frozenset(own_ports) - {0})
        self._socket.setsockopt(270, 1, NFNLGRP_NFTABLES)  # SOL_NETLINK, NETLINK_ADD_MEMBERSHIP

    def _is_relevant(self, data: bytes) -> bool:
        return any(
            kind >> 8 == NFNL_SUBSYS_NFTABLES
            and kind & 0xFF != NFT_MSG_NEWGEN
            and not self._tables.isdisjoint(attributes(body[4:]))
            for kind, _, _, body in messages(data)
        )


def _ignore_messages_from_ports(sock: socket.socket, ports: Collection[int]) -> None:
    """Attach a socket filter that drops the messages from these netlink ports."""
    load_port = (0x20, 0, 0, 12)  # A = the word at offset 12 of the header, read as big endian
    ports = [socket.htonl(port) for port in ports]
    checks = [(0x15, len(ports) - n, 0, port) for n, port in enumerate(ports)]  # if equal, jump to the last instruction
    attach_filter(sock, [load_port, *checks, (0x06, 0, 0, 0xFFFFFFFF), (0x06, 0, 0, 0)])
