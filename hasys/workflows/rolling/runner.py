"""Carry out a rolling plan: drain a member, run the command, reboot, undrain, and wait for redundancy.

Every step can be repeated, so a run continues from its saved plan after a failure, Ctrl-C or a reboot of this machine.
"""

import shlex
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from hasys.api.schema.node_steps import job_steps
from hasys.api.schema.prose_fields import get_prose
from hasys.config.state.rolling_plan import RollingPlan
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError, Refused, Unavailable, Unknown
from hasys.model.node_jobs import JobReport
from hasys.util.waiting import Attempts, timed_out
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallFailed, call_step
from hasys.workflows.operations import run_operation_or_raise, with_job_wait
from hasys.workflows.progress import ProgressCallback
from hasys.workflows.resource_progress import ResyncWatch
from hasys.workflows.rolling import plan as plans

if TYPE_CHECKING:
    from hasys.api.client import Client

POLL_SECONDS = 1.0
"""The interval between two checks of the cluster's status."""
SETTLE_SECONDS = 3.0
"""How long an obstacle must last to refuse a run. One late heartbeat makes a group not redundant for a moment."""
QUIET_SECONDS = 10.0
"""The time before a wait is reported, and between two reports."""
REBOOT_PROBE_SECONDS = 30.0
"""The interval between requests to a member that was told to reboot but was not seen to go down."""
REBOOT_COMMAND = ("sh", "-c", "sleep 2 && systemctl reboot")
"""The delay lets the member report that the job has started, which would otherwise take a timeout to find out."""
_REASON = "hasys cluster patch"


@dataclass(frozen=True, slots=True)
class RollingCallbacks:
    """The caller's part in a run."""

    save: Callable[[RollingPlan], None]
    on_progress: ProgressCallback
    on_output: Callable[[str], None]
    """Receives the end of the output of a command that failed."""
    before_reboot: Callable[[api.NodeView], bool] = lambda node: False
    """Returns whether the node is this machine, on which the caller has arranged to continue after the boot."""


