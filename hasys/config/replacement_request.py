"""The request by which ``hasys member replace`` tells the survivor of a two-node cluster about its new peer.

The survivor has no leader until that peer has joined, so its processes cannot learn this from the cluster state.
"""

from __future__ import annotations

import json

from hasys.config import Member, NodeConfig
from hasys.model.errors import ConfigRefused
from hasys.model.value_class import value_class
from hasys.util.certificate_validity import read_key_generation
from hasys.util.files import replace_file

REQUEST_FILE = "peer-replacement"
"""The file in the survivor's data directory that holds the :class:`Replacement`."""


@value_class
class Replacement:
    """A request to replace the peer. It takes effect when the survivor's certificate has its key generation."""

    peer: Member
    """The new machine."""
    generation: int
    groups_at_risk: tuple[str, ...] = ()
    """The groups of which the lost node may have had writes that the survivor lacks."""

    def write(self, config: NodeConfig) -> None:
        """Store the request durably. Raises ``OSError``."""
        peer = self.peer
        ports = [peer.api_port, peer.raft_port, peer.lease_port]
        content = {
            "name": peer.name,
            "addresses": peer.addresses,
            "ports": ports,
            "generation": self.generation,
            "groupsAtRisk": self.groups_at_risk,
        }
        replace_file(config.data_dir / REQUEST_FILE, json.dumps(content).encode() + b"\n")

    @classmethod
    def read(cls, config: NodeConfig) -> Replacement | None:
        """Return the request that is in effect, or None if there is none."""
        try:
            content = json.loads((config.data_dir / REQUEST_FILE).read_bytes())
            peer = Member(content["name"], "Voter", tuple(content["addresses"]), *content["ports"])
            request = cls(peer, content["generation"], tuple(content["groupsAtRisk"]))
            is_in_effect = request.generation == read_key_generation(config.certificate)
        except (OSError, ValueError, KeyError, TypeError, ConfigRefused):  # The command notices that nothing happens.
            return None
        return request if is_in_effect else None
