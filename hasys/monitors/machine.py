"""What the agent knows of this machine and of the groups anyway."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Protocol

import anyio

from hasys.api.schema.kinds import Resource
from hasys.netlink import Link
from hasys.postgresql.port import ReplicaStatus
from hasys.resources.addresses import AssignedAddress
from hasys.resources.settings import address_of
from hasys.v1 import objects_pb2 as pb


class InterfaceTable(Protocol):
    """Of this machine, with their addresses."""

    def link(self, name: str) -> Link | None: ...

    def assignments(self, address: str) -> tuple[AssignedAddress, ...]: ...


class AgentState:
    """One per agent. ``groups`` and ``resources`` are the agent's picture of the store; ``store_endpoint``: address and port of
    this node's own server; ``replica_status``: how this node's copy of a database is, by its group and name, if it has one."""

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
        """An interface; None when there is none of that name."""
        return self._interfaces.link(name)

    def interface_of(self, address: str) -> str:
        """The interface that has the address (canonical spelling, no prefix length); empty: none."""
        return next((assigned.interface for assigned in self._interfaces.assignments(address)), "")

    def virtual_ips(self, group: str) -> Mapping[str, str]:
        """The virtual IPs of a group: resource -> address."""
        return {n: address_of(r.spec) for n, r in self._resources(group).items() if isinstance(r, pb.VirtualIP)}

    def replicated_volumes(self, group: str) -> Mapping[str, tuple[str, str]]:
        """The replicated volumes of a group: resource -> its name in DRBD, and its device."""
        volumes = {n: r.spec for n, r in self._resources(group).items() if isinstance(r, pb.ReplicatedVolume)}
        return {name: (spec.drbd_resource, spec.device) for name, spec in volumes.items()}

    def group_status(self, name: str) -> pb.GroupStatus | None:
        """How a group was when this node last heard of it; None when it is not known."""
        group = self._groups.get(name)
        return group.status if group is not None else None

    async def check_own_processes(self) -> Mapping[str, str]:
        """This node's own processes, by name -> what is wrong with it, or empty: ``Store``, ``Guard``."""
        guard_error = "" if self._is_guard_connected() else "the guard does not answer"
        store_error = ""
        try:
            async with await anyio.connect_tcp(*self._store_endpoint):
                pass
        except OSError:
            store_error = "the store does not answer"
        return {"Guard": guard_error, "Store": store_error}
