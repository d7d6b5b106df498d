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
            NodeFault.DISK: msg("node_fault.disk", t"the system disk of {node} has failed"),
            NodeFault.AGENT: msg("node_fault.agent", t"the agent of {node} does not respond"),
            NodeFault.DISK_FULL: msg("node_fault.disk_full", t"the system disk of {node} is full"),
            NodeFault.SERVICE: msg("node_fault.service", t"{node} cannot serve a group"),
            NodeFault.STORE: msg("node_fault.store", t"the store of {node} cannot run"),
        }[self]
