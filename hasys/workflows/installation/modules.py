"""Install a module as a new group, or upgrade the group of an installed module."""

import asyncio
import shlex
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass, replace
from itertools import product
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import Ref, ref_of, unwrap_resource
from hasys.api.schema.manifest import Manifests, load
from hasys.api.schema.node_steps.base import parse_command
from hasys.api.schema.render import to_yaml
from hasys.model.coded_messages import concat, join_texts, msg, transform_keeping_codes
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.modules import templates
from hasys.modules.definition import Module, is_condition_met
from hasys.modules.site_addresses import add_site_addresses
from hasys.util.cancellation import finish_despite_cancellation
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.installation import preflight, rollback, upgrade
from hasys.workflows.installation.overrides import keep_edits, keep_overrides
from hasys.workflows.installation.rollback import PREPARE_TIMEOUT_SECONDS as PREPARE_TIMEOUT_SECONDS
from hasys.workflows.installation.upgrade import SITE_ADDRESS_KEY as SITE_ADDRESS_KEY
from hasys.workflows.manifests.apply import apply_manifests
from hasys.workflows.manifests.directory_check import find_cleared_flags
from hasys.workflows.manifests.reservations import shared_device
from hasys.workflows.manifests.warnings import find_warnings
from hasys.workflows.node_calls import call_step, reachable_servers, run_on_node
from hasys.workflows.node_selection import check_server_requirements, eligible_nodes
from hasys.workflows.operations import run_operation_or_raise, wait_for_stop
from hasys.workflows.per_site_virtual_ips import GroupAddresses, parse_virtual_address, resolve_addresses
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.tracking import TrackedCommand, find_interrupted, track_command
from hasys.workflows.volumes import module_volume_setup
from hasys.workflows.wait import wait_until_running

if TYPE_CHECKING:
    from hasys.api.client import Client

READY_TIMEOUT_SECONDS = 60
"""The timeout for each readiness command on a server. Such a command may have to start a daemon."""

_WAIT_UNTIL_WRITABLE_COMMAND = ("sh", "-c", 'for n in $(seq 300); do [ ! -w "$0" ] || break; sleep 0.1; done')
"""Waits until the directory that is appended as an argument is writable, for at most 30 s.

A directory that is no longer replicated stays read-only until the agent releases it, which the agent does not report.
"""


@dataclass(frozen=True, slots=True)
class InstallPlan:
    """An installation or upgrade for which all servers are ready."""

    definition: Module
    nodes: Sequence[str]
    values: Mapping[str, str]
    """The parameter values that are saved with the group."""
    manifest: str
    addresses: GroupAddresses | None
    volume: module_volume_setup.PendingVolume | None
    steps: Sequence[str]
    """The commands that prepare each server. An upgrade has none."""
    is_upgrade: bool
    warnings: Sequence[str] = ()
    """What the user should know before the plan is executed."""
    obsolete: Sequence[Ref] = ()
    """The objects that an upgrade deletes."""
    restart_on: str = ""
    """The node on which an upgrade restarts the group, for ``replaces_service`` or ``changes_directories``."""
    released: Sequence[str] = ()
    """The directories that an upgrade stops replicating."""
    replaces_service: bool = False
    """Whether an upgrade deletes a resource that runs the service, which must stop before its successor starts."""
    changes_directories: bool = False
    """Whether an upgrade adds or removes a replicated directory."""
    command: str = "hasys protect --module"
    """The command that ``hasys status`` names while the installation is unfinished."""
    source: str = ""
    """The path of a module that is not included with hasys."""
    display_name: str = ""


async def select_nodes_and_saved_values(
    cluster: Client, group: str, requested: Sequence[str], local_node: str, *, is_upgrade: bool
) -> tuple[list[str], dict[str, str]]:
    """Return the nodes of the group and its saved parameter values. Raises :class:`Refused`.

    By default a new group gets all servers, starting with ``local_node``, which holds the authoritative data.
    """
    servers = list(await eligible_nodes(cluster))
    unknown = [name for name in (*requested, *filter(None, [local_node])) if name not in servers]
    if unknown:
        raise Refused(
            msg(
                "module_install.ineligible_node",
                "{node} cannot run groups; choose from {names}",
                node=unknown[0],
                names=", ".join(servers),
            )
        )
    groups = {obj.group.metadata.name: obj.group for obj in (await cluster.list("Group")).objects}
    if group in groups and not is_upgrade:
        raise _group_exists_error(group)
    if is_upgrade:
        stored = await upgrade.fetch_stored_group(cluster, group)
        return [node.name for node in sorted(stored.group.spec.nodes, key=lambda n: -n.priority)], stored.values
    return list(requested) or [local_node, *(name for name in servers if name != local_node)], {}


