"""Find the settings with which a running application loses data or breaks at a failover, despite replication.

The checks only read, and return a change where they know one. They ask the servers themselves, because
the configuration files do not show what is in effect.
"""

import json
import os
import pwd
import re
import shlex
import shutil
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from ipaddress import ip_interface
from itertools import chain
from pathlib import Path

from hasys.api.schema.kinds import ref_of
from hasys.comparison.machine import Machine
from hasys.comparison.user_lookup import delays_local_users
from hasys.config import NodeConfig
from hasys.features.protect.steps.proof import firebird_durability as firebird
from hasys.features.protect.steps.proof.late_saving import find_late_saving, find_shared_cache, read_open_data
from hasys.features.protect.steps.proof.mosquitto_durability import check_mosquitto, find_config_file
from hasys.features.protect.steps.proof.own_address import find_address_mentions
from hasys.features.protect.steps.proof.redis_durability import check_redis
from hasys.features.protect.steps.proof.setting_changes import (
    FileEdit,
    Risk,
    SettingChange,
    advise_line,
    describe_remaining,
    risk_of_setting,
)
from hasys.features.protect.steps.proof.web_sites import WEB_SERVERS, tomcat_directories
from hasys.features.protect.steps.services.processes import (
    ProcessFacts,
    find_listeners,
    inspect_processes,
    list_unit_processes,
)
from hasys.linux import procfs
from hasys.model.coded_messages import msg
from hasys.model.directory_exclusions import ExclusionRules, parse_exclusions
from hasys.model.service_protection import Findings
from hasys.model.unit_status import UnitStatus
from hasys.node.address import list_local_addresses
from hasys.node.programs import show_unit
from hasys.reconciler.cluster import persistent_object_cache
from hasys.util import commands
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings.layout import added_units, layout_of

QUERY_TIMEOUT_SECONDS = 15.0
MAX_NAMES = 3
MAX_DATABASES = 30
_DATABASES = frozenset(("mariadbd", "mysqld", "postgres", "postmaster"))
_QUERIED_SERVERS = (*_DATABASES, "redis-server", "valkey-server", "memcached")
"""The programs that have a check of their own, which is more exact than an observation."""
_MYSQL_FILES = (Path("/etc/my.cnf"), Path("/etc/mysql/my.cnf"))
MYSQL_DROP_IN = "zz-hasys-durability.cnf"
_MYSQL_QUERY = (
    "SELECT @@innodb_flush_log_at_trx_commit, IF(@@log_bin, @@sync_binlog, 1);"
    "SELECT engine, table_schema, table_name FROM information_schema.tables WHERE engine IN ('MyISAM', 'MEMORY') "
    "AND table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema') ORDER BY 2, 3"
)
_POSTGRESQL_SETTINGS = """
SELECT json_agg(json_build_array(name, change, undo)) FROM (
  SELECT name, format('ALTER SYSTEM SET %s = on', name) AS change, CASE
    WHEN source = 'command line' THEN ''
    WHEN sourcefile LIKE '%/postgresql.auto.conf' THEN format('ALTER SYSTEM SET %s = %L', name, setting)
    ELSE format('ALTER SYSTEM RESET %s', name) END AS undo
  FROM pg_settings WHERE name IN ('fsync', 'full_page_writes', 'synchronous_commit') AND setting ~ '^({values})$'
    AND source NOT IN ('database', 'user', 'database user')
  UNION ALL
  SELECT 'synchronous_commit', format('%s RESET synchronous_commit', target),
    format('%s SET synchronous_commit = %L', target, split_part(item, '=', 2))
  FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase,
    format('ALTER ROLE %s%s', coalesce(quote_ident(rolname), 'ALL'), ' IN DATABASE ' || quote_ident(datname)) target,
    unnest(setconfig) item
  WHERE item ~* '^synchronous_commit=({values})$'
) found
"""
"""Each risky setting with the statements that change and restore it. JSON keeps a role's name from forging a row."""
_RELOAD = "SELECT pg_reload_conf()"
_UNLOGGED_TABLES = "SELECT oid::regclass FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r' ORDER BY relname"


