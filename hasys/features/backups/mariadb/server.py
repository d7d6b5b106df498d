"""Recover a restored MariaDB, apply transactions to it, and shut it down. This runs in a sandbox, as its owner."""

import os
import re
import secrets
import shlex
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from hasys.features.backups.mariadb.instances import ENVIRONMENT, QUERY_TIMEOUT_SECONDS, Instance, defaults_argument
from hasys.features.backups.mariadb.log_chain import LogDirectory, unsuitable_backup
from hasys.features.backups.mariadb.log_file import EventType, LogName
from hasys.features.backups.mariadb.progress import wait_while_working
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.failure_reason_extraction import best_error_line
from hasys.util import commands
from hasys.util.files import read_or_empty

POSITION_DIFFERS = msg(
    "mariadb_replay.position_differs",
    "its data may not match its binary log (set sync_binlog and innodb_flush_log_at_trx_commit to 1)",
)
_USER = "hasys_replay"
"""A temporary account. With --skip-grant-tables instead, the server would not load its installed plugins."""
_MISSING_ROW, _DUPLICATE_ROW = 1032, 1062
_OVERRIDES = (
    # Nothing but the replay may change the data.
    *("--skip-networking", "--skip-slave-start", "--event-scheduler=OFF", "--init-connect="),
    *("--loose-wsrep-on=OFF", "--loose-wsrep-provider=none", "--loose-rpl-semi-sync-master-enabled=OFF"),
    # Whatever was committed once must be accepted again.
    *("--read-only=OFF", "--max-allowed-packet=1G", "--max-statement-time=0", "--secure-timestamp=NO"),
    *("--local-infile=ON", "--log-bin-trust-function-creators=ON", "--gtid-strict-mode=OFF"),
    *("--innodb-lock-wait-timeout=86400", "--wait-timeout=86400", "--myisam-recover-options=BACKUP,FORCE"),
    "--loose-sql-safe-updates=OFF",
    # No backup has the rows of a MEMORY table. The server logs each row error that it skips, with the table.
    *("--slave-exec-mode=STRICT", f"--slave-skip-errors={_MISSING_ROW},{_DUPLICATE_ROW}"),
    # The real server needs its memory, and the files are synced once at the end.
    *("--innodb-buffer-pool-size=256M", "--skip-large-pages", "--skip-memlock", "--innodb-fast-shutdown=1"),
    *("--innodb-buffer-pool-load-at-startup=OFF", "--innodb-buffer-pool-dump-at-shutdown=OFF"),
    *("--sync-binlog=0", "--innodb-flush-log-at-trx-commit=0", "--expire-logs-days=0"),
    *("--general-log=OFF", "--slow-query-log=OFF", "--log-warnings=2", "--skip-silent-startup"),
)
_CREATE_ACCOUNT = """SET sql_log_bin = 0;
CREATE OR REPLACE USER {user}@localhost IDENTIFIED BY '{password}';
GRANT ALL ON *.* TO {user}@localhost WITH GRANT OPTION;
GRANT PROXY ON ''@'%' TO {user}@localhost WITH GRANT OPTION;
"""
_LIST_MEMORY_TABLES = """SELECT CONCAT('hasys MEMORY table ', HEX(CONCAT(table_schema, '.', table_name)))
FROM information_schema.tables WHERE engine = 'MEMORY' AND table_schema != 'information_schema' LIMIT 1000000;
"""
_MEMORY_TABLE = re.compile(rb"hasys MEMORY table ([0-9A-F]+)\n")
_SKIPPED_ROW = re.compile(rb"Could not execute \w+ event on table (.+?); ")
_FINISH = """SET sql_log_bin = 0, sql_mode = '', autocommit = 1;
UPDATE IGNORE mysql.roles_mapping SET User = 'root' WHERE User = '{user}';
DROP USER IF EXISTS {user}@localhost;
SHUTDOWN;
"""
"""The account administers the roles that it has created. Without a successor, nobody could grant them."""
_COMMITTED = re.compile(r"InnoDB: Last binlog file '(.+)', position (\d+)")
_PREPARED = re.compile(r"Found (\d+) prepared transaction\(s\) in InnoDB")
_CLIENT_ERROR = re.compile(r"^ERROR ?(\d*).*", re.MULTILINE)
_MAX_NAMES = 10
_SERIES = re.compile(r"\d+\.\d+")


