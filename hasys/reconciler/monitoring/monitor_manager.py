"""Run the monitors that belong on this node and report their results.

Like the group reconciler, the manager is level-triggered. Given a group and the epoch under which it came up here, it
starts, restarts and stops monitor tasks until they match the stored monitors.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass

import anyio
from anyio.abc import TaskGroup

from hasys.api.schema.kinds import Ref, ref_of, wrap
from hasys.api.schema.monitor_validation import covers_node, monitor_type
from hasys.api.schema.prose_fields import set_prose
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.model.failure_reason_extraction import last_line
from hasys.model.farm_names import farm_of
from hasys.model.value_class import value_class
from hasys.monitors.agent_state_for_checks import AgentState
from hasys.monitors.base import CheckContext
from hasys.monitors.check_factory import CheckFactory, check_schedule, evaluation_policy, with_defaults
from hasys.monitors.command_runner import MonitorCommandRunner
from hasys.monitors.host_metrics import HostMetrics
from hasys.monitors.monitor_state_machine import FailureAction, MonitorState, Verdict
from hasys.monitors.task import MonitorCallbacks, MonitorTask
from hasys.reconciler.cluster.batched_report_sender import Reporter
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import AgentReport, StoreClient, set_reported_prose
from hasys.resources import driver as resources_driver
from hasys.resources.application.cgroup import AGENT_DIR, GROUPS_DIR, KEPT_DIR, Cgroup
from hasys.resources.driver import Supervision
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

SERVICE_CHECKS = ("tcp", "http", "script")
"""The kinds of check whose success means that the service responds to clients."""
METRICS_INTERVAL_SECONDS = 3.0
"""The interval between reports of live metrics."""
CONFIRM_TIMEOUT_SECONDS, CONFIRM_RETRY_SECONDS = 0.5, 0.1
"""The timeout of one attempt to confirm this node's Node object, and the delay before the next attempt."""
_SUSPENDED = {
    Supervision.RESTART: msg("agent.monitor_in_restart", "suspended for a restart"),
    Supervision.MAINTENANCE: msg("agent.monitor_in_maintenance", "suspended for maintenance"),
    Supervision.PACKAGE_UPGRADE: msg("agent.monitor_in_upgrade", "suspended for a package upgrade"),
}


@value_class
class MonitorDependencies:
    """The parts of the agent on which the monitor manager depends."""

    node: str
    cache: ObjectCache
    reporter: Reporter
    store: StoreClient
    base_cgroup: Cgroup
    """The root of this node's cgroups."""
    restart: Callable[[str, str], str]
    """Begins to restart a resource, given its group and name, and describes the action. Raises ``HasysError``."""
    request_permit: Callable[[str, int], Awaitable[bool]]
    """Returns whether the guard permits actions for a group and epoch."""
    own_processes: Callable[[], Iterable[mpb.OwnProcess]] = tuple
    """Returns the hasys processes that currently run on this node."""
    addresses: Callable[[], Mapping[str, str]] = dict
    """Returns this machine's own addresses with their interfaces."""
    standby_problems: Callable[[], Mapping[str, str]] = dict
    """Returns the groups that could not run on this machine now, each with what is missing."""
    wait_for_address_change: Callable[[], Awaitable[None]] = anyio.sleep_forever
    """Returns when this machine's own addresses have changed."""
    add_metrics: Callable[[mpb.NodeFigures], None] = lambda metrics: None
    """Adds the metrics that other parts of the agent collect."""


@dataclass(slots=True)
class _RunningMonitor:
    """The task that runs one monitor."""

    key: tuple[str, int, int]
    """The UID, generation and epoch for which the task runs."""
    scope: anyio.CancelScope
    since: float
    task: MonitorTask | None = None
    is_undecided: bool = False
    """Whether this is a tracking monitor without a first result, until which the group must not fail back here."""

    @property
    def epoch(self) -> int:
        return self.key[2]