def _group_exists_error(group: str) -> Refused:
    return Refused(
        msg(
            "module_install.group_exists",
            t"group {group} already exists; run 'hasys module upgrade {group}', or choose another --group",
        )
    )


async def installed_module(cluster: Client, group: str) -> pb.Module:
    """Return the record of the module from which a group was created. Raises :class:`NotFound`."""
    for obj in (await cluster.list("Group")).objects:
        if obj.group.metadata.name == group:
            return obj.group.spec.module
    raise NotFound(msg("module_install.group_not_found", t"group {group!r} does not exist"))


async def plan_install(
    cluster: Client,
    definition: Module,
    group: str,
    nodes: Sequence[str],
    values: Mapping[str, str],
    *,
    site_addresses: Sequence[str] = (),
    is_upgrade: bool = False,
    manifest_only: bool = False,
    is_provisional: bool = False,
    keeps_edits: bool = False,
    on_progress: ProgressCallback = ignore_progress,
) -> InstallPlan:
    """Check the servers and render the manifest, without changing anything. Raises :class:`Refused`.

    ``values`` holds a value for every parameter whose condition is met, and the first of ``nodes`` has the service's
    data. With ``manifest_only``, a plan that needs more than its manifest and its steps is refused. With
    ``is_provisional``, only the first node is checked, because the others have yet to be prepared. With
    ``keeps_edits``, an upgrade keeps everything that differs from what the module defines for the saved values.
    """
    values = dict(values)
    addresses = await _resolve_addresses(cluster, definition, values, nodes, site_addresses)
    requirements = render_requirements(definition, values, group)
    checked = nodes[:1] if is_provisional else nodes
    await check_server_requirements(cluster, checked, requirements, READY_TIMEOUT_SECONDS)
    stored = await upgrade.fetch_stored_group(cluster, group) if is_upgrade else None
    if stored is not None:
        upgrade.check_same_storage(stored, values)
    warnings = await _check_service(cluster, definition, group, checked, values, addresses, stored)
    steps = [
        templates.render_command(definition, step.run, {**values, "group": group})
        for step in definition.prepare
        if is_condition_met(step.when, values)
    ]
    volume = None
    if templates.needs_new_volume(values):
        if is_upgrade or manifest_only:
            raise Refused(
                msg(
                    "module_install.volume_missing",
                    "{device} is not a DRBD volume yet; run 'hasys protect --module' without --save-to to create it",
                    device=values["device"],
                )
            )
        virtual_ips = [str(addresses.address)] if addresses is not None else []
        volume = await module_volume_setup.plan_volume(cluster, group, values, nodes, on_progress, virtual_ips)
        values["device"] = volume.plan.device
    created = load_manifest(definition, _render(definition, values, group, nodes, addresses)).objects
    warnings += await find_cleared_flags(cluster, created)
    if values.get("data") == "disk" and not (is_upgrade or manifest_only):
        await preflight.check_shared_disk(cluster, values.get("device", ""), created, nodes, READY_TIMEOUT_SECONDS)
        disks = list(filter(None, map(shared_device, filter(None, map(unwrap_resource, created)))))
        warnings += await preflight.check_reservations(cluster, group, disks, checked)
    record = {**values, upgrade.OBJECTS_KEY: upgrade.format_object_list(created)}
    text = _render(definition, record, group, nodes, addresses)
    if stored is None:
        return InstallPlan(definition, nodes, values, text, addresses, volume, steps, False, warnings)
    merged = upgrade.merge_objects(definition, load_manifest(definition, text).objects, stored)
    if keeps_edits:
        # An earlier release may have saved no value for a parameter that a shared part has gained.
        required = (item for item in definition.parameters if not item.optional)
        saved = {
            item.name: values.get(item.name, "") for item in required if is_condition_met(item.when, stored.values)
        }
        text = _render(definition, saved | stored.values, group, nodes, addresses)
        unedited = upgrade.merge_objects(definition, load_manifest(definition, text).objects, stored).objects
        objects, notes = keep_edits(merged.objects, unedited, stored.group, stored.members)
        merged, warnings = replace(merged, objects=objects), [*warnings, *notes]
    warnings += keep_overrides(merged.objects, stored.group, stored.members)
    await upgrade.check_changed_monitors(cluster, merged.objects, stored)
    text = "---\n".join(to_yaml(obj, status=False) for obj in merged.objects)
    directories = upgrade.directory_paths([*merged.objects, *merged.kept])
    if directories - stored.directories and not stored.active:
        warnings.append(
            msg(
                "module_install.start_selects_files",
                "the next start decides whose files in {paths} are used; run 'hasys start {group} --to NODE' with "
                "the node that has the right ones",
                paths=", ".join(sorted(directories - stored.directories)),
                group=group,
            )
        )
    replaces_service = any(ref.kind in rollback.SERVICE_KINDS for ref in merged.obsolete)
    changes_directories = directories != stored.directories
    restart_on = stored.active if changes_directories or replaces_service else ""
    released = sorted(stored.directories - directories)
    return InstallPlan(
        definition, nodes, values, text, addresses, None, (), True, warnings, merged.obsolete, restart_on, released,
        replaces_service, changes_directories,
    )  # fmt: skip


