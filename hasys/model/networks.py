"""The network faults of a node, as shared by the agent, the guard, the leader and status output."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum, StrEnum


class FaultLevel(IntEnum):
    """The severity of a network fault. A node with a lower level serves clients better.

    The member names are part of the guard's protocol.
    """

    UNSTEADY = 1
    """The interface works but failed recently. Groups do not leave the node for this reason, and none move to it."""
    GATEWAY = 2
    """Neighbors are reachable but the gateway is not, so clients beyond the gateway are cut off."""
    SILENT = 3
    """The link is up, but no host on it responds."""
    LINK = 4
    """The interface is missing, is down or has no carrier."""


SEVERE_LEVEL = FaultLevel.SILENT
"""The lowest level at which no client can be served."""


def is_link_fault(interface: str, text: str) -> bool:
    """Return whether the stored text of an interface fault describes :attr:`FaultLevel.LINK`."""
    return text.startswith(f"interface {interface} ")


class LostNetworks(StrEnum):
    """The policy for how many interfaces must fail before a group leaves its node."""

    ANY = "Any"
    """The group leaves if any interface that its addresses use fails."""
    ALL = "All"
    """The group leaves only if all of those interfaces fail."""
    NEVER = "Never"


UDP_PORT_SUFFIX = "UDP port {port}"
LARGE_PACKETS_SUFFIX = "with large packets"
"""Suffixes for an otherwise reachable address that say which traffic does not arrive there."""
LARGE_PACKETS_LOST = f"any address {LARGE_PACKETS_SUFFIX}"
"""Reported instead of an address if large packets reach none of them. The leader's messages are often large."""


@dataclass(frozen=True, slots=True)
class InterfaceFault:
    """A fault of one network interface, as seen by its node. The field names are part of the guard's protocol."""

    interface: str
    fault: FaultLevel
    text: str
    """A description for users that includes the interface name. It is stored, so it has no changing numbers."""
    unheard: tuple[str, ...] = ()
    """For ``SILENT``, the members that were probed.

    The lack of a reply proves nothing if the member is off or is disconnected itself.
    """
    gateway: bool = False
    """For ``SILENT``, whether a gateway was probed as well."""
