"""Keep the instance of a promotable resource running on this node, and record whether its data is current.

Three rules protect the data:

- An instance starts only to follow a promoted primary, or if no running instance can be promoted. A primary that
  restarts empty therefore never appears at the address from which current instances replicate. MariaDB keeps its data,
  and also starts while a failover is stuck (:mod:`hasys.resources.ocf_promotable.last_primary`).
- A current instance is stopped only while a primary serves, because it may have the last copy of the data in memory.
- The store learns that an instance has stopped before the instance starts again.
"""

import logging
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import anyio
from anyio import to_thread

from hasys.api.schema.kinds.ocf_resource import instance_name
from hasys.api.schema.promotion import is_demotion
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound
from hasys.ocf.exit_codes import ExitCode
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.ocf.actions import ActionResult
from hasys.resources.ocf_promotable import shared_state
from hasys.resources.ocf_promotable.commands import Mode
from hasys.resources.ocf_promotable.divergence import DivergedData
from hasys.resources.ocf_promotable.follower import Follower
from hasys.resources.ocf_promotable.last_primary import LastPrimary
from hasys.resources.ocf_promotable.move_check import MoveCheck
from hasys.resources.ocf_promotable.service import NodeServices, PromotableService
from hasys.resources.ocf_promotable.shared_state import Change, GroupState, SharedState, last_sequence, notify
from hasys.util.files import replace_file
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

UNPROMOTED_CODES = (ExitCode.SUCCESS, ExitCode.DEGRADED)
PROMOTED_CODES = (ExitCode.RUNNING_PROMOTED, ExitCode.DEGRADED_PROMOTED)
FAILURES_BEFORE_RESTART = 2
RECHECK_SECONDS = 2.0
"""The longest time between a failed monitor action and the next one."""
MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 1.0, 30.0
"""The bounds of the delay before an instance that has failed is started again."""
STABLE_RUN_SECONDS = 60.0
"""The time after a start at which the delay is reset."""
BARRIER_SECONDS = 10.0
"""The time that an action waits for the other nodes to handle a notification."""


