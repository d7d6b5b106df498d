"""Read the user database of Cyrus SASL, and decide from a server's settings how it uses that database.

The database holds passwords in clear text. Only the realms of its users leave this module.
"""

import contextlib
import re
import socket
import struct
from collections.abc import Iterator
from typing import NamedTuple

from hasys.comparison.machine import Machine

SERVER_SYMBOL = "sasl_server_new"
"""A program that checks logins calls this function. Many more programs link the library as clients."""
DATABASES = ("/etc/sasldb2", "/etc/sasl2/sasldb2")
CONFIGURATION = ("/etc/sasl2/*.conf", "/etc/sasl/*.conf", "/usr/lib/sasl2/*.conf")
PACKAGES = {"libsasl2-modules": True, "cyrus-sasl-plain": True, "cyrus-sasl-md5": True, "sasl2-bin": False}
"""The login mechanisms and the tools that manage users, each with whether a login needs it."""
SETTING = re.compile(r"sasl|servername|hostname|pwcheck_method", re.IGNORECASE)
"""The lines of configuration that this module interprets."""

_MAX_DATABASE_BYTES = 64 << 20
_MAX_OTHER_REALMS = 50
"""Each realm becomes a key, and a mail server can have one for each of its domains."""
_HASH_MAGIC, _HASH_PAGES, _PAGE_HEADER_BYTES = 0x061561, (2, 13), 26
_USER_KEY = re.compile(rb"\0([^\0]{1,255})\0(?:userPassword|cmusaslsecret)")
_PATH_SETTING = re.compile(r"^(?:sasl_)?sasldb_path: ?(/\S+)", re.MULTILINE)
_NEVER = "(?!)"


class Server(NamedTuple):
    """A kind of server. ``uses_sasl`` and ``ignores_host_name`` are patterns for its settings and its command line."""

    name: str
    package: str
    """The pattern for the name of its package, or of its program if that has none."""
    uses_sasl: str = ""
    ignores_host_name: str = _NEVER
    """It has a realm of its own, or leaves the passwords to another program."""
    jail: str = ""
    """The root directory in which it may look for the database."""


_SERVERS = (
    Server("saslauthd", "sasl2-bin|cyrus-sasl.*|saslauthd", r"-a ?sasldb"),
    Server("cyrus", "cyrus-.*", "", r"^servername: ?\S|^sasl_pwcheck_method:(?!.*auxprop)"),
    Server("exim", "exim.*", r"^driver ?= ?cyrus_sasl", r"^(server|primary)_hostname ?= ?[^\s$]"),
    Server("memcached", "memcached", r" (-S|--enable-sasl)( |$)"),
    Server(
        "postfix",
        "postfix.*",
        r"smtpd_sasl_auth_enable ?= ?yes",
        r"^myhostname ?= ?\S|smtpd_sasl_local_domain ?= ?[^\s$]|smtpd_sasl_type ?= ?dovecot"
        r"|^pwcheck_method:(?!.*auxprop)",
        "/var/spool/postfix",
    ),
    Server("slapd", "slapd|openldap.*", r"auxprop.* sasldb", r"^(olcSasl|sasl-)(Host|Realm):? \S"),
    Server("svnserve", "subversion|svnserve", "", ""),  # Each repository has its own realm.
)


def identify_server(package: str, settings: str) -> Server | None:
    """Return the server in a package, or None if its settings leave SASL off. An unknown server may always use it."""
    server = next((item for item in _SERVERS if re.fullmatch(item.package, package)), Server(package, package))
    return server if _has_setting(server.uses_sasl, settings) else None


def list_databases(machine: Machine, settings: str = "", jail: str = "") -> list[str]:
    """Return the databases that have users. Debian installs an empty one."""
    paths = (root + path for path in (*DATABASES, *_PATH_SETTING.findall(settings)) for root in ("", jail))
    return [path for path in dict.fromkeys(paths) if _read_realms(machine, path)]


def has_users(machine: Machine, settings: str) -> bool:
    """Return whether any server could find a user."""
    return any(list_databases(machine, settings, jail) for jail in {server.jail for server in _SERVERS})


def list_possible_host_realms(machine: Machine, server: Server, settings: str) -> list[str]:
    """Return the realms of the users, if the server's own realm is the name of the host on which it runs.

    Any of them may name another node. Only that node can tell, because a host name need not be the node's name.
    """
    if _has_setting(server.ignores_host_name, settings):
        return []
    realms = {realm for path in list_databases(machine, settings, server.jail) for realm in _read_realms(machine, path)}
    own, domain = sorted(filter(is_host_name, realms)), socket.gethostname().partition(".")[2]
    others = sorted(realms.difference(own), key=lambda realm: (realm.partition(".")[2] != domain, realm))
    return own[:1] + others[:_MAX_OTHER_REALMS]


def is_host_name(realm: str) -> bool:
    """Return whether a realm names this machine. Some servers add its domain to a short host name."""
    host = socket.gethostname()
    return realm == host or ("." not in host and realm.startswith(f"{host}."))


def _has_setting(pattern: str, settings: str) -> bool:
    return bool(re.search(pattern, settings, re.MULTILINE | re.IGNORECASE))


def _read_realms(machine: Machine, path: str) -> frozenset[str]:
    def read() -> frozenset[str]:
        keys = _list_keys(machine.read_bytes(location.path, _MAX_DATABASE_BYTES))
        return frozenset(realm.decode(errors="replace") for key in keys for realm in _USER_KEY.findall(key))

    location = machine.locate(path)
    return machine.derive("realms", location.path, read) if location.is_file else frozenset()


def _list_keys(data: bytes) -> Iterator[bytes]:
    """Yield the keys in a hash file of Berkeley DB, or the whole of a file in another format.

    The bytes of a deleted user stay in the file, so only the index of each page shows who exists.
    """
    order = next((order for order in "<>" if data[12:16] == struct.pack(f"{order}I", _HASH_MAGIC)), "")
    size = struct.unpack_from(f"{order}I", data, 20)[0] if order and len(data) >= 24 else 0
    if size < 512:
        yield data
        return
    for page in (data[start : start + size] for start in range(size, len(data), size)):
        with contextlib.suppress(struct.error):  # The file is damaged, or is being written.
            count, kind = struct.unpack_from(f"{order}20xH3xB", page)
            if kind in _HASH_PAGES:
                # Keys and values alternate, and fill the page from its end.
                bounds = (size, *struct.unpack_from(f"{order}{count}H", page, _PAGE_HEADER_BYTES))
                yield from (page[start:end] for end, start in zip(bounds[::2], bounds[1::2], strict=False))
