"""Find the settings with which a running application loses data or breaks at a failover, despite replication.

The checks only read. They ask the servers themselves, because the configuration files do not show what is in effect.
"""

from __future__ import annotations

import os
import pwd
import re
import shlex
import shutil
import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_interface
from pathlib import Path

from hasys.comparison.machine import Machine
from hasys.comparison.user_lookup import delays_local_users
from hasys.features.protect.steps.proof.late_saving import find_late_saving, find_shared_cache, read_open_data
from hasys.features.protect.steps.proof.own_address import find_address_mentions
from hasys.features.protect.steps.proof.web_sites import WEB_SERVERS, tomcat_directories
from hasys.features.protect.steps.services.processes import (
    ProcessFacts,
    find_listeners,
    inspect_processes,
    list_unit_processes,
)
from hasys.linux import procfs
from hasys.model.coded_messages import msg
from hasys.model.unit_status import UnitStatus
from hasys.node.address import list_local_addresses
from hasys.util import commands
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty
from hasys.v1 import objects_pb2 as pb

QUERY_TIMEOUT_SECONDS = 15.0
MAX_NAMES = 3
MAX_DATABASES = 30
_DATABASES = frozenset(("mariadbd", "mysqld", "postgres", "postmaster"))
_QUERIED_SERVERS = (*_DATABASES, "redis-server", "valkey-server", "memcached")
"""The programs that have a check of their own, which is more exact than an observation."""
_MYSQL_QUERY = (
    "SELECT @@innodb_flush_log_at_trx_commit, @@log_bin AND @@sync_binlog <> 1;"
    "SELECT engine, table_schema, table_name FROM information_schema.tables WHERE engine IN ('MyISAM', 'MEMORY') "
    "AND table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema') ORDER BY 2, 3"
)
_POSTGRESQL_SETTINGS = (
    "SELECT name, format('ALTER SYSTEM SET %s = on', name) FROM pg_settings "
    "WHERE name IN ('fsync', 'full_page_writes', 'synchronous_commit') AND setting = 'off' "
    "AND source NOT IN ('database', 'user', 'database user') UNION ALL "
    "SELECT 'synchronous_commit', format('ALTER ROLE %s%s RESET synchronous_commit', "
    "coalesce(quote_ident(rolname), 'ALL'), ' IN DATABASE ' || quote_ident(datname)) FROM pg_db_role_setting "
    "LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase "
    "WHERE array_to_string(setconfig, ' ') ~* 'synchronous_commit=(off|false|no|0)'"
)
_UNLOGGED_TABLES = "SELECT oid::regclass FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r' ORDER BY relname"


@dataclass(frozen=True, slots=True)
class Risk:
    """A setting that voids the guarantee."""

    problem: str
    fix: str


def find_risks(units: Mapping[str, UnitStatus], objects: Sequence[pb.Object]) -> Iterator[Risk]:
    """Yield the risks of the running units, and of the configuration that the group's objects replicate."""
    processes = {unit: list_unit_processes(status) for unit, status in units.items()}
    inspected = {unit: inspect_processes(pids) for unit, pids in processes.items()}
    has_database = any(_DATABASES.intersection(facts.names) for facts in inspected.values())
    for unit, facts in inspected.items():
        programs = set(facts.names)
        if programs.isdisjoint(_QUERIED_SERVERS) and find_listeners(facts.sockets):
            yield from _check_saving(
                unit, processes[unit], facts, objects, is_alone=len(units) == 1, has_database=has_database
            )
        if programs & {"mariadbd", "mysqld"}:
            yield from _check_mysql(unit, facts)
        if programs & {"postgres", "postmaster"}:
            for directory in sorted(facts.working_directories):
                yield from check_postgresql(unit, Path(directory))
        if programs & {"redis-server", "valkey-server"}:
            yield from judge_redis(unit, facts.written_files, _read_appendfsync(facts))
        if "memcached" in programs:
            yield Risk(
                msg("risk.memcached", "{unit} keeps its data only in memory, so each move empties it", unit=unit),
                msg("risk.memcached_fix", "if it holds sessions, store them in files or in the database instead"),
            )
        for base in tomcat_directories(facts.arguments):
            yield from check_tomcat(unit, base)
    yield from _check_own_address(objects)
    if delays_local_users(Machine(), units):
        yield Risk(
            msg(
                "risk.lookup_waits",
                "the LDAP server will run only on the Active, so logins and the start of services can wait for it "
                "on the other nodes, and during a move",
            ),
            msg(
                "risk.lookup_waits_fix",
                "unless local users need its groups, add 'nss_initgroups_ignoreusers ALLLOCAL' to /etc/nslcd.conf on "
                "each node, and restart nslcd",
            ),
        )


