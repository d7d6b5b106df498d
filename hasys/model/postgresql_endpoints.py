"""Interpret the settings that determine where a PostgreSQL server accepts connections."""

import ipaddress
import os
import posixpath

from hasys.model.coded_messages import msg

LOOPBACK_ADDRESSES = frozenset({"localhost", "127.0.0.1", "::1", ""})
_WILDCARDS = {4: ("*", "0", "0.0.0.0"), 6: ("*", "::")}  # noqa: S104  # Only compared, never bound.
_MAX_SOCKET_DIRECTORY_BYTES = 107 - len("/.s.PGSQL.65535")


def split_list(value: str) -> list[str]:
    """Return the entries of a setting such as ``unix_socket_directories``."""
    return [entry.strip().strip('"') for entry in value.split(",")]


def listens_on(listen_addresses: str, address: str) -> bool:
    """Return whether a server accepts connections to an address. A wildcard of one IP version excludes the other."""
    ip = ipaddress.ip_interface(address).ip
    return not {str(ip), *_WILDCARDS[ip.version]}.isdisjoint(split_list(listen_addresses))


def has_wildcard_for(listen_addresses: str, address: str) -> bool:
    """Return whether a server accepts connections to an address even if that is added after the server's start."""
    return not set(_WILDCARDS[ipaddress.ip_interface(address).version]).isdisjoint(split_list(listen_addresses))


def check_socket_directories(value: str, data_directory: str) -> str:
    """Return why hasys cannot connect through the first of ``unix_socket_directories``, or ""."""
    first = split_list(value)[0]
    fits = len(os.fsencode(posixpath.join(data_directory, first))) <= _MAX_SOCKET_DIRECTORY_BYTES
    if first.startswith("/") or (first and not first.startswith("@") and fits):
        return ""
    return msg(
        "postgresql.socket_unusable",
        "hasys connects through the first entry of unix_socket_directories, which is empty, abstract or too long; "
        "put a directory such as /run/postgresql first on every node",
    )