def find_risks(
    units: Mapping[str, UnitStatus], objects: Sequence[pb.Object], *, is_streaming: bool = False
) -> Iterator[Risk]:
    """Yield the risks of the running units, and of the configuration that the group's objects replicate.

    ``is_streaming`` says that PostgreSQL will replicate its data itself.
    """
    for _, risk in find_unit_risks(units, objects, is_streaming=is_streaming):
        # A node with other settings could start from other files, such as Redis from an old snapshot.
        is_local = risk.change is not None and risk.change.file and not _is_replicated(risk.change.file, objects)
        yield replace(risk, change=None, manual_change=risk.change) if is_local else risk
    yield from _check_own_address(objects)
    yield from _check_lookups(units)


def _is_replicated(file: Path, objects: Sequence[pb.Object]) -> bool:
    for spec in (obj.replicated_directory.spec for obj in objects):
        if spec.path and file.is_relative_to(top := os.path.realpath(spec.path)):
            state, parts = parse_exclusions(spec.exclude), file.relative_to(top).parts
            for depth, name in enumerate(parts, 1):
                if isinstance(state, ExclusionRules):
                    state = state.child(os.fsencode(name), is_directory=depth < len(parts))
            return state is None
    return False


def find_unit_risks(
    units: Mapping[str, UnitStatus], objects: Sequence[pb.Object], *, is_streaming: bool = False
) -> Iterator[tuple[str, Risk]]:
    """Yield each risk of a single unit, with the name of that unit."""
    processes = {unit: list_unit_processes(status) for unit, status in units.items()}
    inspected = {unit: inspect_processes(pids) for unit, pids in processes.items()}
    has_database = any(_DATABASES.intersection(facts.names) for facts in inspected.values())
    for unit, facts in inspected.items():
        broker_file = find_config_file(facts.arguments) if "mosquitto" in facts.names else None
        if broker_file is not None:
            risks = check_mosquitto(unit, broker_file)
        elif firebird.PROGRAMS.intersection(facts.names):
            directories = filter(None, (obj.replicated_directory.spec.path for obj in objects))
            risks = firebird.check_firebird(unit, facts.written_files, (firebird.DEFAULT_DIRECTORY, *directories))
        elif set(facts.names).isdisjoint(_QUERIED_SERVERS) and find_listeners(facts.sockets):
            risks = _check_saving(
                unit, processes[unit], facts, objects, is_alone=len(units) == 1, has_database=has_database
            )
        else:
            risks = iter(())
        for risk in chain(risks, _check_servers(unit, units[unit], facts, is_streaming=is_streaming)):
            yield unit, risk


def describe_data_risks(config: NodeConfig, group: str) -> Mapping[str, Findings]:
    """Return the text for the status of each of a group's units that can lose data, according to the agent's cache."""
    members = [obj for obj in persistent_object_cache.read_objects(config) if ref_of(obj).group == group]
    units = {unit: show_unit(unit) for unit in added_units({}, layout_of(members))}
    problems: dict[str, list[str]] = {}
    for unit, risk in find_unit_risks(units, members):
        if risk.loses_data and risk.problem not in problems.get(unit, ()):
            problems.setdefault(unit, []).append(risk.problem)
    advice = msg("risk.see_doctor", "for the fix, run 'hasys doctor' on {node}", node=config.name)
    return {unit: Findings(warnings=(*lines[:MAX_NAMES], advice)) for unit, lines in problems.items()}


def check_settings(units: Sequence[str], is_streaming: bool) -> Findings:
    """Describe how the units can lose data, for a command that cannot change their settings."""
    found = find_unit_risks({unit: show_unit(unit) for unit in units}, (), is_streaming=is_streaming)
    return describe_remaining(risk for _, risk in found if risk.loses_data)


