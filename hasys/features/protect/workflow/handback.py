"""Delete a group and return its services to systemd, on the node that has the current data.

The group is stopped first, so that the node with the current data can no longer change. The nodes then save what
remains to be done, because the deletion removes that information from the store. A second run continues from there.

From the stop on, a failed step ends the command only if the services would otherwise run twice or without their data.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    contextmanager,
    nullcontext,
    suppress,
)
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import Ref
from hasys.api.schema.node_steps import service_steps
from hasys.features.protect.workflow.disks import check_unused
from hasys.features.protect.workflow.jobs import GATING_STEPS, wait_for_gated_runs
from hasys.features.protect.workflow.unprotect import (
    COMMAND,
    UnprotectPlan,
    format_remedy,
    plan_handback,
    plan_unprotect,
)
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.model.service_protection import Handback
from hasys.util.cancellation import finish_despite_cancellation
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.installation import rollback
from hasys.workflows.installation.replica_metadata_removal import remove_replica_metadata
from hasys.workflows.node_calls import (
    call_step,
    reachable_servers,
)
from hasys.workflows.operations import run_operation_or_raise, wait_for_stop
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.tracking import (
    Superseded,
    TrackedCommand,
    track_command,
    wait_for_abandoned_steps,
)
from hasys.workflows.wait import wait_until_gone

if TYPE_CHECKING:
    from hasys.api.client import Client

REPEAT_SECONDS = 3.0


async def unprotect_group(
    cluster: Client,
    name: str,
    timeout: float,
    on_progress: ProgressCallback = ignore_progress,
    on_warning: ProgressCallback = ignore_progress,
) -> Handback:
    """Remove the protection of a group, or finish an earlier attempt. Return the handback that was carried out."""
    return await carry_out(cluster, lambda: plan_unprotect(cluster, name), timeout, on_progress, on_warning)


async def carry_out(
    cluster: Client, make_plan: Callable[[], Awaitable[UnprotectPlan]], timeout: float, on_progress: ProgressCallback,
    on_warning: ProgressCallback, *, enable: bool = True, is_rollback: bool = False,
) -> Handback:  # fmt: skip
    """Plan and carry out a handback. Without ``enable``, the services are started but do not start at boot."""

    async def plan_and_undo() -> UnprotectPlan:
        plan = await make_plan()
        if plan.undo is None:
            return plan
        return replace(plan, handback=await _undo_installation(cluster, plan.undo, on_progress))

    plan = await (repeat_once(plan_and_undo, on_warning) if is_rollback else plan_and_undo())
    if plan.undo is not None:
        return plan.handback
    return await _Return(cluster, plan.handback, timeout, on_progress, on_warning, enable, is_rollback).run()


async def repeat_once[Result](step: Callable[[], Awaitable[Result]], on_warning: ProgressCallback) -> Result:
    """Run a repeatable step on which a stopped service waits. An agent or a leader may just have restarted."""
    try:
        return await step()
    except Superseded, NotFound:
        raise
    except HasysError as error:
        on_warning(msg("unprotect.repeating", t"{error}; trying again"))
    await asyncio.sleep(REPEAT_SECONDS)
    return await step()


class _StandbyUnfinished(Exception):
    """Keeps the record of the command, so that ``hasys status`` names the remedy."""


@dataclass(slots=True)
class _Return:
    """One run of a handback. It remembers the holder, so that it can continue even if no node could save that."""

    cluster: Client
    handback: Handback
    timeout: float
    on_progress: ProgressCallback
    on_warning: ProgressCallback
    enable: bool
    is_rollback: bool
    """Whether the service may be down already, so that giving up would protect nothing."""
    stopped_on: str = ""
    """The node on which the group was serving when this run stopped it."""
    saved: Handback | None = None
    """The handback as it was before the deletion began."""

    async def run(self) -> Handback:
        with suppress(_StandbyUnfinished):
            async with AsyncExitStack() as stack:
                tracked = await self._prepare(stack)
                try:
                    await self._stop_and_start()
                except asyncio.CancelledError:
                    if self.is_rollback or tracked is None or tracked.superseded is not None:
                        raise
                    await finish_despite_cancellation(self._finish_after_ctrl_c())
                    tracked.is_finished = True
                    raise
                await self._finish_on_other_nodes()
            if tracked is not None:  # Otherwise the status may still advise the command that needs the saved handback.
                await self._forget()
        return self.handback

    async def _prepare(self, stack: AsyncExitStack) -> TrackedCommand | None:
        """Find what would leave the service stopped later, and record the command."""
        cluster, handback, name = self.cluster, self.handback, self.handback.group
        if not self.is_rollback:
            await self._check_disks()
            # A node that cannot run the steps must be found while the service still runs.
            await call_step(cluster, handback.holder, service_steps.load(name))
        with self._optional_in_rollback():
            await wait_for_gated_runs(cluster, [name], self.on_progress)
        with self._optional_in_rollback():
            return await stack.enter_async_context(_track(cluster, name))
        return None

    async def _finish_after_ctrl_c(self) -> None:
        self.on_warning(msg("unprotect.finishing", "finishing, so that the service runs; a second Ctrl-C ends this"))
        await self._stop_and_start()
        await self._finish_on_other_nodes()
        await self._forget()

    async def _stop_and_start(self) -> None:
        try:
            await repeat_once(self._delete_group, self.on_warning)
        except HasysError:
            with self._optional():
                await self._restart_group()
            raise
        await repeat_once(self._start_on_holder, self.on_warning)

    async def _delete_group(self) -> None:
        cluster, name = self.cluster, self.handback.group
        steps = (*self.handback.units, *(disk.device for disk in self.handback.disks), *GATING_STEPS)
        await wait_for_abandoned_steps(cluster, steps, self.timeout)
        if (group := await rollback.find_group(cluster, name)) is None:
            if self.is_rollback:  # If the start fails, 'hasys unprotect' must find what to start.
                with self._optional():
                    await call_step(cluster, self.handback.holder, service_steps.save(self.handback))
            return
        is_deleting, assignment = group.metadata.HasField("deleting"), group.status.assignment
        if not assignment.stopped and not is_deleting:
            self.stopped_on = assignment.node if group.status.phase in ("Running", "Degraded") else ""
            self.on_progress(msg("unprotect.stopping", "stopping group {group}", group=name))
            await _stop_group(cluster, name, self.timeout)
        await wait_for_stop(cluster, name, self.timeout)
        handback = self.saved if is_deleting and self.saved else await self._plan_again(is_deleting=is_deleting)
        self.handback = self.saved = handback
        for node in await _reachable_nodes_of(cluster, handback):
            is_required = node == handback.holder and self.stopped_on and not (self.is_rollback or is_deleting)
            with nullcontext() if is_required else self._optional():
                await call_step(cluster, node, service_steps.save(handback))
        with suppress(NotFound):
            await cluster.delete(Ref("Group", "", name))
        await wait_until_gone(cluster, [Ref("Group", "", name)], self.timeout)
        self.on_progress(msg("unprotect.deleted", "deleted group {group}", group=name))

    async def _plan_again(self, *, is_deleting: bool) -> Handback:
        """Return the handback of the stopped group. One that is being deleted may have lost some resources already."""
        handback = replace((await plan_handback(self.cluster, self.handback.group)).handback, enable=self.enable)
        step = service_steps.load(handback.group)
        saved = await call_step(self.cluster, handback.holder, step) if is_deleting else None
        return saved if saved and saved.holder == handback.holder and {*handback.units} <= {*saved.units} else handback

    async def _restart_group(self) -> None:
        """Let hasys run the service again, because its group cannot be deleted."""
        name = self.handback.group
        group = await rollback.find_group(self.cluster, name) if self.stopped_on else None
        if group is not None and group.status.assignment.stopped and not group.metadata.HasField("deleting"):
            node = self.stopped_on
            self.on_progress(msg("group_change.starting", "starting group {group} on {node}", group=name, node=node))
            start = pb.OperationSpec(type=pb.OperationSpec.Start, group=name, node=node, reason=COMMAND)
            await run_operation_or_raise(self.cluster, start, self.timeout)

    async def _start_on_holder(self) -> None:
        await self._check_disks()
        await self._hand_back_on(self.handback.holder)

    async def _check_disks(self) -> None:
        if disks := self.handback.disks:
            await check_unused(self.cluster, (await _reachable_nodes_of(self.cluster, self.handback))[1:], disks)

    async def _hand_back_on(self, node: str) -> None:
        for warning in (await call_step(self.cluster, node, service_steps.hand_back(self.handback))).warnings:
            self.on_warning(warning)

    async def _finish_on_other_nodes(self) -> None:
        handback, pending = self.handback, {*self.handback.nodes} - {self.handback.holder}
        with self._optional():
            reachable = await _reachable_nodes_of(self.cluster, handback)
            for node in sorted(pending.difference(reachable)):
                self.on_warning(_describe_unreachable_standby(node, handback))
                pending.remove(node)
            for node in sorted(pending):
                with self._optional():
                    await self._hand_back_on(node)
                    pending.remove(node)
        if pending:
            self.on_warning(
                msg(
                    "unprotect.standby_unfinished",
                    "the service runs on {node}, but the handback has not finished on {names}; correct the cause, and "
                    "run 'hasys unprotect {group}'",
                    node=handback.holder, names=", ".join(sorted(pending)), group=handback.group,
                )
            )  # fmt: skip
            raise _StandbyUnfinished
        with self._optional():
            await remove_replica_metadata(self.cluster, handback, self.on_warning)

    async def _forget(self) -> None:
        with self._optional():
            for node in reversed(await _reachable_nodes_of(self.cluster, self.handback)):
                with self._optional():
                    await call_step(self.cluster, node, service_steps.forget(self.handback.group))

    def _optional_in_rollback(self) -> AbstractContextManager[None]:
        return self._optional() if self.is_rollback else nullcontext()

    @contextmanager
    def _optional(self) -> Iterator[None]:
        try:
            yield
        except Superseded:
            raise
        except HasysError as error:
            self.on_warning(str(error))


def _track(cluster: Client, name: str, undo: str = "") -> AbstractAsyncContextManager[TrackedCommand]:
    return track_command(
        cluster, name, COMMAND, format_remedy(name), expiry=pb.UnfinishedCommand.GroupRunning, undo=undo
    )


async def _undo_installation(cluster: Client, undo: rollback.Undo, on_progress: ProgressCallback) -> Handback:
    async with _track(cluster, undo.handback.group, undo.dump()) as tracked:
        handback, result = await rollback.give_back(cluster, undo, tracked)
        if not tracked.is_finished:
            raise Refused(result)
    on_progress(result)
    return replace(handback, units=())  # The undo commands start only what ran before.


async def _stop_group(cluster: Client, name: str, timeout: float) -> None:
    spec = pb.OperationSpec(type=pb.OperationSpec.Stop, group=name, reason="hasys unprotect")
    await run_operation_or_raise(cluster, spec, timeout)


async def _reachable_nodes_of(cluster: Client, handback: Handback) -> list[str]:
    """Return the holder, followed by the other nodes of the group that are reachable."""
    others = (node for node in await reachable_servers(cluster) if node in handback.nodes and node != handback.holder)
    return [handback.holder, *others]


def _describe_unreachable_standby(node: str, handback: Handback) -> str:
    notes = [msg("unprotect.standby_unreachable", t"{node} is not reachable, and releases its replica later")]
    notes += (
        msg("unprotect.disable_database_later", t"then write 'manual' into /etc/postgresql/{name}/start.conf there")
        for name in handback.databases
        if not name.startswith("/")
    )
    return join_texts("; ", notes)
