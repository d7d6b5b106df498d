"""The driver of a promotable OCF resource, which keeps the local instance promoted while this node holds the group.

Two safeguards apply. The grant decides which node may promote at all, and a fence kills the promoted instance. The
shared state decides which instances have the data (:mod:`hasys.model.promotion_record`).
"""

import logging
from collections.abc import Callable
from contextlib import suppress

import anyio

from hasys.api.schema.promotion import SCORE_ATTRIBUTE, record_of, score_of
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError
from hasys.model.promotion_record import explain_wait_for_nodes, identify_move
from hasys.ocf.exit_codes import ExitCode
from hasys.resources import spec_defaults
from hasys.resources.application.deferred_restart import explain_deferral, wait_while_deferred
from hasys.resources.application.escaped_processes import protect_from_logouts
from hasys.resources.application.service_interface import ServiceExit, ServicePaths
from hasys.resources.application.service_restart_supervisor import RestartPolicy
from hasys.resources.driver import (
    CgroupTarget,
    Driver,
    DriverContext,
    FenceTarget,
    PermanentError,
    State,
    StopTarget,
    Supervision,
    TemporaryError,
)
from hasys.resources.ocf_promotable import positions, shared_state
from hasys.resources.ocf_promotable.instance import BARRIER_SECONDS, PROMOTED_CODES, UNPROMOTED_CODES, Instance
from hasys.resources.ocf_promotable.shared_state import CURRENT, OUTDATED, RESTARTED, notify
from hasys.resources.ocf_promotable.standbys import Standbys
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

ELECTION_RETRY_SECONDS = 1.0
"""The delay between the monitor actions in which a resource agent can choose the next primary."""
REPORT_GRACE_SECONDS = 2.0
"""The time that the other nodes get to report that their instances have stopped too, as after a blackout."""


def _explain_absence(nodes: set[str]) -> str:
    return msg(
        "promotable.standby_absent",
        "the Standby on {names} failed together with the primary, and may have been the only one with the last commits",
        names=", ".join(sorted(nodes)),
    )


