"""The NetbiosName kind: a NetBIOS name that resolves to a virtual IP of its group."""

import ipaddress
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING

from hasys.api.schema.kinds.base import Column, Ref, Resource, ResourceKind
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState


def addresses_of(name: pb.NetbiosName, resources: Iterable[object]) -> list[pb.VirtualIP]:
    """Return the IPv4 virtual IPs among a group's ``resources`` that the name lists in ``after``, in that order."""
    by_name = {r.metadata.name: r for r in resources if isinstance(r, pb.VirtualIP) and ":" not in r.spec.address}
    return [by_name[step] for step in name.spec.after if step in by_name]


def _check_spec(name: pb.NetbiosName) -> Iterator[Problem]:
    for index, server in enumerate(name.spec.wins_servers):
        if ":" in server:
            yield f"spec.winsServers[{index}]", msg("validation.wins_not_ipv4", "must be an IPv4 address")


def _check_against_state(ref: Ref, name: pb.NetbiosName, state: PendingState) -> Iterator[Problem]:
    for other, obj in state.objects(ref.kind):
        if other != ref and _exclusive_claims(obj.netbios_name) == _exclusive_claims(name):
            message = msg(
                "validation.already_claimed",
                "{value} is already used by {other} of group {group!r}",
                value=name.spec.name,
                other=other,
                group=other.group,
            )
            yield "spec.name", message + state.prune_hint(other, ref)


def _check_group(resources: Mapping[Ref, Resource]) -> Iterator[tuple[Ref, str, str]]:
    users: dict[str, Ref] = {}
    for ref, name in sorted(resources.items(), key=lambda item: item[0]):
        if not isinstance(name, pb.NetbiosName):
            continue
        addresses = addresses_of(name, resources.values())
        if not addresses:
            message = msg("validation.netbios_needs_address", "must list the IPv4 VirtualIP to which the name resolves")
            yield ref, "spec.after", message
        for address in addresses:
            if (other := users.setdefault(address.metadata.name, ref)) != ref:
                message = msg(
                    "validation.netbios_address_shared",
                    "{address} already has the name {other}; give each name its own VirtualIP",
                    address=address.metadata.name,
                    other=other,
                )
                yield ref, "spec.after", message
            if not name.spec.wins_servers and ipaddress.ip_interface(address.spec.address).network.num_addresses <= 2:
                message = msg(
                    "validation.netbios_no_broadcast",
                    "{address} has no broadcast address; use the prefix length of its network, or set winsServers",
                    address=address.spec.address,
                )
                yield ref, "spec.after", message


def _exclusive_claims(name: pb.NetbiosName) -> dict[str, str]:
    return {"name": name.spec.name.upper()}


KIND = ResourceKind[pb.NetbiosName](
    name="NetbiosName",
    field="netbios_name",
    plural="netbiosnames",
    aliases=("netbios",),
    message=pb.NetbiosName,
    check_spec=_check_spec,
    check_in_state=_check_against_state,
    check_group=_check_group,
    farm_obstacle=msg("validation.farm_netbios_name", "every node would answer for the name"),
    claims=_exclusive_claims,
    outlives_lease=False,  # The address filter drops everything that it sends.
    can_freeze=lambda resource: True,
    columns=(
        Column("NETBIOS NAME", lambda name: name.spec.name.upper()),
        Column("SERVERS", lambda name: ",".join(name.spec.wins_servers)),
    ),
)
