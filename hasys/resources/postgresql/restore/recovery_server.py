"""Run PostgreSQL on a restored backup, beside the node's real server, until it has replayed WAL up to a target.

The server stays a standby, so it neither writes WAL nor runs subscriptions. It has its own configuration, no network
port, and does not archive.
"""

import shlex
import signal
import tempfile
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import anyio

from hasys.model.output_decoding import decode_output
from hasys.model.postgresql_restore import RecoveryTarget
from hasys.resources.application.process import CommandSpec
from hasys.resources.application.service_interface import ServicePaths, StartFailed
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.atomic_file_io import write_file
from hasys.resources.postgresql.backup.pgbackrest import PgBackRest, describe_failure
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, setpriv_prefix
from hasys.resources.postgresql.restore.staging_area import StagingArea
from hasys.resources.postgresql.server import PostgresServer
from hasys.resources.postgresql.settings import ROLE
from hasys.resources.postgresql.sql_session import QueryFailed
from hasys.resources.postgresql.standby_required_limits import required_limits
from hasys.util import name_service

POLL_SECONDS = 0.1
"""The interval between checks of the replay."""
EXIT_TIMEOUT_SECONDS = 5.0
"""The time in which a server that has stopped answering must exit, so that its own error can be reported."""
QUERY_TIMEOUT_SECONDS = 120.0
"""The timeout for a query. The recovery may saturate the disk."""
_ARCHIVE_OPTIONS = ("--no-archive-async", "--log-level-console=off", "--log-level-stderr=error")
"""The options of ``archive-get``. The spool of the asynchronous mode belongs to the real server."""
_SETTINGS = {
    "listen_addresses": "",
    "lc_messages": "C",
    "hot_standby": "on",
    "fsync": "off",  # A recovery that is interrupted starts again from the backup.
    "shared_buffers": "128MB",
    "huge_pages": "off",
    "dynamic_shared_memory_type": "mmap",  # A killed server then leaves nothing in /dev/shm.
    "wal_level": "logical",
    "max_replication_slots": "100",  # The replication origins of subscriptions count too.
    "max_standby_archive_delay": "0",
    "wal_retrieve_retry_interval": "1h",
    "recovery_target_action": "pause",
}
_STATUS_QUERY = """
select (pg_last_wal_replay_lsn() - '0/0')::bigint as position, pg_is_wal_replay_paused() as is_paused,
  pg_last_xact_replay_timestamp() as last_commit,
  exists (select from pg_stat_activity
          where backend_type = 'startup' and wait_event = 'RecoveryRetrieveRetryInterval') as is_idle
"""
_HALF_DROPPED_QUERY = """
select coalesce(string_agg(encode(convert_to(name, 'SQL_ASCII'), 'hex'), '2c20'), '') from (
  select datname::text as name, xmax::text::bigint as xid from pg_database
  where datconnlimit = -2 or (dattablespace = 1663 and pg_stat_file('base/' || oid, true) is null)
  union all
  select spcname, xmax::text::bigint from pg_tablespace
  where oid >= 16384 and pg_stat_file('pg_tblspc/' || oid, true) is null
) as unusable, txid_snapshot_xmax(txid_current_snapshot()) as newest
where case when xid <> 0 then
  txid_status(newest + ((xid - newest + 2147483648) & 4294967295) - 2147483648) = 'in progress' end
"""
"""A query for the databases and tablespaces that an unfinished transaction has already destroyed.

The names are in hexadecimal, because they may have any encoding. The arithmetic adds the epoch to a transaction ID.
"""
_BIND_SCRIPT = 'while [ "$1" != -- ]; do mount -n --bind "$1" "$2" || exit; shift 2; done; shift; exec "$@"'
_FETCH_SCRIPT = """\
grep -qxF -e "$1" {work}/files || exit 1
[ -e {wal}/"$1" ] && {{ cp {wal}/"$1" "$2" || exit 255; exit 0; }}
{archive_get} "$1" "$2" 2>{work}/output && exit 0
echo "archive-get $1 failed" | cat - {work}/output >{work}/error
exit 255
"""
"""The ``restore_command``. PostgreSQL takes any exit status below 126 for the end of the WAL, so errors use 255."""


@dataclass(frozen=True, slots=True)
class ReplayState:
    """The progress of a replay."""

    position: int
    last_commit: datetime | None
    is_at_target: bool
    half_dropped: str = ""
    """At the end of the replay, the names of the databases and tablespaces whose ``DROP`` has begun but not ended."""