def _check_servers(unit: str, status: UnitStatus, facts: ProcessFacts, *, is_streaming: bool) -> Iterator[Risk]:
    programs = set(facts.names)
    if programs & {"mariadbd", "mysqld"}:
        yield from _check_mysql(unit, facts)
    if programs & {"postgres", "postmaster"}:
        for directory in sorted(facts.working_directories):
            yield from check_postgresql(unit, Path(directory), is_streaming=is_streaming)
    if programs & {"redis-server", "valkey-server"}:
        ports = ((item.host, item.port) for item in find_listeners(facts.sockets)[:1])
        # The server overwrites its arguments with a title.
        yield from check_redis(unit, status["ExecStart"], [*_list_unix_sockets(facts), *ports], facts.written_files)
    if "memcached" in programs:
        yield Risk(
            msg("risk.memcached", t"{unit} keeps its data only in memory, so each move empties it"),
            msg("risk.memcached_fix", "if it holds sessions, store them in files or in the database instead"),
        )
    for base in tomcat_directories(facts.arguments):
        yield from check_tomcat(unit, base)


def _check_lookups(units: Mapping[str, UnitStatus]) -> Iterator[Risk]:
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
            loses_data=True,
        )  # fmt: skip


def _check_mysql(unit: str, facts: ProcessFacts) -> Iterator[Risk]:
    program = "mariadb" if shutil.which("mariadb") else "mysql"
    for path in _list_unix_sockets(facts):
        for credentials in ([], ["--defaults-file=/etc/mysql/debian.cnf"]):
            client = [program, *credentials, "--host=localhost", f"--socket={path}"]
            if (rows := _query([*client, "-NBe", _MYSQL_QUERY])) and len(rows[0]) == 2:
                yield from judge_mysql(unit, rows, client, facts.arguments)
                return
    yield _unreadable(unit)


def judge_mysql(
    unit: str, rows: Sequence[Sequence[str]], client: Sequence[str], arguments: Sequence[str]
) -> Iterator[Risk]:
    """Judge the result of the query for settings and tables.

    ``client`` is the command that has run it, and ``arguments`` are those of the server.
    """
    (flush, sync), *tables = rows
    current = {"innodb_flush_log_at_trx_commit": flush} if flush in ("0", "2") else {}
    current |= {"sync_binlog": sync} if sync != "1" else {}
    change = _plan_mysql_change(unit, current, client, arguments) if current else None
    for name in current:
        yield risk_of_setting(unit, name, advise_line(f"{name} = 1"), change)
    for engine in ("MyISAM", "MEMORY"):
        if found := [row[1:] for row in tables if row[0] == engine]:
            names = _abridge([".".join(table) for table in found])
            problem = (
                msg("risk.myisam", t"{unit} has MyISAM tables, which a failover can corrupt ({names})")
                if engine == "MyISAM"
                else msg("risk.memory_tables", t"{unit} has MEMORY tables, which each move empties ({names})")
            )
            table = ".".join("`{}`".format(name.replace("`", "``")) for name in found[0])
            yield Risk(problem, _convert_tables([*client, "-e", f"ALTER TABLE {table} ENGINE=InnoDB"]), loses_data=True)


def _plan_mysql_change(
    unit: str, current: Mapping[str, str], client: Sequence[str], arguments: Sequence[str]
) -> SettingChange | None:
    """Return a change that adds the file which the server reads last, or None if something would override that."""
    named = [Path(word.partition("=")[2]) for word in arguments if word.startswith("--defaults-file=")]
    text = "\n".join(os.fsdecode(read_or_empty(file, MAX_TEXT_BYTES)) for file in named or _MYSQL_FILES)
    *_, last = None, *re.finditer(r"(?m)^!includedir[ \t]+(/\S+)", text)
    if last is None:
        return None
    later = [file for file in sorted(Path(last[1]).glob("*.cnf")) if file.name > MYSQL_DROP_IN]
    overrides = (text[last.end() :], *arguments, *(os.fsdecode(read_or_empty(file, MAX_TEXT_BYTES)) for file in later))
    if any(name in item.replace("-", "_") for name in current for item in overrides):
        return None
    edit = FileEdit(Path(last[1], MYSQL_DROP_IN), dict.fromkeys(current, "1"), separator=" = ", section="[mysqld]")

    def undo() -> None:
        edit.undo()
        _execute([*client, "-e", ";".join(f"SET GLOBAL {name} = {int(value)}" for name, value in current.items())])

    return SettingChange(unit, edit.lines, edit.apply, undo, edit.file)


