"""The store's access to what the guard and the agent of its node observe, for its answers without a leader."""

import asyncio
import math

from hasys.config import NodeConfig
from hasys.observation.reader import NodeObservation, observe
from hasys.observation.status import add_observation
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

CACHE_SECONDS = 0.2
"""The node is queried at most this often, however many clients ask. A slow answer is kept for longer."""
MAX_CACHE_SECONDS = 1.0


class LocalObserver:
    """Shares one observation among the requests of a moment."""

    def __init__(self, config: NodeConfig) -> None:
        self._config, self.node = config, config.name
        self._lock = asyncio.Lock()
        self._observation, self._expires_at = NodeObservation(config.name), -math.inf

    async def add_to_status(self, status: api.StatusResponse, only: str = "") -> None:
        """Add this node's observation. ``cluster.member`` stays empty if its guard does not respond."""
        observation = await self._observe()
        if observation.guard is not None or not self._config.me.runs_groups:
            status.cluster.member, status.cluster.observed = observation.node, True
        if observation.agent is not None and observation.agent.events:
            status.cluster.uncommitted_event = observation.agent.events[-1].id
        add_observation(status, observation, only)

    async def list_uncommitted_events(self) -> list[pb.Object]:
        agent = (await self._observe()).agent
        return [pb.Object(event=event) for event in agent.events] if agent is not None else []

    async def _observe(self) -> NodeObservation:
        clock = asyncio.get_running_loop().time
        async with self._lock:
            if self._config.me.runs_groups and (started_at := clock()) >= self._expires_at:
                self._observation = await observe(self._config.name, self._config.run_dir)
                self._expires_at = clock() + min(max(CACHE_SECONDS, 2 * (clock() - started_at)), MAX_CACHE_SECONDS)
            return self._observation
