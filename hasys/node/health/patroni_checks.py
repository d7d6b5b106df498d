"""The process that answers Patroni's health checks for one database (``spec.patroniChecks``).

The agent starts it with the path of a settings file, and it keeps running if the agent dies. It queries the local
server and the guard itself, so a primary fails its check as soon as its lease has ended.
"""

import asyncio
import json
import logging
import os
import socket
import ssl
import sys
from contextlib import suppress
from dataclasses import replace
from importlib import import_module
from pathlib import Path

from hasys.linux.procfs import read_value, started_at
from hasys.model.errors import HasysError
from hasys.node.health.group_health import PermitCache
from hasys.resources.postgresql.handover.state import read_handover
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.patroni_checks import EndpointSettings, ServerHealth, passes_check
from hasys.resources.postgresql.sql_session import QueryFailed, Session
from hasys.util.http_server import HttpResponse, HttpServer, ServerOptions

log = logging.getLogger("hasys.patroni_checks")

POLL_SECONDS, HANDOVER_POLL_SECONDS = 0.5, 0.03
"""The interval between checks for changed settings, and the shorter one while the port may change hands."""
QUERY_CACHE_SECONDS = 0.1
QUERY_TIMEOUT_SECONDS = 0.8
"""The time after which a slow server is reported in its last known role. Load must not close the clients' sessions."""
_METHODS = (b"GET", b"HEAD", b"OPTIONS")
_STATE_QUERY = """
select pg_is_in_recovery() as is_standby, (select greatest(0, latest_end_lsn - pg_last_wal_replay_lsn())::bigint
  from pg_stat_wal_receiver where status = 'streaming') as lag
"""


class CheckResponder:
    """Answers requests from the state of the local server and the guard's permit."""

    def __init__(self, settings: EndpointSettings) -> None:
        self.settings = settings
        self._permits = PermitCache(Path(settings.guard_socket))
        self._data = data = Path(settings.data)
        sockets = (Path(settings.socket_dir),)
        self._session = Session(
            PostgresCluster(settings.data, 0, data, data, data, data, data, "", settings.database_port, sockets, None)
        )
        self._lock = asyncio.Lock()
        self._health, self._queried_at = ServerHealth(), -QUERY_CACHE_SECONDS
        self._postmaster: tuple[int, int] | None = None
        """The PID and start time of the server to which ``_health`` applies."""

    async def respond(self, target: str) -> HttpResponse:
        """Return the response for a request target."""
        if passes_check(target, ServerHealth(), self.settings) is None:
            return HttpResponse(404, b"not found; hasys answers only the health checks of Patroni\n")
        health = await self.query_server()
        if health.is_running and not health.is_standby:  # Last, so that the permit is as recent as possible.
            permit = (await self._permits.get() or {}).get(self.settings.group)
            health = replace(health, is_permitted=permit is not None and permit.permitted)
        role = "primary" if health.is_primary else "replica" if health.is_running and health.is_standby else "unknown"
        body = {"state": "running" if health.is_running else "stopped", "role": role, "manager": "hasys"}
        code = 200 if passes_check(target, health, self.settings) else 503
        return HttpResponse(code, json.dumps(body).encode(), "application/json")

    async def query_server(self, max_age: float = QUERY_CACHE_SECONDS) -> ServerHealth:
        """Return the state of the server, which is queried again only if it is older than ``max_age`` seconds."""
        async with self._lock:
            clock = asyncio.get_running_loop().time
            if clock() >= self._queried_at + max_age:
                self._health = await self._read_health()
                self._queried_at = clock()
            return self._health

    async def _read_health(self) -> ServerHealth:
        postmaster = self._find_ready_postmaster()
        try:
            row = (await self._session.query(_STATE_QUERY, timeout=QUERY_TIMEOUT_SECONDS))[0]
        except QueryFailed as e:
            log.debug("%s", e)
            # A primary stays one for as long as it runs. A standby that does not answer may have been promoted.
            is_same_primary = postmaster is not None and postmaster == self._postmaster and not self._health.is_standby
            return self._health if is_same_primary else ServerHealth()
        self._postmaster = postmaster
        return ServerHealth(is_running=True, is_standby=row["is_standby"], lag=row["lag"])

    def _find_ready_postmaster(self) -> tuple[int, int] | None:
        lines = [line.strip() for line in read_value(self._data / "postmaster.pid").splitlines()]
        if lines[7:8] != ["ready"] or not lines[0].isdigit() or (start := started_at(int(lines[0]))) is None:
            return None
        return int(lines[0]), start

    def close(self) -> None:
        self._session.close()


