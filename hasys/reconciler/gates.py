"""Keeps the guard told of every address that could ever be ours: gated before the first packet, Standby included.

An address that this machine had before it became a virtual one is not ours, whatever the manifest says: it is neither
muted nor taken away.
"""

from __future__ import annotations

from collections.abc import Callable

import anyio

from hasys.api.schema.addresses import interface_on
from hasys.config import NodeConfig
from hasys.guard.entries import Address, AnyAddress
from hasys.monitors.networks import MonitoredNetworks, NetworkMonitor
from hasys.reconciler.cache import ObjectCache
from hasys.reconciler.link import GuardConnection
from hasys.resources.addresses import AddressTable
from hasys.resources.settings import address_of
from hasys.v1 import objects_pb2 as pb


class AddressRegistrar:
    """One per agent."""

    def __init__(
        self,
        cache: ObjectCache,
        guard: GuardConnection,
        node: str,
        find_native: Callable[[str], tuple[str, float] | None] = lambda address: None,
    ) -> None:
        """``find_native``: where this machine has an address without hasys, and since when (wall clock)."""
        self._cache = cache
        self._guard = guard
        self._node = node
        self._find_native = find_native
        self._is_preexisting: dict[str, bool] = {}
        """Uid of a virtual IP whose address was found here -> it was here before."""
        self._last_checked: tuple[int, int, int] | None = None
        self._last_sent: tuple[int, frozenset[Address]] | None = None
        self._lock = anyio.Lock()

    async def ensure_registered(self) -> None:
        """Return when the kernel gates every address of every group that this node is a candidate for."""
        async with self._lock:
            inputs = self._cache.spec_version, self._guard.session, sum(self._is_preexisting.values())
            if inputs == self._last_checked:
                return
            desired = frozenset(self.addresses())
            if (self._guard.session, desired) != self._last_sent:
                await self._guard.filter_addresses(sorted(desired))
                self._last_sent = inputs[1], desired
            self._last_checked = inputs

    def addresses(self) -> set[Address]:
        """Every address of every group that this node is a candidate for, on its interface here."""
        addresses = set()
        for name, group in self._cache.groups.items():
            if all(candidate.name != self._node for candidate in group.spec.nodes):
                continue
            for resource in self._cache.resources(name).values():
                if not isinstance(resource, pb.VirtualIP) or self.find_conflict(resource):
                    continue
                if interface := interface_on(resource.spec, self._node):
                    addresses.add(Address(interface, address_of(resource.spec)))
        return addresses

    def find_conflict(self, resource: pb.VirtualIP) -> str:
        """Why the address cannot be a virtual one here: this machine has it as its own; "" when it can."""
        address, uid = address_of(resource.spec), resource.metadata.uid
        native = self._find_native(address)
        if native is None:
            return ""
        interface, since = native
        if uid not in self._is_preexisting:
            # One that an older hasys put there says nothing of whose it is: then the guard has a plan for it.
            plan = self._guard.plan_of(resource.metadata.group)
            is_managed = any(
                isinstance(entry, AnyAddress) and entry.address == address for entry in (plan.entries if plan else ())
            )
            self._is_preexisting[uid] = not is_managed and since < resource.metadata.created.ToNanoseconds() / 1e9
        if not self._is_preexisting[uid]:
            return ""
        return f"{address} is this server's own address on {interface}: give {resource.metadata.name} a free one"


class NetworkWatcher:
    """Which interfaces this node's groups need: the monitor is told what to watch, the guard what it finds."""

    def __init__(
        self,
        config: NodeConfig,
        cache: ObjectCache,
        registrar: AddressRegistrar,
        addresses: AddressTable,
        guard: GuardConnection,
    ) -> None:
        self._name = config.name
        self._cache = cache
        self._registrar = registrar
        self._spec_version: int | None = None
        self._targets = MonitoredNetworks(frozenset())
        self.monitor = NetworkMonitor(addresses, self.targets, guard.set_network_faults)

    async def run(self) -> None:
        """Watch until cancelled."""
        await self.monitor.run()

    def targets(self) -> MonitoredNetworks | None:
        """None until the store was read: nothing may be said to be well before it is known what is needed."""
        if not self._cache.synced:
            return None
        if self._spec_version != self._cache.spec_version:
            self._spec_version = self._cache.spec_version
            filtered = self._registrar.addresses()
            peers = {name: tuple(node.spec.addresses) for name, node in self._cache.nodes.items() if name != self._name}
            self._targets = MonitoredNetworks(
                frozenset(address.interface for address in filtered),
                frozenset(address.address for address in filtered),
                peers,
            )
        return self._targets
