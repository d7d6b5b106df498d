"""Reconcile one group on this node.

The reconciler is level-triggered (see :mod:`hasys.reconciler`). A pass is quick because it never waits for a resource.
Resource runners (hasys/reconciler/groups/resource_runner.py) do the slow work in their own tasks and wake the group
when something changes.
"""

import logging
from collections.abc import Callable, Iterable
from dataclasses import replace

import anyio
from anyio.abc import TaskGroup

from hasys.api.schema.adoption_records import adoption_phase, must_filter_addresses, progress_of
from hasys.api.schema.kinds import Ref, Resource
from hasys.api.schema.post_lease_stop_time import max_unmount_timeout
from hasys.api.schema.protobuf_time_conversion import timing_of
from hasys.api.schema.restart_plan import plan_restart
from hasys.guard.fence_plan_entries import AnyAddress
from hasys.guard.protocol import DEFAULT_UNMOUNT_SECONDS, Plan
from hasys.model.adoption import AdoptionPhase
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.model.farm_names import farm_of, is_instance
from hasys.model.log_format import set_log_context
from hasys.model.placement_records import Phase
from hasys.placement import start_order
from hasys.placement.start_order import Step
from hasys.reconciler.groups.desired_role import DesiredRole, DesiredState, compute_desired_state
from hasys.reconciler.groups.farm_readiness_reporter import FarmReadiness
from hasys.reconciler.groups.fence_plan_builder import (
    abandon_stuck_disks,
    can_take_over,
    freeze_scope,
    is_recreated,
    mounts_in,
    plan_entries,
    planned_mounts,
    ref_of,
    restart_command_entries,
    serialize_runtime_spec,
    to_plan_entry,
    to_start_order_step,
)
from hasys.reconciler.groups.node_context import NodeContext
from hasys.reconciler.groups.reporter import GroupReporter
from hasys.reconciler.groups.resource_runner import STOP_CHECK_SECONDS, ResourceRunner, StopProgress
from hasys.reconciler.groups.restart import InPlaceRestart
from hasys.reconciler.groups.teardown import GroupReleaser, detach_group
from hasys.reconciler.network.connection_holds import LISTEN_GRACE_SECONDS, GroupConnectionHold
from hasys.reconciler.work_queue import FORGET
from hasys.resources.driver import (
    Driver,
    DriverContext,
    ResourceCondition,
    ResourceInstance,
    State,
    Supervision,
    TemporaryError,
)
from hasys.util.group_state_files import GroupState
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

PERMIT_RETRY_SECONDS = 0.5
"""The delay before a permit is requested again. Normally the guard sends a notification sooner."""
LEADERLESS_RETRY_SECONDS = 3.0
"""The time without a leader after which the agent itself retries a failed resource. It doubles each time."""
MAX_LEADERLESS_RETRY_SECONDS = 60.0
RELEASE_RETRY_SECONDS = 0.1
"""The delay before a blocked release is retried."""


class PreStopDiskFlush:
    """Flushes a group's disks, and then migrates its applications, once before a graceful stop.

    The service is still running then, so this work does not add to the downtime of a move.
    """

    def __init__(self, tasks: TaskGroup, wake: Callable[[], None]) -> None:
        self._tasks = tasks
        self._wake = wake
        self._is_started = self._is_done = False

    def poll(self, drivers: Iterable[Driver]) -> bool:
        """Start the flush on the first call, and return whether it has finished."""
        if not self._is_started:
            self._is_started = True
            drivers = list(drivers)
            disks = [driver for driver in drivers if driver.supports_flush]
            migrating = [driver for driver in drivers if driver.can_migrate]
            self._is_done = not (disks or migrating)
            if not self._is_done:
                self._tasks.start_soon(self._flush, disks, migrating)
        return self._is_done

    async def _flush(self, disks: list[Driver], migrating: list[Driver]) -> None:
        with anyio.move_on_after(max((driver.flush_timeout for driver in disks), default=0)):
            for driver in disks:
                await driver.flush()
        async with anyio.create_task_group() as tasks:
            for driver in migrating:
                tasks.start_soon(driver.migrate)
        self._is_done = True
        self._wake()


