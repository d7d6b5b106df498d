"""Encode and decode packets of the NetBIOS name service (RFC 1002, section 4.2). This module does no I/O.

Only names in the default scope are supported.
"""

import socket
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import NamedTuple

PORT = 137
WORKSTATION, FILE_SERVER = 0x00, 0x20
SUFFIXES = (FILE_SERVER, WORKSTATION)
"""The services for which a server registers its name."""
TYPE_ADDRESS, TYPE_STATUS = 0x20, 0x21
NAME_NOT_FOUND, NAME_IN_USE = 3, 6
"""Result codes of a negative response."""

_RESPONSE, _AUTHORITATIVE, _RECURSION_DESIRED, _RECURSION_AVAILABLE, _BROADCAST = 0x8000, 0x400, 0x100, 0x80, 0x10
_CLASS_INTERNET, _TYPE_NULL = 1, 0x0A
_HYBRID_NODE, _ACTIVE = 0x6000, 0x400
_HEADER, _QUESTION, _RECORD = struct.Struct("!6H"), struct.Struct("!HH"), struct.Struct("!HHIH")
_ENCODED_NAME_BYTES = 34
_POINTER_TO_QUESTION = b"\xc0\x0c"
_STATISTICS_BYTES = 46


class Opcode(IntEnum):
    """The operation of a packet."""

    QUERY = 0
    REGISTRATION = 5
    RELEASE = 6
    WAIT = 7


class Name(NamedTuple):
    """A NetBIOS name in upper case, and the suffix that identifies the service."""

    text: str
    suffix: int


@dataclass(frozen=True, slots=True)
class Packet:
    """A decoded request or response."""

    transaction: int
    flags: int
    name: Name
    record_type: int
    addresses: tuple[str, ...] = ()
    """The addresses of a response, or the address that a request registers or releases."""

    @property
    def is_response(self) -> bool:
        return bool(self.flags & _RESPONSE)

    @property
    def is_broadcast(self) -> bool:
        return bool(self.flags & _BROADCAST)

    @property
    def opcode(self) -> int:
        return self.flags >> 11 & 0xF

    @property
    def result(self) -> int:
        """The result code of a response, which is 0 for success."""
        return self.flags & 0xF


def decode(data: bytes) -> Packet | None:
    """Return the packet, or None if it is malformed or belongs to another scope."""
    try:
        transaction, flags, questions, answers, _, additional = _HEADER.unpack_from(data)
        if (questions, answers) != ((0, 1) if flags & _RESPONSE else (1, 0)):
            return None
        name, offset = _decode_name(data, _HEADER.size), _HEADER.size + _ENCODED_NAME_BYTES
        record_type, _ = _QUESTION.unpack_from(data, offset)
        if questions:
            if not additional:
                return Packet(transaction, flags, name, record_type)
            offset += _QUESTION.size
            offset += len(_POINTER_TO_QUESTION) if data[offset] & 0xC0 else _ENCODED_NAME_BYTES
        *_, length = _RECORD.unpack_from(data, offset)
        entries = data[offset + _RECORD.size :][:length] if record_type == TYPE_ADDRESS else b""
        addresses = tuple(socket.inet_ntoa(entries[i + 2 : i + 6]) for i in range(0, len(entries) - 5, 6))
        return Packet(transaction, flags, name, record_type, addresses)
    except struct.error, ValueError, IndexError:
        return None


def query(transaction: int, name: Name, *, broadcast: bool) -> bytes:
    """Return a request for the address of ``name``."""
    flags = _RECURSION_DESIRED | (_BROADCAST if broadcast else 0)
    return _HEADER.pack(transaction, flags, 1, 0, 0, 0) + _question(name)


def registration(transaction: int, name: Name, address: str, ttl: int) -> bytes:
    """Return a request that a WINS server register ``name`` as a unique name."""
    return _request_with_address(transaction, Opcode.REGISTRATION << 11 | _RECURSION_DESIRED, name, address, ttl)


def release(transaction: int, name: Name, address: str) -> bytes:
    """Return a request that a WINS server release ``name`` if it has this address."""
    return _request_with_address(transaction, Opcode.RELEASE << 11, name, address, 0)


def address_response(request: Packet, address: str, ttl: int, result: int = 0) -> bytes:
    """Return the response to a query or a registration that carries ``address``."""
    flags = request.opcode << 11 | _RECURSION_DESIRED | _RECURSION_AVAILABLE | result
    return _response(request, flags, TYPE_ADDRESS, ttl, _address_entry(address))


def not_found_response(request: Packet) -> bytes:
    """Return the response to a query for a name that this host does not have."""
    return _response(request, _RECURSION_DESIRED | NAME_NOT_FOUND, _TYPE_NULL, 0, b"")


def status_response(request: Packet, names: Sequence[Name]) -> bytes:
    """Return the response to a node status request, which lists the names of an address."""
    table = b"".join(_pad(name) + struct.pack("!H", _HYBRID_NODE | _ACTIVE) for name in names)
    return _response(request, 0, TYPE_STATUS, 0, bytes([len(names)]) + table + bytes(_STATISTICS_BYTES))


def _response(request: Packet, flags: int, record_type: int, ttl: int, data: bytes) -> bytes:
    header = _HEADER.pack(request.transaction, _RESPONSE | _AUTHORITATIVE | flags, 0, 1, 0, 0)
    return header + _encode_name(request.name) + _RECORD.pack(record_type, _CLASS_INTERNET, ttl, len(data)) + data


def _request_with_address(transaction: int, flags: int, name: Name, address: str, ttl: int) -> bytes:
    entry = _address_entry(address)
    record = _POINTER_TO_QUESTION + _RECORD.pack(TYPE_ADDRESS, _CLASS_INTERNET, ttl, len(entry)) + entry
    return _HEADER.pack(transaction, flags, 1, 0, 0, 1) + _question(name) + record


def _question(name: Name) -> bytes:
    return _encode_name(name) + _QUESTION.pack(TYPE_ADDRESS, _CLASS_INTERNET)


def _address_entry(address: str) -> bytes:
    return struct.pack("!H", _HYBRID_NODE) + socket.inet_aton(address)


def _pad(name: Name) -> bytes:
    """Return the 16 bytes of a name. The wildcard is padded with zeros, and every other name with spaces."""
    return name.text.encode("latin-1").ljust(15, b"\0" if name.text == "*" else b" ") + bytes([name.suffix])


def _encode_name(name: Name) -> bytes:
    return b"\x20" + bytes(ord("A") + half for byte in _pad(name) for half in divmod(byte, 16)) + b"\0"


def _decode_name(data: bytes, offset: int) -> Name:
    length, *letters, end = data[offset : offset + _ENCODED_NAME_BYTES]
    halves = [letter - ord("A") for letter in letters]
    if (length, len(halves), end) != (32, 32, 0) or not all(0 <= half < 16 for half in halves):
        raise ValueError("not a name in the default scope")
    raw = bytes(high << 4 | low for high, low in zip(halves[::2], halves[1::2], strict=True))
    return Name(raw[:15].rstrip(b" \0").upper().decode("latin-1"), raw[15])