class Instance:
    """The instance of one promotable resource on this node. It looks after itself unless a driver has promoted it."""

    def __init__(self, services: NodeServices, resource: pb.OcfResource, predecessor: Instance | None = None) -> None:
        """Create the instance. ``predecessor`` is a removed instance of the same name, which must stop first."""
        self.node = services.node
        self.state = SharedState(services.node, resource, services.send)
        self.service = PromotableService(services, resource, self.state)
        self.follower = Follower(services, self.service, self.state, lambda: self.has_primary)
        self._last_primary = LastPrimary(self.node, self.service, self.state, lambda: self.group)
        self._move_check = MoveCheck(services, self.service, self.state, lambda: self.has_primary)
        self._diverged_data = DivergedData(services, self.service, self.state)
        if predecessor is None or predecessor.is_finished:
            self.service.load_record()
        self.problem = ""
        """Why the instance does not run or fails its checks, or ""."""
        self.error_count = 0
        """The number of attempts to start or check the instance that have failed under this agent."""
        self.is_settled = False
        """Whether the store knows if the instance is running, as far as this agent has seen."""
        self.control = anyio.Lock()
        """Held while the instance is started, stopped or handed to a driver."""
        self.is_finished: bool = False
        """Whether hasys has stopped the instance for good, or has left it to another cluster manager."""
        self._services, self._predecessor = services, predecessor
        self._scope: anyio.CancelScope | None = None
        self._idle = anyio.Event()
        self._is_registered = self._is_starting = self._is_handling = False
        self._failed_checks = 0
        self._check_at = self._start_at = self._started_at = -math.inf
        self._retry_delay = MIN_RETRY_SECONDS
        self._last_status, self._has_failed = ("", ""), False

    @property
    def group(self) -> GroupState:
        return self._services.get_group(self.service.resource)

    def observe(self, resource: pb.OcfResource) -> None:
        """Take the latest version of the resource from the cache."""
        self.service.resource = resource
        self.state.observe(resource.status.promotion, resource.metadata.resource_version)
        self.state.wake()

    def record_event(self, reason: str, cause: str) -> None:
        self._services.record_event(reason, self.service.ref, 0, cause)

    # ------------------------------------------------------------ life cycle
    def ensure_supervised(self) -> None:
        """Start the tasks that look after the instance, unless they are running."""
        if self._scope is None:
            self._scope = anyio.CancelScope()
            self._services.tasks.start_soon(self._supervise, self._scope)

    async def _supervise(self, scope: anyio.CancelScope) -> None:
        with scope:
            if (predecessor := self._predecessor) is not None:
                await self.state.wait_until(lambda: predecessor.is_finished)
                self._predecessor = None
            async with anyio.create_task_group() as tasks:
                steps = self._reconcile, self._handle_next_notification, self.follower.check_if_due, self._report_status
                checks = self.follower.watch_primary, self._move_check.run_step, self._diverged_data.note_promotion
                for step in (*steps, *checks):
                    tasks.start_soon(self._repeat, step)
        self._idle.set()

    async def _repeat(self, step: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                await step()
            except NotFound:  # The resource was deleted, and the watch will say so.
                pass
            except Exception as error:
                self._record_error(error)
                await anyio.sleep(MIN_RETRY_SECONDS)
            await self.state.wait_for_change()

    def _record_error(self, error: Exception) -> None:
        if isinstance(error, HasysError):
            problem = error.args[0]
        else:  # Do not affect the other groups on this node.
            log.error("%s of %s: unexpected error", self.service.ref, self.service.ref.group, exc_info=error)
            name = type(error).__name__
            problem = msg("agent.internal_error", "internal error: {type}: {output}", type=name, output=error)
        self._set_problem(problem)
        self.error_count += 1
        self.state.wake()

    def _set_problem(self, problem: str) -> None:
        if problem and not self.problem:
            self.record_event("InstanceFailed", problem)
        self.problem = problem

    async def _end_supervision(self) -> None:
        if self._scope is not None:
            self._scope.cancel()
            await self._idle.wait()

    async def remove(self) -> None:
        """Stop the instance for good, because its resource was deleted or this node has left the group."""
        self.service.is_withdrawn = True
        await self._end_supervision()
        while self.service.local.manifest:
            try:
                await self.service.stop()
            except HasysError as error:
                log.warning("%s of %s: %s", self.service.ref, self.service.ref.group, error)
                await anyio.sleep(MIN_RETRY_SECONDS)
        if (predecessor := self._predecessor) is not None:
            await self.state.wait_until(lambda: predecessor.is_finished)
        self.service.delete_record()
        await self._forget_data()
        self.is_finished = True

    async def detach(self) -> None:
        """Leave the instance running for another cluster manager. Raise ``TemporaryError`` on failure."""
        await self._end_supervision()
        self.service.abandon()
        await self._forget_data()
        self.is_finished = True

    @property
    def _marker(self) -> anyio.Path:
        """The file that shows that this machine, and not an earlier one of the same name, has had the data."""
        return anyio.Path(self._services.data_directory / self.service.resource.metadata.uid)

    async def _forget_data(self) -> None:
        with suppress(OSError):
            await self._marker.unlink()
        await self._diverged_data.forget()

    async def _register(self) -> None:
        """Make sure that the store does not take a replaced machine for the one that had the data."""
        try:
            if not await self._marker.exists():
                if self.state.value.epoch and not self.service.local.is_running:
                    await self.state.change(self.follower.rule_out)
                await self._marker.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                await to_thread.run_sync(replace_file, self._services.data_directory / self._marker.name, b"")
        except OSError as error:
            raise TemporaryError(f"{self._marker}: {error.strerror}") from None
        self._is_registered = True

    # ------------------------------------------------------------ supervision
    @property
    def has_primary(self) -> bool:
        """Whether another node runs a promoted instance that this one can follow."""
        record, group = self.state.record, self.group
        is_elsewhere = record.primary not in (self.node, *group.lost_nodes)
        return record.is_serving and is_elsewhere and record.primary in (group.holder, group.leaving)

    @property
    def _is_cold_start(self) -> bool:
        """Whether the group should run, and its primary has to start from its disk."""
        record = self.state.record
        has_no_successor = bool(record.term and self.group.holder) and not record.promoted and not record.successors
        return has_no_successor or self._last_primary.is_needed

    @property
    def _is_driven(self) -> bool:
        """Whether the instance may be promoted, and the group has been neither released nor fenced since."""
        service, ref = self.service, self.service.ref
        if not service.local.is_fenceable or service.is_demotion_requested:
            return False
        return self._services.records.read(ref.group, ref.name) is not None

    async def _reconcile(self) -> None:
        async with self.control:
            service, group = self.service, self.group
            self._last_primary.observe()
            if not self._is_registered:
                await self._register()
            if self._is_driven:
                self.is_settled = True
                return
            if service.local.is_fenceable:
                await self.end_promoted_role()
            if service.local.is_running:
                await self._check_if_due()
            if not service.local.is_running:
                await self.state.change(shared_state.mark_stopped(self.node))
            self.is_settled = True
            if group.is_in_maintenance:
                return
            if service.local.is_running and self._needs_restart():
                await self._stop()
            if service.local.is_running and not self._failed_checks and self._last_primary.may_resume:
                await self._last_primary.resume()
            is_due = anyio.current_time() >= self._start_at
            if not service.local.is_running and is_due and (self.has_primary or self._is_cold_start):
                await self._start()

    @property
    def is_held_for_quarantine(self) -> bool:
        return self._diverged_data.is_held

    def give_up_diverged_data(self) -> None:
        """Follow the primary now, if only a failed quarantine prevents that."""
        if self.has_primary and self._diverged_data.give_up():
            self.problem, self._start_at = "", -math.inf

    async def end_promoted_role(self) -> None:
        """Make sure that an instance which was not demoted gracefully is no longer promoted. Hold :attr:`control`."""
        await self.service.kill()
        if self.service.local.has_processes:
            self.service.update_record(is_fenceable=False)
        else:
            await self.service.stop()

    async def _check_if_due(self) -> None:
        service = self.service
        if service.has_lost_processes:
            self._set_problem(msg("promotable.processes_exited", "its processes have exited"))
            service.update_record(is_running=False)
        elif anyio.current_time() >= self._check_at:
            await self._evaluate(await service.monitor())

    async def _evaluate(self, result: ActionResult) -> None:
        """Act on the result of a monitor action for an instance that should be unpromoted."""
        interval, is_healthy = await self.service.monitor_interval(), result.code in UNPROMOTED_CODES
        self._check_at = anyio.current_time() + (interval if is_healthy else min(interval, RECHECK_SECONDS))
        self._failed_checks = 0 if is_healthy else self._failed_checks + 1
        self._set_problem("" if is_healthy else result.cause)
        if is_healthy and anyio.current_time() >= self._started_at + STABLE_RUN_SECONDS:
            self._retry_delay = MIN_RETRY_SECONDS
        if result.code == ExitCode.NOT_RUNNING:
            self.service.update_record(is_running=False)
        elif result.code in (*PROMOTED_CODES, ExitCode.FAILED_PROMOTED) and not self.group.is_in_maintenance:
            self.service.update_record(is_running=False)
            await self.service.run("demote")
            await self.service.stop()

    def _needs_restart(self) -> bool:
        is_current = self.node in self.state.record.current
        is_faulty = self._failed_checks >= FAILURES_BEFORE_RESTART or self.service.has_old_parameters
        if not self.has_primary:
            return is_faulty and not is_current and self._is_cold_start
        may_join = self.follower.is_watched or self._is_handling or self._find_next_notification()
        return is_faulty or not (is_current or may_join)

    async def _stop(self) -> None:
        def leave(state: pb.Promotion) -> None:
            # The primary may have failed since the decision, and this instance is then needed.
            if self.has_primary or self.node not in self.state.record.current:
                shared_state.mark_stopped(self.node)(state)

        await self._diverged_data.flush()
        await self.announce(notify("pre", "stop", self.node))
        await self.state.change(leave)
        if self.node not in self.state.record.current:
            await self.service.stop()
            await self.state.change(notify("post", "stop", self.node))

    async def _start(self) -> None:
        self._is_starting = True
        try:
            await self._prepare_start()
            await self._diverged_data.preserve()
            if self.has_primary:
                await self._while_primary_lasts(self._start_and_follow)
            elif self._is_cold_start:
                await self._run_start_action()
        finally:
            self._is_starting = False
            self._started_at = anyio.current_time()
            self._start_at = self._started_at + self._retry_delay
            self._retry_delay = min(2 * self._retry_delay, MAX_RETRY_SECONDS)

    async def _prepare_start(self) -> None:
        """Clean up after the previous instance. Raise ``HasysError`` if a new one cannot start."""
        service = self.service
        if was_started := bool(service.local.manifest):
            await service.stop()
        await service.validate()
        if not was_started and (await service.run("monitor", mode=Mode.READ_ONLY)).is_active:
            raise PermanentError(
                msg(
                    "promotable.running_outside",
                    "{name} is already running outside hasys; stop it, and keep it from starting at boot",
                    name=instance_name(service.resource),
                )
            )
        await self.announce(shared_state.clear_reboot_attributes(self.node), notify("pre", "start", self.node))

    async def _run_start_action(self) -> None:
        service, handled = self.service, last_sequence(self.state.value)
        service.begin()
        self.follower.set_obstacle("")
        try:
            result = await service.run("start")
            if result.code != ExitCode.SUCCESS:
                raise TemporaryError(result.cause)
            await service.collect_processes()
        except BaseException:
            service.cgroup.kill()  # An incomplete start can leave a server that accepts writes.
            raise
        await self._mark_running(handled)

    async def _mark_running(self, handled: int) -> None:
        def mark_running(state: pb.Promotion) -> None:
            state.instances[self.node].running, state.instances[self.node].handled = True, handled

        await self.state.change(mark_running, notify("post", "start", self.node))
        self.service.update_record(is_running=True, handled=handled)
        self.problem, self._failed_checks, self._check_at = "", 0, -math.inf

    async def _start_and_follow(self) -> None:
        term = self.state.record.term
        await self._run_start_action()
        await anyio.sleep(1.0)  # A server that cannot replicate from this primary finds that out after its start.
        await self._evaluate(await self.service.monitor())
        if not self.problem:
            await self.follower.follow(term)

    async def _while_primary_lasts(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run an action that waits for the primary, and cancel it if that primary goes away."""
        term, error = self.state.record.term, None
        async with anyio.create_task_group() as tasks:

            async def watch() -> None:
                await self.state.wait_until(lambda: not self.has_primary or self.state.record.term != term)
                tasks.cancel_scope.cancel()

            tasks.start_soon(watch)
            try:
                await work()
            except HasysError as raised:  # The task group would wrap it in an exception group.
                error = raised
            tasks.cancel_scope.cancel()
        if error is not None:
            raise error

    # ------------------------------------------------------------ notifications
    async def announce(self, *changes: Change, epoch: int = 0, timeout: float = BARRIER_SECONDS) -> None:
        """Store changes that end in a notification, and wait until the running instances have handled it.

        The wait for the other nodes ends after ``timeout`` seconds. They still handle the notification, in order.
        """
        await self.state.change(*changes, epoch=epoch)
        sequence = last_sequence(self.state.value)

        def has_handled(node: str) -> bool:
            instance = self.state.instance(node)
            if node == self.node and not self.service.local.is_running:
                return True
            if node in self._last_primary.find_blocked_standbys():
                return True
            return not instance.running or instance.handled >= sequence or node in self.group.lost_nodes

        with anyio.move_on_after(timeout):
            await self.state.wait_until(lambda: all(map(has_handled, self.group.nodes)))
        await self.state.wait_until(partial(has_handled, self.node))

    def _find_next_notification(self) -> pb.PromotionNotification | None:
        instance = self.state.instance(self.node)
        if not (instance.running and self.service.local.is_running):
            return None
        return next((entry for entry in self.state.value.notifications if entry.sequence > instance.handled), None)

    async def _handle_next_notification(self) -> None:
        while (notification := self._find_next_notification()) is not None:

            def acknowledge(state: pb.Promotion, handled: pb.PromotionNotification = notification) -> None:
                instance = state.instances[self.node]
                instance.handled = max(instance.handled, handled.sequence)
                if handled.operation == "elect":
                    instance.ballot = self.service.ballot

            self._is_handling = True
            try:
                if notification.sequence > self.service.local.handled and not self.service.has_lost_processes:
                    await self._deliver(notification)
                await self.state.change(acknowledge)
            finally:
                self._is_handling = False

    async def _deliver(self, notification: pb.PromotionNotification) -> None:
        if is_demotion(notification) and notification.node != self.node:
            await self.follower.finish(notification)  # The next agent repeats this if it is interrupted.
            self.service.update_record(handled=max(notification.sequence, self.service.local.handled))
            return
        self.service.update_record(handled=notification.sequence)
        if notification.operation == "elect":
            await self.service.monitor(Mode.BALLOT)
        elif (notification.type, notification.operation) != ("post", "promote") or notification.node == self.node:
            await self.service.notify(notification)  # As in Pacemaker, a failure has no consequence.
        elif notification.term == self.state.record.term:
            with anyio.move_on_after(MIN_RETRY_SECONDS):  # The cache may have yet to see the assignment.
                await self.state.wait_until(lambda: self.has_primary)
            await self._while_primary_lasts(partial(self._follow_new_primary, notification))

    async def _follow_new_primary(self, notification: pb.PromotionNotification) -> None:
        if await self._diverged_data.is_at_risk():
            return  # An instance that does not follow is restarted, and its files are copied while it is stopped.
        result = await self.service.notify(notification)
        if result.code != ExitCode.SUCCESS:
            raise TemporaryError(result.cause)
        await self.follower.follow(notification.term)

    # ------------------------------------------------------------ status
    async def _report_status(self) -> None:
        if self.is_settled and (status := self._describe()) != self._last_status:
            self._last_status = status
            self._report_recovery(status[0])
            self._services.report_status(self.service.ref, *status)

    def _report_recovery(self, state: str) -> None:
        if state == "Broken":
            self._has_failed = True
        elif self._has_failed and state in ("Primary", "Following"):
            self._has_failed = False
            self.record_event("ProblemResolved", "InstanceFailed")

    def _describe(self) -> tuple[str, str]:
        local, record = self.service.local, self.state.record
        if local.is_fenceable and local.is_running:
            return "Primary" if record.is_serving and record.primary == self.node else "Promoting", ""
        if problem := self.problem or self.follower.fault or self._move_check.fault:
            return "Broken", problem
        if self._is_starting:
            return "Starting", ""
        if not local.is_running:
            return "Stopped", ""
        return "Following" if self.node in record.current and self.has_primary else "Unpromoted", ""
