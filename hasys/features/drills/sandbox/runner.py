"""Run the steps of a drill inside the sandbox: start the resources in order, and then run the monitors."""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

import anyio
from anyio.abc import TaskGroup

from hasys.api.schema import kinds
from hasys.api.schema.kinds import Resource, kind_name
from hasys.api.schema.monitor_validation import covers_node
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.api.schema.virtual_ip_interfaces import applies_to_node
from hasys.features.drills.sandbox.agent_messages import Failure, Finished, Outcome, Step, send
from hasys.features.drills.sandbox.systemd import SandboxSystemctl
from hasys.linux import netlink
from hasys.model.coded_messages import concat
from hasys.model.errors import HasysError
from hasys.model.failure_reason_extraction import best_error_line
from hasys.monitors.agent_state_for_checks import AgentState
from hasys.monitors.base import CheckContext
from hasys.monitors.check_dry_run import InterfaceSnapshot
from hasys.monitors.check_factory import CheckFactory, with_defaults
from hasys.monitors.command_runner import MonitorCommandRunner
from hasys.monitors.task import run_check, wait_for_success
from hasys.placement import start_order
from hasys.placement.start_order import StepState
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import AGENT_DIR, GROUPS_DIR, Cgroup, node_cgroup_path
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.drill_behavior import create_drill_driver, drill_settings
from hasys.resources.driver import DriverContext, ResourceCondition, ResourceInstance, State
from hasys.resources.registry import implementation_of
from hasys.resources.spec_defaults import address_of
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

RUN_DIR = Path("/run/hasys-drill")
MIN_UPTIME_SECONDS = 3.0
"""The time for which all resources must stay up, which is long enough to notice a program that exits at once."""
_PROOF_DELAY_FACTOR = 2
"""The factor for the start delay of a proof, because a drill has the lowest priority and cold caches."""
_LOOPBACK_INDEX = 1
"""The index of the only interface in the sandbox."""
_DRILLED_CHECKS = ("process", "process_count", "tcp", "http", "script")
"""The kinds of check that test the group itself. The others watch the machine, its networks or other groups."""
_PROGRESS_BY_STATE = {State.RUNNING: StepState.UP, State.FAILED: StepState.FAILED}


class _ResourceRunner:
    """Runs one resource in the drill."""

    def __init__(self, resource: Resource, paths: ServicePaths, changes: _ChangeSignal, systemctl: Systemctl) -> None:
        self.resource = resource
        self.started = False
        self._paths, self._changes = paths, changes
        self._started_at = self._duration = 0.0
        context = DriverContext(
            paths.instance, _always_permitted, self._on_change, lambda reason, cause, took=None: None
        )
        self.driver = create_drill_driver(resource, context, paths, systemctl)

    @property
    def start_order_step(self) -> start_order.Step:
        """The resource's step in the start order. A resource that drills skip counts as up."""
        spec, progress = self.resource.spec, StepState.UP
        if self.driver is not None:
            progress = (
                _PROGRESS_BY_STATE.get(self.driver.condition.state, StepState.BUSY)
                if self.started
                else StepState.WAITING
            )
        return start_order.Step(
            self.resource.metadata.name, progress, frozenset(spec.after), spec.on_start_failure == pb.Continue
        )

    def start(self, tasks: TaskGroup) -> None:
        self.started, self._started_at = True, anyio.current_time()
        tasks.start_soon(self._run)

    async def _run(self) -> None:
        assert self.driver is not None
        try:
            await self.driver.run()
        except HasysError as e:
            self.driver.set_state(State.FAILED, str(e))

    def _on_change(self) -> None:
        if not self._duration and self.start_order_step.progress is not StepState.BUSY:
            self._duration = anyio.current_time() - self._started_at
        self._changes.notify()

    @property
    def inconclusive_cause(self) -> str:
        """Why the Application's start script for drills has declined to run here, or ""."""
        if self.driver is None or not drill_settings(self.resource).HasField("start"):
            return ""
        condition = self.driver.condition
        if condition.state is not State.FAILED or condition.exit_code != os.EX_TEMPFAIL:
            return ""
        return concat(self.resource.metadata.name, ": ", best_error_line(condition.output) or condition.message)

    def to_report(self, runners: Sequence[_ResourceRunner]) -> Step:
        """Return the resource's entry in the drill report."""
        outcome, message = Outcome.LEFT_OUT, ""
        if self.driver is not None:
            condition = self.driver.condition
            outcome = Outcome.OK if condition.state is State.RUNNING else Outcome.FAILED
            message = _describe_failure(condition) if outcome is Outcome.FAILED else condition.message
            if not self.started:
                steps = [runner.start_order_step for runner in runners]
                outcome, message = Outcome.NOT_REACHED, start_order.explain_wait(self.resource.metadata.name, steps)
        return _make_report_step(self.resource, outcome, self._duration, message)