def replay(
    instance: Instance, name: LogName, start: int, transactions: Path, work: Path, errors: Sequence[int] = ()
) -> list[str]:
    """Apply a file of transactions, which follow the position ``start`` in the database's newest log ``name``.

    ``work`` is an empty directory with a short path. ``errors`` has the codes with which the statements failed
    originally. Returns notes for the user. Raises ``Refused`` or ``OSError``.
    """
    logs = LogDirectory(instance.log_directory, 0)
    _check_version(logs, name)
    password = f"Aa1-{secrets.token_urlsafe(32)}"  # The prefix satisfies the plugins that check passwords.
    account = _CREATE_ACCOUNT.format(user=_USER, password=password)
    (work / "init.sql").write_text(account)
    argv = (
        *("mariadbd", *defaults_argument(instance.option_file), *_OVERRIDES, f"--user={os.getuid()}"),
        f"--log-bin={os.path.join(os.path.dirname(instance.option('log-bin')), str(name))}",
        *(f"--datadir={instance.data}", f"--tmpdir={work}", f"--init-file={work}/init.sql"),
        *(f"--socket={work}/socket", f"--pid-file={work}/pid", f"--log-error={work}/server.log"),
    )
    client = ["mariadb", "--no-defaults", f"--socket={work}/socket", f"--user={_USER}"]
    environment = {**ENVIRONMENT, "MYSQL_PWD": password}
    with commands.Process(argv, timeout=commands.NO_TIMEOUT, environment=ENVIRONMENT, merge_stderr=True) as server:
        wait_while_working(lambda: server.poll() or "ready for connections" in _read_server_log(work), logs)
        if ended := server.poll():
            raise _failed(_read_server_log(work) + ended.stdout)
        check_position(logs, name, start, _read_server_log(work), syncs_commits=instance.syncs_commits)
        decode = ["mariadb-binlog", "--no-defaults", "--loose-skip-gtid-strict-mode", f"--local-load={work}"]
        apply = [
            *client,
            "--binary-mode",
            "--comments",
            "--skip-reconnect",
            "--local-infile",
            "--max-allowed-packet=1G",
            *["--force"] * bool(errors),
        ]
        list_tables = f"echo {shlex.quote(_LIST_MEMORY_TABLES)}"
        # One session does everything, because the transactions may use temporary tables or replace all accounts.
        statements = f"{list_tables} && {shlex.join([*decode, str(transactions)])} && cat"
        script = f"{{ {statements}; }} | {shlex.join(apply)} >{shlex.quote(str(work / 'output'))}"
        with commands.Process(
            ["bash", "-o", "pipefail", "-c", script],
            timeout=commands.NO_TIMEOUT,
            stdin=(_LIST_MEMORY_TABLES + _FINISH.format(user=_USER)).encode(),
            environment=environment,
        ) as session:
            result = wait_while_working(session.poll, logs)
        check_errors(result.stderr, errors)
        if result.status:
            raise _failed(result.stderr)
        if wait_while_working(server.poll, logs).status:
            raise _failed(_read_server_log(work))
    memory_tables = {bytes.fromhex(name.decode()) for name in _find_in_file(_MEMORY_TABLE, work / "output")}
    if damaged := _find_in_file(_SKIPPED_ROW, work / "server.log") - memory_tables:
        raise Refused(
            msg(
                "mariadb_replay.rows_differ",
                "the binary logs do not fit the backup, which lacks or already has rows of {names}, as after a change "
                "with sql_log_bin = 0; choose a time before that change, or after a later backup",
                names=_join_names(damaged),
            )
        )
    note = msg(
        "mariadb_replay.memory_tables_empty",
        "the MEMORY tables of the database in {path} come back empty ({names}); check any rows that were copied from "
        "them after the backup",
        path=instance.data,
        names=_join_names(memory_tables),
    )
    return [note] if memory_tables else []


def _find_in_file(pattern: re.Pattern[bytes], path: Path) -> set[bytes]:
    """Return the first group of each line that matches. The file can have a line for each transaction."""
    with path.open("rb") as file:
        return {match[1] for match in map(pattern.search, file) if match}


def _join_names(tables: set[bytes]) -> str:
    return b", ".join(sorted(tables)[:_MAX_NAMES]).decode(errors="replace") + ", ..." * (len(tables) > _MAX_NAMES)


def check_errors(client_output: str, expected: Sequence[int]) -> None:
    """Raise ``Refused`` if the client has reported an error that the original statements did not have."""
    remaining = Counter(map(str, expected))
    for match in _CLIENT_ERROR.finditer(client_output):
        remaining[match[1]] -= 1
        if remaining[match[1]] < 0:
            raise _failed(match[0])


def check_position(logs: LogDirectory, name: LogName, start: int, server_log: str, *, syncs_commits: bool) -> None:
    """Raise ``Refused`` unless crash recovery has left the data exactly at the position ``start`` of the log."""
    with logs.open_log(name.following) as log:
        if any(entry.origin for entry in log.entries()):  # Recovery logs the statements that it completes.
            raise unsuitable_backup(msg("mariadb_replay.during_ddl", "a table definition was just being changed"))
    match = _COMMITTED.search(server_log)
    last = LogName.parse(os.path.basename(match[1])) if match else None
    committed = (last, int(match[2])) if match and last and last.stem == name.stem else (name, 0)
    differs = committed > (name, start)
    if not syncs_commits and not differs:
        pending = 0
        for earlier in sorted(other for other in logs.list_logs() if committed[0] <= other <= name):
            with logs.open_log(earlier) as log:
                for entry in log.entries():
                    pending += entry.last_event == EventType.XID and (earlier, entry.end) > committed
                    pending *= entry.last_event != EventType.STOP
        differs = pending > sum(map(int, _PREPARED.findall(server_log)))
    if differs:
        raise unsuitable_backup(POSITION_DIFFERS)


def _check_version(logs: LogDirectory, name: LogName) -> None:
    argv = ["mariadbd", "--no-defaults", "--version"]
    installed = _SERIES.findall(commands.run(argv, timeout=QUERY_TIMEOUT_SECONDS, environment=ENVIRONMENT).stdout)[:1]
    with logs.open_log(name) as log:
        if _SERIES.findall(log.server_version)[:1] != installed:
            raise Refused(
                msg(
                    "mariadb_replay.other_version",
                    "the backup is of MariaDB {version}, but this node has {installed}; install that version",
                    version=log.server_version.partition("-")[0],
                    installed="".join(installed),
                )
            )


def _read_server_log(work: Path) -> str:
    return read_or_empty(work / "server.log").decode(errors="replace")


def _failed(output: str) -> Refused:
    errors = [line for line in output.splitlines() if line.startswith("ERROR") or "[ERROR]" in line]
    return Refused(
        msg(
            "mariadb_replay.failed",
            "MariaDB cannot replay the binary logs: {output}",
            output=errors[0][:300] if errors else best_error_line(output),
        )
    )
