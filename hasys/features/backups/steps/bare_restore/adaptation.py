"""Rewrite the objects of a lost cluster for the nodes and networks of a new one. The module does no I/O."""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_interface, ip_network

from google.protobuf import text_format

from hasys.api.schema.kinds import Ref, resource_kind, unwrap_resource
from hasys.api.schema.monitor_validation import covers_node
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.address import complete_address
from hasys.v1 import objects_pb2 as pb
from hasys.v1.monitors_pb2 import MonitorSpec
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import Layout
from hasys.workflows.membership.group_nodes import Interfaces


@dataclass(slots=True)
class Adaptation:
    """The rewritten objects, and what the administrator must know about them."""

    objects: Layout
    moved_addresses: dict[str, str] = field(default_factory=dict)
    """The new address for each old one, without prefix lengths."""
    warnings: list[str] = field(default_factory=list)
    obstacles: list[str] = field(default_factory=list)


def list_addresses(objects: Layout) -> dict[Ref, pb.VirtualIPSpec]:
    return {ref: obj.virtual_ip.spec for ref, obj in objects.items() if obj.HasField("virtual_ip")}


def _address_pattern(addresses: Collection[str]) -> re.Pattern[str]:
    """Return an expression that matches any of these addresses, but not as a part of a longer one."""
    return re.compile(rf"(?<![\d.])(?:{'|'.join(map(re.escape, addresses))})(?![\da-f]|\.\d)")


def adapt(
    original: Layout, nodes: Mapping[str, Interfaces], options: Sequence[str] = (), remote: Collection[str] = ()
) -> Adaptation:
    """Move groups to ``nodes``, of which the first gets the data. Raises :class:`Refused` for an invalid option.

    ``options`` are the values of ``--address``. ``remote`` are the old nodes at other sites.
    """
    result, first = Adaptation(layouts.layout_of(original.values())), next(iter(nodes))
    local = [address for addresses in nodes[first].values() for address in addresses]
    _keep_one_site(result, local, remote)
    given = _move_addresses(result, options, local)
    _drop_former_nodes(result, nodes)
    _drop_foreign_monitors(result, nodes)
    for group in (obj.group for obj in result.objects.values() if obj.HasField("group")):
        del group.spec.nodes[:]
        group.spec.nodes.extend(pb.GroupNode(name=name, priority=100 - 10 * n) for n, name in enumerate(nodes))
    for directory in layouts.directories(result.objects).values():
        directory.first_copy = first
    for database in layouts.databases(result.objects).values():
        database.first_copy = first
    for ref, spec in list_addresses(result.objects).items():
        del spec.nodes[:]
        if not spec.bgp:
            result.obstacles += _choose_interfaces(ref, spec, nodes, is_given=ref in given)
    return result


def _is_in_network(address: str, local: Sequence[str]) -> bool:
    return any(ip_interface(item).ip in ip_interface(address).network for item in local)


def _keep_one_site(result: Adaptation, local: Sequence[str], remote: Collection[str]) -> None:
    """A group with an address for each site keeps that of the new servers' network, or else that of the main site."""
    limited = {ref: spec for ref, spec in list_addresses(result.objects).items() if spec.nodes}
    usable = {ref for ref, spec in limited.items() if _is_in_network(spec.address, local)}
    served = {ref.group for ref in usable}
    dropped = [r for r, s in limited.items() if r not in usable and (r.group in served or set(s.nodes) <= set(remote))]
    _drop(result, dropped)
    for resource in filter(None, map(unwrap_resource, result.objects.values())):
        names = resource_kind(resource).published_addresses(resource)
        names[:] = [name for name in names if Ref("VirtualIP", resource.metadata.group, name) not in dropped]


def _drop_foreign_monitors(result: Adaptation, nodes: Mapping[str, Interfaces]) -> None:
    """A monitor of an interface that does not exist would keep the group from running anywhere."""

    def is_foreign(spec: MonitorSpec) -> bool:
        names = {*spec.network.interfaces, spec.traffic.interface} - {""}
        return any(names - interfaces.keys() for node, interfaces in nodes.items() if covers_node(spec, node))

    _drop(result, [ref for ref, obj in result.objects.items() if is_foreign(obj.monitor.spec)])


