"""The fault that a node of a pair announces to its peer, which cannot learn of it from a store."""

from enum import IntEnum

from hasys.model.coded_messages import msg


class NodeFault(IntEnum):
    """A node's most serious fault. The numbers are sent in three bits."""

    NONE = 0
    DISK = 1
    AGENT = 2
    DISK_FULL = 3
    SERVICE = 4
    STORE = 5

    @classmethod
    def _missing_(cls, value: object) -> NodeFault:
        return cls.NONE  # A later version may add faults.

    @property
    def prevents_takeover(self) -> bool:
        return self in (NodeFault.DISK, NodeFault.AGENT, NodeFault.DISK_FULL)

    def describe(self, node: str) -> str:
        """Return the fault as a sentence about the node, or "" if there is none."""
        return {
            NodeFault.NONE: "",
            NodeFault.DISK: msg("node_fault.disk", "the system disk of {node} has failed", node=node),
            NodeFault.AGENT: msg("node_fault.agent", "the agent of {node} does not respond", node=node),
            NodeFault.DISK_FULL: msg("node_fault.disk_full", "the system disk of {node} is full", node=node),
            NodeFault.SERVICE: msg("node_fault.service", "{node} cannot serve a group", node=node),
            NodeFault.STORE: msg("node_fault.store", "the store of {node} cannot run", node=node),
        }[self]
