"""Derive from the agent's cache where a pooler listens and where its database is."""

from collections.abc import Sequence

from hasys.api.schema.virtual_ip_interfaces import applies_to_node
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.components import Components
from hasys.reconciler.replicas.interfaces import DATABASE_REPLICAS
from hasys.resources import spec_defaults
from hasys.resources.pooler.interfaces import PooledDatabase, PoolerEnvironment, Primary, Server
from hasys.resources.pooler.kind_registration import GET_ENVIRONMENT
from hasys.v1 import objects_pb2 as pb


async def wire(agent: Components) -> None:
    agent.services[GET_ENVIRONMENT] = lambda pooler: PoolerEnvironment(
        lambda: _find_database(agent, pooler.spec),
        lambda: _find_listen_addresses(agent.cache, agent.node, pooler.metadata.group),
    )


def _find_database(agent: Components, spec: pb.PoolerSpec) -> PooledDatabase | None:
    cache, replicas = agent.cache, agent.services.get(DATABASE_REPLICAS)
    managed = replicas.find_replica(spec.database_group, spec.database) if replicas else None
    group = cache.groups.get(spec.database_group)
    if group is None or managed is None or (replica := managed.open_replica) is None:
        return None
    record, assignment = managed.record, group.status.assignment
    is_moving = assignment.node != record.primary
    is_lost = is_moving and assignment.revoked and record.epoch <= assignment.previous_epoch
    server = None if is_lost else _find_server(cache, record.primary)
    return PooledDatabase(
        replica.context.cluster,
        replica.context.password,
        primary=Primary(server, record.line) if server else None,
        successor=_find_server(cache, assignment.node) if is_moving else None,
        is_stop_expected=is_moving or assignment.stopped,
    )


def _find_server(cache: ObjectCache, node: str) -> Server | None:
    return Server(node, tuple(cache.nodes[node].spec.addresses)) if node in cache.nodes else None


def _find_listen_addresses(cache: ObjectCache, node: str, group: str) -> Sequence[str]:
    """Return the group's virtual IPs on this node, or the node's own addresses if there are none."""
    virtual_ips = [
        spec_defaults.address_of(resource.spec)
        for _, resource in sorted(cache.resources(group).items())
        if isinstance(resource, pb.VirtualIP) and applies_to_node(resource.spec, node)
    ]
    return virtual_ips or cache.nodes.get(node, pb.Node()).spec.addresses
