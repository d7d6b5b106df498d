"""Check virtual IPs against the addresses that the nodes and the other machines of their networks have.

A virtual IP that names no interface gets, on each node, the interface that has an address in the same network. A
virtual IP that a node already has as its own address is refused, because it would be taken from that node. So is
a new one for which another machine answers. The driver does not ask, because a failover must not wait, and an address
of a remote site first starts in one.
"""

import asyncio
import ipaddress
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Protocol

from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import Ref, ref_of
from hasys.api.schema.virtual_ip_interfaces import interface_on
from hasys.model.addresses import strip_prefix_length
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.placement_records import NodeState
from hasys.store.commit_and_node_metrics_cache import StoreMetrics
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

SKIP_PROBE_LABEL = "hasys.skip-probe"
"""The label, with the value "true", of a virtual IP in a network that answers for free addresses unrecognizably."""
MAX_PROBING_NODES = 5
"""The number of nodes that ask for one address. They share a network, so more would hear nothing else."""
STRAGGLER_SECONDS = 1.0
"""How long the other ready nodes are waited for once every address has a result."""


class AddressProbes(Protocol):
    """The leader's way to have a node ask its networks."""

    def serves(self, node: str) -> bool:
        """Return whether the node can be asked."""

    async def probe_addresses(self, request: api.ProbeAddressesRequest) -> api.ProbeAddressesResponse:
        """Return the result of the request's node. Raises ``HasysError``."""


def infer_interfaces(
    objects: Iterable[pb.Object], machine: ClusterStateMachine, metrics: StoreMetrics
) -> Iterator[Fault]:
    """Choose a network interface from the nodes' reports for each virtual IP that names none.

    Yield the validation errors. A stored interface is kept.
    """
    for obj, nodes in _vips_without_interface(objects, machine):
        yield from _choose_interface(ref_of(obj), obj.virtual_ip, nodes, metrics)


def nodes_missing_interface_report(
    objects: Iterable[pb.Object], machine: ClusterStateMachine, metrics: StoreMetrics
) -> set[str]:
    """Return the ready nodes that have not reported their network interfaces to a new leader yet.

    Only nodes on which an interface must be chosen for a virtual IP are considered.
    """
    missing = {
        node for _, nodes in _vips_without_interface(objects, machine) for node in nodes if metrics.get(node) is None
    }
    return {
        node.node.metadata.name
        for node in (machine.list("Node") if missing else ())
        if node.node.metadata.name in missing and node.node.status.state == NodeState.READY
    }


def _vips_without_interface(
    objects: Iterable[pb.Object], machine: ClusterStateMachine
) -> Iterator[tuple[pb.Object, list[str]]]:
    """Yield each virtual IP that lacks an interface, with the nodes that need one.

    If the stored object has a sufficient interface, copy that into the new object instead.
    """
    objects = list(objects)
    groups = {obj.group.metadata.name: obj.group for obj in objects if obj.HasField("group")}
    for obj in objects:
        if not obj.HasField("virtual_ip") or obj.virtual_ip.spec.HasField("interface") or obj.virtual_ip.spec.bgp:
            continue
        vip = obj.virtual_ip
        group = groups.get(vip.metadata.group) or machine.group(vip.metadata.group)
        nodes = list(vip.spec.nodes) or ([node.name for node in group.spec.nodes] if group is not None else [])
        stored = machine.get(ref_of(obj))
        before = stored.virtual_ip.spec.interface if stored is not None else pb.Interface()
        if before.name or (nodes and before.per_node.keys() >= set(nodes)):
            vip.spec.interface.CopyFrom(before)
            continue
        yield obj, nodes


def _choose_interface(ref: Ref, vip: pb.VirtualIP, nodes: Iterable[str], metrics: StoreMetrics) -> Iterator[Fault]:
    try:
        network = ipaddress.ip_interface(vip.spec.address).network
    except ValueError:
        return  # field validation reports this
    chosen: dict[str, str] = {}
    for node in nodes:
        report = metrics.get(node)
        interfaces = _interfaces_in_network(network, report.addresses) if report is not None else set()
        if len(interfaces) == 1:
            chosen[node] = interfaces.pop()
        else:
            candidates = ", ".join(sorted(interfaces))
            message = (
                msg(
                    "validation.interface_ambiguous",
                    "{node} has several interfaces in {network} ({names}): specify the interface",
                    node=node,
                    network=network,
                    names=candidates,
                )
                if candidates
                else msg(
                    "validation.no_interface_in_network",
                    t"{node} has no known interface in {network}: use an address in its network, or specify the "
                    t"interface",
                )
            )
            yield Fault(ref, "spec.interface", message)
    if len(set(chosen.values())) == 1:
        vip.spec.interface.name = next(iter(chosen.values()))
    elif chosen:
        vip.spec.interface.per_node.update(chosen)


