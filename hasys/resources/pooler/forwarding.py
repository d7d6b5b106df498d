"""Keep PgBouncer forwarding to the primary, and paused whenever there is no primary to forward to.

The controller keeps no state that a new agent could not find out again. PgBouncer forwards while the controller has a
session on the primary that the replica record names, and nobody there asks for a hold. Every other situation pauses it,
so a planned move, a restart and a crash all end in the same way: the next successful session resumes it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NoReturn

import anyio
from anyio import to_thread

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.resources.pooler import access_rules
from hasys.resources.pooler.admin_console import AdminConsole
from hasys.resources.pooler.config_files import ConfigFiles
from hasys.resources.pooler.interfaces import PooledDatabase, Primary
from hasys.resources.pooler.primary_session import PrimarySession, ServerIdentity, is_server_up, open_session
from hasys.resources.postgresql.remote_primary_queries import UpstreamUnavailable

POLL_SECONDS, FAST_POLL_SECONDS = 0.2, 0.01
"""The interval between checks in normal operation, and the one just before and during a pause."""
ACCESS_CHECK_SECONDS = 1.0
"""The interval between checks for changed roles and access rules."""
LONG_PAUSE_SECONDS = 10.0
"""The length from which a pause is shown in the status, and is checked at the normal interval."""
MAX_RETRY_SECONDS = 1.0
"""The longest delay between attempts to connect to the same primary."""
REFUSALS_BEFORE_RESUME = 3
"""The number of consecutive refused sessions after which a server that is up gets its clients back."""


class ForwardingController:
    """The controller of one PgBouncer."""

    def __init__(
        self,
        files: ConfigFiles,
        get_database: Callable[[], PooledDatabase | None],
        pause_timeout: float,
        record_event: Callable[..., None],
        on_problem: Callable[[str], None],
    ) -> None:
        """Create the controller. ``on_problem`` receives the reason why clients are not served, or "" if they are."""
        self._files, self._console = files, AdminConsole(files.socket_path)
        self._get_database, self._pause_timeout = get_database, pause_timeout
        self._record_event, self._on_problem = record_event, on_problem
        self._paused_at: float | None = None
        self._served: Primary | None = None
        """The primary to which PgBouncer has forwarded last, or None if this controller has not resumed it yet."""
        self._obstacle = ""
        """The reason why the last attempt to forward failed."""
        self._access_problem = ""
        self._is_admitted = False
        """Whether pg_hba.conf of the primary has a rule for this node."""
        self._needs_reload = True
        self._has_former_servers = False
        """Whether PgBouncer may still have connections to a former primary."""
        self._refusals = 0
        """The number of consecutive sessions that failed although the primary was up."""

    async def write_initial_files(self) -> None:
        """Wait for a primary, and write the files that PgBouncer needs at its start."""
        while True:
            try:
                database, primary = self._require_primary()
                async with open_session(database, primary, self._pause_timeout) as session:
                    await self._copy_configuration(session, database, await _identify(session, primary))
                if self._is_admitted:
                    return
                self._on_problem(self._access_problem)
            except UpstreamUnavailable as e:
                self._on_problem(str(e))
            await anyio.sleep(POLL_SECONDS)

    async def run(self) -> NoReturn:
        """Control PgBouncer until cancelled, and leave it as it is then."""
        while True:
            primary = self._current_primary()
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self._serve, primary)
                while self._current_primary() == primary:
                    paused_for = 0.0 if self._paused_at is None else anyio.current_time() - self._paused_at
                    if paused_for > LONG_PAUSE_SECONDS:
                        self._on_problem(msg("pooler.holding", "holding clients: {cause}", cause=self._obstacle))
                    await anyio.sleep(FAST_POLL_SECONDS if 0 < paused_for < LONG_PAUSE_SECONDS else POLL_SECONDS)
                tasks.cancel_scope.cancel()

    def _current_primary(self) -> Primary | None:
        database = self._get_database()
        return None if database is None else database.primary

    async def _serve(self, primary: Primary | None) -> NoReturn:
        """Forward to ``primary`` whenever that is possible."""
        delay = FAST_POLL_SECONDS
        self._refusals = 0
        while True:
            try:
                if self._served not in (None, primary):
                    await self._pause()
                try:
                    await self._run_session()
                    delay = FAST_POLL_SECONDS
                except UpstreamUnavailable as e:
                    await self._handle_lost_session(e)
            except (HasysError, OSError) as e:
                self._obstacle = str(e)
                self._on_problem(str(e))
            await anyio.sleep(delay)
            delay = min(2 * delay, MAX_RETRY_SECONDS)

    async def _run_session(self) -> None:
        """Forward until the primary asks for a hold, and return when that hold has ended."""
        database, primary = self._require_primary()
        async with open_session(database, primary, self._pause_timeout) as session:
            server = await _identify(session, primary)
            self._refusals = 0
            await self._forward_until_hold(session, database, primary, server)
            await self._hold(session)

    async def _handle_lost_session(self, error: UpstreamUnavailable) -> None:
        """Pause, unless the primary keeps running and only refuses this session, for example because it is full."""
        self._obstacle = str(error)
        if self._refusals < REFUSALS_BEFORE_RESUME:
            await self._pause()
        database = self._get_database()
        if (
            isinstance(error, _NotPrimary)
            or database is None
            or database.is_stop_expected
            or self._served is None
            or database.primary != self._served
            or not await is_server_up(database, self._served)
        ):
            self._refusals = 0
            return
        self._refusals += 1
        if self._refusals == REFUSALS_BEFORE_RESUME:
            await self._resume(self._served)
            self._on_problem(str(error))

    async def _forward_until_hold(
        self, session: PrimarySession, database: PooledDatabase, primary: Primary, server: ServerIdentity
    ) -> None:
        fingerprint, next_access_check, is_resumed = None, 0.0, False
        self._has_former_servers |= self._served not in (None, primary)
        while not await session.is_hold_requested():
            if anyio.current_time() >= next_access_check:
                next_access_check = anyio.current_time() + ACCESS_CHECK_SECONDS
                if fingerprint != (fingerprint := await session.read_access_fingerprint()):
                    await self._copy_configuration(session, database, server)
                await self._apply_configuration()
            if not is_resumed:
                await self._resume(primary)
                is_resumed = True
            self._on_problem(self._access_problem)
            latest = self._get_database()
            await anyio.sleep(FAST_POLL_SECONDS if latest is not None and latest.is_stop_expected else POLL_SECONDS)

    async def _apply_configuration(self) -> None:
        if self._has_former_servers:
            await self._pause()
            await self._console.disconnect_servers()
            self._has_former_servers = False
        if self._needs_reload:
            await self._console.reload()
            self._needs_reload = False

    async def _hold(self, session: PrimarySession) -> None:
        """Finish the running transactions, and return when the request has ended.

        The caller then opens a new session. If the request ended because the server is shutting down, that fails.
        """
        self._obstacle = msg("pooler.hold_requested", "the primary is about to stop")
        await self._pause()
        if count := await self._console.wait_for_transactions(self._pause_timeout):
            cause = msg(
                "pooler.pause_timed_out",
                "{count} transaction{en_s} did not end within {seconds:g} s",
                count=count,
                en_s="s" * (count != 1),
                seconds=self._pause_timeout,
            )
            self._record_event("PoolerPauseTimedOut", cause)
        await session.confirm_hold()
        while await session.is_hold_requested():  # noqa: ASYNC110  # The server offers no event.
            await anyio.sleep(POLL_SECONDS)

    async def _pause(self) -> None:
        if self._paused_at is None:
            await self._console.pause()
            self._paused_at = anyio.current_time()

    async def _resume(self, primary: Primary) -> None:
        paused_at, self._paused_at, self._served = self._paused_at, None, primary
        await self._console.resume()
        if paused_at is not None:
            cause = msg("pooler.resumed", "forwarding the held clients to {node}", node=primary.node)
            self._record_event("PoolerResumed", cause, anyio.current_time() - paused_at)

    def _require_primary(self) -> tuple[PooledDatabase, Primary]:
        database = self._get_database()
        if database is None:
            raise _NotPrimary(no_replica_message())
        if database.primary is None:
            raise _NotPrimary(_no_primary_message())
        return database, database.primary

    async def _copy_configuration(
        self, session: PrimarySession, database: PooledDatabase, server: ServerIdentity
    ) -> None:
        """Write the address, the roles and the access rules of the primary to the files of PgBouncer."""
        roles, rules = await session.read_roles(), await session.read_rules()

        def write() -> None:
            if self._files.write_server(server.host, database.cluster.port):
                self._needs_reload = self._has_former_servers = True
            self._needs_reload |= self._files.write_users(access_rules.render_users(roles))
            if rules is not None:  # Otherwise the previous rules remain in effect, as they do in the server.
                self._needs_reload |= self._files.write_rules(access_rules.render_rules(rules, roles))

        await to_thread.run_sync(write)
        rule = access_rules.find_rule_for_pooler(rules or (), server.source)
        self._is_admitted = rule is not None
        if rules is None:
            self._access_problem = msg(
                "pooler.hba_invalid", "pg_hba.conf of the primary has an error; see the view pg_hba_file_rules"
            )
        elif rule is None or rule.pooler_method == "reject":
            self._access_problem = msg(
                "pooler.not_admitted",
                "pg_hba.conf of the primary does not admit the pooler's address {address} with a password",
                address=server.source,
            )
        else:
            self._access_problem = ""


class _NotPrimary(UpstreamUnavailable):
    """The replica record names no primary, or the server that answered is not that primary."""


def no_replica_message() -> str:
    return msg("pooler.no_replica", "this node has no replica of the database")


def _no_primary_message() -> str:
    return msg("pooler.no_primary", "the database has no primary")


async def _identify(session: PrimarySession, primary: Primary) -> ServerIdentity:
    server = await session.identify()
    if server.timeline != primary.timeline:
        raise _NotPrimary(_no_primary_message())
    return server
