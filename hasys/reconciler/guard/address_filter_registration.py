"""Register with the guard every virtual IP that this node could ever hold.

Addresses are registered on a Standby too, so that they are filtered before their first packet. An address that the
machine had before it was declared a virtual IP does not belong to hasys, regardless of the manifest. Such an address is
never blocked or removed.
"""

from collections.abc import Callable, Iterator

import anyio

from hasys.api.schema.adoption_records import must_filter_addresses, was_adopted_with
from hasys.api.schema.virtual_ip_interfaces import interface_on, list_monitored_interfaces
from hasys.config import NodeConfig
from hasys.config.replacement_request import Replacement
from hasys.guard.fence_plan_entries import Address, AnyAddress
from hasys.model.coded_messages import msg
from hasys.model.network_faults import InterfaceFault
from hasys.monitors.bgp_daemons import ip_version
from hasys.monitors.bgp_monitor import BgpMonitor
from hasys.monitors.network_monitor import MonitoredNetworks, NetworkMonitor
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.guard.connection import GuardConnection
from hasys.resources.spec_defaults import address_of
from hasys.resources.virtual_ip.addresses import AddressTable
from hasys.v1 import objects_pb2 as pb


class AddressRegistrar:
    """Keeps the guard's address filter up to date with the virtual IPs of this node's groups."""

    def __init__(
        self,
        cache: ObjectCache,
        guard: GuardConnection,
        node: str,
        find_native: Callable[[str], tuple[str, float] | None] = lambda address: None,
    ) -> None:
        """Create the registrar.

        If the machine has an address independently of hasys, ``find_native`` returns its interface and the wall-clock
        time at which it was added.
        """
        self._cache = cache
        self._guard = guard
        self._node = node
        self._find_native = find_native
        self._is_preexisting: dict[str, bool] = {}
        """For each virtual IP whose address was found here, by UID, whether the address predates the resource."""
        self._last_checked: tuple[int, int, int] | None = None
        self._last_sent: tuple[int, frozenset[Address]] | None = None
        self._lock = anyio.Lock()

    async def ensure_registered(self) -> None:
        """Return once the kernel filters every address of every group for which this node is a candidate."""
        async with self._lock:
            inputs = self._cache.spec_version, self._guard.session, sum(self._is_preexisting.values())
            if inputs == self._last_checked:
                return
            desired = frozenset(self.candidate_group_addresses())
            if (self._guard.session, desired) != self._last_sent:
                await self._guard.filter_addresses(sorted(desired))
                self._last_sent = inputs[1], desired
            self._last_checked = inputs

    def candidate_group_addresses(self) -> set[Address]:
        """Return the addresses of all groups for which this node is a candidate, each with its local interface."""
        return {Address(interface_on(spec, self._node), address_of(spec)) for spec in self._candidate_specs()}

    def bgp_ip_versions(self) -> set[int]:
        """Return the IP versions of the addresses that this node may have to announce by BGP."""
        return {ip_version(spec.address) for spec in self._candidate_specs() if spec.bgp}

    def _candidate_specs(self) -> Iterator[pb.VirtualIPSpec]:
        for name, group in self._cache.groups.items():
            if all(candidate.name != self._node for candidate in group.spec.nodes) or not must_filter_addresses(group):
                continue
            for resource in self._cache.resources(name).values():
                if not isinstance(resource, pb.VirtualIP) or self.find_local_address_conflict(resource):
                    continue
                if interface_on(resource.spec, self._node):
                    yield resource.spec

    def find_local_address_conflict(self, resource: pb.VirtualIP) -> str:
        """Return an error message if the virtual IP is one of this machine's own addresses, otherwise ""."""
        address, uid = address_of(resource.spec), resource.metadata.uid
        native = self._find_native(address)
        if native is None or was_adopted_with(self._cache.groups.get(resource.metadata.group), resource.metadata):
            return ""
        interface, since = native
        if uid not in self._is_preexisting:
            # An address added by an older version of hasys is not marked as ours, but the guard has a plan for it.
            plan = self._guard.plan_of(resource.metadata.group)
            is_managed = any(
                isinstance(entry, AnyAddress) and entry.address == address for entry in (plan.entries if plan else ())
            )
            self._is_preexisting[uid] = not is_managed and since < resource.metadata.created.ToNanoseconds() / 1e9
        if not self._is_preexisting[uid]:
            return ""
        return msg(
            "agent.address_is_native",
            t"{address} is this server's own address on {interface}; give {resource.metadata.name} an unused address",
        )


