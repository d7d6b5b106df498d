"""The gRPC health service, which tells probes and load balancers whether this server can serve calls.

A member that was removed, or that has not seen a leader for a while, can only return its last known status. Clients
should send other calls to another member. The protocol is described at
https://github.com/grpc/grpc/blob/master/doc/health-checking.md.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

from grpc_health.v1 import health, health_pb2

from hasys.api.client.caller_certificate_identity import LEADER_HEALTH_SERVICE

_REFRESH_SECONDS = 1.0
"""The interval at which the status is refreshed for watchers. A single check always gets the current status."""


class HealthService(health.aio.HealthServicer):  # type: ignore[misc,name-defined]  # the library is untyped
    """The health status of this server's gRPC services."""

    def __init__(
        self,
        services: Sequence[str],
        can_serve: Callable[[], bool],
        local_services: Sequence[str] = (),
        has_leader: Callable[[], bool] = lambda: True,
    ) -> None:
        """``can_serve`` returns whether calls that arrive here are served, by this server or by the leader.

        ``local_services`` need no other member and always report SERVING. For ``has_leader``, see
        :data:`hasys.api.client.caller_certificate_identity.LEADER_HEALTH_SERVICE`.
        """
        super().__init__()
        self._has_leader = has_leader
        self._local_services = local_services
        self._services = ("", *services)
        self._can_serve = can_serve

    async def Check(self, request: Any, context: Any) -> Any:  # noqa: N802  # the name of the RPC
        """Return the current status of a service."""
        if request.service == LEADER_HEALTH_SERVICE:
            states = health_pb2.HealthCheckResponse
            return states(status=states.SERVING if self._has_leader() else states.NOT_SERVING)
        await self._refresh()
        return await super().Check(request, context)

    async def run(self) -> None:
        while True:
            await self._refresh()
            await asyncio.sleep(_REFRESH_SECONDS)

    async def _refresh(self) -> None:
        available, states = self._can_serve(), health_pb2.HealthCheckResponse
        for service in self._services:
            state = states.SERVING if available or service in self._local_services else states.NOT_SERVING
            if self._server_status.get(service) != state:
                await self.set(service, state)
