"""The node services of OCF resources: pending stops, the probes of a Standby, and promotable instances."""

from anyio import to_thread

from hasys.api.schema.node_steps import group_steps
from hasys.reconciler.components import Components
from hasys.reconciler.replicas.ocf_promotable import PromotableInstanceManager
from hasys.resources.ocf.kind_registration import GET_INSTANCE, STANDBY_PROBER
from hasys.resources.ocf.leftovers import Leftovers
from hasys.resources.ocf.pending_stops import PendingStops
from hasys.resources.ocf.standby_probe import StandbyProber


async def wire(agent: Components) -> None:
    leftovers = await to_thread.run_sync(Leftovers, agent.config.data_dir, agent.records)
    locations = agent.cgroup, agent.records, agent.outputs
    instances = PromotableInstanceManager(
        agent.config, agent.cache, agent.store, agent.reporter, agent.tasks, *locations
    )
    agent.replicas.managers.append(instances)
    agent.cache_listeners.append(instances.on_cache_changed)
    agent.step_handlers.update([group_steps.skip_quarantine.handled_by(instances.give_up_diverged_data)])
    agent.services[GET_INSTANCE] = instances.get_or_create_instance
    agent.services[STANDBY_PROBER] = StandbyProber(agent.node, *locations, leftovers)
    agent.start(PendingStops(agent.node, *locations, agent.reporter.record_event), leftovers)
