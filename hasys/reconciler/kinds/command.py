"""The node service of Command resources: the scripts that also run on a Standby."""

from hasys.reconciler.components import Components
from hasys.resources.command import GET_ROLE_SCRIPTS


async def wire(agent: Components) -> None:
    agent.services[GET_ROLE_SCRIPTS] = agent.roles.get_scripts
