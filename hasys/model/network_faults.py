"""The network faults of a node, as shared by the agent, the guard, the leader and status output."""

from enum import Enum, IntEnum, StrEnum, auto

from hasys.model.coded_messages import msg
from hasys.model.compat import format_link_fault
from hasys.model.value_class import value_class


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


class LinkProblem(Enum):
    """The causes of a fault of level ``LINK``."""

    MISSING = auto()
    DOWN = auto()
    NO_CARRIER = auto()

    def describe(self, interface: str) -> str:
        match self:
            case LinkProblem.MISSING:
                detail = msg("network.link_missing", "does not exist")
            case LinkProblem.DOWN:
                detail = msg("network.link_down", "is down: ip link set {name} up", name=interface)
            case LinkProblem.NO_CARRIER:
                detail = msg("network.link_no_carrier", "has no carrier: cable or switch port")
        return format_link_fault(interface, detail)


def restore_link_fault_code(interface: str, text: str) -> str:
    """Return the text of a fault with its message code, which a keep-alive has no field for."""
    return next((known for problem in LinkProblem if (known := problem.describe(interface)) == text), text)


def bgp_interface(ip_version: int) -> str:
    """Return the name under which a node reports that it cannot announce addresses. No real interface can have it."""
    return f"BGP/IPv{ip_version}"


class InterfaceLossPolicy(StrEnum):
    """The policy for how many interfaces must fail before a group leaves its node."""

    ANY = "Any"
    """The group leaves if any interface that its addresses use fails."""
    ALL = "All"
    """The group leaves only if all of those interfaces fail."""
    NEVER = "Never"


class LostTraffic(StrEnum):
    """The traffic that does not arrive at an address. The values are part of the stored form of a path fault."""

    ALL = ""
    DATAGRAMS = " UDP port "
    LARGE_PACKETS = " with large packets"


@value_class
class PathFault:
    """A fault on the way to one address of a member. Its string form is stored in ``NodeStatus.cut``."""

    address: str
    kind: LostTraffic = LostTraffic.ALL
    port: str = ""
    """For ``DATAGRAMS``, the UDP port."""

    def __str__(self) -> str:
        return f"{self.address}{self.kind}{self.port}"

    @classmethod
    def parse(cls, token: str) -> PathFault:
        """Return the fault that has this string form."""
        for kind in (LostTraffic.DATAGRAMS, LostTraffic.LARGE_PACKETS):
            address, found, port = token.partition(kind)
            if found:
                return cls(address, kind, port)
        return cls(token)


LARGE_PACKETS_LOST = str(PathFault("any address", LostTraffic.LARGE_PACKETS))
"""Reported instead of an address if large packets reach none of them. The leader's messages are often large."""


def describe_path_fault(token: str) -> str:
    """Return the string form of a path fault as a message that can be translated. Its English is the token itself."""
    fault = PathFault.parse(token)
    if token == LARGE_PACKETS_LOST:
        return msg("path_fault.large_packets_everywhere", "any address with large packets")
    if fault.kind is LostTraffic.LARGE_PACKETS:
        return msg("path_fault.large_packets", t"{fault.address} with large packets")
    if fault.kind is LostTraffic.DATAGRAMS:
        return msg("path_fault.datagrams", t"{fault.address} UDP port {fault.port}")
    return token


@value_class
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

    @property
    def is_only_peer_silent(self) -> bool:
        """Whether the fault may just mean that the other members are off."""
        return self.fault is FaultLevel.SILENT and not self.gateway
