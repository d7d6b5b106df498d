"""Ask a MariaDB or MySQL server how far it has replicated, which its resource agents do not tell reliably.

A replica acknowledges a commit when it has written it to its relay log. The agents delete that log in ``post-demote``,
and report success even if the SQL thread is stopped or parallel workers have yet to apply it.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.api.schema.kinds.ocf_resource import is_standard_agent
from hasys.model.coded_messages import msg
from hasys.model.failure_reason_extraction import last_line
from hasys.ocf.environment import SYSTEM_PATH
from hasys.resources import disk_threads
from hasys.resources.driver import TemporaryError
from hasys.util import async_commands, commands, launcher

QUERY_TIMEOUT_SECONDS = 10.0
MIN_POLL_SECONDS, MAX_POLL_SECONDS = 0.2, 1.0
POLLS_PER_TIMEOUT = 5
STALL_SHARE = 0.6
"""The share of the server's timeout for which a commit must be seen waiting. It began up to one poll earlier.

A shorter time would rule out the Standby before a fault of the Active's network has moved the group.
"""
_APPLIED = "@@gtid_current_pos AS Current_Pos, @@gtid_slave_pos AS Slave_Pos"
_STATUS = rf"SHOW SLAVE STATUS\G SELECT 1 AS Answered /*M! , {_APPLIED} */\G"
"""MySQL skips the comment. The applied position is read last, so that a replica without lag shows none."""
_THREADS = (
    "SELECT GROUP_CONCAT(id) AS Threads FROM information_schema.processlist "
    r"WHERE user = 'system user' AND command <> 'Daemon'\G"
)
_PRIMARY = (
    r"SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master%'\G SHOW GLOBAL VARIABLES LIKE 'rpl_semi_sync_master%'\G "
    r"SELECT @@gtid_binlog_pos AS Position\G"
)
"""The position is read last, so that it includes every commit from before the server began to wait for replicas."""
_TLS_FILES = {"ssl-ca": "Master_SSL_CA_File", "ssl-cert": "Master_SSL_Cert", "ssl-key": "Master_SSL_Key"}


def is_mysql(agent: str) -> bool:
    return is_standard_agent(agent, ("mariadb", "mysql"))


def primary_start_options(agent: str) -> str:
    """Return the server options with which the last primary keeps its whole binary log after a crash.

    A server that recovers as a replica rolls back its last commits, in order to receive them from the new primary.
    """
    options = "--loose-init-rpl-role=MASTER"
    if is_standard_agent(agent, ("mariadb",)):
        # This selects the recovery before 10.6.19 and 10.11.9. The agent turns it on again after the start.
        options += " --loose-rpl-semi-sync-slave-enabled=OFF"
    return options


def list_data_files(parameters: Mapping[str, str]) -> dict[str, Path]:
    """Return the data directory, and the binary logs outside it. Block, and raise ``OSError`` or ``HasysError``."""
    if not parameters.get("datadir"):
        return {}
    files = {"data": Path(parameters["datadir"]).resolve()}
    sections = "mysqld", "server", "mariadb", "mariadbd"
    argv = "my_print_defaults", f"--defaults-file={parameters.get('config', '')}", *sections
    options = commands.run(argv, timeout=QUERY_TIMEOUT_SECONDS, environment={"PATH": SYSTEM_PATH}).stdout
    for name in re.findall(r"--log[-_]bin=(/\S+)", f"{options} {parameters.get('additional_parameters', '')}")[-1:]:
        if not (base := Path(name).resolve()).is_relative_to(files["data"]):
            files |= {f"binlog/{log.name}": log for log in sorted(base.parent.glob(f"{base.stem}.*"))}
    return files


def _parse_position(position: str) -> dict[str, int]:
    """Return the highest sequence number of each domain in a list of MariaDB's GTIDs."""
    return dict(sorted((domain, int(number)) for domain, number in re.findall(r"(\d+)-\d+-(\d+)", position)))


