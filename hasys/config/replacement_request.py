"""The request by which ``hasys node replace`` tells the survivor of a two-node cluster about its new peer.

The survivor has no leader until that peer has joined, so its processes cannot learn this from the cluster state.
"""

import json

from hasys.config import Member, NodeConfig
from hasys.config.state import records
from hasys.model.errors import ConfigRefused
from hasys.model.value_class import value_class
from hasys.util.certificate_validity import read_key_generation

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
        records.write(config.data_dir / REQUEST_FILE, json.dumps(content).encode() + b"\n")

    @classmethod
    def read(cls, config: NodeConfig) -> Replacement | None:
        """Return the request that is in effect, or None if there is none."""
        try:
            request = records.read(config.data_dir / REQUEST_FILE, cls._parse, records.IfRemoved.ACCEPT)
            is_in_effect = request is not None and request.generation == read_key_generation(config.certificate)
        except OSError, ValueError, ConfigRefused:  # The command notices that nothing happens.
            return None
        return request if is_in_effect else None

    @classmethod
    def _parse(cls, data: bytes) -> Replacement:
        content = json.loads(data)
        peer = Member(content["name"], "Voter", tuple(content["addresses"]), *content["ports"])
        return cls(peer, content["generation"], tuple(content["groupsAtRisk"]))
