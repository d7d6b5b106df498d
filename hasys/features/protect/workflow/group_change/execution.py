"""Carry out the change of a group, undo it after a failure, and resolve one that was interrupted."""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from hasys.api.schema.unfinished_commands import GROUP_CHANGE
from hasys.features.protect.workflow.group_change.transition import (
    GroupChange,
    Transition,
    fetch_objects,
    find_groups_elsewhere,
)
from hasys.features.protect.workflow.handback import repeat_once
from hasys.features.protect.workflow.jobs import wait_for_gated_runs
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.util import dataclass_json
from hasys.util.cancellation import finish_despite_cancellation
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import group_ref
from hasys.workflows.operations import run_operation_or_raise
from hasys.workflows.progress import ProgressCallback
from hasys.workflows.tracking import find_interrupted, track_command, wait_for_abandoned_steps

if TYPE_CHECKING:
    from hasys.api.client import Client


@dataclass(frozen=True, slots=True)
class SavedChange:
    """A :class:`GroupChange` as it is stored with the unfinished command. The names must not change."""

    holder: str
    before: str
    after: str
    sockets: Mapping[str, tuple[str, ...]]
    are_standbys_released: bool
    jobs: Mapping[str, tuple[str, ...]]


def _dump(change: GroupChange) -> str:
    before, after = layouts.encode(change.before), layouts.encode(change.after)
    saved = SavedChange(change.holder, before, after, change.sockets, change.are_standbys_released, change.jobs)
    return dataclass_json.encode(saved).decode()


async def find_unfinished(cluster: Client, group: str) -> GroupChange | None:
    """Return the interrupted change of a group. Raises ``Refused`` if a command is still running for the group."""
    if (record := await find_interrupted(cluster, group)) is None or record.command != GROUP_CHANGE:
        return None
    saved: SavedChange = dataclass_json.decode(SavedChange, record.undo.encode())
    before, after = layouts.decode(saved.before), layouts.decode(saved.after)
    return GroupChange(group, saved.holder, before, after, saved.sockets, saved.are_standbys_released, saved.jobs)


async def is_in_effect(cluster: Client, change: GroupChange) -> bool:
    """Return whether the group already runs with the change, so that completing it interrupts nothing."""
    objects = await fetch_objects(cluster, layouts.group_names(change.before))
    stored = layouts.layout_of(objects.values())
    return (
        stored.keys() & (change.before | change.after).keys() == change.after.keys()
        and not layouts.needs_restart(stored, change.after)
        and objects[group_ref(change.group)].group.status.phase in ("Running", "Degraded")
    )


async def gather_groups(cluster: Client, change: GroupChange, timeout: float, on_progress: ProgressCallback) -> bool:
    """Move the groups to the holder, and return whether any had to move. Only an in-sync replica is accepted."""
    names = find_groups_elsewhere(change, await fetch_objects(cluster, layouts.group_names(change.before)))
    for name in names:
        await wait_for_gated_runs(cluster, [name], on_progress)
        on_progress(msg("group_change.moving", "moving group {group} to {node}", group=name, node=change.holder))
        move = pb.OperationSpec(type=pb.OperationSpec.Switchover, group=name, node=change.holder)
        await run_operation_or_raise(cluster, move, timeout)
    return bool(names)


async def execute_change(cluster: Client, change: GroupChange, timeout: float, on_progress: ProgressCallback) -> None:
    """Change the groups, which run on the holder. After a failure, restore them and raise :class:`Refused`."""
    if layouts.needs_restart(change.before, change.after):
        await wait_for_gated_runs(cluster, layouts.group_names(change.before), on_progress)
    objects = await fetch_objects(cluster, layouts.group_names(change.before))
    stored = layouts.layout_of(objects.values())
    changed = sorted(ref for ref in stored | change.before if stored.get(ref) != change.before.get(ref))
    if changed := changed or list(map(group_ref, find_groups_elsewhere(change, objects))):
        raise Refused(
            msg(
                "group_change.changed_meanwhile",
                "{ref} was changed after the plan was made; run this command again",
                ref=changed[0],
            )
        )
    await run_transition(cluster, change, timeout, on_progress, is_undo=False)


async def run_transition(
    cluster: Client, change: GroupChange, timeout: float, on_progress: ProgressCallback, *, is_undo: bool
) -> None:
    """Complete or undo a change, whatever state it is in. Until that is done, the cluster names the remedy."""
    remedy, never = f"{GROUP_CHANGE} {change.group}", pb.UnfinishedCommand.Never
    async with track_command(cluster, change.group, GROUP_CHANGE, remedy, expiry=never, undo=_dump(change)) as tracked:

        async def run(*, is_undo: bool) -> None:
            await wait_for_abandoned_steps(cluster, [*change.sockets, "node service release"], timeout)
            await Transition(
                cluster, change, lambda: tracked.update(undo=_dump(change)), timeout, on_progress, is_undo=is_undo
            ).run()

        async def undo(cause: str) -> None:
            notice = msg("group_change.undoing", t"undoing the change of {change.group}")
            on_progress(concat(cause, notice))
            try:
                await repeat_once(partial(run, is_undo=True), on_progress)
            except HasysError as failure:
                advice = msg(
                    "group_change.undo_failed",
                    "the change is not fully undone ({error}); to continue, run 'hasys protect --group {group}'",
                    error=failure,
                    group=change.group,
                )
                raise Refused(concat(cause, advice)) from None
            tracked.is_finished = True

        if is_undo:
            await finish_despite_cancellation(undo(""))
            return
        try:
            await run(is_undo=False)
        except (asyncio.CancelledError, HasysError) as error:
            if tracked.superseded is not None:
                raise
            cause = concat(str(error) or msg("protect.interrupted", "interrupted"), "\n")
            await finish_despite_cancellation(undo(cause))
            if isinstance(error, HasysError):
                raise Refused(concat(cause, describe_undone(change))) from None
            on_progress(describe_undone(change))
            raise


def describe_undone(change: GroupChange) -> str:
    text = msg("group_change.undone", t"the change was undone; see 'hasys status {change.group}'")
    if units := layouts.added_units(change.before, change.after):
        note = msg(
            "group_change.undone_units",
            "systemd runs {names} on {node} again; the other nodes may have them disabled",
            names=", ".join(units),
            node=change.holder,
        )
        return concat(text, "\n", note)
    return text