def count_missing(position: str, target: str) -> int:
    """Return the number of transactions by which one list of GTIDs is behind another."""
    reached = _parse_position(position)
    return sum(max(number - reached.get(domain, 0), 0) for domain, number in _parse_position(target).items())


@dataclass(frozen=True, slots=True)
class ReplicaStatus:
    """The columns of ``SHOW SLAVE STATUS``, and the position that the server has applied."""

    columns: Mapping[str, str]

    def __getitem__(self, name: str) -> str:
        return self.columns.get(name, "")

    @property
    def uses_gtids(self) -> bool:
        return self["Using_Gtid"] not in ("", "No")

    @property
    def applied(self) -> str:
        return f"{self['Current_Pos']},{self['Slave_Pos']}"

    @property
    def received(self) -> str:
        """The position of the complete transactions in the relay log or the tables, or "" without GTIDs."""
        return f"{self['Gtid_IO_Pos']},{self.applied}" if self.uses_gtids else ""

    @property
    def replicated(self) -> str:
        """The position of what the server has received from a primary, without its own transactions."""
        return f"{self['Gtid_IO_Pos']},{self['Slave_Pos']}"

    @property
    def is_receiving(self) -> bool:
        return self["Slave_IO_Running"] == "Yes"

    @property
    def is_applying(self) -> bool:
        return self["Slave_SQL_Running"] == "Yes"

    @property
    def has_apply_error(self) -> bool:
        return not self.is_applying and self["Last_SQL_Errno"] not in ("", "0")

    @property
    def has_backlog(self) -> bool:
        """Whether the relay log has complete transactions that are not applied."""
        if self.uses_gtids:
            return count_missing(self.applied, self.received) > 0
        read = self["Master_Log_File"], self["Read_Master_Log_Pos"]
        # The positions never meet if the primary was lost while it sent a transaction.
        is_at_end = "read all relay log" in self["Slave_SQL_Running_State"]
        return read != (self["Relay_Master_Log_File"], self["Exec_Master_Log_Pos"]) and not is_at_end

    def has_lost(self, position: str) -> bool:
        """Return whether the replica cannot reach a position that it had received, unless a primary sends it again."""
        is_stopped = self["Slave_IO_Running"] == "No" and not self.is_applying  # Any start then deletes the relay log.
        return count_missing(self.applied if is_stopped else self.received or self.applied, position) > 0

    def explain_stopped_thread(self) -> str:
        """Return why the replica does not receive or does not apply transactions, or "" if it does both."""
        if self.has_apply_error:  # The text of the error can contain rows, which do not belong in a status.
            return msg(
                "promotable.apply_error",
                "replication has stopped with error {number}; see SHOW SLAVE STATUS",
                number=self["Last_SQL_Errno"],
            )
        if not self.is_applying or self["Slave_IO_Running"] == "No":
            return msg("promotable.thread_stopped", "a replication thread is stopped; run START SLAVE on that server")
        if not self.is_receiving:
            return msg("promotable.not_connected", "it is not connected to the primary; see SHOW SLAVE STATUS")
        return ""


@dataclass(frozen=True, slots=True)
class PrimaryStatus:
    """The position of a MariaDB server, and the state of its semisynchronous replication."""

    position: str
    is_alone: bool = False
    """Whether the server should wait for a replica, but acknowledges commits without one."""
    stall: str = ""
    """Empty unless a commit is waiting. The value changes with each commit that a replica acknowledges."""
    timeout: float = 10.0
    """The seconds after which the server stops waiting."""

    @property
    def poll_interval(self) -> float:
        """The seconds between the queries that notice a waiting commit before its timeout."""
        return min(max(self.timeout / POLLS_PER_TIMEOUT, MIN_POLL_SECONDS), MAX_POLL_SECONDS)


def parse_primary_status(columns: Mapping[str, str]) -> PrimaryStatus:
    values = {name.lower().removeprefix("rpl_semi_sync_master_"): value for name, value in columns.items()}
    if values.get("enabled") != "ON":
        return PrimaryStatus(values.get("position", ""))
    return PrimaryStatus(
        values["position"],
        is_alone=values["status"] == "OFF" or (values["clients"], values["wait_no_slave"]) == ("0", "OFF"),
        stall=values["yes_tx"] if values["wait_sessions"] != "0" else "",
        timeout=int(values["timeout"]) / 1000,
    )


