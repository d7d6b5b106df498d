"""The node services of VirtualIP resources: announcements, conflict checks and the lists of connections."""

from functools import partial

from hasys.reconciler.components import Components
from hasys.reconciler.connection_sync.service import ConnectionSync
from hasys.reconciler.connection_sync.wire import GREETING, Credentials
from hasys.reconciler.guard.output_filter_detection import OutputFilterDetector
from hasys.reconciler.network.farm_lookup import find_farm
from hasys.resources.virtual_ip.announce import Announcer
from hasys.resources.virtual_ip.kind_registration import SERVICES, AddressServices


async def wire(agent: Components) -> None:
    config, monitor = agent.config, agent.networks.monitor
    connections = ConnectionSync(
        agent.node,
        config.me.addresses,
        Credentials(config.ca, config.certificate, config.key),
        agent.cache,
        agent.tasks,
        agent.port.ensure_listening,
        agent.reporter.record_event,
    )
    agent.port.acceptors[GREETING] = connections.accept
    agent.cache_listeners.append(connections.on_cache_changed)
    agent.metric_sources.append(connections.add_metrics)
    agent.start(connections)
    output_filter = OutputFilterDetector(config.instance)
    agent.services[SERVICES] = AddressServices(
        announcer=Announcer(monitor.gateways, output_filter.announcement_mark),
        bgp=agent.networks.bgp,
        watch_claims=monitor.watch_address_conflicts,
        get_neighbors=monitor.responding_neighbors,
        find_conflict=agent.registrar.find_local_address_conflict,
        get_farm=partial(find_farm, agent.cache, agent.node),
        lacks_egress_hook=output_filter.is_in_use,
        on_announced=connections.on_announced,
        on_removed=connections.on_removed,
    )
