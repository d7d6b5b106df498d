"""Refuse a server that would fail under hasys. Otherwise the user would learn of that only after stopping Patroni."""

import ipaddress
import re
from collections.abc import Callable
from dataclasses import dataclass

from hasys.features.migration.importing.patroni.settings import Settings
from hasys.features.migration.importing.result import ImportResult
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.postgresql_endpoints import LOOPBACK_ADDRESSES, check_socket_directories, listens_on, split_list

OLDEST_VERSION = 13
_VERSION_IN_PATH = re.compile(r"/(?:postgresql[-/]?|pgsql[-/]?)(9(?=\.)|[1-9][0-9])(?:\.[0-9]+)?(?:/|$)")


@dataclass(frozen=True, slots=True)
class LocalServer:
    """The server that Patroni runs on this machine, as hasys would start it."""

    user: str
    listen_addresses: str


type ServerFinder = Callable[[str, str], LocalServer | None]
"""Takes ``spec.cluster`` and the data directory, and returns None unless this machine is a member of the cluster.

It raises ``Refused`` if hasys could not start the server.
"""


def check_server(
    result: ImportResult, local: Settings, shared: Settings, data_dir: str, address: str, server: LocalServer | None
) -> None:
    """Raise ``Refused`` if hasys could not run the server, or if clients could not reach it at ``address``."""
    if server is None:
        _check_version(local.text("postgresql", "bin_dir") or shared.text("postgresql", "bin_dir"), data_dir)
    _check_superuser(result, local, server)
    listen = re.sub(r":[^:\]]*$|[][]", "", local.text("postgresql", "listen"))
    _check_listen_addresses(result, server.listen_addresses if server else listen, address)
    if local.has("restapi", "keyfile_password"):
        raise Refused(encrypted_key_message())
    delay = ("postgresql", "recovery_conf", "recovery_min_apply_delay")
    if re.search("[1-9]", local.text(*delay) or shared.text(*delay)):
        raise Refused(delayed_standby_message())


def encrypted_key_message() -> str:
    return msg(
        "adopt_patroni.encrypted_key",
        "hasys cannot answer the health checks with an encrypted key; remove the passphrase from restapi.keyfile",
    )


def delayed_standby_message() -> str:
    return msg("adopt_patroni.delayed", "hasys has no delayed standbys; remove recovery_min_apply_delay")


def _check_version(bin_dir: str, data_dir: str) -> None:
    """The programs decide, because a data directory can keep its name through an upgrade."""
    if match := _VERSION_IN_PATH.search(bin_dir):
        if int(match[1]) < OLDEST_VERSION:
            raise Refused(
                msg(
                    "import_patroni.old_version",
                    "postgresql.bin_dir names PostgreSQL {version}; upgrade to {oldest} or later first",
                    version=match[1],
                    oldest=OLDEST_VERSION,
                )
            )
    elif (match := _VERSION_IN_PATH.search(data_dir)) and int(match[1]) < OLDEST_VERSION:
        raise Refused(
            msg(
                "import_patroni.old_data",
                "the data directory is named after PostgreSQL {version}; upgrade to {oldest} or later first, or, if "
                "the name is outdated, run 'hasys config import' as root on a member",
                version=match[1],
                oldest=OLDEST_VERSION,
            )
        )


def check_sockets(result: ImportResult, local: Settings, shared: Settings, data_dir: str) -> None:
    """Raise ``Refused`` if hasys could not connect to the server, and report a socket that hinders a rewind."""
    key = ("postgresql", "parameters", "unix_socket_directories")
    setting = local.get(*key) or shared.get(*key)
    if setting is None or setting.value is None:
        return
    if problem := check_socket_directories(setting.value, data_dir):
        raise Refused(problem)
    if {".", data_dir.rstrip("/")} & {entry.rstrip("/") for entry in split_list(setting.value)}:
        result.record_behavior_difference(
            msg(
                "import_patroni.socket_in_data",
                "from PostgreSQL 15 on, pg_rewind fails on a socket in the data directory, so hasys clones a former "
                "primary in full; to avoid that, set unix_socket_directories to /run/postgresql",
            )
        )


def _check_superuser(result: ImportResult, local: Settings, server: LocalServer | None) -> None:
    keys = (("authentication", "superuser", "username"), ("superuser", "username"))
    setting = next(filter(None, (local.get("postgresql", *key) for key in keys)), None)
    user = server.user if server else "postgres"
    if setting is None or setting.value == user:
        return
    text = msg(
        "import_patroni.other_superuser",
        "{location}: hasys first logs in as the superuser that is named like the owner of the data directory "
        "({user}); make sure that this role exists, then import a copy of the file that names it",
        location=local.locate([setting]),
        user=user,
    )
    if server:
        raise Refused(text)
    result.record_behavior_difference(text)


def _check_listen_addresses(result: ImportResult, hosts: str, address: str) -> None:
    """A standby is promoted without a restart, so it cannot bind to a virtual IP that arrives later.

    hasys does not widen the setting here, because pg_hba.conf may be safe only on the network that it names.
    """
    if not hosts or "$" in hosts:
        return
    if LOOPBACK_ADDRESSES.issuperset(split_list(hosts)):
        result.record_behavior_difference(
            msg(
                "import_patroni.loopback_only",
                "PostgreSQL listens only on loopback, and hasys makes it listen on all addresses; check pg_hba.conf",
            )
        )
    elif address and not listens_on(hosts, address):
        raise Refused(
            msg(
                "import_patroni.address_not_served",
                "PostgreSQL would refuse connections to {address}; on every member, change the host in "
                "postgresql.listen to {wildcard}, check pg_hba.conf, and run 'patronictl reload'; or omit --address",
                address=ipaddress.ip_interface(address).ip,
                wildcard="*" if ":" in address + hosts else "0.0.0.0",  # noqa: S104  # Only printed.
            )
        )
    elif address and address.partition("/")[0] in split_list(hosts):
        result.record_behavior_difference(
            msg(
                "import_patroni.needs_nonlocal_bind",
                "postgresql.listen names the virtual IP, which works only if ip_nonlocal_bind is 1 on every node",
            )
        )
