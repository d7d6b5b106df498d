"""Refuse to act on the claim that the other members are off while this server's own links are down."""

from hasys.config import Member, NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.monitors.default_gateways import read_gateways
from hasys.observation.own_links import require_working_link
from hasys.reconciler.cluster import persistent_object_cache


def list_members(config: NodeConfig) -> list[Member]:
    """Return the last known members. node.yaml does not follow their addition or replacement."""
    nodes = (obj.node for obj in persistent_object_cache.read_objects(config) if obj.HasField("node"))
    members = {node.metadata.name: member_from_proto(node.metadata.name, node.spec) for node in nodes}
    known = {config.name: config.me, **members}.values() if members else config.members
    return sorted(known, key=lambda member: member.name)


def require_connection(config: NodeConfig) -> None:
    """Raise ``Refused`` if this server could not hear the other members even if they were running."""
    require_working_link(config.me, list_members(config), persistent_object_cache.read_objects(config), read_gateways())
