"""Give checks read access to the state that the agent already holds about this node and the groups."""

from collections.abc import Callable, Mapping
from typing import Protocol

import anyio

from hasys.api.schema.kinds import Resource
from hasys.api.schema.virtual_ip_interfaces import applies_to_node
from hasys.linux.netlink import Link
from hasys.model.coded_messages import msg
from hasys.resources.postgresql.interfaces import ReplicaStatus
from hasys.resources.spec_defaults import address_of
from hasys.resources.virtual_ip.addresses import AssignedAddress
from hasys.v1 import objects_pb2 as pb


class InterfaceTable(Protocol):
    """The network interfaces of this host and their addresses."""

    def link(self, name: str) -> Link | None: ...

    def assignments(self, address: str) -> tuple[AssignedAddress, ...]: ...


class AgentState:
    """A view of the agent's state for checks. Each agent has one instance.

    ``groups`` and ``resources`` are the agent's cache of the store. ``store_endpoint`` is the address and port of this
    node's own API server. ``replica_status`` takes a group and a database name and returns the status of the local
    replica, or None if this node has none.
    """

    def __init__(
        self,
        groups: Mapping[str, pb.Group],
        resources: Callable[[str], Mapping[str, Resource]],
        interfaces: InterfaceTable,
        is_guard_connected: Callable[[], bool],
        store_endpoint: tuple[str, int],
        replica_status: Callable[[str, str], ReplicaStatus | None],
    ) -> None:
        self._groups = groups
        self._resources = resources
        self._interfaces = interfaces
        self._is_guard_connected = is_guard_connected
        self._store_endpoint = store_endpoint
        self.replica_status = replica_status

    def link(self, name: str) -> Link | None:
        """Return the interface called ``name``, or None if there is none."""
        return self._interfaces.link(name)

    def interface_of(self, address: str) -> str:
        """Return the name of the interface that has ``address``, or "" if none does.

        The address must be in canonical form and have no prefix length.
        """
        return next((assigned.interface for assigned in self._interfaces.assignments(address)), "")

    def virtual_ips(self, group: str) -> Mapping[str, str]:
        """Return the addresses of a group's virtual IPs, by resource name."""
        return {n: address_of(r.spec) for n, r in self._resources(group).items() if isinstance(r, pb.VirtualIP)}

    def virtual_ips_of_node(self, group: str, node: str) -> list[str]:
        """Return the addresses that a group has when it runs on ``node``. A remote site can have its own addresses."""
        specs = (r.spec for _, r in sorted(self._resources(group).items()) if isinstance(r, pb.VirtualIP))
        return [address_of(spec) for spec in specs if applies_to_node(spec, node)]

    def replicated_volumes(self, group: str) -> Mapping[str, tuple[str, str]]:
        """Return the DRBD resource name and the device of each replicated volume of a group, by resource name."""
        volumes = {n: r.spec for n, r in self._resources(group).items() if isinstance(r, pb.ReplicatedVolume)}
        return {name: (spec.drbd_resource, spec.device) for name, spec in volumes.items()}

    def group_status(self, name: str) -> pb.GroupStatus | None:
        """Return the last status that this node received for a group, or None if the group is unknown."""
        group = self._groups.get(name)
        return group.status if group is not None else None

    async def check_own_processes(self) -> Mapping[str, str]:
        """Check this node's ``Store`` and ``Guard`` processes, and return the error of each, or "" if it is healthy."""
        guard_error = (
            "" if self._is_guard_connected() else msg("check.guard_unresponsive", "the guard does not respond")
        )
        store_error = ""
        try:
            async with await anyio.connect_tcp(*self._store_endpoint):
                pass
        except OSError:
            store_error = msg("check.store_unresponsive", "the store does not respond")
        return {"Guard": guard_error, "Store": store_error}