def _describe_failure(condition: ResourceCondition) -> str:
    """Describe a failure including the program's own output, because its log is discarded with the sandbox."""
    detail = best_error_line(condition.output)
    return condition.message if detail in condition.message else concat(condition.message, ": ", detail)


class _ChangeSignal:
    """Wakes a waiter if something has changed since the last wait."""

    def __init__(self) -> None:
        self._event = anyio.Event()

    def notify(self) -> None:
        self._event.set()

    async def wait(self) -> None:
        await self._event.wait()
        self._event = anyio.Event()


async def run_drill(
    node: str, groups: Sequence[str], objects: Iterable[pb.Object], has_systemd: bool, keep: bool
) -> None:
    """Run the drill and send its report. With ``keep``, supervise the resources until the sandbox is killed.

    The steps are reported only at the end, because resources that came up must also stay up. ``has_systemd`` says that
    systemd is PID 1 of the sandbox.
    """
    systemctl = SandboxSystemctl()
    if has_systemd:
        await systemctl.wait_for_boot()
    all_objects = tuple(objects)
    resources: dict[str, dict[str, Resource]] = {group: {} for group in groups}
    for member in map(kinds.unwrap_resource, all_objects):
        if member is not None:
            resources[member.metadata.group][member.metadata.name] = member
            implementation_of(member)  # The import must not count toward the duration.
    _add_loopback_addresses(resources, node)
    base, outputs, records, all_up = (
        node_cgroup_path("drill"),
        OutputFiles(RUN_DIR / "output"),
        RuntimeRecords(RUN_DIR / "resources"),
        True,
    )
    reporters: list[Callable[[], Step]] = []
    began = anyio.current_time()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(outputs.run)
        for group in groups:
            changes, runners = _ChangeSignal(), []
            for name, resource in resources[group].items():
                instance, cgroup = ResourceInstance(node, group, name, 1), Cgroup(base / GROUPS_DIR / group / name)
                helpers = Cgroup(base / AGENT_DIR / f"{group}.{name}")
                runners.append(
                    _ResourceRunner(
                        resource,
                        ServicePaths(instance, cgroup, helpers, records, outputs, in_drill=True),
                        changes,
                        systemctl,
                    )
                )
            all_up = all_up and await _start_group(runners, changes, tasks)
            if cause := next(filter(None, (runner.inconclusive_cause for runner in runners)), ""):
                send(Failure(cause))
                tasks.cancel_scope.cancel()
                return
            reporters += [partial(runner.to_report, runners) for runner in runners]
        up_at = anyio.current_time()
        monitor_steps = [
            await _run_monitor(monitor, node, resources, base)
            if all_up
            else _make_report_step(monitor, Outcome.NOT_REACHED)
            for monitor in (obj.monitor for obj in all_objects if obj.HasField("monitor"))
        ]
        duration = anyio.current_time() - began
        await anyio.sleep(max(0.0, up_at + MIN_UPTIME_SECONDS - anyio.current_time()) if all_up else 0.0)
        for step in (*(reporter() for reporter in reporters), *monitor_steps):
            send(step)
        send(Finished(duration))
        if not keep:
            tasks.cancel_scope.cancel()