class NetworkWatcher:
    """Tells the network monitor which interfaces this node's groups need, and passes its findings to the guard."""

    def __init__(
        self,
        config: NodeConfig,
        cache: ObjectCache,
        registrar: AddressRegistrar,
        addresses: AddressTable,
        guard: GuardConnection,
        on_bgp_change: Callable[[], None] = lambda: None,
    ) -> None:
        self._name, self._config = config.name, config
        self._cache = cache
        self._registrar, self._addresses = registrar, addresses
        self.is_arbiter: Callable[[], bool] = lambda: False
        self._uplinks: frozenset[str] = frozenset()
        self._inputs: object = None
        self._targets = MonitoredNetworks(frozenset())
        self._guard = guard
        self._on_bgp_change = on_bgp_change
        self._interface_faults: tuple[InterfaceFault, ...] | None = None
        self.monitor = NetworkMonitor(addresses, self.targets, self._on_interface_faults)
        self.bgp = BgpMonitor(self._on_bgp_faults)

    async def run(self) -> None:
        """Monitor the interfaces and the BGP daemon until cancelled."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self.bgp.run)
            await self.monitor.run()

    async def _on_interface_faults(self, faults: tuple[InterfaceFault, ...]) -> None:
        self._interface_faults = faults
        await self._send_faults()

    async def _on_bgp_faults(self) -> None:
        self._on_bgp_change()
        await self._send_faults()

    async def _send_faults(self) -> None:
        if self._interface_faults is not None and self.bgp.faults is not None:
            await self._guard.set_network_faults(self._interface_faults + self.bgp.faults)

    def list_uplinks(self) -> frozenset[str]:
        """Return the interfaces of the default routes, or else all that have an address.

        The last result outlasts a lost link, with which a network manager removes the routes and addresses.
        """
        interfaces = frozenset(self._addresses.unmanaged_address_interfaces().values()) - {"lo"}
        self._uplinks = frozenset(filter(self.monitor.gateways, interfaces)) or self._uplinks or interfaces
        return self._uplinks

    def _lacks_addresses(self) -> bool:
        """Return whether a group has no virtual IP here, so that only the node's uplinks show its isolation."""
        resources = map(self._cache.resources, self._cache.groups)
        return not all(list_monitored_interfaces(members.values(), self._name) for members in resources)

    def targets(self) -> MonitoredNetworks | None:
        """Return the interfaces, addresses and peers to monitor.

        The result is None until the cache is synced, because the network must not be reported as healthy before the
        required interfaces are known.
        """
        if not self._cache.synced:
            return None
        replacement = Replacement.read(self._config) if self._config.policy else None
        uplinks = self.list_uplinks() if self.is_arbiter() else frozenset()
        if self._inputs != (inputs := (self._cache.spec_version, replacement, uplinks)):
            self._inputs = inputs
            filtered = self._registrar.candidate_group_addresses()
            self.bgp.set_versions(self._registrar.bgp_ip_versions())
            peers = {name: tuple(node.spec.addresses) for name, node in self._cache.nodes.items() if name != self._name}
            if replacement is not None:  # Probes of the lost machine would make the groups move to the new one.
                peers[replacement.peer.name] = replacement.peer.addresses
            self._targets = MonitoredNetworks(
                frozenset(address.interface for address in filtered) | (uplinks if self._lacks_addresses() else set()),
                frozenset(address.address for address in filtered),
                peers,
            )
        return self._targets
