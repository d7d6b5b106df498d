"""Restart the server of a running primary or standby on request, without counting that as a failure."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

import anyio

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.sql_session import QueryFailed, Session
lazy from hasys.resources.postgresql.replica_context import ReplicaContext

STOP_TIMEOUT_SECONDS = 60.0
"""The timeout for the preceding checkpoint, and for the shutdown."""
SERVING_STATES = (ReplicaState.PRIMARY, ReplicaState.IN_SYNC, ReplicaState.FOLLOWING)
"""The states in which the server answers queries and nothing is changing its data directory."""

Action = Callable[[], Awaitable[object]]


@dataclass(slots=True)
class _Request:
    while_stopped: Action | None
    ended: anyio.Event = field(default_factory=anyio.Event)
    error: HasysError | None = None


class PlannedRestarter:
    """Runs the current role of a replica, and interrupts it to stop the server. The role then starts it again."""

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._role_scope: anyio.CancelScope | None = None
        self._request: _Request | None = None

    async def run(self, role: Action) -> None:
        """Call ``role``, and call it again after each requested stop. Raise its error unchanged."""
        try:
            while True:
                with anyio.CancelScope() as self._role_scope:
                    await role()
                    return
                await self._stop_server()
        finally:
            self._role_scope = None
            self._end_request(
                Refused(msg("postgresql.restart_interrupted", "the restart was interrupted by a change of the role"))
            )

    async def restart(self, while_stopped: Action | None = None) -> None:
        """Stop the server gracefully and call ``while_stopped``. Return when the role begins to start it again.

        Raise ``Refused`` if the server is not serving, or the ``HasysError`` of ``while_stopped``. The server starts
        again in either case. Once the stop has begun, cancelling the caller does not abort the restart.
        """
        self._check_is_serving()
        await self._checkpoint()
        scope = self._check_is_serving()
        request = self._request = _Request(while_stopped)
        scope.cancel()
        await request.ended.wait()
        if request.error is not None:
            raise request.error

    def _check_is_serving(self) -> anyio.CancelScope:
        """Return the scope of the running role, or raise ``Refused`` if it must not be interrupted now."""
        context = self._context
        if self._role_scope is None or self._request is not None or context.status.state not in SERVING_STATES:
            raise Refused(
                msg(
                    "postgresql.restart_not_serving",
                    "the replica on {node} is {state}, so it cannot be restarted now",
                    node=context.node,
                    state=context.status.state.value,
                )
            )
        return self._role_scope

    async def _checkpoint(self) -> None:
        """Write the dirty buffers while the server still serves, which shortens the shutdown."""
        session = Session(self._context.cluster)
        try:
            with suppress(QueryFailed):  # The shutdown does the work instead.
                await session.query("checkpoint", timeout=STOP_TIMEOUT_SECONDS)
        finally:
            session.close()

    async def _stop_server(self) -> None:
        assert self._request is not None, "only a request cancels the role"
        context = self._context
        context.set_state(ReplicaState.STARTING, msg("postgresql.restarting", "restarting on request"))
        await context.server.stop(STOP_TIMEOUT_SECONDS)
        try:
            if self._request.while_stopped is not None:
                await self._request.while_stopped()
        except HasysError as e:
            self._end_request(e)
        else:
            self._end_request(None)

    def _end_request(self, error: HasysError | None) -> None:
        request, self._request = self._request, None
        if request is not None:
            request.error = error
            request.ended.set()