async def _start_group(runners: Sequence[_ResourceRunner], changes: _ChangeSignal, tasks: TaskGroup) -> bool:
    """Start the resources of one group in order, and return whether the group came up."""
    while True:
        steps = [runner.start_order_step for runner in runners]
        ready = set(start_order.startable(steps))
        for runner in runners:
            if runner.resource.metadata.name in ready:
                runner.start(tasks)
        if not ready and not any(step.progress is StepState.BUSY for step in steps):
            return all(step.progress is StepState.UP or step.tolerated for step in steps)
        await changes.wait()


async def _run_monitor(
    monitor: pb.Monitor, node: str, resources: Mapping[str, Mapping[str, Resource]], base: Path
) -> Step:
    """Run a monitor until one check succeeds, during its start delay and then up to its failure threshold."""
    spec, group, name = with_defaults(monitor.spec), monitor.metadata.group, monitor.metadata.name
    # Each kind is a field of the spec.
    is_drilled = any(spec.HasField(kind) for kind in _DRILLED_CHECKS)  # type: ignore[arg-type]
    is_skipped = not spec.HasField("proof") and any(
        name in drill_settings(resource).skip_monitors for resource in resources[group].values()
    )
    if not is_drilled or is_skipped or spec.on == mpb.MonitorSpec.Standby or not covers_node(spec, node):
        return _make_report_step(monitor, Outcome.LEFT_OUT)
    environment = {"HASYS_NODE": node, "HASYS_GROUP": group, "HASYS_MONITOR": name, "HASYS_DRILL": "1"}
    agent_state = AgentState(
        {},
        lambda group: resources.get(group, {}),
        InterfaceSnapshot(),
        lambda: False,
        ("", 0),
        lambda group, name: None,
    )
    commands = MonitorCommandRunner(Cgroup(base / AGENT_DIR / f"{group}.{name}"))
    began, delay, timeout = anyio.current_time(), seconds(spec.start_delay), seconds(spec.timeout)
    try:
        check = CheckFactory().create(spec, CheckContext(group, name, commands, agent_state, node, environment))
    except (HasysError, ValueError, OSError) as e:
        return _make_report_step(monitor, Outcome.FAILED, 0, str(e))
    if spec.HasField("process") or spec.HasField("process_count"):  # A program that exits at once must not pass.
        await anyio.sleep(min(delay, MIN_UPTIME_SECONDS))
    result = await wait_for_success(check, timeout, delay * (_PROOF_DELAY_FACTOR if spec.HasField("proof") else 1))
    for _ in range(0 if delay and spec.HasField("proof") else spec.failures - 1):
        if result.ok:
            break
        await anyio.sleep(seconds(spec.interval))
        result = await run_check(check, timeout)
    outcome = Outcome.OK if result.ok else Outcome.FAILED
    return _make_report_step(monitor, outcome, anyio.current_time() - began, result.error)


def _make_report_step(
    member: Resource | pb.Monitor, outcome: Outcome, duration: float = 0.0, message: str = ""
) -> Step:
    kind = "Monitor" if isinstance(member, pb.Monitor) else kind_name(member)
    return Step(member.metadata.group, kind, member.metadata.name, outcome, round(duration, 3), message)


def _add_loopback_addresses(resources: Mapping[str, Mapping[str, Resource]], node: str) -> None:
    """Add the addresses that the groups would have on this node to the sandbox's isolated loopback interface."""
    kernel, addresses = netlink.Netlink(), _virtual_ips(resources, node)
    try:
        kernel.change([netlink.link_up_request(_LOOPBACK_INDEX)])
        kernel.change(
            [
                netlink.add_address_request(_LOOPBACK_INDEX, address, 128 if ":" in address else 32)
                for address in addresses
            ]
        )
    finally:
        kernel.close()


def _virtual_ips(resources: Mapping[str, Mapping[str, Resource]], node: str) -> Iterator[str]:
    for group in resources.values():
        specs = (resource.spec for resource in group.values() if isinstance(resource, pb.VirtualIP))
        yield from (address_of(spec) for spec in specs if applies_to_node(spec, node))


async def _always_permitted() -> None:
    """Permit every action immediately, because nothing in the sandbox is visible outside it."""