@dataclass(frozen=True, slots=True, repr=False)
class Client:
    """Queries with the client program and the replication user of the agent. They raise ``TemporaryError``."""

    parameters: Mapping[str, str]
    """The agent's parameters, with their defaults and secrets."""

    async def read_status(self) -> ReplicaStatus:
        return await self._query_locally(_STATUS)

    async def read_status_of(self, host: str) -> ReplicaStatus:
        """Return the status of another server. Connect as the agent ``mariadb`` would to replicate from it."""
        port = self.parameters.get("replication_port", "3306")
        return await self._query(host, _STATUS, ["--protocol=tcp", f"--port={port}", "--ssl-verify-server-cert=0"])

    async def read_primary(self) -> PrimaryStatus:
        return parse_primary_status((await self._query_locally(_PRIMARY)).columns)

    async def kill_replication(self) -> None:
        """End the replication threads. ``STOP SLAVE``, which the agents run, waits for one that a lock holds up."""
        for thread in re.findall(r"\d+", (await self._query_locally(_THREADS))["Threads"]):
            with suppress(TemporaryError):  # A worker ends together with the SQL thread.
                await self._query_locally(f"KILL {thread}")

    async def _query_locally(self, statements: str) -> ReplicaStatus:
        options = [f"--socket={self.parameters.get('socket', '')}"]
        if self.parameters.get("replication_require_ssl", "").lower() in ("1", "on", "true", "yes"):
            options += "--loose-ssl", "--loose-ssl-mode=REQUIRED"
        return await self._query("localhost", statements, options)

    async def read_position(self, host: str, replica: ReplicaStatus) -> str:
        """Return the position that another server has applied."""
        return (await self.read_primary_on(host, replica)).position

    async def read_primary_on(self, host: str, replica: ReplicaStatus) -> PrimaryStatus:
        """Return the status of another server. Connect to it as the replica does to its primary."""
        options = ["--protocol=tcp", f"--port={replica['Master_Port']}"]
        if replica["Master_SSL_Allowed"] == "Yes":
            options += "--ssl", *(f"--{name}={replica[key]}" for name, key in _TLS_FILES.items() if replica[key])
        options.append(f"--ssl-verify-server-cert={int(replica['Master_SSL_Verify_Server_Cert'] == 'Yes')}")
        return parse_primary_status((await self._query(host, _PRIMARY, options)).columns)

    async def _query(self, host: str, statements: str, options: list[str]) -> ReplicaStatus:
        program, user = self.parameters.get("client_binary", "mysql"), self.parameters.get("replication_user", "root")
        # A password in an option file would take precedence over the one in the environment.
        arguments = ["--no-defaults", f"--host={host}", f"--user={user}", *options, "-e", statements]
        environment = {"PATH": SYSTEM_PATH, "MYSQL_PWD": self.parameters.get("replication_passwd", "")}
        try:
            argv = [*await disk_threads.access(program, launcher.command_for, program), *arguments]
            result = await async_commands.run(argv, timeout=QUERY_TIMEOUT_SECONDS, check=False, environment=environment)
        except commands.CommandTimeout:
            cause: str = msg(
                "application.script_timeout", "timed out after {seconds:g} s", seconds=QUERY_TIMEOUT_SECONDS
            )
        except OSError as error:
            cause = f"{program}: {error.strerror}"
        else:
            output = re.sub(r"Variable_name: (\w+)\n *Value:", r"\1:", result.stdout)
            columns = dict(re.findall(r"^ *(\w+): (.*)$", output, re.MULTILINE))
            if result.status == 0:
                return ReplicaStatus(columns)
            cause = last_line(result.stderr)
        raise TemporaryError(msg("promotable.query_failed", t"cannot read the replication state of {host}: {cause}"))
