"""The node services of LoadBalancer resources: IPVS and the health checks of the servers."""

from hasys.monitors.load_balancer_checks import BackendCheckFactory
from hasys.reconciler.components import Components
from hasys.resources.load_balancer.ipvs import KernelIpvs
from hasys.resources.load_balancer.kind_registration import CREATE_SERVER_CHECK, IPVS


async def wire(agent: Components) -> None:
    agent.services[IPVS] = KernelIpvs()
    agent.services[CREATE_SERVER_CHECK] = BackendCheckFactory(agent.cgroup, agent.node).create_probe