def _drop_former_nodes(result: Adaptation, nodes: Collection[str]) -> None:
    """A monitor of particular servers says nothing about servers with other names."""
    limited = {ref: obj.monitor.spec for ref, obj in result.objects.items() if obj.monitor.spec.nodes}
    for spec in limited.values():
        spec.nodes[:] = [name for name in spec.nodes if name in nodes]
    if unused := [ref for ref, spec in limited.items() if not spec.nodes]:
        result.objects = layouts.without(result.objects, unused)
        names = ", ".join(map(str, unused))
        result.warnings.append(
            msg("bare_restore.former_nodes", t"left out, because they check only former servers: {names}")
        )


def _drop(result: Adaptation, refs: Sequence[Ref]) -> None:
    before, result.objects = result.objects, layouts.without(result.objects, refs)
    if names := ", ".join(str(ref) for ref in before if ref not in result.objects):
        result.warnings.append(
            msg("bare_restore.left_out", t"left out, because the new servers lack their network: {names}")
        )


def _move_addresses(result: Adaptation, options: Sequence[str], local: Sequence[str]) -> Collection[Ref]:
    """Replace the addresses wherever a manifest has them, and return the virtual IPs that the options name."""
    specs, replacements = list_addresses(result.objects), dict[Ref, str]()
    for option in options:
        old, _, text = option.rpartition("=")
        matches = [ref for ref, spec in specs.items() if old in ("", spec.address, spec.address.partition("/")[0])]
        if len(matches) != 1:
            raise Refused(
                msg(
                    "bare_restore.address_ambiguous",
                    "--address {value}: write OLD=NEW, where OLD is one of the backup's addresses ({names})",
                    value=option,
                    names=", ".join(spec.address.partition("/")[0] for spec in specs.values()) or "-",
                )
            )
        replacements[matches[0]] = str(complete_address(text, local))
    pairs = [(ip_interface(specs[ref].address), ip_interface(new)) for ref, new in replacements.items()]
    moved = result.moved_addresses = {str(old.ip): str(new.ip) for old, new in pairs if old.ip != new.ip}
    for ref, obj in result.objects.items():
        if moved and not obj.HasField("config_file"):  # The application's own settings are never edited.
            text = _address_pattern(moved).sub(lambda match: moved[match[0]], text_format.MessageToString(obj))
            result.objects[ref] = text_format.Parse(text, pb.Object())
    for ref, address in replacements.items():
        result.objects[ref].virtual_ip.spec.address = address
    networks = {old.network: str(new.network) for old, new in pairs}
    for database in layouts.databases(result.objects).values():
        clients = (networks.get(ip_network(item, strict=False), item) for item in database.clients)
        database.clients[:] = list(dict.fromkeys(clients))
    return replacements


def _choose_interfaces(
    ref: Ref, spec: pb.VirtualIPSpec, nodes: Mapping[str, Interfaces], *, is_given: bool
) -> Iterator[str]:
    """An interface's name proves nothing on another machine, so it counts only if the user has given the address."""
    usual = {spec.interface.name, *spec.interface.per_node.values()}
    spec.ClearField("interface")
    matches = {
        node: sorted((name for name in found if _is_in_network(spec.address, found[name])), key=usual.__contains__)
        for node, found in nodes.items()
    }
    if all(len(names) == 1 for names in matches.values()):
        return
    for node, names in matches.items():
        if candidates := names or sorted(usual.intersection(nodes[node]) if is_given else ()):
            spec.interface.per_node[node] = candidates[-1]
        else:
            yield msg(
                "bare_restore.address_outside",
                "{node} is not in the network of {address} of group {group}; choose another address with '--address "
                "{address}=NEW'",
                node=node,
                address=ip_interface(spec.address).ip,
                group=ref.group,
            )