class RollingRunner:
    """One run. ``timeout`` limits each wait in seconds: for a drain, a command, a reboot and redundancy."""

    def __init__(self, cluster: Client, plan: RollingPlan, timeout: float, callbacks: RollingCallbacks) -> None:
        self.plan = plan
        self._cluster = cluster
        self._timeout = timeout
        self._callbacks = callbacks

    async def check_cluster(self) -> None:
        """Raise ``Refused`` unless the cluster is ready for the run, without changing anything."""
        obstacles = ""
        async for _ in Attempts(SETTLE_SECONDS, POLL_SECONDS):
            if not (obstacles := await self._find_obstacles(await self._cluster.status())):
                return
        raise Refused(msg("rolling.unsafe", "no member can be taken out of service now: {reason}", reason=obstacles))

    async def check_members(self) -> None:
        """Raise ``Refused`` unless the caller may run commands and every member can run a job."""
        for node in self.plan.pending:
            try:
                await call_step(self._cluster, node, job_steps.check(job_steps.NO_JOB), _REASON)
            except CallFailed as error:
                raise Refused(
                    msg(
                        "rolling.cannot_run",
                        t"{node} cannot run the command ({error.reason}); leave it out with --skip {node}",
                    )
                ) from None

    async def run(self) -> None:
        """Continue the plan to its end. Raises ``HasysError`` at the first failure, after saving the plan."""
        steps = {
            plans.DRAIN: self._drain,
            plans.RUN: self._run,
            plans.REBOOT: self._reboot,
            plans.UNDRAIN: self._undrain,
        }
        self._update(error="", waiting="", output="", resumes_at_boot=False)
        try:
            while not self.plan.is_finished:
                self._forget_removed_members(await self._wait(_explain_no_quorum))
                await (steps[self.plan.step] if self.plan.node else self._begin_next_member)()
        except HasysError as error:
            self._update(error=str(error), waiting="")
            raise

    # ------------------------------------------------------------------------------------------------ steps

    def _forget_removed_members(self, status: api.StatusResponse) -> None:
        """Drop the members that have left the cluster, such as a server that was replaced after it did not return."""
        names = {node.name for node in status.nodes}
        self._update(pending=tuple(name for name in self.plan.pending if name in names))
        if self.plan.node and self.plan.node not in names:
            self._update(node="", step="", job="")

    async def _begin_next_member(self) -> None:
        await self._wait(self._find_obstacles)
        if not self.plan.pending:
            self._update(is_finished=True)
            return
        node, *pending = plans.sort_members(self.plan.pending, await self._cluster.status())
        self._update(node=node, pending=tuple(pending), step=plans.DRAIN)

    async def _drain(self) -> None:
        """Move the groups away and wait until they run. Otherwise end the drain, so that they can return."""
        node = self.plan.node
        if await self._runs_groups(node):
            self._report(msg("rolling.draining", "draining"))
            try:
                await self._request(pb.OperationSpec.Drain)
                await self._wait(self._find_unmoved_groups)
            except HasysError:
                await self._request(pb.OperationSpec.Undrain)
                self._update(node="", step="", pending=(node, *self.plan.pending))
                raise
        self._update(step=plans.RUN)

    async def _run(self) -> None:
        report, view = JobReport(), _find_node(self.plan.node, await self._wait(_explain_no_quorum))
        if not self.plan.job and view.role != "Witness" and view.state == "Ready":  # It was undrained by hand.
            self._update(step=plans.DRAIN)
            return
        if self.plan.command:
            self._report(msg("rolling.running", "running {command}", command=shlex.join(self.plan.command)))
            await self._start_job(self.plan.command)
            report = await self._wait_for_job()
            if report.exit_status != 0:
                self._update(job="", output=report.output)  # The next attempt runs the command again.
                self._callbacks.on_output(report.output)
                raise Refused(_describe_failure(self.plan.node, report))
        reboot = report.needs_reboot if self.plan.reboot is None else self.plan.reboot and not report.has_rebooted
        if report.needs_reboot and not reboot:
            self._report(msg("rolling.reboot_omitted", "a package asks for a reboot, but --no-reboot was given"))
        self._update(step=plans.REBOOT if reboot else plans.UNDRAIN, job="")

    async def _reboot(self) -> None:
        node, next_probe = self.plan.node, 0.0
        if not self.plan.job:
            status = await self._wait(self._find_unavailable_peers)
            self._report(msg("rolling.rebooting", "rebooting"))
            self._update(resumes_at_boot=self._callbacks.before_reboot(_find_node(node, status)))

        async def explain_not_rebooted(status: api.StatusResponse) -> str:
            nonlocal next_probe
            view = _find_node(node, status)
            if not status.cluster.quorum or view.state not in ("Ready", "Drained"):
                next_probe = 0.0
            elif time.monotonic() >= next_probe and (view.role == "Witness" or view.HasField("figures")):
                report = await call_step(self._cluster, node, job_steps.start(self.plan.job, REBOOT_COMMAND), _REASON)
                next_probe = time.monotonic() + REBOOT_PROBE_SECONDS
                if report.has_rebooted:
                    return ""
                if report.exit_status:
                    self._update(job="", output=report.output)
                    self._callbacks.on_output(report.output)
                    raise Refused(_describe_failure(node, report))
            return msg("rolling.not_rebooted", t"{node} has not returned from its reboot")

        self._update(job=self.plan.job or job_steps.new_job_id())
        await self._wait(explain_not_rebooted)
        self._update(step=plans.UNDRAIN, job="")

    async def _undrain(self) -> None:
        node = self.plan.node

        async def undrain(status: api.StatusResponse) -> str:
            if _find_node(node, status).role != "Witness":
                await self._request(pb.OperationSpec.Undrain)
            return ""

        await self._wait(undrain)
        self._report(msg("rolling.member_done", "done"))
        self._update(node="", step="", done=(*self.plan.done, node))

    # ------------------------------------------------------------------------------------------------ conditions

    async def _find_obstacles(self, status: api.StatusResponse) -> str:
        groups = plans.affected_groups(self.plan.members, status) if status.cluster.policy else ()
        movable = [group.name for group in groups if not group.redundant and await self._can_switch_over(group.name)]
        return join_texts("; ", dict.fromkeys(plans.find_obstacles(self.plan.members, status, movable)))

    async def _can_switch_over(self, name: str) -> bool:
        """Return whether the group could be switched over, by itself or with the group that it must run with."""
        tried = set()
        while name and name not in tried:
            tried.add(name)
            switchover = pb.OperationSpec(type=pb.OperationSpec.Switchover, group=name)
            if not (await self._cluster.what_if(api.WhatIfRequest(operation=switchover))).refused:
                return True
            name = (await self._cluster.get("Group", name)).group.spec.placement.with_group
        return False

    async def _find_unavailable_peers(self, status: api.StatusResponse) -> str:
        """Describe the other members that are out of service. One may have failed while the command was running."""
        peers = (node for node in status.nodes if node.name != self.plan.node)
        unavailable = plans.find_unavailable_members(self.plan.members, peers)
        return await _explain_no_quorum(status) or join_texts("; ", unavailable)

    async def _find_unmoved_groups(self, status: api.StatusResponse) -> str:
        """Describe the groups that do not run elsewhere yet. Raise ``Refused`` if one of them has failed."""
        if reason := await _explain_no_quorum(status):
            return reason
        groups = plans.affected_groups([self.plan.node], status)
        for group in groups:
            if group.phase == "Failed":
                raise Refused(plans.describe_phase(group))
        unmoved = (group for group in groups if group.phase != "Running" or group.active == self.plan.node)
        return join_texts("; ", map(plans.describe_phase, unmoved))

    async def _wait(self, explain: Callable[[api.StatusResponse], Awaitable[str]]) -> api.StatusResponse:
        """Return the first status for which ``explain`` returns "". Members may be unreachable meanwhile."""
        announced, announce_at = "", QUIET_SECONDS
        resyncs = ResyncWatch(self.plan.node, self._timeout)
        async for _ in (attempts := Attempts(self._timeout, POLL_SECONDS)):
            try:
                status = await self._cluster.status()
                resyncs.extend(attempts, status)
                if not (reason := await explain(status)):
                    if announced:
                        self._update(waiting="")
                    return status
            except (Unavailable, Unknown, CallFailed) as error:
                reason = str(error)
            if reason != announced and attempts.elapsed >= announce_at:
                announced, announce_at = reason, attempts.elapsed + QUIET_SECONDS
                self._update(waiting=reason)
                self._callbacks.on_progress(msg("rolling.waiting", t"waiting: {reason}"))
        raise timed_out(self._timeout, reason)

    # ------------------------------------------------------------------------------------------------ requests

    async def _start_job(self, command: Sequence[str]) -> None:
        async def start(status: api.StatusResponse) -> str:
            await call_step(self._cluster, self.plan.node, job_steps.start(self.plan.job, command), _REASON)
            return ""

        self._update(job=self.plan.job or job_steps.new_job_id())
        await self._wait(start)

    async def _wait_for_job(self) -> JobReport:
        report, node = JobReport(), self.plan.node

        async def explain_running(status: api.StatusResponse) -> str:
            nonlocal report
            if (state := _find_node(node, status).state) == "Lost":
                return msg("rolling.not_ready", "{name} is {state}", name=node, state=state)
            report = await call_step(self._cluster, node, job_steps.wait(self.plan.job), _REASON)
            running = msg(
                "rolling.still_running",
                "the command is still running on {node}; its output is in {path}",
                node=node,
                path=report.log_file,
            )
            return running if report.is_running else ""

        await self._wait(explain_running)
        return report

    async def _request(self, operation_type: pb.OperationSpec.Type.ValueType) -> None:
        spec = pb.OperationSpec(type=operation_type, node=self.plan.node, reason=_REASON)
        await run_operation_or_raise(
            self._cluster,
            with_job_wait(spec),
            self._timeout,
            lambda update: self._report(get_prose(update.status, "message")),
        )

    async def _runs_groups(self, node: str) -> bool:
        return _find_node(node, await self._cluster.status()).role != "Witness"

    def _update(self, **changes: Any) -> None:
        self.plan = replace(self.plan, **changes)
        self._callbacks.save(self.plan)

    def _report(self, text: str) -> None:
        self._callbacks.on_progress(concat(self.plan.node, ": ", text))


async def _explain_no_quorum(status: api.StatusResponse) -> str:
    return "" if status.cluster.quorum else msg("rolling.no_quorum", "the cluster has no quorum")


def _find_node(name: str, status: api.StatusResponse) -> api.NodeView:
    for node in status.nodes:
        if node.name == name:
            return node
    raise Refused(msg("placement.node_not_found", "node {node} does not exist", node=name))


def _describe_failure(node: str, report: JobReport) -> str:
    if report.exit_status is None:
        return msg(
            "rolling.interrupted",
            "the command on {node} was interrupted, for example by a reboot; its output is in {path}",
            node=node,
            path=report.log_file,
        )
    return msg(
        "rolling.command_failed",
        "the command failed on {node} with exit status {status}; its output is in {path}",
        node=node,
        status=report.exit_status,
        path=report.log_file,
    )