def _check_saving(
    unit: str,
    pids: Sequence[int],
    facts: ProcessFacts,
    objects: Sequence[pb.Object],
    *,
    is_alone: bool,
    has_database: bool,
) -> Iterator[Risk]:
    paths = list(filter(None, (obj.replicated_directory.spec.path or obj.config_file.spec.path for obj in objects)))
    settings = [path for path in paths if path.startswith(("/etc/", "/usr/local/etc/"))]
    data = [path for path in paths if path not in settings and os.path.isdir(path)]
    own = [path for path in data if is_alone or os.stat(path).st_uid in facts.uids]
    open_data = read_open_data(pids, facts.written_files, data)
    sign = find_late_saving(unit, open_data, facts.executables, own, settings)
    # The shared memory of a web server, and of an interpreter behind it, holds compiled code.
    is_web = any(name in WEB_SERVERS or "php" in name for name in facts.names)
    is_front = not is_web and not all(listener.is_loopback for listener in find_listeners(facts.sockets))
    if not sign and has_database and is_front and not open_data.written:
        sign = find_shared_cache(pids)
    if sign:
        yield Risk(
            msg(
                "risk.saves_late",
                "{unit} appears to keep changes only in memory for a while, so it can lose acknowledged ones at a "
                "power loss: {reason}",
                unit=unit, reason=sign,
            ),
            msg("risk.saves_late_fix", "if they must last, configure it to save each change at once"),
        )  # fmt: skip


def _check_mysql(unit: str, facts: ProcessFacts) -> Iterator[Risk]:
    program = "mariadb" if shutil.which("mariadb") else "mysql"
    for path in _list_unix_sockets(facts):
        for credentials in ([], ["--defaults-file=/etc/mysql/debian.cnf"]):
            client = [program, *credentials, "--host=localhost", f"--socket={path}"]
            if (rows := _query([*client, "-NBe", _MYSQL_QUERY])) and len(rows[0]) == 2:
                yield from judge_mysql(unit, rows, client)
                return
    yield _unreadable(unit)


def judge_mysql(unit: str, rows: Sequence[Sequence[str]], client: Sequence[str]) -> Iterator[Risk]:
    """Judge the result of the query for settings and tables. ``client`` is the command that has run it."""
    (flush, has_unsynced_binlog), *tables = rows
    for name, is_risky in (
        ("innodb_flush_log_at_trx_commit", flush in ("0", "2")),
        ("sync_binlog", has_unsynced_binlog == "1"),
    ):
        if is_risky:
            yield Risk(_loses_commits(unit, name), _change_setting(f"{name} = 1"))
    for engine in ("MyISAM", "MEMORY"):
        if found := [row[1:] for row in tables if row[0] == engine]:
            names = _abridge([".".join(table) for table in found])
            problem = (
                msg(
                    "risk.myisam",
                    "{unit} has MyISAM tables, which a failover can corrupt ({names})",
                    unit=unit,
                    names=names,
                )
                if engine == "MyISAM"
                else msg(
                    "risk.memory_tables",
                    "{unit} has MEMORY tables, which each move empties ({names})",
                    unit=unit,
                    names=names,
                )
            )
            table = ".".join("`{}`".format(name.replace("`", "``")) for name in found[0])
            yield Risk(problem, _convert_tables([*client, "-e", f"ALTER TABLE {table} ENGINE=InnoDB"]))


def check_postgresql(unit: str, data: Path) -> Iterator[Risk]:
    """Check the server that runs in a data directory, if there is one."""
    try:
        port, sockets = (data / "postmaster.pid").read_text().splitlines()[3:5]
        owner = pwd.getpwuid(data.stat().st_uid).pw_name
    except (OSError, KeyError, ValueError):
        return
    client = ["runuser", "-u", owner, "--", "psql", "-h", sockets or "localhost", "-p", port]

    def query(database: str, statement: str) -> list[list[str]]:
        # The owner of a database could otherwise have the superuser run their own functions.
        return _query([*client, "-XAqtwF", "\t", "-d", database, "-c", "SET search_path = pg_catalog", "-c", statement])

    # psql would take a name with one of these characters for the address of another server.
    databases = query(
        "postgres", "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate AND datname !~ '[=:]'"
    )
    if not databases:
        yield _unreadable(unit)
        return
    for name, statement in (row for row in query("postgres", _POSTGRESQL_SETTINGS) if len(row) == 2):
        command = shlex.join([*client, "-c", statement, "-c", "SELECT pg_reload_conf()"])
        yield Risk(_loses_commits(unit, name), msg("risk.run", "run:\n  {command}", command=command))
    for database, *_ in databases[:MAX_DATABASES]:
        if tables := [row[0] for row in query(database, _UNLOGGED_TABLES)]:
            names = f"{database}: {_abridge(tables)}"
            yield Risk(
                msg(
                    "risk.unlogged",
                    "{unit} has unlogged tables, which a failover empties ({names})",
                    unit=unit,
                    names=names,
                ),
                _convert_tables([*client, "-d", database, "-c", f"ALTER TABLE {tables[0]} SET LOGGED"]),
            )


