"""Keep PgBouncer forwarding to the primary, and paused whenever there is no primary to forward to.

The controller keeps no state that a new agent could not find out again. PgBouncer forwards while the controller has a
session on the primary that the replica record names, and nobody there asks for a hold. Every other situation pauses it,
so a planned move, a restart and a crash all end in the same way: the next successful session resumes it.
"""

from collections.abc import Callable, Sequence
from typing import NoReturn

import anyio
from anyio import to_thread

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.resources.pooler import access_rules
from hasys.resources.pooler.admin_console import AdminConsole
from hasys.resources.pooler.config_files import ConfigFiles
from hasys.resources.pooler.interfaces import PooledDatabase, Primary, Server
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
        self._is_redirected = False
        """Whether the files name another server than the one to which PgBouncer has forwarded last."""
        self._copied_source: object = None
        """The server and the state of its roles and rules from which the files were written."""
        self._refusals = 0
        """The number of consecutive sessions that failed although the primary was up."""

    async def write_initial_files(self) -> None:
        """Wait for a primary, and write the files that PgBouncer needs at its start."""
        while True:
            database = self._get_database()
            if database is None or database.primary is None:
                self._on_problem(_explain_missing_primary(database))
            else:
                try:
                    async with open_session(database, database.primary.server, self._pause_timeout) as session:
                        await self._copy_configuration(session, database, await session.identify())
                    if self._is_admitted:
                        return
                    self._on_problem(self._access_problem)
                except UpstreamUnavailable as e:
                    self._on_problem(str(e))
            await anyio.sleep(POLL_SECONDS)

    async def run(self) -> NoReturn:
        """Control PgBouncer until cancelled, and leave it as it is then.

        When the session on the primary ends during a move, the next one is on the successor. That server is still a
        standby then, so the login and the reload of PgBouncer overlap with its promotion.
        """
        server: Server | None = None
        delay = FAST_POLL_SECONDS
        while True:
            servers, progress = self._get_servers(), (self._served, self._paused_at)
            server = next((other for other in servers if other != server), servers[0]) if servers else None
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self._cancel_when_obsolete, server, tasks.cancel_scope)
                await self._try_session(server)
                is_long = self._paused_at is None or self._paused_for() > LONG_PAUSE_SECONDS
                limit = MAX_RETRY_SECONDS if is_long else POLL_SECONDS
                delay = min(2 * delay, limit) if progress == (self._served, self._paused_at) else FAST_POLL_SECONDS
                await anyio.sleep(delay)
                tasks.cancel_scope.cancel()

    async def _cancel_when_obsolete(self, server: Server | None, scope: anyio.CancelScope) -> None:
        """Report a long pause, and end the session on a server that no longer matters, because that one may hang."""
        while server in (servers := self._get_servers()) or (server is None and not servers):
            if self._paused_for() > LONG_PAUSE_SECONDS:
                self._on_problem(msg("pooler.holding", "holding clients: {cause}", cause=self._obstacle))
            await anyio.sleep(self._poll_interval())
        scope.cancel()

    async def _try_session(self, server: Server | None) -> None:
        """Forward to ``server`` once it is the primary. Return when the session fails or a hold has ended."""
        database = self._get_database()
        try:
            if database is None or server is None:
                self._obstacle = _explain_missing_primary(database)
                await self._pause()
                return
            if self._served is not None and self._served != database.primary:
                await self._pause()
            try:
                async with open_session(database, server, self._pause_timeout) as session:
                    identity = await session.identify()
                    self._refusals = 0
                    if await is_server_up(database, server.addresses[: server.addresses.index(identity.host)]):
                        return  # The server started between two attempts. The first address is the preferred one.
                    if primary := await self._wait_for_promotion(session, database, server, identity):
                        await self._forward_until_hold(session, database, primary, identity)
                    await self._hold(session)
            except UpstreamUnavailable as e:
                await self._handle_lost_session(e)
        except (HasysError, OSError) as e:
            self._obstacle = str(e)
            self._on_problem(str(e))

    async def _handle_lost_session(self, error: UpstreamUnavailable) -> None:
        """Pause, unless the primary keeps running and only refuses this session, for example because it is full."""
        self._obstacle = str(error)
        if self._refusals < REFUSALS_BEFORE_RESUME:
            await self._pause()
        database = self._get_database()
        if (
            database is None
            or database.is_stop_expected
            or self._is_redirected
            or self._served is None
            or database.primary != self._served
            or not await is_server_up(database, self._served.server.addresses)
        ):
            self._refusals = 0
            return
        self._refusals += 1
        if self._refusals == REFUSALS_BEFORE_RESUME:
            await self._resume(self._served)
            self._on_problem(str(error))

    async def _wait_for_promotion(
        self, session: PrimarySession, database: PooledDatabase, server: Server, identity: ServerIdentity
    ) -> Primary | None:
        """Wait until the replica record names the server and its timeline. Return None if a hold is requested first."""
        primary = self._get_primary()
        while primary is None or (primary.server, primary.timeline) != (server, identity.timeline):
            self._obstacle = _explain_missing_primary(database)
            await self._pause()
            if await session.is_hold_requested():
                return None
            await self._refresh_configuration(session, database, identity)
            with anyio.move_on_after(POLL_SECONDS):
                while self._get_primary() == primary:  # noqa: ASYNC110  # The cache offers no event.
                    await anyio.sleep(self._poll_interval())
            primary, identity = self._get_primary(), await session.identify()
        return primary

    async def _forward_until_hold(
        self, session: PrimarySession, database: PooledDatabase, primary: Primary, identity: ServerIdentity
    ) -> None:
        next_refresh, is_resumed = 0.0, False
        while not await session.is_hold_requested():
            if anyio.current_time() >= next_refresh:
                next_refresh = anyio.current_time() + ACCESS_CHECK_SECONDS
                await self._refresh_configuration(session, database, identity)
            if not is_resumed:
                if self._is_redirected or self._served not in (None, primary):
                    await self._pause()
                    if self._served == primary:  # Only the address has changed, and the old one may still work.
                        await self._console.wait_for_transactions(self._pause_timeout)
                    await self._console.disconnect_servers()
                    self._is_redirected = False
                await self._resume(primary)
                is_resumed = True
            self._on_problem(self._access_problem)
            await anyio.sleep(self._poll_interval())

    async def _refresh_configuration(
        self, session: PrimarySession, database: PooledDatabase, identity: ServerIdentity
    ) -> None:
        source = identity.host, database.cluster.port, await session.read_access_fingerprint()
        if source != self._copied_source:
            self._copied_source = None
            await self._copy_configuration(session, database, identity)
            self._copied_source = source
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
            await anyio.sleep(self._poll_interval())

    async def _pause(self) -> None:
        if self._paused_at is None:
            await self._console.pause()
            self._paused_at = anyio.current_time()

    async def _resume(self, primary: Primary) -> None:
        paused_at, self._paused_at, self._served = self._paused_at, None, primary
        await self._console.resume()
        if paused_at is not None:
            cause = msg("pooler.resumed", t"forwarding the held clients to {primary.server.node}")
            self._record_event("PoolerResumed", cause, anyio.current_time() - paused_at)

    def _get_primary(self) -> Primary | None:
        database = self._get_database()
        return None if database is None else database.primary

    def _get_servers(self) -> Sequence[Server]:
        database = self._get_database()
        return () if database is None else database.servers

    def _paused_for(self) -> float:
        return 0.0 if self._paused_at is None else anyio.current_time() - self._paused_at

    def _poll_interval(self) -> float:
        if self._paused_at is not None:
            return FAST_POLL_SECONDS if self._paused_for() < LONG_PAUSE_SECONDS else POLL_SECONDS
        database = self._get_database()
        return FAST_POLL_SECONDS if database is not None and database.is_stop_expected else POLL_SECONDS

    async def _copy_configuration(
        self, session: PrimarySession, database: PooledDatabase, identity: ServerIdentity
    ) -> None:
        """Write the address, the roles and the access rules of the primary to the files of PgBouncer."""
        roles, rules = await session.read_roles(), await session.read_rules()

        def write() -> None:
            if self._files.write_server(identity.host, database.cluster.port):
                self._needs_reload = self._is_redirected = True
            self._needs_reload |= self._files.write_users(access_rules.render_users(roles))
            if rules is not None:  # Otherwise the previous rules remain in effect, as they do in the server.
                self._needs_reload |= self._files.write_rules(access_rules.render_rules(rules, roles))

        await to_thread.run_sync(write)
        rule = access_rules.find_rule_for_pooler(rules or (), identity.source)
        self._is_admitted = rule is not None
        if rules is None:
            self._access_problem = msg(
                "pooler.hba_invalid", "pg_hba.conf of the primary has an error; see the view pg_hba_file_rules"
            )
        elif rule is None or rule.pooler_method == "reject":
            self._access_problem = msg(
                "pooler.not_admitted",
                "pg_hba.conf of the primary does not admit the pooler's address {address} with a password",
                address=identity.source,
            )
        else:
            self._access_problem = ""


def no_replica_message() -> str:
    return msg("pooler.no_replica", "this node has no replica of the database")


def _explain_missing_primary(database: PooledDatabase | None) -> str:
    return no_replica_message() if database is None else msg("pooler.no_primary", "the database has no primary")
