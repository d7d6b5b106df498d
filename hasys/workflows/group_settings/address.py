"""Change a virtual IP while its group runs. See docs/development/architecture/addresses.md.

The new address comes up beside the old one, which is removed last. Each step is an ordinary apply after which the group
serves and can fail over. The steps depend only on the stored objects, so the same command completes an interrupted
change, and the command with the old address reverses it.
"""

import shlex
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from ipaddress import ip_interface
from typing import TYPE_CHECKING

from hasys.api.schema.errors import Invalid
from hasys.api.schema.field_rules import check_immutable_fields
from hasys.api.schema.kinds import MEMBER_KINDS, Ref, metadata, ref_of, resource_kind, spec_of, unwrap, unwrap_resource
from hasys.api.schema.restart_plan import plan_restart
from hasys.model.addresses import strip_prefix_length
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import Refused
from hasys.model.farm_names import farm_of, is_instance
from hasys.model.manager_protection import MANAGER_UNIT
from hasys.model.placement_records import Phase
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
from hasys.workflows import tracking
from hasys.workflows.group_settings import address_edits as edits
from hasys.workflows.group_settings.address_edits import Objects
from hasys.workflows.group_settings.address_usage import find_bound_programs, find_files
from hasys.workflows.group_settings.fields import NO_RESTART, describe_disruptions, describe_restart, store_objects
from hasys.workflows.installation.upgrade import directory_paths, fetch_stored_group
from hasys.workflows.node_calls import reachable_servers
from hasys.workflows.operations import run_operation_or_raise
from hasys.workflows.progress import ProgressCallback
from hasys.workflows.wait import wait_until_gone, wait_until_running

if TYPE_CHECKING:
    from hasys.api.client import Client

REBIND_SECONDS = 5.0
"""The time that a program gets to discover the new address by itself."""


@dataclass(slots=True)
class AddressPlan:
    """A change that has passed its checks."""

    ref: Ref
    old: str
    spec: pb.VirtualIPSpec
    is_needed: bool = True
    before: Objects = field(default_factory=dict)
    after: Objects = field(default_factory=dict)
    """The group's objects and the monitors of other groups, once they name the new address."""
    effects: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    """What still names the old address, and is for the user to change."""
    may_restart: bool = False
    """Whether the programs restart if one of them listens only on the old address."""


def list_addresses(objects: Objects) -> dict[Ref, str]:
    """Return the group's virtual IPs. During a change, the old one stands in until the new one exists."""
    addresses: dict[Ref, str] = {}
    for ref, obj in objects.items():
        if successor := obj.virtual_ip.metadata.labels.get(edits.REPLACED_LABEL):
            addresses.setdefault(ref._replace(name=successor), obj.virtual_ip.spec.address)
        elif obj.HasField("virtual_ip"):
            addresses[ref] = obj.virtual_ip.spec.address
    return addresses


def find_main_address(group: str, objects: Objects) -> Ref:
    """Return the virtual IP that the group's setting ``address`` stands for. Raises ``Refused``."""
    refs = sorted(list_addresses(objects))
    if not refs:
        raise Refused(msg("config.no_address", t"{group} has no virtual IP; add a VirtualIP with 'hasys apply'"))
    if main := next((ref for ref in refs if len(refs) == 1 or ref.name == f"{group}-ip"), None):
        return main
    raise Refused(
        msg(
            "config.several_addresses",
            "{group} has several virtual IPs; name one of these instead of the group: {names}",
            group=group,
            names=", ".join(map(str, refs)),
        )
    )


def with_stored_interface(obj: pb.Object, stored: Objects) -> pb.Object:
    """Complete a virtual IP in place as the leader would, so that a comparison shows only real changes."""
    before = stored.get(ref_of(obj), pb.Object()).virtual_ip.spec
    if before.HasField("interface") and not obj.virtual_ip.spec.HasField("interface"):
        obj.virtual_ip.spec.interface.CopyFrom(before.interface)
    return obj


async def fetch_objects(cluster: Client, group: str) -> Objects:
    stored = await fetch_stored_group(cluster, group)
    return {Ref("Group", "", group): pb.Object(group=stored.group), **stored.members}