class PromotableDriver(Driver):
    """The driver of an OcfResource with ``promotable: true``."""

    def __init__(
        self, context: DriverContext, spec: pb.OcfResourceSpec, paths: ServicePaths, instance: Instance
    ) -> None:
        super().__init__(context)
        self._paths, self._instance = paths, instance
        self._state, self._service = instance.state, instance.service
        self._node, self._epoch = context.instance.node, context.instance.epoch
        self._standbys = Standbys(instance, context.record_event)
        self._policy = RestartPolicy(
            retries=spec_defaults.retries(spec.restart),
            start_time=duration_field_seconds(spec.restart, "start_time"),
            backoff=duration_field_seconds(spec.restart, "backoff"),
        )

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return CgroupTarget(str(self._service.fenced_cgroup.path)), StopTarget(str(self._service.marker))

    async def adopt(self) -> bool:
        return self._service.local.is_fenceable and self._paths.is_record_current(self._paths.load_record())

    def can_take_over(self, previous: Driver) -> bool:
        """Return True for the same instance. New parameters apply once it is unpromoted and can restart."""
        return isinstance(previous, PromotableDriver) and previous._instance is self._instance

    async def detach(self) -> None:
        await self._instance.detach()

    # ------------------------------------------------------------ running
    async def run(self) -> None:
        """Promote the instance and supervise it. After a failure, restart it here only if no other can take over."""
        self._instance.ensure_supervised()
        self._policy.used = 0
        while True:
            started_at = anyio.current_time()
            try:
                if not self._is_promoted():
                    await self._promote()
                self._paths.save_record()
                cause = await self._supervise()
            except TemporaryError as error:
                cause = error.args[0]
            if explain_deferral(self, ServiceExit(cause)):
                await wait_while_deferred(self, ServiceExit(cause), self._wait_for_recovery)
                continue
            self.set_state(State.STARTING, cause, degraded=False)
            await self._discard_failed_instance()
            if self._state.record.successors - {self._node} and self._node not in self._state.record.current:
                await self._wait_while_successors_are_lost()
                if self._state.record.successors:
                    raise PermanentError(cause)
            await self._count_restart(cause, anyio.current_time() - started_at)

    def _is_promoted(self) -> bool:
        """Return whether an earlier driver has completed the promotion, and the instance has kept running."""
        local, record = self._service.local, self._state.record
        is_primary = record.is_serving and record.primary == self._node
        return is_primary and local.is_fenceable and local.is_running and not self._service.has_lost_processes

    async def _wait_for_recovery(self) -> None:
        """Wait until an instance that failed a check in maintenance mode is healthy again."""
        while True:
            if self._is_promoted() and (await self._service.monitor()).code in PROMOTED_CODES:
                return
            await anyio.sleep(await self._service.monitor_interval())

    async def _discard_failed_instance(self) -> None:
        """End the promoted role. The only current instance is not killed, because it may have data only in memory."""
        await self.stop(force=bool(self._state.record.successors - {self._node}))
        if not self._service.local.is_running:
            await self._state.change(shared_state.mark_stopped(self._node))

    async def _count_restart(self, cause: str, ran_for: float) -> None:
        """Wait for the next attempt. Raise ``PermanentError`` if none is left."""
        policy = self._policy
        if (delay := policy.record_failure(ran_for)) is None:
            raise PermanentError(policy.describe_giving_up(cause))
        message = policy.describe_restart(cause)
        self.set_state(State.STARTING, message, restarts=self.condition.restarts + 1)
        self.context.record_event("ResourceRestarted", message)
        await anyio.sleep(delay)

    async def _supervise(self) -> str:
        """Watch the promoted instance and keep the record of its followers true. Return the cause of its failure."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._standbys.watch)
            try:
                cause = await self._wait_for_failure()
            except HasysError as error:
                cause = error.args[0]
            tasks.cancel_scope.cancel()
        return cause

    async def _wait_for_failure(self) -> str:
        service, warning = self._service, ""
        check_at = anyio.current_time() + await service.monitor_interval()
        while not service.has_lost_processes:
            pending = service.has_old_parameters and msg(
                "promotable.parameters_pending", "the new parameters take effect here after a switchover"
            )
            notes = (warning or pending or "", self._standbys.timeout_warning)
            self.set_state(State.RUNNING, join_texts("; ", filter(None, notes)), degraded=bool(warning))
            await self._state.wait_for_change()
            if anyio.current_time() >= check_at:
                result = await service.monitor()
                if result.code not in PROMOTED_CODES:
                    demoted = msg("promotable.not_promoted", "the instance is no longer promoted")
                    return demoted if result.code in UNPROMOTED_CODES else result.cause
                warning = result.cause if result.code == ExitCode.DEGRADED_PROMOTED else ""
                check_at = anyio.current_time() + await service.monitor_interval()
        return msg("promotable.processes_exited", "its processes have exited")

    # ------------------------------------------------------------ promotion
    async def _promote(self) -> None:
        """Promote the instance.

        Raise ``PermanentError`` if another node has to take over, and ``TemporaryError`` if an action fails.
        """
        instance, service = self._instance, self._service
        self.set_state(State.STARTING, self.condition.message)
        await self.context.wait_for_permit()
        await self._wait_for_instance(lambda: instance.is_settled)
        if service.local.is_fenceable and (service.has_lost_processes or not service.local.is_running):
            await self.stop(force=True)
        await self._wait_until_eligible_and_running()
        is_forced, absent = self._is_forced, self._find_absent()
        if not is_forced and not service.local.is_fenceable:
            await self._wait_until_applied()
            await self._wait_while_last_primary_starts()
            await self._wait_for_approval()
        async with instance.control:
            previous = self._state.record.primary
            await self._state.change(self._claim, notify("pre", "promote", self._node), epoch=self._epoch)
            was_lost = previous != self._node and shared_state.was_lost_as_primary(self._state.instance(previous))
            if was_lost and not service.is_semisynchronous:
                cause = msg("promotable.may_lack_writes", "it may lack the last writes of {node}", node=previous)
                self.context.record_event("AsynchronousFailover", cause)
            await instance.announce()
            await self.context.wait_for_permit()
            self._paths.save_record()
            await service.set_fenceable(is_fenceable=True)
            instance.follower.set_obstacle("")
        if is_forced:
            await instance.follower.give_up_backlog()
            if absent:
                self.context.record_event("CommitsGivenUp", _explain_absence(absent))
        result = await service.run("promote")
        if result.code != ExitCode.SUCCESS or (result := await service.monitor()).code not in PROMOTED_CODES:
            raise TemporaryError(result.cause)
        await service.collect_processes()
        await protect_from_logouts(self.context, service.cgroup)
        if not service.local.has_processes:
            cause = msg("promotable.no_processes", "it has no processes, so only its node can demote it")
            self.context.record_event("NotFenceable", cause)
        # Clients come only after this, so the other instances stay eligible until they follow.
        await instance.announce(self._mark_promoted, notify("post", "promote", self._node), epoch=self._epoch)
        await self._standbys.drop_departed()

    async def _wait_until_eligible_and_running(self) -> None:
        """Wait until the instance runs. Raise ``PermanentError`` if another node has to take over instead."""
        service = self._service
        while True:
            if not service.local.is_running:
                await self._state.change(shared_state.mark_stopped(self._node))
            await self._check_eligibility()
            await self._announce_loss_of_primary()
            # The resource agent can approve another instance meanwhile, which keeps this one from starting.
            await self._wait_for_instance(
                lambda: service.local.is_running or bool(self._state.record.successors - {self._node})
            )
            if service.local.is_running:
                return

    async def _wait_for_instance(self, condition: Callable[[], bool]) -> None:
        """Wait for the instance's own task. Raise ``TemporaryError`` if one of its attempts fails meanwhile."""
        instance, errors = self._instance, self._instance.error_count
        while not condition():
            if instance.error_count > errors:
                raise TemporaryError(instance.problem)
            if self.context.get_supervision() is Supervision.MAINTENANCE and instance.is_settled:
                raise TemporaryError(msg("application.not_running", "the service is not running"))
            await self._state.wait_for_change()

    @property
    def _is_forced(self) -> bool:
        """Whether an operator has ordered this promotion. The order does not extend to a later one in the epoch."""
        return self._state.value.epoch < self._epoch == self._instance.group.loss_accepted_epoch

    async def _check_eligibility(self) -> None:
        """Raise ``PermanentError`` unless this instance may become the primary."""
        await self._state.change(self._take_first_or_forced_term, epoch=self._epoch)
        if self._node in self._state.record.restarted and self._state.record.successors:
            with anyio.move_on_after(REPORT_GRACE_SECONDS):
                await self._state.wait_until(lambda: not self._state.record.successors)
            await self._wait_while_successors_are_lost()
        await self._give_way_unless_eligible()

    async def _give_way_unless_eligible(self) -> None:
        """Raise ``PermanentError`` if another node must take over. Wait for that node first if it is lost."""
        while not self._is_forced and (obstacle := self._state.record.find_obstacle(self._node)):
            group, fault = self._instance.group, self._instance.follower.fault
            nodes = {node for node in group.nodes if not self._state.record.find_obstacle(node)}
            if not nodes or not nodes <= group.lost_nodes:
                raise PermanentError(join_texts("; ", filter(None, (fault, obstacle))))
            waiting = explain_wait_for_nodes(nodes, self.context.instance.group, self._node)
            self.set_state(State.STARTING, join_texts("; ", filter(None, (fault, waiting))))
            await self._state.wait_for_change()

    async def _wait_while_successors_are_lost(self) -> None:
        """Wait for the nodes whose instances may have newer data. If they have rebooted, this one is the newest."""
        while (nodes := self._state.record.successors) and nodes <= self._instance.group.lost_nodes:
            self.set_state(State.STARTING, explain_wait_for_nodes(nodes, self.context.instance.group, self._node))
            await self._state.wait_for_change()

    def _take_first_or_forced_term(self, state: pb.Promotion) -> None:
        """Make this node's data authoritative at the first start, or if an operator has given up all other data."""
        is_overruled = self._is_forced and record_of(state).find_obstacle(self._node)
        if self._is_forced and state.primary != self._node:
            shared_state.mark_writes_given_up(state.primary)(state)
        if state.term and not is_overruled:
            return
        if state.promoted:
            self._end_lost_term(state)
        for node in self._instance.group.nodes:
            state.instances[node].data = OUTDATED if is_overruled or self._is_forced else RESTARTED
        state.instances[self._node].data = CURRENT if state.instances[self._node].running else RESTARTED
        state.term, state.primary, state.chosen = state.term + 1, self._node, ""

    async def _announce_loss_of_primary(self) -> None:
        """Send the notifications that a primary which was lost or fenced could not send."""
        if self._state.record.promoted and not self._service.local.is_fenceable:
            # The notifications come first, so that the instances have applied what they received before an election.
            await self._state.change(self._end_lost_term)
            await self._wait_until_applied()
            await self._state.change(shared_state.clear_reboot_attributes(self._state.record.primary))

    def _end_lost_term(self, state: pb.Promotion) -> None:
        if state.promoted:
            state.promoted = False
            if state.primary != self._node or not self._service.local.is_running:
                shared_state.mark_stopped(state.primary)(state)
            if (lost := state.instances.get(state.primary)) is not None:
                lost.forever_attributes[shared_state.LOST_ATTRIBUTE] = str(lost.term)
            notify("post", "demote", state.primary)(state)
            notify("post", "stop", state.primary)(state)

    def _find_unfinished(self) -> set[str]:
        """Return the nodes that must apply what they received before this one is promoted."""
        if self._is_forced or self._node == self._state.record.primary:
            return set()
        # An election compares what the instances have applied, and any of them may have acknowledged a write alone.
        group = self._instance.group
        is_compared = self._state.record.elects or self._service.is_semisynchronous
        voters = set(group.nodes) - group.lost_nodes if is_compared else set()
        return {self._node, *voters} & self._state.record.unfinished

    def _find_absent(self) -> set[str]:
        """Return the failed Standbys that may have acknowledged commits which this one never received."""
        record = self._state.record
        if not self._service.is_semisynchronous or self._node not in record.current - {record.primary}:
            return set()
        return shared_state.find_absent(self._state.value, self._instance.group) - {self._node}

    @property
    def _is_last_primary_ready(self) -> bool:
        return self._state.record.primary in self._state.record.current - self._instance.group.lost_nodes

    async def _wait_for_absent_standbys(self) -> None:
        """Wait for an instance that has every commit. Raise ``PermanentError`` if that is the last primary."""
        while not self._is_forced and (absent := self._find_absent()):
            record = self._state.record
            # A server that has restarted has discarded its relay log, so only the last primary can replace it.
            awaited = {record.primary} if absent & record.restarted else {record.primary, *absent}
            waiting = explain_wait_for_nodes(awaited, self.context.instance.group, self._node)
            self.set_state(State.STARTING, concat(_explain_absence(absent), "; ", waiting))
            await self._state.wait_for_change()
            if self._is_last_primary_ready:
                raise PermanentError(_explain_absence(absent))

    async def _wait_until_applied(self) -> None:
        """Wait until the last primary's writes are applied. Raise ``PermanentError`` if another node must take over."""
        # A switchover gets time to succeed. A failover gives way as soon as the last primary is back.
        timeout = await self._service.timeout_of("notify") if self._is_last_primary_ready else 0.0
        deadline, quiet_until = anyio.current_time() + timeout, anyio.current_time() + BARRIER_SECONDS
        while True:
            await self._wait_for_absent_standbys()
            nodes = self._find_unfinished()
            record, obstacle = self._state.record, self._instance.follower.obstacle
            cause = concat(", ".join(sorted(nodes)), *((" (", obstacle, ")") if obstacle else ()))
            if not nodes or self._node not in record.current:
                break
            if anyio.current_time() >= deadline and self._is_last_primary_ready:
                raise PermanentError(
                    msg("promotable.not_applied", t"the received writes were not applied in time on {cause}")
                )
            message = msg(
                "promotable.waiting_until_applied",
                t"waiting until the received writes are applied on {cause}; to give them up, run "
                t"'hasys failover {self.context.instance.group} --force --accept-loss --to {self._node}'",
            )
            if obstacle or anyio.current_time() >= quiet_until:
                self.set_state(State.STARTING, message)
            await self._state.wait_for_change()
        await self._give_way_unless_eligible()

    async def _wait_while_last_primary_starts(self) -> None:
        """Let a returning primary take part in the election. It could not follow with commits that it never sent."""

        def is_starting() -> bool:
            record = self._state.record
            status = self._service.resource.status.copies.get(record.primary, pb.CopyStatus())
            is_returning = record.primary in record.restarted - self._instance.group.lost_nodes
            return is_returning and self._node in record.current and status.state in ("Starting", "Unpromoted")

        if self._service.is_semisynchronous:
            with anyio.move_on_after(await self._service.timeout_of("start")):
                await self._state.wait_until(lambda: not is_starting())

    async def _wait_for_approval(self) -> None:
        """Wait until the resource agent allows the promotion. Raise ``PermanentError`` if it prefers another node."""
        timeout = await self._service.timeout_of("promote")
        async for _ in Attempts(timeout, ELECTION_RETRY_SECONDS):
            if choice := await self._run_election():
                break
            waiting = msg("promotable.waiting_for_approval", "waiting until the resource agent allows the promotion")
            self.set_state(State.STARTING, waiting)
        else:
            raise PermanentError(
                msg(
                    "promotable.not_approved",
                    "the resource agent allowed no promotion within {seconds:g} s; to promote this instance "
                    "anyway, run 'hasys failover {group} --force --accept-loss --to {node}'",
                    seconds=timeout,
                    group=self.context.instance.group,
                    node=self._node,
                )
            )
        if choice != self._node:
            await self._state.change(lambda state: setattr(state, "chosen", choice))
            raise PermanentError(self._state.record.find_obstacle(self._node))

    async def _run_election(self) -> str:
        """Let the resource agent check the instance, and return the node that it chooses, or "" for none yet."""
        meta, record = {}, self._state.record
        if not record.needs_election(self._node) and record.find_choice(self._node) == self._node:
            return self._node
        if record.needs_election(self._node):
            timeout = await self._service.timeout_of("notify")
            await self._instance.announce(notify("pre", "elect", self._node), timeout=timeout)
            await self._state.change(shared_state.clear_scores, self._forget_failed_primary)
            # An agent waits for a share of the clones, and outdated instances have no say.
            meta = {"clone_max": str(len(record.candidates | {record.primary}))}
        result = await self._service.monitor(meta=meta)
        if result.code not in UNPROMOTED_CODES:
            raise TemporaryError(result.cause)
        return self._state.record.find_choice(self._node)

    def _forget_failed_primary(self, state: pb.Promotion) -> None:
        """Keep a last primary that has returned and failed again from winning the election."""
        is_down = state.primary in self._instance.group.lost_nodes or not self._state.instance(state.primary).running
        if self._service.is_semisynchronous and is_down and self._node in self._state.record.current - {state.primary}:
            shared_state.mark_stopped(state.primary)(state)
            shared_state.clear_reboot_attributes(state.primary)(state)

    def _claim(self, state: pb.Promotion) -> None:
        """Make this node the primary of a new term. The transaction that does so checks that it may be."""
        own = state.instances[self._node]
        if (state.primary, state.epoch, own.term, own.data, state.promoted) == (
            (self._node, self._epoch, state.term, CURRENT, False)
        ):
            return
        if not self._is_forced and (obstacle := record_of(state).find_obstacle(self._node)):
            raise PermanentError(obstacle)
        if not self._is_forced and (absent := self._find_absent()):
            raise TemporaryError(_explain_absence(absent))
        if not self._service.local.is_running or self._service.has_lost_processes:
            raise TemporaryError(msg("application.not_running", "the service is not running"))
        state.term, state.primary, state.epoch = state.term + 1, self._node, self._epoch
        state.promoted, state.chosen = False, ""
        own.handled = own.handled if own.running else shared_state.last_sequence(state)
        own.data, own.term, own.running = CURRENT, state.term, True
        if state.elects and score_of(own) is None:  # Otherwise the agent would hold an election beside the primary.
            shared_state.clear_scores(state)
            own.reboot_attributes[SCORE_ATTRIBUTE] = "1"

    def _mark_promoted(self, state: pb.Promotion) -> None:
        if state.primary != self._node or state.instances[self._node].data != CURRENT:
            raise PermanentError(msg("promotable.not_promoted", "the instance is no longer promoted"))
        state.promoted = True

    # ------------------------------------------------------------ stopping
    def kill(self) -> None:
        self._service.fenced_cgroup.kill()

    async def stop(self, *, force: bool) -> None:
        """Demote the instance and leave it running. Stop it if that fails, and kill it if ``force`` is set."""
        self._instance.ensure_supervised()
        if self._service.local.is_fenceable:
            is_graceful = not force and self._service.local.is_running and not self._service.has_lost_processes
            is_demoted = False
            with suppress(HasysError):
                is_demoted = is_graceful and await self._demote()
            if not is_demoted:
                async with self._instance.control:
                    await (self._service.stop() if is_graceful else self._instance.end_promoted_role())
        self._paths.delete_record()

    async def _demote(self) -> bool:
        """Demote the instance, and return whether it is now unpromoted and outside the fenced cgroup."""

        def mark_demoted(state: pb.Promotion) -> None:
            if state.primary == self._node:
                state.promoted = False

        instance, service = self._instance, self._service
        if await self._try_to_store(notify("pre", "demote", self._node)):
            with anyio.move_on_after(await service.timeout_of("notify")):
                await instance.announce()
        result = await service.run("demote")
        if result.code != ExitCode.SUCCESS or (result := await service.monitor()).code not in UNPROMOTED_CODES:
            if result.code != ExitCode.NOT_RUNNING:  # Some agents demote by stopping.
                self.context.record_event("StopFailed", result.cause)
            return False
        async with instance.control:
            await service.set_fenceable(is_fenceable=False)
        await self._publish_position()
        # The next primary handles this before its promotion, so there is no need to wait.
        await self._try_to_store(mark_demoted, notify("post", "demote", self._node))
        return True

    @property
    def _is_planned_move(self) -> bool:
        """Whether the group could have stayed, as in a switchover, or in a drain or a failback that was confirmed."""
        group, record = self._instance.group, self._state.record
        is_confirmed = record.confirmed_move == identify_move(record.term, group.holder, group.destination_until)
        return group.is_requested or is_confirmed

    async def _publish_position(self) -> None:
        try:
            if position := await positions.read_written(self._service):
                await self._try_to_store(positions.publish(position, is_required=self._is_planned_move))
        except (HasysError, OSError) as error:
            log.warning("%s: the Standbys cannot wait for the last writes: %s", self._service.ref, error)

    async def _try_to_store(self, *changes: shared_state.Change) -> bool:
        """Store changes during a stop, which must also work without the store. Return whether that succeeded."""
        with suppress(HasysError), anyio.move_on_after(BARRIER_SECONDS):
            await self._state.change(*changes)
            return True
        return False