def render_requirements(
    definition: Module, values: Mapping[str, str], group: str, unanswered: Collection[str] = ()
) -> dict[str, str]:
    """Return the commands that must succeed on every node, each with its error message.

    Requirements that depend on the ``unanswered`` parameters are left out.
    """
    variables = {**values, "group": group}
    return {
        templates.render_command(definition, need.test, variables): transform_keeping_codes(
            need.message, lambda text: templates.substitute_placeholders(text, variables)
        )
        for need in definition.requirements
        if is_condition_met(need.when, values)
        and (templates.parameters_used(definition, need.test) | need.when.keys()).isdisjoint(unanswered)
    }


async def check_requirements(cluster: Client, nodes: Sequence[str], requirements: Mapping[str, str]) -> None:
    """Run the result of :func:`render_requirements` on the nodes. Raises :class:`Refused`."""
    await check_server_requirements(cluster, nodes, requirements, READY_TIMEOUT_SECONDS)


async def _check_service(
    cluster: Client, definition: Module, group: str, nodes: Sequence[str], values: dict[str, str],
    addresses: GroupAddresses | None, stored: upgrade.StoredGroup | None,
) -> list[str]:  # fmt: skip
    """Check the service's configuration, and return warnings. Raises :class:`Refused`.

    If the configuration cannot be replicated, that is turned off in ``values``, so that the module still installs.
    """
    source = stored.active if stored is not None and stored.active else nodes[0]
    replicated = stored.directories if stored is not None else set()
    added = [path for path in preflight.config_directories(values) if path not in replicated]
    checks_address = preflight.checks_address(values)
    if obstacle := await preflight.find_config_obstacle(cluster, added, nodes):
        values[preflight.CONFIG_KEY], warnings = "local", [obstacle]
    else:
        warnings = list(await preflight.find_node_specific_config(cluster, added, source))
    if checks_address and addresses is not None:
        # Replicated configuration replaces that of the other nodes.
        checked = [source] if preflight.config_directories(values) else nodes
        variables = {**values, "group": group}
        try:
            await preflight.check_listeners(cluster, definition, variables, addresses.address, checked)
        except Refused as error:  # A warning may explain why a Standby's own configuration matters.
            raise Refused(join_texts("\n", [concat(error), *warnings])) from None
    return warnings


def _render(
    definition: Module, values: Mapping[str, str], group: str, nodes: Sequence[str], addresses: GroupAddresses | None
) -> str:
    text = templates.render_manifest(definition, values, group, nodes)
    if addresses is None or not addresses.remote_nodes:
        return text
    remote_sites = {
        site: (str(address), addresses.nodes_at(site)) for site, address in addresses.site_addresses.items()
    }
    return add_site_addresses(
        text, str(addresses.address), [node for node in nodes if node not in addresses.remote_nodes], remote_sites
    )


async def manifests_to_apply(cluster: Client, plan: InstallPlan) -> Manifests:
    """Return the objects of a plan, and for an upgrade the current state of the user's objects that it affects."""
    manifests = load_manifest(plan.definition, plan.manifest)
    if plan.is_upgrade:
        stored = await upgrade.fetch_stored_group(cluster, _group_name(manifests))
        manifests.objects += upgrade.additions_to_apply(manifests.objects, plan.obsolete, stored)
    return manifests


def _group_name(manifests: Manifests) -> str:
    return next(ref.name if ref.kind == "Group" else ref.group for ref in map(ref_of, manifests.objects))


async def validate_plan(cluster: Client, plan: InstallPlan, timeout: float) -> None:
    """Raise :class:`Refused` if the cluster would reject the objects of a plan. Nothing is changed."""
    manifests = await manifests_to_apply(cluster, plan)
    async for _ in apply_manifests(cluster, manifests, timeout, dry_run=True, prune=bool(plan.obsolete)):
        pass


