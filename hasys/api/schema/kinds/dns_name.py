"""The DnsName kind: a name in the DNS that resolves to the node or the addresses of its group."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from hasys.api.schema.kinds.base import Column, Ref, ResourceKind
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState


def _check_against_state(ref: Ref, dns_name: pb.DnsName, state: PendingState) -> Iterator[Problem]:
    known = [member.name for member in state.resources_of_group(ref.group) if member.kind == "VirtualIP"]
    for index, name in enumerate(dns_name.spec.addresses):
        if name not in known:
            message = msg(
                "validation.unknown_virtual_ip",
                "group {group!r} has no VirtualIP {name!r} (available: {names})",
                group=ref.group,
                name=name,
                names=", ".join(sorted(known)) or msg("validation.none", "none"),
            )
            yield f"spec.addresses[{index}]", message
    for other, obj in state.objects(ref.kind):
        if other != ref and _exclusive_claims(obj.dns_name) == _exclusive_claims(dns_name):
            message = msg(
                "validation.already_claimed",
                "{value} is already used by {other} of group {group!r}",
                value=dns_name.spec.name,
                other=other,
                group=other.group,
            )
            yield "spec.name", message + state.prune_hint(other, ref)


def _exclusive_claims(dns_name: pb.DnsName) -> dict[str, str]:
    return {"name": dns_name.spec.name.rstrip(".").lower()}


KIND = ResourceKind[pb.DnsName](
    name="DnsName",
    field="dns_name",
    plural="dnsnames",
    aliases=("dns",),
    message=pb.DnsName,
    check_in_state=_check_against_state,
    farm_obstacle=msg("validation.farm_dns_name", "its address is the same on every node"),
    claims=_exclusive_claims,
    awaits_release=False,
    credential_files=lambda dns_name: (dns_name.spec.key_file,),
    editable=("ttl", "addresses"),
    outlives_lease=False,  # An earlier writer never overwrites the name.
    may_publish_node_address=True,
    can_freeze=lambda resource: True,
    columns=(
        Column("DNS NAME", lambda dns_name: dns_name.spec.name),
        Column("SERVERS", lambda dns_name: ",".join(dns_name.spec.servers)),
    ),
    published_addresses=lambda resource: resource.spec.addresses,
)
