"""Transactions on the elements of nftables sets, sent directly over netlink. This is the hot path of the lease.

A refresh takes one ``sendmsg`` call (about 0.05 ms), whereas libnftables would first read the machine's entire ruleset.
The message layouts are in linux/netfilter/nfnetlink.h and linux/netfilter/nf_tables.h.
"""

import errno
import os
import socket
import struct
from collections.abc import Sequence
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from hasys.guard.nft import NftError
from hasys.linux.netlink import HEADER, NLM_F_DUMP, NLMSG_DONE, NLMSG_ERROR, attribute, attributes, messages

INET, ARP, NETDEV = 1, 3, 5
"""The nftables table families."""
_NETLINK_NETFILTER, _SUBSYSTEM = 12, 10
_BATCH_BEGIN, _BATCH_END = 0x10, 0x11
_NEWSETELEM, _GETSETELEM, _DELSETELEM = _SUBSYSTEM << 8 | 12, _SUBSYSTEM << 8 | 13, _SUBSYSTEM << 8 | 14
_REQUEST, _ACK, _CREATE = 0x1, 0x4, 0x400
_NESTED = 0x8000
_LIST_TABLE, _LIST_SET, _LIST_ELEMENTS, _LIST_ELEM = 1, 2, 3, 1
_ELEM_KEY, _ELEM_TIMEOUT, _DATA_VALUE = 1, 4, 1
_GENERIC = struct.Struct(">BBH")
_SO_SNDBUFFORCE = 32
_MAX_BATCH_BYTES = 4 << 20


class TableId(NamedTuple):
    """Identifies an nftables table."""

    family: int
    name: str


class ElementOperation(NamedTuple):
    """The addition or deletion of one set element.

    An added element expires after ``timeout_ms``, or never if that is None. A deletion has no timeout.
    """

    add: bool
    set_name: str
    key: bytes
    timeout_ms: int | None = None
    table: TableId | None = None
    """The table of the set, if it is not the one for which :class:`NftElements` was created."""


class NftElements:
    """Changes the set elements of one table, in the network namespace in which the object was created."""

    def __init__(self, table: str, family: int = NETDEV) -> None:
        self._table = TableId(family, table)
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, _NETLINK_NETFILTER)
        self._socket.setblocking(False)
        self._socket.bind((0, 0))
        with suppress(PermissionError):  # A transaction must fit into the buffer. The default holds 2,000 operations.
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, _MAX_BATCH_BYTES)
        self.port: int = self._socket.getsockname()[0]
        """The netlink port, which identifies this object's own changes in nftables events."""

    def run(self, operations: Sequence[ElementOperation]) -> None:
        """Apply the operations in order as one atomic transaction. May raise :class:`hasys.guard.nft.NftError`."""
        parts, last = [_BEGIN], len(operations) - 1
        for i, (add, set_name, key, timeout_ms, table) in enumerate(operations):
            parts.append(
                _message_without_timeout(table or self._table, add, set_name, key, timeout_ms is not None, i == last)
            )
            if timeout_ms is not None:
                parts.append(timeout_ms.to_bytes(8, "big"))
        parts.append(_END)
        try:
            self._socket.send(b"".join(parts))
            code = self._read_batch_errno()
        except OSError as e:
            code = e.errno or errno.EIO
        if code:
            raise NftError(os.strerror(code), missing=code == errno.ENOENT)

    def read_set_keys(self, set_name: str, table: TableId | None = None) -> list[bytes]:
        """Return the keys that are in the set now. May raise :class:`hasys.guard.nft.NftError` or ``OSError``."""
        family, name = table or self._table
        body = _GENERIC.pack(family, 0, 0) + attribute(_LIST_TABLE, name.encode() + b"\0")
        body += attribute(_LIST_SET, set_name.encode() + b"\0")
        self._socket.send(_message(_GETSETELEM, _REQUEST | NLM_F_DUMP, body))
        keys: list[bytes] = []
        while True:
            for kind, _, _, content in messages(self._socket.recv(65536)):
                if kind == NLMSG_DONE:
                    return keys
                if kind == NLMSG_ERROR:
                    code = int(-struct.unpack_from("=i", content)[0])
                    raise NftError(os.strerror(code), missing=code == errno.ENOENT)
                for element in attributes(dict(attributes(content[_GENERIC.size :])).get(_LIST_ELEMENTS, b"")):
                    key = dict(attributes(element[1]))[_ELEM_KEY]
                    keys.append(dict(attributes(key))[_DATA_VALUE])

    def close(self) -> None:
        self._socket.close()

    def _read_batch_errno(self) -> int:
        """Return the first error number of the batch, or 0 if it succeeded.

        The kernel replies before ``send`` returns, in message order and with one datagram per reply. It sends every
        error and the acknowledgement of the last message. A missing reply also counts as an error.
        """
        code = _error_number(self._socket.recv(65536))
        if code:
            with suppress(BlockingIOError):
                while True:
                    self._socket.recv(65536)
        return code


def _error_number(datagram: bytes) -> int:
    kind = HEADER.unpack_from(datagram)[1]
    return int(-struct.unpack_from("=i", datagram, HEADER.size)[0]) if kind == NLMSG_ERROR else errno.EIO


@lru_cache(maxsize=8192)
def _message_without_timeout(
    table: TableId, add: bool, set_name: str, key: bytes, timed: bool, acknowledged: bool
) -> bytes:
    """Return the netlink message that adds or deletes a set element, without its trailing timeout value.

    The result is cached because every refresh sends the same prefix.
    """
    timeout = attribute(_ELEM_TIMEOUT, bytes(8)) if add and timed else b""
    element = attribute(_ELEM_KEY | _NESTED, attribute(_DATA_VALUE, key)) + timeout
    body = attribute(_LIST_TABLE, table.name.encode() + b"\0") + attribute(_LIST_SET, set_name.encode() + b"\0")
    body += attribute(_LIST_ELEMENTS | _NESTED, attribute(_LIST_ELEM | _NESTED, element))
    flags = _REQUEST | (_CREATE if add else 0) | (_ACK if acknowledged else 0)
    message = _message(_NEWSETELEM if add else _DELSETELEM, flags, _GENERIC.pack(table.family, 0, 0) + body)
    return message[:-8] if timeout else message


def _message(kind: int, flags: int, body: bytes) -> bytes:
    return HEADER.pack(HEADER.size + len(body), kind, flags, 1, 0) + body


_BEGIN = _message(_BATCH_BEGIN, _REQUEST, _GENERIC.pack(0, 0, _SUBSYSTEM))
_END = _message(_BATCH_END, _REQUEST, _GENERIC.pack(0, 0, _SUBSYSTEM))
