"""Turn a node of the environment into an asynchronous replica."""

from hasys.directories import control_protocol
from tests.support.directories.environment import Environment


def make_last_node_remote(env: Environment) -> None:
    """Configure the last node as a replica at another site."""
    *local_nodes, remote = env.nodes
    for node in env.nodes:
        assert node.settings is not None
        other_site = local_nodes if node is remote else [remote]
        peers = {
            name: control_protocol.Peer(peer.addresses, peer.port, far=name in {other.name for other in other_site})
            for name, peer in node.settings.peers.items()
        }
        node.settings = control_protocol.Settings(
            **{name: getattr(node.settings, name) for name in node.settings.__slots__} | {"peers": peers}
        )