def judge_redis(unit: str, written_files: Iterable[str], appendfsync: str) -> Iterator[Risk]:
    if not any(path.endswith(".aof") for path in written_files):
        yield Risk(
            msg(
                "risk.no_aof",
                "{unit} has no append-only file, so a failover loses all changes since its last snapshot",
                unit=unit,
            ),
            # After a restart with only the file changed, the server would start empty.
            msg(
                "risk.no_aof_fix",
                "unless it is only a cache, send it 'CONFIG SET appendonly yes' and then 'CONFIG REWRITE'",
            ),
        )
    elif appendfsync in ("no", "everysec"):
        yield Risk(_loses_commits(unit, "appendfsync"), _change_setting("appendfsync always"))


def _read_appendfsync(facts: ProcessFacts) -> str:
    """Return the setting, or "" if the server requires a password or TLS."""
    for listener in find_listeners(facts.sockets)[:1]:
        with suppress(OSError), socket.create_connection((listener.host, listener.port), 2) as connection:
            connection.sendall(b"CONFIG GET appendfsync\r\n")
            words = connection.recv(200).decode(errors="replace").split()
            return words[-1] if "appendfsync" in words else ""
    return ""


def check_tomcat(unit: str, base: Path) -> Iterator[Risk]:
    """Warn unless some context saves its sessions after each request, or leaves them to another product."""
    patterns = ("conf/*.xml", "conf/Catalina/*/*.xml", "webapps/*/META-INF/context.xml")
    text = b"".join(read_or_empty(file, MAX_TEXT_BYTES) for pattern in patterns for file in base.glob(pattern))
    text = re.sub(rb"(?s)<!--.*?(-->|\Z)", b"", text)
    if not re.search(rb'PersistentValve|<Manager\s[^<>]*className="(?!org\.apache\.)', text) and not any(
        base.glob("webapps/*/WEB-INF/lib/spring-session-*")
    ):
        yield Risk(
            msg("risk.tomcat", "{unit} keeps its sessions in memory, so a failover logs all users out", unit=unit),
            msg(
                "risk.tomcat_fix",
                "add a PersistentValve, and a PersistentManager with a FileStore in a replicated directory, to {path}",
                path=os.path.realpath(base / "conf/context.xml"),
            ),
        )


def _check_own_address(objects: Sequence[pb.Object]) -> Iterator[Risk]:
    virtual = [str(ip_interface(obj.virtual_ip.spec.address).ip) for obj in objects if obj.HasField("virtual_ip")]
    own = {str(ip_interface(address).ip) for address in list_local_addresses()} - {*virtual}
    paths = [obj.replicated_directory.spec.path or obj.config_file.spec.path for obj in objects]
    for address, locations in find_address_mentions(filter(None, paths), own).items():
        yield Risk(
            msg(
                "risk.own_address", "{locations} names {address}, which stays on this node when the group moves",
                locations=_abridge(locations), address=address,
            ),
            msg("risk.own_address_fix", "use {addresses} instead", addresses=" / ".join((*virtual[:1], "127.0.0.1"))),
        )  # fmt: skip


def _list_unix_sockets(facts: ProcessFacts) -> list[str]:
    rows = (line.split(maxsplit=7) for line in procfs.read_value(Path("/proc/net/unix")).splitlines()[1:])
    return sorted({row[7] for row in rows if len(row) == 8 and int(row[6]) in facts.sockets and row[7][0] == "/"})


def _query(argv: Sequence[str]) -> list[list[str]]:
    output = commands.output_or_empty(argv, timeout=QUERY_TIMEOUT_SECONDS, cwd="/")
    return [line.split("\t") for line in output.splitlines()]


def _unreadable(unit: str) -> Risk:
    return Risk(
        msg("risk.unreadable", "hasys cannot log in to {unit} to check that its commits are durable", unit=unit),
        msg("risk.unreadable_fix", "check the settings that 'hasys help protect-a-service' lists"),
    )


def _loses_commits(unit: str, setting: str) -> str:
    return msg(
        "risk.loses_commits", "{unit} can lose acknowledged changes at a power loss, because of its setting {setting}",
        unit=unit, setting=setting,
    )  # fmt: skip


def _change_setting(line: str) -> str:
    return msg("risk.change_setting", "set '{line}' in its configuration, and restart it", line=line)


def _convert_tables(argv: Sequence[str]) -> str:
    return msg(
        "risk.convert_tables", "convert each one whose data must last, as in:\n  {command}", command=shlex.join(argv)
    )


def _abridge(names: Sequence[str]) -> str:
    return ", ".join(names[:MAX_NAMES]) + (f", +{len(names) - MAX_NAMES}" if len(names) > MAX_NAMES else "")