async def plan_change(cluster: Client, ref: Ref, text: str, timeout: float) -> AddressPlan:
    """Check a change of the virtual IP ``ref`` to the address ``text``. Raises ``Refused``."""
    objects = await fetch_objects(cluster, ref.group)
    former = edits.find_former(objects, ref.name)
    current = objects[former or ref].virtual_ip.spec
    plan = AddressPlan(ref, current.address, _build_spec(current, text))
    if former is None and plan.spec.address == plan.old:
        plan.is_needed = False
        return plan
    tracking.check_no_group_change(await tracking.find_interrupted(cluster, ref.group))
    others = await _fetch_other_members(cluster, ref.group)
    plan.before = {**objects, **{key: obj for key, obj in others.items() if key.kind == "Monitor"}}
    plan.after = edits.replace_mentions(plan.before, plan.old, plan.spec.address)
    _check_is_supported(plan)
    old, new = strip_prefix_length(plan.old), strip_prefix_length(plan.spec.address)
    group, reachable = objects[Ref("Group", "", ref.group)].group, await reachable_servers(cluster)
    nodes = [name for name in current.nodes or [node.name for node in group.spec.nodes] if name in reachable]
    is_added = (
        former is not None and ref in objects and strip_prefix_length(objects[ref].virtual_ip.spec.address) == new
    )
    if not is_added:
        await _validate(cluster, plan, objects, former or ref, timeout)
    active = [item.status.assignment.node for item in await _fetch_serving(cluster, ref.group)]
    programs = _list_programs(ref.group, objects)
    if former is not None and ref in objects and not is_added:
        abandoned = strip_prefix_length(objects[ref].virtual_ip.spec.address)
        plan.may_restart = bool(programs and await find_bound_programs(cluster, active, abandoned, old))
    if plan.spec.address == plan.old:
        plan.effects.append(describe_restart(programs) if plan.may_restart else NO_RESTART)
        return plan
    if new == old:
        plan.effects.append(msg("config.effect_same_address", "The address may be unreachable for a moment."))
        return plan
    for node in nodes:
        directories = sorted(directory_paths(objects.values())) if node in active else []
        if files := await find_files(cluster, node, old, directories):
            plan.notes.append(
                msg(
                    "config.files_name_address",
                    "These files on {node} contain {address}, and hasys does not change them:",
                    node=node,
                    address=old,
                )
                + "".join(f"\n  {path}" for path in files)
            )
    bound = await find_bound_programs(cluster, active, old, new)
    plan.may_restart |= bool(bound and programs) and (is_added or not plan.notes)
    _describe_effects(plan, group, bound, programs)
    plan.notes += _describe_other_users(plan, others)
    return plan


def _build_spec(current: pb.VirtualIPSpec, text: str) -> pb.VirtualIPSpec:
    old, spec = ip_interface(current.address), pb.VirtualIPSpec()
    try:
        new = ip_interface(text)
    except ValueError:
        raise Refused(
            msg(
                "config.invalid_address", "address: {value!r} is not an IP address, such as 192.0.2.50", value=text[:64]
            )
        ) from None
    if new.version != old.version:
        raise Refused(
            msg(
                "config.other_ip_version",
                "address: {address} is of another IP version; add a second VirtualIP with 'hasys apply'",
                address=text,
            )
        )
    is_same_network = new.ip in old.network or old.network.num_addresses == 1
    if "/" not in text and not is_same_network:
        raise Refused(
            msg(
                "config.prefix_required",
                "address: {address} is outside {network}; check it, or add the prefix length of its network",
                address=text,
                network=old.network,
            )
        )
    spec.CopyFrom(current)
    spec.address = str(new) if "/" in text else f"{new.ip}/{old.network.prefixlen}"
    if not is_same_network:
        spec.ClearField("interface")  # The leader finds it, or refuses an address that no node can serve.
    return spec


def _check_is_supported(plan: AddressPlan) -> None:
    for ref, obj in plan.before.items():
        spec = spec_of(unwrap(obj))
        if getattr(spec, "unit", "") == MANAGER_UNIT:
            raise Refused(
                msg(
                    "config.manager_address",
                    "the web manager's certificate names this address; run 'hasys manager unprotect', and protect "
                    "it again with the new address",
                )
            )
        if any(check_immutable_fields(spec, spec_of(unwrap(plan.after[ref])), "spec")):
            raise Refused(
                msg(
                    "config.address_fixed_in",
                    t"{ref} is tied to this address; give it and the virtual IP new names and the new address in "
                    t"the manifest, and apply that with --prune",
                )
            )


async def _validate(cluster: Client, plan: AddressPlan, objects: Objects, old: Ref, timeout: float) -> None:
    """Have the leader check the result. The new address needs a provisional name, because its own is still taken."""
    trial = old._replace(name=f"{plan.ref.name[:50]}-new-address")
    result = edits.remove(edits.add({ref: plan.after[ref] for ref in objects}, old, trial, plan.spec), old, trial)
    try:
        await store_objects(cluster, list(result.values()), objects, timeout, dry_run=True, prune=True)
    except Refused as error:  # If the address is invalid, the other faults only say that it is missing.
        faults = error.__cause__.faults if isinstance(error.__cause__, Invalid) else ()
        if own := [replace(fault, ref=plan.ref) for fault in faults if fault.ref == trial]:
            raise Invalid(own) from None
        raise


