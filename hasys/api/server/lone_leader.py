"""Keep a leader that needs no other voter from being told that the others are off while its own links are down."""

from anyio import to_thread

from hasys.api.schema.kinds import virtual_ip
from hasys.config import NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.observation.own_links import require_working_link
from hasys.store.interfaces import ConsensusEngine
from hasys.store.state_machine import ClusterStateMachine


async def require_connected_leader(config: NodeConfig, machine: ClusterStateMachine, engine: ConsensusEngine) -> None:
    """Raise ``Refused`` if this leader is unplugged. One that was elected by others has a link to them."""
    if len(engine.status().voters) == 1:
        members = [member_from_proto(obj.node.metadata.name, obj.node.spec) for obj in machine.list("Node")]
        await to_thread.run_sync(require_working_link, config.me, members, machine.list(virtual_ip.KIND.name))