class MonitorManager:
    """Runs this node's monitors and sends its live metrics to the leader."""

    def __init__(self, deps: MonitorDependencies, agent_state: AgentState, tasks: TaskGroup) -> None:
        self._deps = deps
        self._agent_state = agent_state
        self._tasks = tasks
        self._check_factory = CheckFactory()
        self._running: dict[tuple[str, str], _RunningMonitor] = {}
        self._up_epochs: dict[str, int] = {}
        """The serving epoch of each group whose resources were all running at the last call of :meth:`reconcile`."""
        self._failed: set[Ref] = set()
        """The monitors whose failure has not ended. It outlasts their tasks, which a restart of the group replaces."""
        self._metrics: dict[tuple[str, str], mpb.MonitorFigure] = {}
        self._host_metrics = HostMetrics()
        self.last_metrics: mpb.NodeFigures | None = None
        self._is_confirming = False
        self._confirmed_version = 0
        """The version of this node's Node object that was last confirmed to the leader."""

    def reconcile(
        self, group: str, serving_epoch: int, suspension: Supervision = Supervision.NORMAL, *, is_up: bool = False
    ) -> None:
        """Start and stop the monitors of one group.

        ``serving_epoch`` is the epoch under which it came up here, or 0. Unless ``suspension`` is ``NORMAL``, none of
        the monitors runs. ``is_up`` says that all of the group's resources are running.
        """
        serving_epoch = self._follow_epoch(group, serving_epoch, is_up=is_up)
        monitors = self._deps.cache.monitors(group)
        desired = {
            name: key
            for name, monitor in monitors.items()
            if (key := self._desired_task_key(group, monitor, serving_epoch)) is not None
        }
        suspended: dict[str, tuple[str, int, int]] = {}
        if suspension is not Supervision.NORMAL:
            suspended, desired = desired, {}
        for owner, name in [running_key for running_key in self._running if running_key[0] == group]:
            if desired.get(name) != self._running[owner, name].key:
                self._running.pop((owner, name)).scope.cancel()
                self._metrics.pop((owner, name), None)
        for name, monitor in monitors.items():
            ref = Ref("Monitor", group, name)
            result = self._deps.reporter.get_last_result(ref) or self._stored_result(ref)
            if result.state == MonitorState.FAILED.value:
                self._failed.add(ref)
            if name in suspended:
                verdict = Verdict(MonitorState.WAITING, _SUSPENDED[suspension])
                self._deps.reporter.queue_status_if_changed(
                    ref, self._to_result(verdict, suspended[name]), self._stored_result(ref)
                )
            elif name not in desired:
                self._report_not_running(monitor)
            elif (group, name) not in self._running:
                self._start(monitor, desired[name])
            else:
                self._report_current_verdict(monitor)  # The cache may have been relisted.

    def _follow_epoch(self, group: str, serving_epoch: int, *, is_up: bool) -> int:
        """Return the epoch of the group's monitors. They keep running if only the epoch changes, as after a takeover.

        New tasks would report the first response or a failure again, or miss the end of a failure.
        """
        previous = self._up_epochs.pop(group, 0)
        if not is_up:
            return serving_epoch
        assignment = self._deps.cache.groups.get(group, pb.Group()).status.assignment
        if previous and assignment.node == self._deps.node and assignment.epoch > previous and not assignment.stopped:
            serving_epoch = serving_epoch or previous  # The guard has yet to permit the new epoch.
            for (owner, _), running in self._running.items():
                if (owner, running.epoch) == (group, previous):
                    running.key = (*running.key[:2], serving_epoch)
        self._up_epochs[group] = serving_epoch
        return serving_epoch

    def has_failed_monitor(self, group: str) -> bool | None:
        """Return whether a monitor with ``on: All`` calls for a failover here, or None if one has no result yet."""
        is_known = True
        for name, monitor in self._deps.cache.monitors(group).items():
            if not covers_node(monitor.spec, self._deps.node):
                continue
            if (monitor.spec.on, monitor.spec.action) == (mpb.MonitorSpec.All, mpb.MonitorSpec.Failover):
                running = self._running.get((group, name))
                if running is None or running.task is None or running.task.verdict.state is MonitorState.WAITING:
                    is_known = False
                elif running.task.verdict.action is FailureAction.FAILOVER:
                    return True
        return False if is_known else None

    def describe_failover_demand(self, group: str) -> str:
        """Return the result of a monitor that says that the group must not run on this node, or ""."""
        for name in self._deps.cache.monitors(group):
            if (verdict := self._verdict_of(group, name)) and verdict.action is FailureAction.FAILOVER:
                return concat(name, ": ", verdict.message)
        return ""

    def is_ok(self, group: str, name: str) -> bool:
        """Return whether a monitor succeeds on this node, or is limited to other nodes."""
        monitor = self._deps.cache.monitors(group).get(name)
        if monitor is not None and not covers_node(monitor.spec, self._deps.node):
            return True
        return (verdict := self._verdict_of(group, name)) is not None and verdict.state is MonitorState.OK

    def _verdict_of(self, group: str, name: str) -> Verdict | None:
        running = self._running.get((group, name))
        return running.task.verdict if running is not None and running.task is not None else None

    async def run(self) -> None:
        """Send live metrics to the leader until cancelled."""
        while True:
            with anyio.move_on_after(max(METRICS_INTERVAL_SECONDS, self._deps.store.metrics_interval)):
                await self._deps.wait_for_address_change()  # Report at once, so that no virtual IP takes one.
            await self.send_metrics()

    def on_nodes_changed(self) -> None:
        """Confirm a change to this node's Node object to the leader immediately.

        After the node was unreachable, the confirmation proves that the agent would learn of a group assigned to it.
        """
        if self._node_resource_version() != self._confirmed_version and not self._is_confirming:
            self._is_confirming = True
            self._tasks.start_soon(self._confirm_node_version)

    async def _confirm_node_version(self) -> None:
        """Report to the leader which version of its Node object this node has seen, retrying until that succeeds.

        After an outage, the first attempts may use a connection that hangs.
        """
        while self._node_resource_version() != self._confirmed_version:
            if not await self.send_metrics(CONFIRM_TIMEOUT_SECONDS):
                await anyio.sleep(CONFIRM_RETRY_SECONDS)
        self._is_confirming = False

    def _node_resource_version(self) -> int:
        node = self._deps.cache.nodes.get(self._deps.node)
        return node.metadata.resource_version if node is not None else 0

    async def send_metrics(self, timeout: float = METRICS_INTERVAL_SECONDS) -> bool:
        """Send the live metrics now, and return whether the leader received them."""
        metrics = self._host_metrics.read()
        metrics.monitors.extend(self._metrics.values())
        metrics.own.extend(self._deps.own_processes())
        metrics.addresses.update(self._deps.addresses())
        self._deps.add_metrics(metrics)
        undecided = {
            group: msg("agent.monitor_undecided", "monitor {monitor} has no result yet", monitor=name)
            for (group, name), running in self._running.items()
            if running.is_undecided
        }
        set_prose(metrics, unable={**undecided, **self._deps.standby_problems()})
        metrics.seen = version = self._node_resource_version()
        self.last_metrics = metrics
        try:
            with anyio.fail_after(timeout):
                await self._deps.store.report(AgentReport(metrics=metrics))
        except (HasysError, TimeoutError) as e:
            log.debug("cannot send the live metrics: %s", e)
            return False
        self._confirmed_version = version
        return True

    def _desired_task_key(self, group: str, monitor: pb.Monitor, serving_epoch: int) -> tuple[str, int, int] | None:
        """Return the key of the task that should run for a monitor, or None if it should not run on this node."""
        if self._deps.cache.stale and not serving_epoch:
            return None  # Without a store, a node cannot tell whether it is still a Standby of the group.
        stored = self._deps.cache.groups.get(group)
        if stored is None or stored.metadata.HasField("deleting"):
            return None
        if all(candidate.name != self._deps.node for candidate in stored.spec.nodes):
            return None
        if not covers_node(monitor.spec, self._deps.node):
            return None
        placement = monitor.spec.on
        is_active = bool(serving_epoch) or stored.status.assignment.node == self._deps.node
        if placement == mpb.MonitorSpec.Standby and is_active:
            return None
        runs_without_group = placement != mpb.MonitorSpec.Active
        if not runs_without_group and not serving_epoch:
            return None
        return monitor.metadata.uid, monitor.metadata.generation, 0 if runs_without_group else serving_epoch

    def _start(self, monitor: pb.Monitor, key: tuple[str, int, int]) -> None:
        running = _RunningMonitor(key, anyio.CancelScope(), anyio.current_time())
        self._running[monitor.metadata.group, monitor.metadata.name] = running
        self._tasks.start_soon(self._run_monitor, monitor, running)
        if monitor.spec.tracking and monitor.spec.action != mpb.MonitorSpec.Alert:
            running.is_undecided = True
            self._tasks.start_soon(self.send_metrics)

    async def _run_monitor(self, monitor: pb.Monitor, running: _RunningMonitor) -> None:
        group, name = monitor.metadata.group, monitor.metadata.name
        ref = Ref("Monitor", group, name)
        spec = with_defaults(monitor.spec)
        environment = {"HASYS_NODE": self._deps.node, "HASYS_GROUP": farm_of(group), "HASYS_MONITOR": name}
        base = self._deps.base_cgroup.path
        kept = Cgroup(base / KEPT_DIR) if spec.tracking else None
        commands = MonitorCommandRunner(Cgroup(base / AGENT_DIR / f"monitor.{group}.{name}"), move_to=kept)
        check_context = CheckContext(group, name, commands, self._agent_state, self._deps.node, environment)
        callbacks = MonitorCallbacks(
            on_verdict=lambda verdict: self._report_verdict(ref, running),
            record_event=lambda reason, cause: self._record_event(reason, ref, running.epoch, cause),
            on_first_success=lambda: self._on_first_success(ref, monitor, running),
            on_value=lambda value, unit: self._record_metric(ref, value, unit),
            restart=lambda: self._run_restart_action(ref, running.epoch, spec.restart, environment),
            is_starting=lambda: self._is_resource_starting(group, spec.restart.resource, running.epoch),
        )
        with running.scope:
            try:
                check = self._check_factory.create(spec, check_context)
            except (ValueError, OSError) as e:
                log.error("%s: %s", ref, e)
                self._deps.reporter.queue_status_if_changed(
                    ref, self._to_result(Verdict(MonitorState.WAITING, str(e)), running.key), self._stored_result(ref)
                )
                return
            running.task = MonitorTask(check, evaluation_policy(spec), check_schedule(spec), callbacks)
            await running.task.run()

    # ------------------------------------------------------------ results and actions

    def _report_verdict(self, ref: Ref, running: _RunningMonitor) -> None:
        if running.task is not None and self._running.get((ref.group, ref.name)) is running:
            self._deps.reporter.queue_status_if_changed(
                ref, self._to_result(running.task.verdict, running.key), self._stored_result(ref)
            )
            if running.is_undecided and running.task.verdict.state is not MonitorState.WAITING:
                running.is_undecided = False
                if running.task.verdict.state is MonitorState.OK:  # A failure must reach the leader first.
                    self._tasks.start_soon(self.send_metrics)

    def _record_event(self, reason: str, ref: Ref, epoch: int, cause: str) -> None:
        if reason == "MonitorRecovered":
            self._failed.discard(ref)
        self._deps.reporter.record_event(reason, ref, epoch, cause)

    def _has_open_failure(self, ref: Ref) -> bool:
        """Return whether an earlier task has recorded a failure and no recovery. Without a leader, the outbox knows."""
        events = (event for event in self._deps.reporter.outbox.list_events() if event.regarding == ref.key())
        reasons = [event.reason for event in events if event.reason in ("MonitorFailed", "MonitorRecovered")]
        return reasons[-1] == "MonitorFailed" if reasons else ref in self._failed

    def _on_first_success(self, ref: Ref, monitor: pb.Monitor, running: _RunningMonitor) -> None:
        """Record the end of an earlier failure, and the first response after a start of the service (not the agent)."""
        epoch, stored = running.epoch, self._stored_result(ref)
        if self._has_open_failure(ref):
            self._deps.reporter.record_event("MonitorRecovered", ref, epoch, "")
        self._failed.discard(ref)
        is_already_reported = (stored.epoch, stored.state) == (epoch, MonitorState.OK.value)
        if epoch and monitor_type(monitor.spec) in SERVICE_CHECKS and not is_already_reported:
            took = anyio.current_time() - running.since
            self._deps.reporter.record_event("FirstAnswer", ref, epoch, "", took)

    def _report_current_verdict(self, monitor: pb.Monitor) -> None:
        ref = Ref("Monitor", monitor.metadata.group, monitor.metadata.name)
        running = self._running[ref.group, ref.name]
        self._report_verdict(ref, running)

    def _report_not_running(self, monitor: pb.Monitor) -> None:
        """Report that a monitor does not run on this node, if the store has a result for it from this node."""
        ref = Ref("Monitor", monitor.metadata.group, monitor.metadata.name)
        stored = self._stored_result(ref)
        if stored.state and self._deps.cache.synced and not self._deps.cache.stale:
            idle = mpb.MonitorResult(state=MonitorState.IDLE.value, observed_generation=stored.observed_generation)
            self._deps.reporter.queue_status_if_changed(ref, idle, stored)

    def _to_result(self, verdict: Verdict, key: tuple[str, int, int]) -> mpb.MonitorResult:
        result = mpb.MonitorResult(
            state=verdict.state.value,
            epoch=key[2],
            action=verdict.action.value if verdict.action is not None else "",
            restarts=verdict.restarts,
            observed_generation=key[1],
        )
        set_reported_prose(result, message=verdict.message)
        return result

    def _stored_result(self, ref: Ref) -> mpb.MonitorResult:
        monitor = self._deps.cache.monitors(ref.group).get(ref.name)
        result = monitor.status.nodes.get(self._deps.node) if monitor is not None else None
        return result if result is not None else mpb.MonitorResult()

    def _record_metric(self, ref: Ref, value: float, unit: str) -> None:
        self._metrics[ref.group, ref.name] = mpb.MonitorFigure(group=ref.group, name=ref.name, value=value, unit=unit)

    def _is_resource_starting(self, group: str, resource: str, epoch: int) -> bool:
        """Return whether this node has last reported the resource as starting, even if no leader knows that."""
        if (stored := self._deps.cache.resources(group).get(resource)) is None:
            return False
        status = self._deps.reporter.get_last_status(ref_of(wrap(stored))) or stored.status
        return (status.epoch, status.state) == (epoch, resources_driver.State.STARTING)

    async def _run_restart_action(
        self, ref: Ref, epoch: int, spec: mpb.MonitorRestart, environment: Mapping[str, str]
    ) -> str:
        """Run a monitor's restart action and describe the outcome. Raises ``HasysError`` if it fails."""
        if not await self._deps.request_permit(ref.group, epoch):
            raise HasysError(msg("agent.restart_not_permitted", "the guard does not currently permit a restart"))
        if spec.resource:
            return self._deps.restart(ref.group, spec.resource)
        commands = MonitorCommandRunner(
            Cgroup(self._deps.base_cgroup.path / GROUPS_DIR / ref.group / ref.name), keep_processes=True
        )
        timeout = seconds(spec.timeout)
        try:
            with anyio.fail_after(timeout):
                result = await commands.run(tuple(spec.command), user=spec.user or "root", env=environment)
        except TimeoutError:
            raise HasysError(
                msg(
                    "agent.restart_command_timeout",
                    "{command} timed out after {seconds:g} s",
                    command=spec.command[0],
                    seconds=timeout,
                )
            ) from None
        if result.exit_code != 0:
            line = last_line(result.output)
            raise HasysError(
                msg(
                    "agent.restart_command_failed",
                    "{command}: exit status {status}",
                    command=spec.command[0],
                    status=result.exit_code,
                )
                + (": " + line if line else "")
            )
        return msg("agent.restart_command_succeeded", "{command} succeeded", command=spec.command[0])