def _list_programs(group: str, objects: Objects) -> list[str]:
    with suppress(Refused):
        return list(plan_restart(group, filter(None, map(unwrap_resource, objects.values()))))
    return []


def _describe_effects(plan: AddressPlan, group: pb.Group, bound: Sequence[str], programs: Sequence[str]) -> None:
    old, new = strip_prefix_length(plan.old), strip_prefix_length(plan.spec.address)
    restarts = describe_disruptions(group, plan.before, plan.after.values())
    if bound:
        plan.effects.append(_describe_bound(bound, old))
    if bound and not plan.may_restart:
        plan.effects.append(msg("config.effect_both", "The group keeps both addresses for as long as that is so."))
    else:
        plan.effects.append(
            msg("config.effect_address", t"Connections to {old} will be closed, and clients must use {new}.")
        )
    plan.effects += [describe_restart(programs)] if plan.may_restart else restarts or [NO_RESTART]
    if ip_interface(plan.spec.address).ip not in ip_interface(plan.old).network:
        plan.effects.append(msg("config.effect_network", "The lists of allowed client networks are not changed."))
    if group.spec.mode == pb.GroupSpec.Farm:
        plan.effects.append(msg("config.effect_farm", "The farm changes one node at a time, which can take minutes."))
    resources = filter(None, map(unwrap_resource, plan.before.values()))
    if any(resource_kind(resource).may_publish_node_address for resource in resources):
        plan.effects.append(msg("config.effect_dns", "The group's DNS names follow within 30 seconds and their TTL."))


def _describe_bound(programs: Sequence[str], address: str) -> str:
    return msg(
        "config.bound_to_address",
        "{names} is bound to {address}.",
        names=", ".join(programs),
        address=address,
    )


def _describe_other_users(plan: AddressPlan, others: Objects) -> list[str]:
    replaced = edits.replace_mentions(others, plan.old, plan.spec.address)
    return [
        msg(
            "config.other_group_names_address", t"{ref} of group {ref.group} names the old address, and is not changed."
        )
        for ref, obj in others.items()
        if ref not in plan.before and replaced[ref] != obj
    ]


async def _fetch_other_members(cluster: Client, group: str, kinds: Sequence[str] = MEMBER_KINDS) -> Objects:
    objects = {ref_of(obj): obj for kind in kinds for obj in (await cluster.list(kind)).objects}
    return {
        ref: obj
        for ref, obj in objects.items()
        if ref.group != group and not is_instance(ref.group) and not metadata(obj).HasField("deleting")
    }


async def _fetch_serving(cluster: Client, name: str) -> list[pb.Group]:
    """Return the group if it serves, or the serving instances of a farm."""
    groups = (obj.group for obj in (await cluster.list("Group")).objects if farm_of(obj.group.metadata.name) == name)
    return [g for g in groups if g.spec.mode != pb.GroupSpec.Farm and g.status.phase in (Phase.RUNNING, Phase.DEGRADED)]


async def dismiss_record(cluster: Client, ref: Ref) -> None:
    """Remove the notice of a change that was interrupted after its last step."""
    await tracking.dismiss(cluster, f"address.{ref.group}")