class RecoveryServer(PostgresServer):
    """The server on restored data. It sees staged directories in place of the node's tablespaces.

    The replay of ``CREATE TABLESPACE`` would otherwise overwrite the files of the real server.
    """

    def __init__(self, cluster: PostgresCluster, area: StagingArea, paths: ServicePaths) -> None:
        """Create the server object for the restored ``cluster``."""
        super().__init__(cluster, paths, area.work / "postgresql.conf", lambda cause: None)
        self.binds: Mapping[Path, Path] = {}
        """The directory that is mounted over each tablespace location."""
        self._area = area

    async def replay(
        self,
        tool: PgBackRest,
        files: list[str],
        settings: Mapping[str, str],
        on_progress: Callable[[ReplayState], None],
    ) -> ReplayState:
        """Replay the WAL ``files`` up to the target in ``settings`` or to their end, and shut the server down.

        Raise ``PermanentError`` with the error of PostgreSQL or pgBackRest.
        """
        threads = self.cluster.threads
        # A socket path is limited to about 100 bytes, which the staging area may exceed.
        with tempfile.TemporaryDirectory(prefix="hasys-recovery-", dir="/run") as sockets:
            name_service.set_owner(sockets, self.cluster.user)
            self.cluster.sockets = (Path(sockets),)
            await threads.run(self._write_config, tool, files)
            limits: dict[str, int] = {}
            try:
                while True:  # The limits only grow, because a new start replays earlier WAL again.
                    required = await threads.run(required_limits, self.cluster)
                    limits = {name: max(value, limits.get(name, 0)) for name, value in required.items()}
                    try:
                        state = await self._run({**settings, **{k: str(v) for k, v in limits.items()}}, on_progress)
                    except StartFailed as e:
                        error = await threads.run(self._read_fetch_error) or str(e)
                        if not await threads.run(self._has_higher_limits, limits):
                            raise PermanentError(error) from None
                    else:  # PostgreSQL also pauses if the primary raised a limit such as max_connections.
                        if not await threads.run(self._has_higher_limits, limits):
                            return state
            finally:
                with anyio.CancelScope(shield=True):
                    await self.kill(allow_hung=True)

    async def _run(self, settings: Mapping[str, str], on_progress: Callable[[ReplayState], None]) -> ReplayState:
        await self.start({**_SETTINGS, **settings})
        await self.wait_until_ready()
        try:
            while True:
                row = await self._query_status()
                state = ReplayState(row["position"], row["last_commit"], row["is_paused"])
                if row["is_paused"] or row["is_idle"]:
                    break
                on_progress(state)
                await anyio.sleep(POLL_SECONDS)
            row = await self._query_status()  # The first query may have read the position before the replay ended.
            names = await self.session.query_value(_HALF_DROPPED_QUERY, timeout=QUERY_TIMEOUT_SECONDS)
        except QueryFailed as e:
            with anyio.move_on_after(EXIT_TIMEOUT_SECONDS):
                raise StartFailed((await self.wait_for_exit()).cause) from None
            raise StartFailed(str(e)) from None
        assert self._process is not None
        self.disconnect()
        self._process.signal(signal.SIGINT)
        if (result := await self.wait_for_exit()).code:
            raise StartFailed(result.cause)
        half_dropped = bytes.fromhex(names).decode("utf-8", "replace")
        return ReplayState(row["position"], row["last_commit"], state.is_at_target, half_dropped)

    async def _query_status(self) -> Any:
        """Query the replay as any superuser that exists at this point of the WAL."""
        try:
            rows = await self.session.query(_STATUS_QUERY, timeout=QUERY_TIMEOUT_SECONDS)
        except QueryFailed:
            self.set_login_role(ROLE if self.login_role != ROLE else self.cluster.user)
            rows = await self.session.query(_STATUS_QUERY, timeout=QUERY_TIMEOUT_SECONDS)
        return rows[0]

    def _write_config(self, tool: PgBackRest, files: list[str]) -> None:
        work, user = self._area.work, self.cluster.user
        archive_get = tool.argv("archive-get", f"--pg1-path={self.cluster.data}", *_ARCHIVE_OPTIONS)
        script = _FETCH_SCRIPT.format(
            work=shlex.quote(str(work)), wal=shlex.quote(str(self._area.wal)), archive_get=shlex.join(archive_get)
        )
        settings = {
            "hba_file": work / "pg_hba.conf",
            "ident_file": work / "pg_ident.conf",
            "unix_socket_directories": self.cluster.socket_dir,
            "port": self.cluster.port,
            "restore_command": f"/bin/sh {shlex.quote(str(work / 'fetch')).replace('%', '%%')} %f %p",
        }
        quoted = {name: str(value).replace("\\", "\\\\").replace("'", "''") for name, value in settings.items()}
        contents = {
            "postgresql.conf": "".join(f"{name} = '{value}'\n" for name, value in quoted.items()),
            "pg_hba.conf": "local all all trust\n",  # Only the server's user and root can reach the socket.
            "pg_ident.conf": "",
            "fetch": script,
            "files": "".join(f"{name}\n" for name in files),
            "error": "",
        }
        for name, text in contents.items():
            write_file(work / name, text, user, durable=False)
        control_data.remove_signal_files(self.cluster)
        control_data.write_standby_signal(self.cluster)

    def _read_fetch_error(self) -> str:
        with suppress(OSError):
            if output := decode_output((self._area.work / "error").read_bytes()):
                return describe_failure(output)
        return ""

    def _has_higher_limits(self, limits: Mapping[str, int]) -> bool:
        return any(value > limits.get(name, 0) for name, value in required_limits(self.cluster).items())

    def _build_command(self, argv: list[str], environment: Mapping[str, str] | None = None) -> CommandSpec:
        command = super()._build_command(argv, environment)
        if not self.binds:
            return command
        pairs = [str(path) for location, staged in sorted(self.binds.items()) for path in (staged, location)]
        # With slave propagation, the namespace does not keep a disk mounted that another group releases.
        prefix = ("unshare", "--mount", "--propagation", "slave", "/bin/sh", "-c", _BIND_SCRIPT, "hasys-bind")
        return replace(command, user="root", argv=(*prefix, *pairs, "--", *setpriv_prefix(command.user), *command.argv))


def target_settings(target: RecoveryTarget, timeline: int) -> dict[str, str]:
    """Return the settings that make PostgreSQL pause at ``target``."""
    settings = {"recovery_target_timeline": str(timeline)}
    if target.time:
        settings["recovery_target_time"] = datetime.fromisoformat(target.time).astimezone(UTC).isoformat(" ")
    elif target.lsn:
        settings |= {"recovery_target_lsn": target.lsn, "recovery_target_inclusive": "off"}
    elif target.name:
        settings["recovery_target_name"] = target.name
    return settings