def check_postgresql(unit: str, data: Path, *, is_streaming: bool) -> Iterator[Risk]:
    """Check the server that runs in a data directory, if there is one. A streaming one must wait for its standby."""
    try:
        port, sockets = (data / "postmaster.pid").read_text().splitlines()[3:5]
        owner = pwd.getpwuid(data.stat().st_uid).pw_name
    except OSError, KeyError, ValueError:
        return
    client = ["runuser", "-u", owner, "--", "psql", "-h", sockets or "localhost", "-p", port]

    def query(database: str, statement: str) -> list[list[str]]:
        # The owner of a database could otherwise have the superuser run their own functions.
        return _query([*client, "-XAqtwF", "\t", "-d", database, "-c", "SET search_path = pg_catalog", "-c", statement])

    def alter(statement: str) -> None:
        options = ("-Xqw", "--set=ON_ERROR_STOP=1", "-d", "postgres", "-c", "SET search_path = pg_catalog")
        _execute([*client, *options, "-c", statement, "-c", _RELOAD])

    # psql would take a name with one of these characters for the address of another server.
    databases = query(
        "postgres", "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate AND datname !~ '[=:]'"
    )
    if not databases:
        yield _unreadable(unit)
        return
    values = "off|false|no|0" + "|local|remote_write" * is_streaming
    rows = query("postgres", _POSTGRESQL_SETTINGS.format(values=values))
    for name, statement, undo in json.loads("\n".join(map("\t".join, rows)).strip() or "[]"):
        change = SettingChange(unit, (statement,), partial(alter, statement), partial(alter, undo)) if undo else None
        command = shlex.join([*client, "-c", statement, "-c", _RELOAD])
        yield risk_of_setting(unit, name, msg("risk.run", t"run:\n  {command}"), change)
    for database, *_ in databases[:MAX_DATABASES]:
        if tables := [row[0] for row in query(database, _UNLOGGED_TABLES)]:
            names = f"{database}: {_abridge(tables)}"
            yield Risk(
                msg("risk.unlogged", t"{unit} has unlogged tables, which a failover empties ({names})"),
                _convert_tables([*client, "-d", database, "-c", f"ALTER TABLE {tables[0]} SET LOGGED"]),
                loses_data=True,
            )


def check_tomcat(unit: str, base: Path) -> Iterator[Risk]:
    """Warn unless some context saves its sessions after each request, or leaves them to another product."""
    patterns = ("conf/*.xml", "conf/Catalina/*/*.xml", "webapps/*/META-INF/context.xml")
    text = b"".join(read_or_empty(file, MAX_TEXT_BYTES) for pattern in patterns for file in base.glob(pattern))
    text = re.sub(rb"(?s)<!--.*?(-->|\Z)", b"", text)
    if not re.search(rb'PersistentValve|<Manager\s[^<>]*className="(?!org\.apache\.)', text) and not any(
        base.glob("webapps/*/WEB-INF/lib/spring-session-*")
    ):
        yield Risk(
            msg("risk.tomcat", t"{unit} keeps its sessions in memory, so a failover logs all users out"),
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


def _execute(argv: Sequence[str]) -> None:
    commands.run(argv, timeout=QUERY_TIMEOUT_SECONDS, cwd="/")


def _unreadable(unit: str) -> Risk:
    return Risk(
        msg("risk.unreadable", t"hasys cannot log in to {unit} to check that its commits are durable"),
        msg("risk.unreadable_fix", "check the settings that 'hasys help protect-a-service' lists"),
    )


def _convert_tables(argv: Sequence[str]) -> str:
    return msg(
        "risk.convert_tables", "convert each one whose data must last, as in:\n  {command}", command=shlex.join(argv)
    )


def _abridge(names: Sequence[str]) -> str:
    return ", ".join(names[:MAX_NAMES]) + (f", +{len(names) - MAX_NAMES}" if len(names) > MAX_NAMES else "")