def _interfaces_in_network(
    network: ipaddress.IPv4Network | ipaddress.IPv6Network, addresses: Mapping[str, str]
) -> set[str]:
    """Return the interfaces that have an address in the network."""
    return {interface for address, interface in addresses.items() if ipaddress.ip_address(address) in network}


def check_address_conflicts(
    objects: Iterable[pb.Object], machine: ClusterStateMachine, metrics: StoreMetrics
) -> Iterator[Fault]:
    """Yield a fault for each virtual IP that a node reported as its own address.

    A conflict that has not been reported yet is caught by the node itself.
    """
    new = list(_newly_assigned_vips(objects, machine))
    owners: dict[str, tuple[str, str]] = {}
    for node in machine.list("Node") if new else ():
        report = metrics.get(node.node.metadata.name)
        for address, interface in report.addresses.items() if report is not None else ():
            owners.setdefault(address, (node.node.metadata.name, interface))
    for ref, field, address in new:
        if address in owners:
            yield Fault(ref, field, _describe_own_address(address, *owners[address]))


def _describe_own_address(address: str, node: str, interface: str) -> str:
    return msg(
        "validation.address_configured_on_node",
        "{address} is configured on {interface} of {node} outside of hasys: {advice}",
        address=address,
        interface=interface,
        node=node,
        advice=msg("validation.free_address_hint", "use a free address, or remove it from that node first"),
    )


def _newly_assigned_vips(objects: Iterable[pb.Object], machine: ClusterStateMachine) -> Iterator[tuple[Ref, str, str]]:
    """Yield the virtual IPs that this input brings to a node for the first time. An adopted one is there already."""
    objects = list(objects)
    adopted = {obj.group.metadata.name for obj in objects if obj.group.status.HasField("adoption")}
    for obj in objects:
        ref = ref_of(obj)
        old = machine.get(ref)
        if ref.kind == "VirtualIP" and old is None and ref.group not in adopted:
            yield ref, "spec.address", strip_prefix_length(obj.virtual_ip.spec.address)
        elif ref.kind == "Group" and old is not None:
            if {n.name for n in obj.group.spec.nodes} <= {n.name for n in old.group.spec.nodes}:
                continue
            for vip in machine.list("VirtualIP", ref.name):
                yield ref, "spec.nodes", strip_prefix_length(vip.virtual_ip.spec.address)


