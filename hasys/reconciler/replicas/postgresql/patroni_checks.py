"""Run the process that answers Patroni's health checks for one PostgreSQL replica.

The process (:mod:`hasys.node.health.patroni_checks`) has a cgroup of its own. It survives both a fence and a restart of
the agent, because a load balancer closes the clients' sessions when the checks fail.
"""

import json
import logging
import sys
from dataclasses import asdict

import anyio

from hasys.model.errors import HasysError
from hasys.resources.application import output_files, process
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import REPLICA_GROUP_PREFIX
from hasys.resources.application.process import CommandSpec, Process
from hasys.resources.postgresql.patroni_checks import DEFAULT_PORT, EndpointSettings
from hasys.util.files import PUBLIC_MODE, replace_file
lazy from hasys.reconciler.replicas.postgresql.manager import ManagedReplica, PostgresContext

log = logging.getLogger(__name__)

POLL_SECONDS = 0.25
RESTART_SECONDS = 1.0
"""The shortest time between two starts of the process."""
_COMMAND = (sys.executable, "-P", "-m", "hasys.node.health.patroni_checks")


class PatroniChecksSupervisor:
    """Keeps the process running with current settings for as long as the resource has ``spec.patroniChecks``."""

    def __init__(self, replica: ManagedReplica, context: PostgresContext) -> None:
        self._replica, self._context = replica, context
        self._name = f"{replica.ref.name}.checks"
        self._cgroup = Cgroup(replica.cgroup.with_name(self._name))
        self._file = context.records.directory.with_name("checks") / f"{replica.ref.group}.{replica.ref.name}.json"
        self._written: EndpointSettings | None = None
        self._process: Process | None = None
        self._start_at = 0.0
        self._is_closed = False
        self._idle = anyio.Event()
        self._idle.set()

    @property
    def _is_desired(self) -> bool:
        return not self._is_closed and self._replica.spec.HasField("patroni_checks")

    def reconcile(self) -> None:
        """Start supervising if the process is desired, or if an earlier agent has left one behind."""
        if self._idle.is_set() and (self._is_desired or self._cgroup.is_populated()):
            self._idle = anyio.Event()
            self._context.tasks.start_soon(self._supervise, self._idle)

    async def close(self) -> None:
        """Stop the process for good."""
        self._is_closed = True
        self.reconcile()
        await self._idle.wait()

    async def _supervise(self, done: anyio.Event) -> None:
        last_error = ""
        try:
            while self._is_desired or self._written is not None or self._cgroup.is_populated():
                try:
                    await (self._ensure_running() if self._is_desired else self._stop())
                except (HasysError, OSError) as e:
                    if str(e) != last_error:
                        log.warning("%s: cannot manage the Patroni checks: %s", self._replica.ref, e)
                    last_error = str(e)
                await anyio.sleep(POLL_SECONDS)
        finally:
            done.set()

    async def _ensure_running(self) -> None:
        if (settings := self._build_settings()) is None:
            return
        if settings != self._written:  # The file is in memory, below /run.
            self._file.parent.mkdir(mode=0o700, exist_ok=True)
            replace_file(self._file, json.dumps(asdict(settings)).encode(), PUBLIC_MODE, durable=False)
            self._written = settings
        if self._cgroup.is_populated() or anyio.current_time() < self._start_at:
            return
        output = self._context.outputs.ensure_file(f"{REPLICA_GROUP_PREFIX}{self._replica.ref.group}", self._name)
        if self._process is not None:
            if not self._process.has_exited():
                return  # It has yet to enter its cgroup.
            log.warning(
                "%s: the process for the Patroni checks exited: %s", self._replica.ref, output_files.tail(output)
            )
        self._start_at = anyio.current_time() + RESTART_SECONDS
        command = CommandSpec((*_COMMAND, str(self._file)))
        self._process = await process.start(command, self._cgroup, output_files.pipe_path(output))

    async def _stop(self) -> None:
        self._file.unlink(missing_ok=True)  # This also ends a process that has yet to enter its cgroup.
        await self._cgroup.destroy()
        if self._process is not None:
            await process.reap_killed(self._process)
        self._written = self._process = None

    def _build_settings(self) -> EndpointSettings | None:
        """Return the settings, or None while the instance has not been located."""
        if (replica := self._replica.open_replica) is None:
            return None
        cluster, checks, node = replica.context.cluster, self._replica.spec.patroni_checks, self._context.node
        standbys = self._replica.record.standby_set
        return EndpointSettings(
            group=self._replica.ref.group,
            guard_socket=str(self._context.guard_socket),
            data=str(cluster.data),
            socket_dir=str(cluster.socket_dir),
            database_port=cluster.port,
            port=checks.port or DEFAULT_PORT,
            addresses=list(checks.addresses),
            certificate_file=checks.certificate_file,
            key_file=checks.key_file,
            client_ca_file=checks.client_ca_file,
            is_balanced=node not in checks.no_load_balance,
            is_synchronous_standby=standbys.is_synchronous and node in standbys.names,
        )