class AddressChange:
    """Carries out a plan."""

    def __init__(self, cluster: Client, plan: AddressPlan, timeout: float, on_progress: ProgressCallback) -> None:
        self._cluster, self._plan, self._timeout, self._on_progress = cluster, plan, timeout, on_progress
        self._ref = plan.ref
        self._old, self._new = strip_prefix_length(plan.old), strip_prefix_length(plan.spec.address)

    async def run(self) -> None:
        """Raises ``HasysError``, after which the group still has its old address."""
        ref, spec = self._ref, self._plan.spec
        remedy, never = self._format_command(spec.address), pb.UnfinishedCommand.Never
        async with tracking.track_command(
            self._cluster, f"address.{ref.group}", "hasys config set", remedy, expiry=never
        ):
            former = await self._free_name()
            if self._new == self._old:
                await self._edit(lambda objects: self._finish(edits.add(objects, former, ref, spec), former))
                await self._wait_for([ref])
            else:
                await self._add_new(former)
                await self._move_programs()
                await self._edit(lambda objects: self._finish(objects, former))
            await self._wait_until_removed(former)

    def _format_command(self, address: str) -> str:
        ref = self._ref
        is_main = ref.name == f"{ref.group}-ip"
        target = [f"group/{ref.group}"] if is_main else [str(ref), "--group", ref.group]
        return shlex.join(["hasys", "config", "set", *target, f"address={address}"])

    async def _free_name(self) -> Ref:
        """Give the old address another name, and return that. Withdraw an unfinished change to a different address."""
        ref, objects = self._ref, await fetch_objects(self._cluster, self._ref.group)
        if edits.find_former(objects, ref.name) is None:
            objects = await self._edit(lambda objects: edits.rename_to_former(objects, ref))
        former = edits.find_former(objects, ref.name)
        assert former is not None
        if ref in objects and (abandoned := objects[ref].virtual_ip.spec.address) != self._plan.spec.address:
            await self._edit_and_wait(lambda objects: edits.replace_mentions(objects, abandoned, self._plan.old))
            await self._require_unbound(strip_prefix_length(abandoned), self._old)
            objects = await self._edit(lambda objects: edits.remove(objects, ref, former))
        if ref not in objects:
            await self._wait_until_removed(ref)
        return former

    async def _add_new(self, former: Ref) -> None:
        def add(objects: Objects) -> Objects:
            if self._ref in objects:
                return objects
            return self._replace_mentions(
                edits.add(objects, former, self._ref, self._plan.spec), lambda ref: not ref.group
            )

        await self._edit(add)
        await self._wait_for([self._ref])
        self._on_progress(msg("config.address_added", "added {address}", address=self._new))

    async def _move_programs(self) -> None:
        """Return once no program needs the old address to be reached."""
        plan = self._plan
        if any(unwrap_resource(obj) is not None and obj != plan.after[ref] for ref, obj in plan.before.items()):
            await self._edit_and_wait(self._replace_mentions)
        await self._require_unbound(self._old, self._new)

    async def _find_bound(self, leaving: str, staying: str) -> list[str]:
        bound: list[str] = []
        async for _ in Attempts(REBIND_SECONDS, REBIND_SECONDS / 2):
            nodes = [group.status.assignment.node for group in await _fetch_serving(self._cluster, self._ref.group)]
            if not (bound := await find_bound_programs(self._cluster, nodes, leaving, staying)):
                break
        return bound

    async def _require_unbound(self, leaving: str, staying: str) -> None:
        bound = await self._find_bound(leaving, staying)
        if bound and self._plan.may_restart:
            self._on_progress(msg("agent.resource_restarting", "restarting {name}", name=self._ref.group))
            restart = pb.OperationSpec(type=pb.OperationSpec.Restart, group=self._ref.group)
            await run_operation_or_raise(self._cluster, restart, self._timeout)
            bound = await self._find_bound(leaving, staying)
        if bound:
            advice = msg(
                "config.both_addresses",
                "{group} now has both addresses. Configure the program to listen on {address} or on all addresses, "
                "and run this command again, which restarts the group's programs. To keep the other address "
                "instead, run: {command}",
                group=self._ref.group,
                address=staying,
                command=self._format_command(f"{leaving}/{ip_interface(self._plan.old).network.prefixlen}"),
            )
            raise Refused(join_texts("\n", [_describe_bound(bound, leaving), advice]))

    def _finish(self, objects: Objects, former: Ref) -> Objects:
        return self._replace_mentions(edits.remove(objects, former, self._ref))

    def _replace_mentions(self, objects: Objects, is_selected: Callable[[Ref], bool] = lambda ref: True) -> Objects:
        return edits.replace_mentions(objects, self._plan.old, self._plan.spec.address, is_selected)

    async def _edit(self, edit: Callable[[Objects], Objects]) -> Objects:
        """Store an edit of the group and of the other groups' monitors, and return the group's new objects."""
        before = await fetch_objects(self._cluster, self._ref.group)
        monitors = await _fetch_other_members(self._cluster, self._ref.group, ["Monitor"])
        after = edit({**before, **monitors})
        objects = {ref: obj for ref, obj in after.items() if obj != monitors.get(ref)}
        await store_objects(self._cluster, list(objects.values()), {**before, **monitors}, self._timeout, prune=True)
        return {ref: obj for ref, obj in after.items() if ref not in monitors}

    async def _edit_and_wait(self, edit: Callable[[Objects], Objects]) -> None:
        before = await fetch_objects(self._cluster, self._ref.group)
        await self._edit(edit)
        await self._wait_for([ref for ref, obj in edit(before).items() if ref.group and obj != before[ref]])

    async def _wait_for(self, refs: Sequence[Ref]) -> None:
        serving = [group.metadata.name for group in await _fetch_serving(self._cluster, self._ref.group)]
        if serving and refs:
            awaited = {ref._replace(group=name) for ref in refs for name in (ref.group, *serving)}
            await wait_until_running(self._cluster, sorted(awaited), self._timeout)

    async def _wait_until_removed(self, ref: Ref) -> None:
        serving = [group.metadata.name for group in await _fetch_serving(self._cluster, ref.group)]
        await wait_until_gone(
            self._cluster, {ref._replace(group=name) for name in (ref.group, *serving)}, self._timeout
        )