class NewAddressCheck:
    """Has the nodes ask their networks for the addresses of a valid input that no stored virtual IP has."""

    def __init__(
        self, objects: Sequence[pb.Object], machine: ClusterStateMachine, metrics: StoreMetrics, probes: AddressProbes
    ) -> None:
        self._machine, self._metrics, self._probes = machine, metrics, probes
        self._requests: dict[str, api.ProbeAddressesRequest] = {}
        self._responses: dict[str, api.ProbeAddressesResponse] = {}
        self._addresses: list[tuple[Ref, str, list[str]]] = []
        """Each new address with its virtual IP and the nodes that ask for it."""
        groups = {obj.group.metadata.name: obj.group for obj in objects if obj.HasField("group")}
        self._adopted = {name for name, group in groups.items() if group.status.HasField("adoption")}
        for obj in objects:
            if obj.HasField("virtual_ip") and self._needs_probe(obj.virtual_ip):
                name = obj.virtual_ip.metadata.group
                self._plan(ref_of(obj), obj.virtual_ip.spec, groups.get(name) or machine.group(name) or pb.Group())

    @property
    def is_needed(self) -> bool:
        return bool(self._addresses)

    async def run(self, timeout: float) -> list[Fault]:
        """Return a fault for each address that is in use, or for which no node could ask."""
        tasks = {node: asyncio.create_task(self._ask(request)) for node, request in self._requests.items()}
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout):
                    for task in asyncio.as_completed(tasks.values()):
                        await task
                        if all(self._responses.keys() & nodes for _, _, nodes in self._addresses):
                            break
                    if ready := [tasks[node] for node in tasks if self._is_ready(node)]:
                        await asyncio.wait(ready, timeout=STRAGGLER_SECONDS)
        finally:
            for pending in tasks.values():
                pending.cancel()
        problems = ((ref, self._find_problem(ref, address, nodes)) for ref, address, nodes in self._addresses)
        return [Fault(ref, "spec.address", problem) for ref, problem in problems if problem]

    def _needs_probe(self, vip: pb.VirtualIP) -> bool:
        """An address that is routed, or that belongs to an external load balancer, is never announced on a link."""
        if vip.spec.bgp or vip.spec.way_in == pb.Balancer or vip.metadata.labels.get(SKIP_PROBE_LABEL) == "true":
            return False
        return not self._machine.holders_of_address(strip_prefix_length(vip.spec.address))

    def _plan(self, ref: Ref, spec: pb.VirtualIPSpec, group: pb.Group) -> None:
        address = ipaddress.ip_interface(spec.address)
        interfaces = {node.name: interface_on(spec, node.name) for node in group.spec.nodes}
        own_nodes = [node for node, interface in interfaces.items() if interface not in ("", "lo")]
        asked = {node: interfaces[node] for node in own_nodes if self._probes.serves(node)}
        if own_nodes and not asked:  # Observers have no API, so other nodes in the same network ask instead.
            asked = self._find_neighbors(address.network)
        holder = group.status.adoption.holders.get(ref.group)
        nodes = sorted(asked, key=lambda node: (node != holder, not self._is_ready(node)))[:MAX_PROBING_NODES]
        controls = {control for node in (*own_nodes, *nodes) for control in self._list_own_addresses(node)}
        for node in nodes:
            request = self._requests.setdefault(node, api.ProbeAddressesRequest(node=node))
            request.interfaces[spec.address] = asked[node]
            request.controls.extend(sorted(controls.difference(request.controls)))
        if nodes:
            self._addresses.append((ref, str(address.ip), nodes))

    def _find_neighbors(self, network: ipaddress.IPv4Network | ipaddress.IPv6Network) -> dict[str, str]:
        """Return the nodes in the network that can be asked, each with its interface there."""
        return {
            name: min(interfaces)
            for name in filter(self._probes.serves, (obj.node.metadata.name for obj in self._machine.list("Node")))
            if (report := self._metrics.get(name)) and (interfaces := _interfaces_in_network(network, report.addresses))
        }

    def _is_ready(self, name: str) -> bool:
        return (node := self._machine.node(name)) is not None and node.status.state == NodeState.READY

    def _list_own_addresses(self, name: str) -> list[str]:
        node, report = self._machine.node(name), self._metrics.get(name)
        return [*(node.spec.addresses if node else ()), *(report.addresses if report else ())]

    async def _ask(self, request: api.ProbeAddressesRequest) -> None:
        with suppress(HasysError):  # The result of another node is enough.
            self._responses[request.node] = await self._probes.probe_addresses(request)

    def _find_problem(self, ref: Ref, address: str, nodes: Sequence[str]) -> str:
        responses = {node: self._responses[node] for node in nodes if node in self._responses}
        if not responses:
            return msg(
                "validation.address_not_probed",
                "cannot check that {address} is free, because none of its nodes responds ({names}): start one of "
                "them, and try again",
                address=address,
                names=", ".join(nodes),
            )
        for node, response in responses.items():
            if address in response.own:  # In an adoption, the other cluster manager has put it there.
                return "" if ref.group in self._adopted else _describe_own_address(address, node, response.own[address])
        for node, response in responses.items():
            if address in response.macs:
                return msg(
                    "validation.address_answers",
                    "{address} is already in use by the machine with the MAC address {mac}, in the network of {node}: "
                    "use a free address, or remove it from that machine first",
                    mac=response.macs[address] or msg("network_check.unidentified_host", "an unidentified host"),
                    address=address,
                    node=node,
                )
        return ""