class Endpoint:
    """Keeps the listeners in line with the settings file, and off the port while that belongs to Patroni."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._responder: CheckResponder | None = None
        self._listeners: list[asyncio.Task[None]] = []
        self._listener_key: object = None
        """Everything on which the present listeners depend."""

    async def run(self) -> None:
        """Serve until the settings file is removed."""
        try:
            while text := read_value(self._file):  # noqa: ASYNC110  # The agent and the adoption change files.
                await asyncio.sleep(await self._reconcile(EndpointSettings(**json.loads(text))))
        finally:
            await self._stop_listening()

    async def _reconcile(self, settings: EndpointSettings) -> float:
        """Apply the settings, and return the time until the next check."""
        if self._responder is None or _database_of(self._responder.settings) != _database_of(settings):
            if self._responder is not None:
                self._responder.close()
            self._responder = CheckResponder(settings)
        self._responder.settings = settings
        handover = None
        with suppress(HasysError):  # The replica reports that.
            handover = read_handover(Path(settings.data))
        is_shared = handover is not None and handover.is_shared
        if is_shared:  # Patroni rewrites pg_hba.conf when it starts, which only an open session survives.
            await self._responder.query_server(max_age=POLL_SECONDS)
        is_yielded = handover is not None and handover.is_port_yielded
        addresses = [] if is_yielded else list(filter(_is_local, settings.addresses or [""]))
        tls_files = (settings.certificate_file, settings.key_file, settings.client_ca_file)
        if (
            key := (addresses, settings.port, [(file, _modified_at(file)) for file in tls_files])
        ) != self._listener_key:
            await self._listen(addresses, settings)
            self._listener_key = key
        return HANDOVER_POLL_SECONDS if is_shared else POLL_SECONDS

    async def _listen(self, addresses: list[str], settings: EndpointSettings) -> None:
        try:
            context = _create_tls_context(settings) if addresses else None
        except OSError as e:  # A renewal may have replaced only one of the files so far.
            log.error("cannot load %s or its key: %s", settings.certificate_file, e)
            return
        await self._stop_listening()
        options = ServerOptions(context, _METHODS, passes_query=True, bind_retry_seconds=HANDOVER_POLL_SECONDS)
        for address in addresses:
            server = HttpServer(self._respond, address, settings.port, "Patroni checks", options)
            self._listeners.append(asyncio.create_task(server.run()))

    async def _respond(self, target: str) -> HttpResponse:
        assert self._responder is not None
        return await self._responder.respond(target)

    async def _stop_listening(self) -> None:
        listeners, self._listeners = self._listeners, []
        for task in listeners:
            task.cancel()
        await asyncio.gather(*listeners, return_exceptions=True)


def _database_of(settings: EndpointSettings) -> tuple[object, ...]:
    return settings.data, settings.socket_dir, settings.database_port


def _is_local(address: str) -> bool:
    """Return whether this machine has the address. The empty address stands for all."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.bind((address, 0))
    except OSError:
        return False
    return True


def _modified_at(file: str) -> int:
    try:
        return os.stat(file).st_mtime_ns
    except OSError:
        return 0


def _create_tls_context(settings: EndpointSettings) -> ssl.SSLContext | None:
    if not settings.certificate_file:
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(settings.certificate_file, settings.key_file or None, password="")
    if settings.client_ca_file:
        context.load_verify_locations(settings.client_ca_file)
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s")
    import_module("asyncpg")  # The first check must not wait for this import.
    asyncio.run(Endpoint(Path(sys.argv[1])).run())


if __name__ == "__main__":
    main()