async def execute_install(
    cluster: Client,
    plan: InstallPlan,
    timeout: float,
    *,
    dry_run_first: bool = True,
    on_progress: ProgressCallback = ignore_progress,
    on_applied: ProgressCallback = ignore_progress,
    on_warning: ProgressCallback = ignore_progress,
    on_given_back: Callable[[str], None] = lambda node: None,
) -> None:
    """Create the volume, prepare the servers, apply the manifest, and wait until its objects run.

    Preparing a server may stop the service, so a rejection of the manifest must be known before. Turn ``dry_run_first``
    off only after a dry run of your own. ``on_applied`` receives a line for each object.

    If an installation fails or is interrupted, the service is given back as it was, and the error says what was done.
    ``on_given_back`` then receives the node that has the current data.
    """
    manifests = load_manifest(plan.definition, plan.manifest)
    group = _group_name(manifests)

    async def apply() -> None:
        request = await manifests_to_apply(cluster, plan)
        async for ref, action in apply_manifests(cluster, request, timeout, prune=bool(plan.obsolete)):
            on_applied(msg("module_install.object_applied", "{ref} {state}", ref=ref, state=action))
        for line in find_warnings(manifests.objects):
            on_warning(line)

    async def wait() -> None:
        for line in await wait_until_running(cluster, map(ref_of, manifests.objects), timeout):
            on_warning(line)

    if dry_run_first:
        await validate_plan(cluster, plan, timeout)
    if plan.is_upgrade:
        async with _stopped(cluster, group, plan.restart_on, timeout) if plan.restart_on else nullcontext():
            await apply()
            await _wait_until_released(cluster, plan.released, plan.nodes)
        await wait()
        return
    if await rollback.find_group(cluster, group) is not None:  # A rollback must not delete another's group.
        raise _group_exists_error(group)
    if plan.volume is not None:
        await module_volume_setup.create_volume(cluster, plan.volume, on_progress)
    earlier = await find_interrupted(cluster, group)
    variables, first = {**plan.values, "group": group}, plan.nodes[0]
    undo = await rollback.plan_undo(cluster, plan.definition, variables, plan.nodes, plan.steps, manifests.objects)
    if earlier_undo := rollback.Undo.load(earlier):
        undo = undo.including(earlier_undo)
    is_on_volume = plan.volume is not None and earlier is not None and earlier_undo is None
    if plan.volume and is_on_volume and await rollback.is_service_running(cluster, plan.definition, variables, first):
        await module_volume_setup.check_unused(cluster, plan.volume)
        is_on_volume = False
    unprotect, repeat = f"hasys unprotect {group}", _format_command_line(plan, group)
    remedy, saved = (repeat, "") if is_on_volume else (unprotect, undo.dump())
    # A group with managed data is kept even if it fails.
    expiry = pb.UnfinishedCommand.GroupStarted if undo.has_managed_data else pb.UnfinishedCommand.GroupRunning
    async with track_command(cluster, group, plan.command, remedy, expiry=expiry, undo=saved) as tracked:

        async def move_to_volume(volume: module_volume_setup.PendingVolume, *, is_staged: bool) -> None:
            """Make the copy final and create the group. In between, nothing could start the service."""
            nonlocal is_on_volume
            await tracked.update(remedy=repeat, undo="")
            was_on_volume, is_on_volume = is_on_volume, True
            try:
                await module_volume_setup.commit_data(cluster, volume, on_progress, is_staged=is_staged)
            except HasysError:
                if not was_on_volume and await module_volume_setup.is_unused(cluster, volume):
                    await tracked.update(remedy=remedy, undo=saved)
                    is_on_volume = False
                raise
            if tracked.superseded is not None:
                raise tracked.superseded
            await apply()

        try:
            await _prepare(cluster, plan)
            if plan.volume is None:
                await apply()
            else:
                is_staged = await module_volume_setup.stage_data(cluster, plan.volume, on_progress)
                await validate_plan(cluster, plan, timeout)  # The cluster may have changed during a long copy.
                await finish_despite_cancellation(move_to_volume(plan.volume, is_staged=is_staged))
            await wait()
        except (asyncio.CancelledError, HasysError, OSError) as error:
            if tracked.superseded is not None:
                raise
            result = await finish_despite_cancellation(
                _recover(cluster, undo, tracked, error, repeat if is_on_volume else "", on_given_back)
            )
            if isinstance(error, Refused):
                raise Refused(concat(error, "\n", result)) from None
            on_warning(result)  # Other errors keep their type, which decides the exit status.
            raise