class GroupReconciler:
    """Starts, stops and reports the resources of one group according to its desired state."""

    def __init__(self, name: str, context: NodeContext) -> None:
        self.name = name
        self._context = context
        self._reporter = GroupReporter(name, context)
        self._releaser = GroupReleaser(name, context)
        self._farm_readiness = FarmReadiness(name, context.guard)
        self._runners: dict[str, ResourceRunner] = {}
        self._epoch = 0
        """The epoch to which the runners belong."""
        self._attempt = 0
        self._started_at = 0.0
        """The time at which this node began to work on the epoch."""
        self._sent_plan: tuple[int, Plan] | None = None
        """The guard session and the plan that the guard acknowledged in it."""
        self._was_permitted = False
        """Whether the guard has permitted this epoch at least once."""
        self._permit_event = anyio.Event()
        self._is_running = False
        """Whether the group is assigned here, is permitted, and should run."""
        self._is_restarting = False
        """Whether all resources are being stopped before any of them starts again."""
        self._restart: InPlaceRestart | None = None
        self._state: GroupState | None = None
        """The last state that this agent observed. While it is None, any record of a previous agent remains valid."""
        self._is_recorded = False
        self._has_reconciled = False
        """Whether this agent has acted on the group at least once, and so knows which resources run here."""
        self._retry_at: float | None = None
        self._retry_delay = LEADERLESS_RETRY_SECONDS
        self._up_since: float | None = None
        self._requested_attempt: tuple[str, bool] | None = None
        """The arguments of a call of :meth:`request_attempt` that has yet to take effect."""
        self._write_back = self._create_disk_flush()
        self._connection_hold = self._create_connection_hold()
        self.serving_epoch = 0
        """The epoch under which all resources came up here, or 0 if they have not."""
        self._monitor_suspension = Supervision.NORMAL
        self.handover_outcomes: dict[AdoptionPhase, str] = {}
        """The error of this node's part in a phase of an adoption, or "" once that part is complete."""
        self.has_shut_down = False
        """Whether the node is shutting down, and nothing of the group is left to stop."""
        self._shutdown_progress = StopProgress()

    async def reconcile(self) -> float | None:
        """Take the next step towards the desired state.

        Return the seconds until the next pass, None for the default resync interval, or ``FORGET``.
        """
        set_log_context(self.name, self._epoch)
        self._reset_backoff_if_stable()
        is_shutting_down = self._context.is_shutting_down()
        delay = await self._reconcile()
        if is_shutting_down:
            self.has_shut_down = self.is_stopped or self._adoption_phase() is AdoptionPhase.TAKING_OVER
            delay = delay if self.has_shut_down else self._kill_overdue_resources()
        else:
            self.has_shut_down, self._shutdown_progress = False, StopProgress()
        await self._releaser.remove_unused_drop_ins(is_deleted=delay == FORGET)
        self.serving_epoch = self._epoch if self._has_fully_started_in_epoch() else 0
        if self.serving_epoch and not is_instance(self.name):
            self._reporter.report_interruptions(self._epoch, self._runners, is_requested=self._restart is not None)
        self._update_monitor_suspension()
        self._record_local_state()
        await self._farm_readiness.report_readiness(self._epoch if self._is_running else 0, self._runners.values())
        return PERMIT_RETRY_SECONDS if delay is None and self._resources_to_retry() else delay

    def _kill_overdue_resources(self) -> float:
        """Enforce the stop timeout in place of a leader, and return the seconds until the next check.

        Resources whose turn has not come still stop gracefully.
        """
        timeout = self._context.get_stop_timeout(self.name)
        if self._shutdown_progress.measure_idle_time(self.conditions.values()) >= timeout:
            for runner in self._runners.values():
                if runner.stopping:
                    runner.stop(force=True)
        return STOP_CHECK_SECONDS

    @property
    def is_stopped(self) -> bool:
        """Whether the group is meant to be stopped, and none of its resources is left on this node."""
        group = self._context.cache.groups.get(self.name)
        is_present = any(runner.is_present for runner in self._runners.values())
        should_stop = group is not None and (group.status.assignment.stopped or self._is_stopped_locally)
        return self._has_reconciled and should_stop and not is_present

    @property
    def is_serving(self) -> bool:
        return self._state is GroupState.SERVING

    @property
    def failure(self) -> str:
        """Describes a vital resource that has failed, including during a retry, or is ""."""
        is_supervised = self._context.get_supervision(self.name) is Supervision.NORMAL
        return self.describe_failure() if self._state is GroupState.FAILED and is_supervised else ""

    def describe_failure(self) -> str:
        """Describe a resource that is down, preferably one that has given up, or return "" if all are up."""
        down = ((name, runner) for name, runner in self._runners.items() if not runner.is_up)
        name, runner = max(down, key=lambda item: item[1].has_given_up, default=("", None))
        return "" if runner is None else concat(name, ": ", runner.driver.condition.message)

    @property
    def monitor_suspension(self) -> Supervision:
        """Why the group's monitors are suspended on this node, or ``NORMAL`` if they are not."""
        return self._monitor_suspension if self._restart is None else Supervision.RESTART

    def _update_monitor_suspension(self) -> None:
        """Suspend the monitors together with supervision, and resume them once the stopped services are back."""
        supervision = self._context.get_supervision(self.name) if self._is_running else Supervision.NORMAL
        is_back = not self._is_running or all(runner.is_up or runner.has_given_up for runner in self._runners.values())
        if supervision is not Supervision.NORMAL or is_back:
            self._monitor_suspension = supervision

    def _record_local_state(self) -> None:
        """Record the group's local state, which ``hasys status`` reads when there is no quorum."""
        runners = self._runners.values()
        down = [runner for runner in runners if not runner.is_up]
        if self._is_stopped_locally:
            state = GroupState.INACTIVE
        elif any(runner.has_given_up for runner in down) or (
            self._state is GroupState.FAILED and (down or self._is_restarting)
        ):
            state = GroupState.FAILED
        elif self.serving_epoch or (runners and not down):
            state = GroupState.SERVING
        elif self._state is None and (not self._has_reconciled or (runners and all(runner.adopted for runner in down))):
            return  # A new agent has not yet checked what its predecessor left running.
        else:
            state = GroupState.INACTIVE
        if state is not self._state or not self._is_recorded:
            self._state, self._is_recorded = state, self._context.record_state(self.name, state)

    def _resources_to_retry(self) -> list[ResourceRunner]:
        """Return the failed resources that are retried without a leader. Like a leader, this respects a pause."""
        group = self._context.cache.groups.get(self.name)
        is_automatic = group is not None and group.spec.failover.mode == pb.Failover.Auto and not group.status.paused
        failed = (runner for runner in self._runners.values() if runner.has_given_up and not runner.stopping)
        return [runner for runner in failed if runner.driver.serves_file_system or (is_automatic and not runner.is_up)]

    def _is_repair_ready(self) -> bool:
        """Return whether a failed resource need not wait for the backoff, because the cause has ended."""
        is_repaired = any(runner.is_repaired for runner in self._runners.values())
        return is_repaired and self._context.get_supervision(self.name) is not Supervision.MAINTENANCE

    def _is_leaderless_retry_due(self) -> bool:
        """Return whether a resource has been failed for a while without a leader, which would order the retry."""
        if self._context.get_supervision(self.name) is Supervision.MAINTENANCE:
            return False
        if self._context.has_leader() or not self._resources_to_retry():
            self._retry_at = None
            return False
        now = anyio.current_time()
        self._retry_at = self._retry_at or now + self._retry_delay
        if now < self._retry_at:
            return False
        self._retry_at, self._retry_delay = None, min(2 * self._retry_delay, MAX_LEADERLESS_RETRY_SECONDS)
        return True

    def _reset_backoff_if_stable(self) -> None:
        now = anyio.current_time()
        if self._up_since is not None and now - self._up_since >= MAX_LEADERLESS_RETRY_SECONDS:
            self._retry_delay = LEADERLESS_RETRY_SECONDS
        self._up_since = (self._up_since or now) if all(runner.is_up for runner in self._runners.values()) else None

    def request_attempt(self, step: str, *, restart: bool) -> None:
        """Run the failed resources again, or only ``step``. With ``restart``, stop and start the whole group."""
        self._requested_attempt = step, restart
        self._context.wake(self.name)

    @property
    def _is_stopped_locally(self) -> bool:
        return farm_of(self.name) in self._context.local_stops or self._context.is_shutting_down()

    @property
    def conditions(self) -> dict[str, ResourceCondition]:
        """The present condition of each resource."""
        return {name: runner.driver.condition for name, runner in self._runners.items()}

    @property
    def local_phase(self) -> Phase | None:
        """The phase of the group according to this node alone, or None unless the guard permits it here."""
        runners = self._runners.values()
        if not self._context.guard.is_permitted(self.name, self._epoch) or self._context.guard.is_frozen(self.name):
            return None
        if self._is_stopped_locally:
            return Phase.STOPPING if any(runner.is_present for runner in runners) else Phase.STOPPED
        if self._requested_attempt is not None or not self._is_running:
            return Phase.STARTING
        down = [runner for runner in runners if not runner.is_up]
        return Phase.FAILED if any(r.has_given_up for r in down) else Phase.STARTING if down else Phase.RUNNING

    def _has_fully_started_in_epoch(self) -> bool:
        """Return whether all resources have been up at once in this epoch. Monitors handle later failures."""
        if not self._is_running or not self._epoch:
            return False
        return self.serving_epoch == self._epoch or all(runner.is_up for runner in self._runners.values())

    def restart(self, name: str) -> str:
        """Stop a resource gracefully so that a later pass starts it again, and describe the action.

        Raises ``TemporaryError`` if the resource is not running here.
        """
        runner = self._runners.get(name)
        if runner is None or runner.stopping or not runner.started:
            raise TemporaryError(msg("agent.resource_not_running", t"{name} is not running on this node"))
        if self._context.get_supervision(self.name) is not Supervision.NORMAL:
            raise TemporaryError(
                msg("agent.restart_suspended", "restarts are suspended for maintenance or a package upgrade")
            )
        runner.stop(force=False)
        self._context.wake(self.name)
        return msg("agent.resource_restarting", t"restarting {name}")

    async def restart_in_place(self, only: str = "") -> str:
        """Restart the programs, or the resource ``only`` and its dependents, and describe the result.

        Raises ``HasysError``. The programs then start again as far as they can.
        """
        context, epoch, hold = self._context, self._epoch, self._connection_hold

        def is_current() -> bool:
            return (
                self._epoch == epoch and self._is_running and context.get_supervision(self.name) is Supervision.NORMAL
            )

        if self._restart is not None:
            raise TemporaryError(msg("restart.in_progress", "{group} is already restarting", group=self.name))
        if not self._is_running or any(runner.driver.held_resources for runner in self._runners.values()):
            raise TemporaryError(msg("agent.group_not_here", "{group} is not running on this node", group=self.name))
        if not is_current():
            raise TemporaryError(
                msg("agent.restart_suspended", "restarts are suspended for maintenance or a package upgrade")
            )
        plan = plan_restart(self.name, (runner.resource for runner in self._runners.values()), only)
        stop_timeout = context.get_stop_timeout(self.name)
        self._restart = InPlaceRestart(plan, self._runners, stop_timeout, is_current, lambda: context.wake(self.name))
        try:
            context.wake(self.name)
            await hold.hold_for_restart(self._runners.values())
            await self._restart.run()
        finally:
            self._restart = None
            context.wake(self.name)
            if self._epoch == epoch:
                await hold.hold_for_restart(self._runners.values(), LISTEN_GRACE_SECONDS)
        return msg("restart.done", "restarted {names} on {node}", names=", ".join(plan), node=context.node)

    async def _reconcile(self) -> float | None:
        context = self._context
        if not (context.cache.synced and context.guard.is_connected):
            return None  # Every group is woken when the cache syncs or the guard connects.
        await context.registrar.ensure_registered()
        override = context.guard.override_of(self.name)
        desired = compute_desired_state(context.cache.groups.get(self.name), context.node, override)
        if (phase := self._adoption_phase()) is not None and not phase.is_managed:
            return None if context.cache.stale else await self._reconcile_handover(phase, desired)
        self.handover_outcomes.clear()
        if self._is_stopped_locally:
            desired = replace(desired, should_run=False)
        if (
            context.cache.stale
            and override is None
            and not (desired.role is DesiredRole.HOLD and context.guard.has_token(self.name))
        ):
            return None
        plan = context.guard.plan_of(self.name)
        if (
            plan is not None
            and max(0, context.guard.released_epoch(self.name)) < plan.epoch
            and 0 < desired.assignment_epoch < plan.epoch
        ):
            is_own_plan = self._sent_plan is not None and self._sent_plan[1].epoch == plan.epoch
            if is_own_plan and override is None and not self._was_permitted:
                # The cache has gone back, so this node has yielded to a survivor that may never reach that epoch.
                return await self._tear_down_unassigned()
            return None  # The cached assignment is older than the local plan, so wait for a newer one.
        self._has_reconciled = True
        is_unreleased = desired.epoch > context.guard.released_epoch(self.name)
        if desired.role is DesiredRole.HOLD and is_unreleased:
            return await self._reconcile_assigned(desired)
        if desired.role is DesiredRole.LEAVE and is_unreleased:
            return await self._stop_and_release(desired)
        if desired.role is DesiredRole.HOLD:
            self._reporter.report_fenced(desired.epoch)
        return await self._tear_down_unassigned()

    def claim_for_migration(self, name: str, epoch: int) -> Driver | None:
        """Return the driver of a resource that waits for its start in ``epoch`` and that a fence covers, or None.

        From then on the resource counts as present, so that a canceled move removes what it has received.
        """
        if epoch != self._epoch or self._was_permitted or not self._is_covered_by_fence_plan(name):
            return None
        runner = self._runners[name]
        if runner.stopping:
            return None
        runner.prepared = True
        return runner.driver

    def reannounce_addresses(self) -> None:
        """Announce the addresses that the group holds on this node to the network neighbors again."""
        for runner in self._runners.values():
            runner.driver.announce()

    # ------------------------------------------------------------------------------------------------ adoption

    def _adoption_phase(self) -> AdoptionPhase | None:
        return adoption_phase(self._context.cache.groups.get(self.name))

    async def _reconcile_handover(self, phase: AdoptionPhase, desired: DesiredState) -> float | None:
        """Reconcile a group that changes hands between hasys and another manager. Nothing is started or stopped."""
        context = self._context
        record = context.cache.groups[self.name].status.adoption
        if phase is AdoptionPhase.TAKING_OVER and record.holders.get(self.name) != context.node:
            context.replicas.reconcile_standby(self.name)
            await self._complete_takeover_once_filtered()
        elif phase is AdoptionPhase.TAKING_OVER and desired.role is DesiredRole.HOLD:
            return await self._take_over_in_place(desired)
        elif phase.is_handed_back and progress_of(record).next_step(context.node) is AdoptionPhase.DETACHING:
            return await self._detach(desired)
        elif phase is AdoptionPhase.PAUSING:
            self.handover_outcomes.clear()
        return None

    async def _take_over_in_place(self, desired: DesiredState) -> float | None:
        """Bring the running resources under this node's lease."""
        guard = self._context.guard
        if self._epoch != desired.epoch:
            self._begin_epoch(desired)
        await self._sync_runners(desired)
        if error := self._find_takeover_error():
            self.handover_outcomes = {AdoptionPhase.TAKING_OVER: error}
            return None
        # The guard blocks a planned address until the permit, so the permit is obtained for an empty plan first.
        plan = guard.plan_of(self.name)
        empty = Plan(self.name, desired.epoch, desired.resources_version, ())
        if (plan is None or not plan.entries) and not await guard.send_plan(empty):
            return PERMIT_RETRY_SECONDS
        delay = await self._reconcile_assigned(desired)
        if self._has_fully_started_in_epoch():
            await self._complete_takeover_once_filtered()
        return delay

    async def _complete_takeover_once_filtered(self) -> None:
        """Confirm the takeover only with the addresses filtered, because hasys may fail over once all nodes have.

        A node that is cut off from then on may still run the other manager, which can add an address at any time.
        """
        if must_filter_addresses(self._context.cache.groups[self.name]):
            await self._context.registrar.ensure_registered()
            self.handover_outcomes = {AdoptionPhase.TAKING_OVER: ""}

    def _find_takeover_error(self) -> str:
        if self._epoch <= self._context.guard.released_epoch(self.name):
            return msg("adoption.fenced", "the guard has fenced {group}", group=self.name)
        for name, runner in self._runners.items():
            if not runner.adopted:
                return msg("agent.resource_not_running", t"{name} is not running on this node")
            if runner.driver.condition.state is State.FAILED:
                return concat(name, ": ", runner.driver.condition.message)
        return ""

    async def _detach(self, desired: DesiredState) -> float | None:
        """Release the group and leave it running."""
        if self.handover_outcomes.get(AdoptionPhase.DETACHING) == "":
            return None
        self._is_running = False
        self._connection_hold.release()
        for name, resource in self._context.cache.resources(self.name).items():
            self._runners[name] = self._runners.get(name) or self._create_runner(resource)
        try:
            await detach_group(self._context, self.name, desired.epoch, self._runners.values())
        except HasysError as e:
            self.handover_outcomes = {AdoptionPhase.DETACHING: str(e)}
            return PERMIT_RETRY_SECONDS
        self._runners.clear()
        self._epoch, self.handover_outcomes = 0, {AdoptionPhase.DETACHING: ""}
        return None

    # ------------------------------------------------------------------------------------------------ holding

    async def _reconcile_assigned(self, desired: DesiredState) -> float | None:
        """Reconcile a group that is assigned to this node."""
        override = self._context.guard.override_of(self.name)
        if override is not None and self._epoch == 0 and override.epoch < desired.epoch:
            # A new agent adopts what runs under the override.
            self._begin_epoch(replace(desired, epoch=override.epoch))
            await self._sync_runners(desired)
        if self._epoch != desired.epoch and override is not None and self._epoch == override.epoch:
            self._switch_to_leader_epoch(desired)
        if self._epoch != desired.epoch:
            self._context.on_group_start(self.name)
            if not self._continue_stopping_resources(force=True) and not abandon_stuck_disks(self._runners.values()):
                return None  # Resources of an older epoch must be removed first.
            self._begin_epoch(desired)
        if self._sent_plan is None and self._context.is_shutting_down():
            await self._sync_runners(replace(desired, should_run=True))  # A new agent must first adopt what it stops.
        self._is_restarting = self._is_restarting and any(runner.is_present for runner in self._runners.values())
        await self._sync_runners(desired)
        self._context.replicas.reconcile_active(self.name)
        if self._sent_plan is None:
            await self._remove_orphans()
        await self._connection_hold.hold_for_start(
            self._runners.values(), should_run=desired.should_run, permitted=self._was_permitted
        )
        await self._send_fence_plan(desired)
        await self._farm_readiness.withdraw_addresses_if_failed(
            self._runners.values(), retrying=desired.attempt != self._attempt
        )
        self._retry_failed_resources(desired)
        delay: float | None = None
        if desired.should_run and not self._is_restarting:
            is_waiting = desired.is_waiting and not self._context.is_wait_outdated(self.name)
            delay = await self._start_ready_resources(is_waiting=is_waiting)
        else:
            await self._farm_readiness.mark_not_ready()
            self._stop_next_resources(force=False)
            if self._is_stopped_locally:  # The end of a lease discards the permit, which a local start requires.
                await self._context.guard.request_permit(self.name, self._epoch)
        self._is_running = desired.should_run and self._was_permitted and not self._is_restarting
        if self._was_permitted or self._reporter.should_report_before_permit(self._epoch, self._runners):
            self._reporter.report_held_resources(
                self._epoch, self._runners, self._start_order_steps(), should_run=desired.should_run
            )
        # Otherwise the group is not ours yet, and the previous holder's reports about its stop must not be overwritten.
        return delay

    def _begin_epoch(self, desired: DesiredState) -> None:
        self._runners.clear()
        self._is_restarting, self._requested_attempt = False, None
        self._epoch, self._attempt, self._was_permitted, self._sent_plan = desired.epoch, desired.attempt, False, None
        self._write_back = self._create_disk_flush()
        self._connection_hold = self._create_connection_hold()
        self._started_at = anyio.current_time()
        set_log_context(self.name, self._epoch)

    def _switch_to_leader_epoch(self, desired: DesiredState) -> None:
        """Keep the resources running under the leader's epoch, after the leader has adopted a quorum override."""
        self._epoch, self._attempt, self._was_permitted, self._sent_plan = desired.epoch, desired.attempt, False, None
        for name, runner in list(self._runners.items()):
            driver = self._create_driver(runner.resource)
            if runner.stopping:
                continue
            if runner.is_present and driver.can_take_over(runner.driver):
                runner.replace_driver(runner.resource, driver)
            elif runner.is_present:
                runner.stop(force=False)
            else:
                del self._runners[name]

    async def _sync_runners(self, desired: DesiredState) -> None:
        """Create runners for the desired resources, stop the other runners, and discard those that have stopped."""
        resources = self._context.cache.resources(self.name)
        # Resources that are deleted together, as with their group, stop in reverse order.
        deleted = [
            runner for name, runner in self._runners.items() if runner.is_present and _is_deleted(resources.get(name))
        ]
        needed = {name for runner in deleted for name in runner.resource.spec.after}
        for name, runner in list(self._runners.items()):
            stored = resources.get(name)
            if stored is None or stored.metadata.HasField("deleting") or is_recreated(stored, runner.resource):
                if not runner.is_present or self._transfer_runner_on_rename(runner, resources.values()):
                    del self._runners[name]
                elif name not in needed:
                    runner.stop(force=False)
            elif runner.gone and desired.should_run and not self._is_restarting:
                # A new runner could adopt something and stop again.
                del self._runners[name]  # It stopped for a spec change and is recreated below.
            elif not runner.stopping and stored.metadata.generation != runner.resource.metadata.generation:
                self._apply_spec_change(runner, stored)
        if desired.should_run:
            for name, resource in list(resources.items()):  # Copied because the cache can change while we await.
                if name not in self._runners and not resource.metadata.HasField("deleting"):
                    self._runners[name] = runner = self._create_runner(resource)
                    if (
                        not self._deleted_resources_stopping()
                    ):  # Leftovers could belong to a resource that is being deleted.
                        await runner.adopt()

    def _deleted_resources_stopping(self) -> set[str]:
        """Return the names of the resources that are stopping because they were deleted."""
        resources = self._context.cache.resources(self.name)
        return {name for name, runner in self._runners.items() if runner.stopping and _is_deleted(resources.get(name))}

    def _transfer_runner_on_rename(self, runner: ResourceRunner, resources: Iterable[Resource]) -> bool:
        """Transfer a runner to a renamed resource so that its address or mount stays, and return whether one
        matched.
        """
        for resource in resources if not runner.stopping else ():
            name = resource.metadata.name
            if type(resource) is not type(runner.resource) or name in self._runners:
                continue
            driver = self._create_driver(resource)
            if not resource.metadata.HasField("deleting") and can_take_over(driver, runner):
                runner.replace_driver(resource, driver)
                self._runners[name] = runner
                return True
        return False

    async def _remove_orphans(self) -> None:
        """Remove the addresses, processes and mounts in the guard's fence plan that belong to no resource.

        This runs for a new agent or a new epoch.
        """
        plan = self._context.guard.plan_of(self.name)
        desired = {entry.address for entry in plan_entries(self._runners.values()) if isinstance(entry, AnyAddress)}
        planned = {entry.address for entry in (plan.entries if plan else ()) if isinstance(entry, AnyAddress)}
        mounts = planned_mounts(plan) - mounts_in(plan_entries(self._runners.values()))
        known_names = self._runners.keys() | self._context.cache.monitors(self.name).keys()
        await self._context.cleaner.clean_deleted_resources(self.name, planned - desired, sorted(mounts), known_names)

    def _apply_spec_change(self, runner: ResourceRunner, resource: Resource) -> None:
        """Apply a changed spec in place if possible. Otherwise stop the resource, so that a later pass restarts it."""
        if serialize_runtime_spec(runner.resource) == serialize_runtime_spec(resource):
            runner.resource = resource
            return
        driver = self._create_driver(resource)
        if runner.is_present and driver.can_take_over(runner.driver):
            runner.replace_driver(resource, driver)
        elif runner.is_present:
            runner.stop(force=False)
        else:
            del self._runners[runner.resource.metadata.name]

    async def _send_fence_plan(self, desired: DesiredState) -> None:
        """Send the plan to the guard, which must have persisted what to undo before any resource acts."""
        runners = [runner for runner in self._runners.values() if self._is_restarting or not runner.gone]
        entries = plan_entries(runners) + restart_command_entries(self._context.cache, self._context.cleaner, self.name)
        if self._context.is_shutting_down() and not any(runner.is_present for runner in runners):
            entries = ()  # Otherwise the next boot would report that the node went down while it ran the group.
        unmount_timeout = max_unmount_timeout(self._context.cache.resources(self.name).values())
        plan = Plan(
            self.name,
            desired.epoch,
            desired.resources_version,
            entries,
            DEFAULT_UNMOUNT_SECONDS if unmount_timeout is None else unmount_timeout,
            freeze_scope(self._context.cache, self.name),
        )
        session = self._context.guard.session
        if self._sent_plan != (session, plan):
            await self._context.guard.send_plan(plan)
            self._sent_plan = session, plan

    def _retry_failed_resources(self, desired: DesiredState) -> None:
        """Begin a new attempt to start the group's failed resources, at the same epoch.

        Only the resources that failed run again, unless one of them is a replicated directory that was mounted. Files
        that are open there stay broken, and any resource may have some, so then the whole group restarts.
        """
        if desired.attempt != self._attempt or self._requested_attempt is not None:
            step, restart = self._requested_attempt or (desired.retry_step, False)
            self._attempt, self._requested_attempt, failed = desired.attempt, None, []
            if restart and any(runner.is_present for runner in self._runners.values()):
                self._is_restarting = True
                return
            for name, runner in self._runners.items():
                self._context.reporter.force_resend(ref_of(runner.resource))
                if runner.has_given_up and not runner.stopping and step in ("", name):
                    failed.append(runner)
        elif desired.should_run and self._is_leaderless_retry_due():
            failed = self._resources_to_retry()
        elif desired.should_run and self._is_repair_ready():
            failed = [runner for runner in self._resources_to_retry() if runner.is_repaired]
        else:
            return
        self._is_restarting |= any(runner.driver.was_mounted for runner in failed)
        for runner in failed:
            if self._is_restarting:
                runner.driver.set_state(
                    State.STOPPING,
                    msg("agent.restart_after_directory_failure", "restarting the group because its directory failed"),
                )
            else:
                runner.start()

    async def _start_ready_resources(self, *, is_waiting: bool) -> float | None:
        """Start the resources that may start now.

        If ``is_waiting`` is set, nothing starts unless the group has already begun to start.
        """
        guard = self._context.guard
        is_waiting = is_waiting and not (
            self._was_permitted or any(runner.adopted for runner in self._runners.values())
        )
        if is_waiting or not guard.is_permitted(self.name, self._epoch):
            for runner in self._runners.values():
                runner.warm_up()
            async with anyio.create_task_group() as tasks:  # Concurrently, so that addresses are added in one call.
                for runner in () if is_waiting else self._runners.values():  # An address serves once it is granted.
                    if not (runner.resource.spec.after or runner.prepared or runner.started or runner.stopping):
                        tasks.start_soon(runner.prepare)
            if is_waiting or not await guard.request_permit(self.name, self._epoch):
                if not self._was_permitted:  # The previous holder's writes must still be replicated here.
                    self._context.replicas.reconcile_standby(self.name)
                return PERMIT_RETRY_SECONDS
        await self._connection_hold.hold_for_start(self._runners.values(), should_run=True, permitted=True)
        self._record_permitted_event()
        event, self._permit_event = self._permit_event, anyio.Event()
        event.set()
        startable, resources = (
            set(start_order.startable(self._start_order_steps())),
            self._context.cache.resources(self.name),
        )
        startable.difference_update(*(runner.driver.held_resources for runner in self._runners.values()))
        startable.difference_update(self._restart.held if self._restart is not None else ())
        for name, runner in self._runners.items():
            if _is_deleted(resources.get(name)):
                continue  # It only waits for its turn to stop.
            if not runner.started and not runner.stopping and (runner.adopted or name in startable):
                runner.start()
        return None

    def _record_permitted_event(self) -> None:
        """Record the ``GroupPermitted`` event once per epoch, unless resources were already running."""
        if not self._was_permitted and not any(runner.adopted or runner.is_up for runner in self._runners.values()):
            took = anyio.current_time() - self._started_at
            self._context.reporter.record_event("GroupPermitted", Ref("Group", "", self.name), self._epoch, "", took)
        self._was_permitted = True

    async def _wait_for_permit(self, epoch: int, name: str) -> None:
        """Block a driver until the guard permits the epoch and its plan covers all of the driver's fence targets."""
        while True:
            event = self._permit_event
            try:
                is_planned = epoch == self._epoch and self._is_covered_by_fence_plan(name)
                if is_planned and await self._context.guard.request_permit(self.name, epoch):
                    return
            except HasysError as e:
                log.info("%s: %s", self.name, e)
            with anyio.move_on_after(PERMIT_RETRY_SECONDS):
                await event.wait()

    def _is_covered_by_fence_plan(self, name: str) -> bool:
        """Return whether the guard's plan contains all fence targets of the resource."""
        runner, sent = self._runners.get(name), self._sent_plan
        if runner is None or sent is None:
            return False
        return all(to_plan_entry(target, runner) in sent[1].entries for target in runner.driver.fence_targets())

    # ------------------------------------------------------------------------------------------------ leaving, cleanup

    async def _stop_and_release(self, desired: DesiredState) -> float | None:
        """Stop a group that is moving to another node, and then confirm its release."""
        self._is_running = False
        await self._farm_readiness.mark_not_ready()
        if self._epoch != desired.epoch:
            if not self._continue_stopping_resources(force=True):
                return None
            self._begin_epoch(desired)
            for name, resource in list(self._context.cache.resources(self.name).items()):
                self._runners[name] = runner = self._create_runner(resource)
                await runner.adopt()  # A new agent must still stop the resources gracefully.
        if not desired.force and not self._write_back.poll(
            runner.driver for runner in self._runners.values() if runner.is_present
        ):
            return None
        if not desired.force and not self._connection_hold.poll_drained(self._runners.values()):
            return None
        self._stop_next_resources(force=desired.force)
        if any(runner.is_present for runner in self._runners.values()):
            self._reporter.report_stopping_resources(self._epoch, self._runners)
            return None
        self._connection_hold.release()
        blocker = await self._releaser.release(desired.epoch)
        self._reporter.report_stopping_resources(self._epoch, self._runners, blocker)
        if blocker:
            return RELEASE_RETRY_SECONDS
        self._runners.clear()
        self._epoch = 0
        self._context.replicas.reconcile_standby(self.name)
        return None

    async def _tear_down_unassigned(self) -> float | None:
        """Remove everything of a group that must not be on this node."""
        self._is_running = False
        await self._farm_readiness.mark_not_ready()
        if not self._continue_stopping_resources(force=True):
            return None
        self._connection_hold.release()
        last_epoch, self._epoch = self._epoch, 0
        self._runners.clear()
        guard = self._context.guard
        plan = guard.plan_of(self.name)
        if plan is not None:
            await self._context.replicas.suspend(self.name)
        blocker = await self._releaser.release(
            plan.epoch if plan is not None else 0, expected=plan is not None or last_epoch > 0
        )
        if blocker:
            return RELEASE_RETRY_SECONDS
        self._context.replicas.reconcile_standby(self.name)
        exists = self.name in self._context.cache.groups or self._context.cache.resources(self.name)
        return None if exists else FORGET

    def _stop_next_resources(self, *, force: bool) -> None:
        """Stop each resource on which no other depends any more, or all resources at once if ``force`` is set."""
        names = self._runners.keys() if force else start_order.stoppable_steps(self._start_order_steps(leaving=True))
        for name in names:
            if self._runners[name].is_present:
                self._runners[name].stop(force=force)

    def _continue_stopping_resources(self, *, force: bool) -> bool:
        """Continue stopping the resources, and return whether none of them is left."""
        self._stop_next_resources(force=force)
        return not any(runner.is_present for runner in self._runners.values())

    # ------------------------------------------------------------------------------------------------ helpers

    def _start_order_steps(self, *, leaving: bool = False) -> list[Step]:
        """Return the steps of the start order.

        A new resource starts only after the deleted ones have stopped, because it may need the same port.
        """
        deleted = set() if leaving else self._deleted_resources_stopping()
        return [
            to_start_order_step(runner, leaving=leaving, extra_after=() if runner.started else deleted)
            for runner in self._runners.values()
        ]

    def _create_disk_flush(self) -> PreStopDiskFlush:
        return PreStopDiskFlush(self._context.tasks, lambda: self._context.wake(self.name))

    def _create_connection_hold(self) -> GroupConnectionHold:
        context = self._context
        return GroupConnectionHold(self.name, context.connection_holds, context.tasks, lambda: context.wake(self.name))

    def _create_runner(self, resource: Resource) -> ResourceRunner:
        return ResourceRunner(resource, self._create_driver(resource), self._context.tasks)

    def _create_driver(self, resource: Resource) -> Driver:
        context, epoch, ref = self._context, self._epoch, ref_of(resource)
        driver_context = DriverContext(
            instance=ResourceInstance(context.node, self.name, ref.name, epoch),
            wait_for_permit=lambda: self._wait_for_permit(epoch, ref.name),
            on_change=lambda: context.wake(self.name),
            record_event=lambda reason, cause, took=None: context.reporter.record_event(
                reason, ref, epoch, cause, took
            ),
            get_supervision=lambda: context.get_supervision(self.name),
            can_fail_over=lambda: _can_fail_over(context.cache.groups.get(self.name)),
            get_group_resources=lambda: context.cache.resources(self.name),
            get_lease_ttl=lambda: timing_of(context.cache.cluster_spec).ttl,
            is_adopting=lambda: self._adoption_phase() is AdoptionPhase.TAKING_OVER,
        )
        return context.create_driver(resource, driver_context)


def _can_fail_over(group: pb.Group | None) -> bool:
    if group is None or len(group.spec.nodes) < 2:
        return False
    return group.spec.failover.mode == pb.Failover.Auto and not group.status.paused and not group.status.alone


def _is_deleted(resource: Resource | None) -> bool:
    return resource is None or resource.metadata.HasField("deleting")
