"""Run the PgBouncer process of a Pooler."""

import socket
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

import anyio
from anyio import to_thread

from hasys.api.schema.kinds.pooler import port_of
from hasys.api.schema.protobuf_time_conversion import duration, duration_field_seconds
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.resources.application.foreground import ForegroundService
from hasys.resources.application.service_interface import Service, ServiceExit, ServicePaths, ServiceStatus, StartFailed
from hasys.resources.driver import DriverContext, PermanentError, State, Supervision
from hasys.resources.pooler.admin_console import AdminConsole, ConsoleUnavailable
from hasys.resources.pooler.config_files import ConfigFiles, find_program
from hasys.resources.pooler.forwarding import POLL_SECONDS, ForwardingController, no_replica_message
from hasys.resources.pooler.interfaces import PoolerEnvironment
from hasys.v1 import objects_pb2 as pb

START_TIMEOUT_SECONDS = 10.0
"""The time within which a started PgBouncer must answer."""
START_POLL_SECONDS = 0.01
"""The interval between checks whether it does."""
_LAUNCH_SCRIPT = 'ulimit -n "$(ulimit -Hn)"; exec pgbouncer "$1"'
"""Each client needs a file descriptor, and the usual soft limit is 1024."""


class PoolerService(Service):
    """A PgBouncer. On SIGINT it finishes the running transactions and exits."""

    def __init__(
        self, context: DriverContext, spec: pb.PoolerSpec, paths: ServicePaths, environment: PoolerEnvironment
    ) -> None:
        run_dir = paths.records.directory.parent  # Only root can access this directory.
        name = f"{paths.instance.group}.{paths.instance.name}"
        self._files = ConfigFiles(run_dir.with_name(f"{run_dir.name}-postgresql") / name, port_of(spec))
        pause_timeout = duration_field_seconds(spec, "pause_timeout")
        command = ("/bin/sh", "-c", _LAUNCH_SCRIPT, "hasys-pooler", str(self._files.main_file))
        run = pb.Run(command=command, stop_signal="SIGINT", stop_timeout=duration(pause_timeout))
        super().__init__(replace(paths, fingerprint=f"port {port_of(spec)}"))
        self._process = ForegroundService(self.paths, run)
        self._context, self._spec, self._environment = context, spec, environment
        self._pause_timeout = pause_timeout
        self._has_current_settings = self._was_hung = False
        self._settings_error = ""

    async def adopt(self) -> bool:
        return await self._process.adopt()

    def take_over(self, previous: Service) -> None:
        self.started_at = previous.started_at
        self._process.take_over(previous._process if isinstance(previous, PoolerService) else previous)

    async def start(self) -> None:
        """Start PgBouncer once there is a primary, whose roles and access rules it needs."""
        find_program()
        await self.stop_gracefully()  # A process from another epoch would still use the files and the port.
        await self.paths.cgroup.destroy()
        while (database := self._environment.get_database()) is None:
            self._set_status(State.STARTING, no_replica_message())
            await anyio.sleep(POLL_SECONDS)
        addresses = self._environment.get_listen_addresses()
        try:
            await to_thread.run_sync(_check_can_listen, addresses, self._files.port)
            await to_thread.run_sync(self._files.create, database.cluster.user, addresses)
            await to_thread.run_sync(self._files.write_settings, self._spec.settings)
            await self._create_controller(State.STARTING).write_initial_files()
        except OSError as e:
            raise StartFailed(concat(self._files.directory, ": ", e)) from None
        self._has_current_settings = True
        self._process.set_user(database.cluster.user)
        await self._context.wait_for_permit()
        await self._process.start()
        self.started_at = self._process.started_at
        await self._wait_for_console()
        self.status = ServiceStatus()

    async def _wait_for_console(self) -> None:
        deadline = anyio.current_time() + START_TIMEOUT_SECONDS
        while True:
            with anyio.move_on_after(START_POLL_SECONDS):
                result = await self._process.wait_for_exit()
                raise StartFailed(result.cause, result.code)
            try:
                await AdminConsole(self._files.socket_path).execute("SHOW VERSION")
            except ConsoleUnavailable as e:
                if anyio.current_time() > deadline:
                    raise StartFailed(str(e)) from None
            else:
                return

    async def wait_for_exit(self) -> ServiceExit:
        """Control PgBouncer until it exits."""
        if not self._has_current_settings:  # The spec has changed, or an earlier agent started the process.
            try:
                await to_thread.run_sync(self._files.write_settings, self._spec.settings)
            except (PermanentError, OSError) as e:
                self._settings_error = msg(
                    "pooler.settings_kept",
                    "{error}; until you correct this, PgBouncer keeps its old settings and cannot restart",
                    error=e,
                )
        self._was_hung = False
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._create_controller(State.RUNNING).run)
            tasks.start_soon(self._kill_when_hung)
            self._set_status(State.RUNNING, "")
            result = await self._process.wait_for_exit()
            tasks.cancel_scope.cancel()
        return (
            ServiceExit(msg("pooler.hung", "PgBouncer stopped answering and was killed")) if self._was_hung else result
        )

    async def _kill_when_hung(self) -> None:
        """PgBouncer has one thread, so its clients get no answers either. It would not react to a stop signal."""
        while not self._was_hung:
            await AdminConsole(self._files.socket_path).wait_until_hung()
            self._was_hung = self._context.get_supervision() is Supervision.NORMAL
        self.paths.cgroup.kill()

    async def stop_gracefully(self) -> str:
        return await self._process.stop_gracefully()

    async def stop(self, *, force: bool) -> str:
        error = await self._process.stop(force=force)
        with suppress(OSError):  # The next start removes the files too.
            await to_thread.run_sync(self._files.remove)
        return error

    def _create_controller(self, state: State) -> ForwardingController:
        return ForwardingController(
            self._files,
            self._environment.get_database,
            self._pause_timeout,
            self._context.record_event,
            lambda problem: self._set_status(state, problem),
        )

    def _set_status(self, state: State, problem: str) -> None:
        message = join_texts("; ", filter(None, (problem, self._settings_error)))
        status = ServiceStatus(state, message, degraded=state is State.RUNNING and bool(message))
        if status != self.status:
            self.status = status
            self.on_change()


def _check_can_listen(addresses: Sequence[str], port: int) -> None:
    """Raise ``StartFailed`` if an address cannot be used, because PgBouncer would only log a warning."""
    for address in addresses:
        try:
            socket.create_server((address, port), family=socket.AF_INET6 if ":" in address else socket.AF_INET).close()
        except OSError as e:
            raise StartFailed(
                msg(
                    "pooler.cannot_listen",
                    "cannot listen on {address} port {port}: {error}; choose a free port, and list the virtual IPs "
                    "in spec.after",
                    address=address,
                    port=port,
                    error=(e.strerror or "").partition(" (")[0],
                )
            ) from None
