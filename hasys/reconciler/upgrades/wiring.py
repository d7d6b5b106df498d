"""Create the agent's package services for the kinds that run packaged programs."""

from hasys.reconciler.components import Components
from hasys.reconciler.upgrades.follower import PackageFollower
from hasys.reconciler.upgrades.gate import PackageGate
from hasys.reconciler.upgrades.repairs import RepairReporter
from hasys.resources.kind_registration import START_GATE
from hasys.util import systemd


def start_package_services(agent: Components) -> None:
    """Start them once. Their jobs need systemd."""
    if systemd.is_running() and agent.services.get(START_GATE) is None:
        gate = PackageGate(agent.config, agent.cache, agent.reporter.record_event, services=agent.services)
        agent.services[START_GATE] = gate
        agent.start(gate)
        agent.start(PackageFollower(agent.config, agent.cache, gate))
        agent.start(RepairReporter(agent.node, agent.cache, gate, agent.store.report_ended_refusal))
