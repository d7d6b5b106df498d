"""The node service of Application resources: the tunnels of live migrations."""

from __future__ import annotations

from hasys.reconciler.components import Components
from hasys.reconciler.network.migration_tunnels import TunnelService
from hasys.resources.application.kind_registration import TUNNELS


async def wire(agent: Components) -> None:
    agent.services[TUNNELS] = TunnelService(
        agent.config, agent.cache, agent.groups, agent.tasks, agent.port.accept_migrations
    )
