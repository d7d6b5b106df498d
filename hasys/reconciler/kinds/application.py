"""The node services of Application resources: the tunnels of live migrations, and freezes for backups."""

from hasys.reconciler.components import Components
from hasys.reconciler.network.migration_tunnels import TunnelService
from hasys.reconciler.network.quiescing import QuiescingService
from hasys.resources.application.kind_registration import QUIESCING, TUNNELS


async def wire(agent: Components) -> None:
    agent.services[TUNNELS] = tunnels = TunnelService(
        agent.config, agent.cache, agent.groups, agent.tasks, agent.port.accept_migrations
    )
    agent.services[QUIESCING] = QuiescingService(agent.node, agent.cache, tunnels, agent.tasks)