async def _prepare(cluster: Client, plan: InstallPlan) -> None:
    """Run the steps on each node. A step of hasys itself explains its own failure."""
    for node, step in product(plan.nodes, dict.fromkeys(plan.steps)):
        if call := parse_command(shlex.split(step)):
            await call_step(cluster, node, call)
        else:
            failure = msg("module_install.step_failed", "command failed: {command}", command=step)
            await check_server_requirements(cluster, [node], {step: failure}, PREPARE_TIMEOUT_SECONDS)


def _format_command_line(plan: InstallPlan, group: str) -> str:
    """Return the command that repeats an installation. Unlike ``hasys protect``, it accepts a stopped service."""
    values = {**plan.values, **({"device": plan.volume.disk} if plan.volume is not None else {})}
    options = [f"--group={group}", *(f"--node={node}" for node in plan.nodes)]
    options += (f"--site-address={address}" for address in values.pop(SITE_ADDRESS_KEY, "").split())
    options += (f"--set={name}={value}" for name, value in values.items())
    options += [f"--display-name={plan.display_name}"] if plan.display_name else []
    return shlex.join(["hasys", "protect", "--module", plan.source or plan.definition.name, *options])


async def _wait_until_released(cluster: Client, paths: Sequence[str], nodes: Collection[str]) -> None:
    """Wait until directories that are no longer replicated are writable on those of ``nodes`` that are reachable."""
    for path in paths:
        for node in await reachable_servers(cluster):
            if node in nodes:
                await run_on_node(cluster, node, [*_WAIT_UNTIL_WRITABLE_COMMAND, path])


@asynccontextmanager
async def _stopped(cluster: Client, group: str, node: str, timeout: float) -> AsyncIterator[None]:
    """Stop a group, and afterward start it on ``node``, even after an error."""
    # A timed stop could end on another node, whose files would then become those of a new directory.
    async with track_command(cluster, group, "hasys module upgrade", f"hasys start {group} --to {node}"):
        try:
            await run_operation_or_raise(cluster, pb.OperationSpec(type=pb.OperationSpec.Stop, group=group), timeout)
            yield
        finally:
            await finish_despite_cancellation(wait_for_stop(cluster, group, timeout))
            start = pb.OperationSpec(type=pb.OperationSpec.Start, group=group, node=node)
            await finish_despite_cancellation(run_operation_or_raise(cluster, start, timeout))


async def _recover(
    cluster: Client, undo: rollback.Undo, tracked: TrackedCommand, error: BaseException, repeat: str,
    on_given_back: Callable[[str], None],
) -> str:  # fmt: skip
    """Give the service back where that is safe, and return a description of its state.

    ``repeat`` is the command that continues if the data may already be on a new volume, and otherwise empty.
    """
    group = undo.handback.group
    try:
        exists = await rollback.find_group(cluster, group) is not None
        if repeat and not exists:
            # A second attempt keeps the files on the volume, so it would lose whatever the service wrote in between.
            return msg(
                "module_install.continue_on_volume",
                "the service stays stopped, because its data may already be on the volume; to continue, run: {command}",
                command=repeat,
            )
        may_still_start = (
            exists and not isinstance(error, Refused) and await rollback.is_service_starting(cluster, group)
        )
        if may_still_start or (exists and undo.has_managed_data):
            tracked.is_finished = True
            return rollback.describe_kept_group(group)
        handback, summary = await rollback.give_back(cluster, undo, tracked)
        on_given_back(handback.holder)
        return summary
    except HasysError as second_error:
        return msg(
            "module_install.undo_impossible",
            "cannot undo the installation: {error}; when the cluster responds, run 'hasys unprotect {group}', or "
            "enable and start the service on {node} if the group does not exist",
            error=second_error,
            group=group,
            node=undo.handback.holder,
        )


async def _resolve_addresses(
    cluster: Client, definition: Module, values: dict[str, str], nodes: Sequence[str], site_addresses: Sequence[str]
) -> GroupAddresses | None:
    """Return the group's client addresses, or None if it has none.

    Also stores ``site_addresses`` in ``values``, so that they are saved with the group.
    """
    address = next(
        filter(
            None, (values.get(parameter.name) for parameter in definition.parameters if parameter.type == "address")
        ),
        None,
    )
    if address is None:
        return None
    if site_addresses:
        values[SITE_ADDRESS_KEY] = " ".join(site_addresses)
    return await resolve_addresses(cluster, nodes, parse_virtual_address(address), site_addresses)


def load_manifest(definition: Module, text: str) -> Manifests:
    """Parse the rendered manifest of a module."""
    return load(
        [(msg("module_install.rendered_source", "{module} (with these parameters)", module=definition.name), text)]
    )
