"""Report the resource statuses and events of one group to the store."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import anyio

from hasys.api.schema.kinds import Ref, Resource, resource_kind
from hasys.linux.virtual_platform import find_hypervisor
from hasys.model.coded_messages import concat, msg
from hasys.model.placement_records import Phase, boot_hash
from hasys.placement import start_order
from hasys.placement.start_order import Step, StepState
from hasys.reconciler.cluster.batched_report_sender import build_event
from hasys.reconciler.cluster.store_client import set_reported_prose
from hasys.reconciler.groups.fence_plan_builder import ref_of
from hasys.reconciler.groups.node_context import NodeContext
from hasys.reconciler.groups.resource_runner import ResourceRunner
from hasys.resources.driver import ResourceCondition, State
from hasys.v1 import objects_pb2 as pb


def _is_unreserved_in_guest(resource: Resource, condition: ResourceCondition) -> bool:
    """A node that has yet to mount the disk repeats the stored value, on which its own wait depends."""
    if condition.state is not State.RUNNING or condition.reserved is None:
        return resource.status.unreserved_in_guest
    is_unreserved = resource_kind(resource).mounts_shared_storage(resource) and not condition.reserved
    return is_unreserved and bool(find_hypervisor())


class GroupReporter:
    """Derives statuses and events from the resource runners of one group."""

    def __init__(self, group: str, context: NodeContext) -> None:
        self._group = group
        self._context = context
        self._reported_uids: dict[str, str] = {}
        self._fenced_epoch = 0
        """The latest epoch for which a ``Fenced`` event was recorded."""
        self._served: tuple[int, set[str]] = 0, set()
        """The epoch at which the group has served here, and the required resources that have run in it."""
        self._is_interrupted = False
        self._commit_wait_phase: str | None = None
        """The group's last known phase during a commit wait that was recorded, or None if there is no such wait."""

    def should_report_before_permit(self, epoch: int, runners: Mapping[str, ResourceRunner]) -> bool:
        """Return whether to report on a group that the guard has not permitted yet.

        A report is needed if a resource has started or is stopping, or if the store still shows a status from before
        this node restarted.
        """
        if any(runner.started or runner.stopping for runner in runners.values()):
            return True
        own_key = (self._context.node, epoch)
        return any(
            (resource.status.node, resource.status.epoch) == own_key
            and resource.status.state not in ("", State.STOPPED.value)
            and not (name in runners and runners[name].adopted)
            for name, resource in self._context.cache.resources(self._group).items()
        )

    def report_held_resources(
        self, epoch: int, runners: Mapping[str, ResourceRunner], steps: Sequence[Step], *, should_run: bool
    ) -> None:
        """Report the resources of a group that this node holds. ``should_run`` is false if the group is stopped."""
        permitted = self._context.guard.is_permitted(self._group, epoch)
        for name, resource in self._context.cache.resources(self._group).items():
            runner = runners.get(name)
            if runner is None:
                self._report_resource(resource, ResourceCondition(), epoch, gone=resource.metadata.HasField("deleting"))
                continue
            if self._is_verifying_adoption(resource, runner, epoch):
                continue  # A report would show a running resource as Stopped, and the group as Degraded.
            if self._is_probing_new_address(resource, runner, epoch):
                continue  # The group serves as before, so a report would cause a false warning.
            condition = runner.driver.condition
            self._record_transition(runner, epoch)
            if runner.progress is StepState.WAITING and not runner.stopping:
                condition = ResourceCondition(message=start_order.explain_wait(name, steps) if should_run else "")
            elif condition.state is State.STARTING and not permitted:
                condition = replace(
                    condition, message=msg("agent.waiting_for_permit", "waiting for the guard's permit"), probing=False
                )
            self._report_resource(resource, condition, epoch, generation=runner.resource.metadata.generation)

    def _is_probing_new_address(self, resource: Resource, runner: ResourceRunner, epoch: int) -> bool:
        """Return whether an address that was added to the serving group is starting without an obstacle."""
        is_new = self._served[0] == epoch and not resource.status.state and resource_kind(resource).has_filtered_address
        is_starting = runner.progress is StepState.BUSY and not runner.stopping
        return is_new and is_starting and not runner.driver.condition.message

    def _is_verifying_adoption(self, resource: Resource, runner: ResourceRunner, epoch: int) -> bool:
        """Return whether an earlier agent reported this resource, and the new driver has not set a state yet."""
        return (
            runner.adopted
            and runner.started
            and not runner.stopping
            and runner.driver.condition.state is State.STOPPED
            and not runner.driver.condition.message
            and (resource.status.node, resource.status.epoch) == (self._context.node, epoch)
        )

    def report_interruptions(self, epoch: int, runners: Mapping[str, ResourceRunner], *, is_requested: bool) -> None:
        """Record when a required resource stops running while the group stays on this node, and when all run again.

        The leader shows only the phase Degraded then. A resource whose commits wait for a replica interrupts the group
        too, although the phase does not change. Call this once the group has come up at ``epoch``.
        ``is_requested`` says that a user is restarting the group.
        """
        stored = self._context.cache.groups.get(self._group)
        phase = stored.status.phase if stored is not None else ""
        if self._served[0] != epoch:
            # An earlier agent may have recorded the beginning of an interruption and not its end.
            self._served, self._commit_wait_phase = (epoch, set()), None
            self._is_interrupted = any(
                runner.adopted and (phase == Phase.DEGRADED or runner.driver.reports_commit_waits)
                for runner in runners.values()
            )
        required = {
            name: runners[name]
            for name, resource in self._context.cache.resources(self._group).items()
            if name in runners and resource.spec.on_start_failure != pb.Continue
            and not resource.metadata.HasField("deleting")
        }  # fmt: skip
        have_run = self._served[1]
        have_run.intersection_update(required)
        have_run.update(name for name, runner in required.items() if runner.is_up)
        down = [name for name in sorted(have_run) if not required[name].is_up]
        waits = [
            (since, name)
            for name in have_run
            if (since := required[name].driver.condition.commits_waiting_since) is not None
        ]
        if waits and not down:
            self._report_commit_wait(epoch, phase, *min(waits))
            return
        self._commit_wait_phase = None
        if bool(down) == self._is_interrupted:
            return
        self._is_interrupted, group = bool(down), Ref("Group", "", self._group)
        if down:
            condition = required[down[0]].driver.condition
            state = State.STOPPING if required[down[0]].stopping else condition.state
            cause = msg("agent.resource_state", "{resource} is {state}", resource=down[0], state=state.value) + (
                concat(": ", condition.message) if condition.message else ""
            )
            event = build_event("GroupInterrupted", group, self._context.node, epoch, cause)
            event.requested = is_requested
            self._context.reporter.queue_event(event)
        else:
            self._context.reporter.record_event("GroupRestored", group, epoch, "")

    def _report_commit_wait(self, epoch: int, phase: str, since: float, resource: str) -> None:
        """Record the start of a commit wait. Repeat it after ``GroupRunning``, which ends every interruption."""
        previous, self._commit_wait_phase = self._commit_wait_phase, phase
        if previous is None or (phase == Phase.RUNNING and previous != phase):
            self._is_interrupted = True
            cause = msg("agent.commits_waiting", t"commits on {resource} are waiting for a synchronous standby")
            self._context.reporter.record_event(
                "GroupInterrupted", Ref("Group", "", self._group), epoch, cause, anyio.current_time() - since
            )

    def _record_transition(self, runner: ResourceRunner, epoch: int) -> None:
        """Record an event when a resource has come up or has failed."""
        condition = runner.driver.condition
        if runner.stopping or runner.reported_state is condition.state:
            return
        if condition.state is State.RUNNING and not condition.restarts:
            reason = "ResourceAdopted" if runner.adopted and runner.reported_state is None else "ResourceStarted"
        elif condition.state is State.FAILED:
            reason = "ResourceFailed"
        else:
            return
        runner.reported_state = condition.state
        self._context.reporter.record_event(
            reason, ref_of(runner.resource), epoch, condition.message, runner.seconds_in_transition
        )

    def report_fenced(self, epoch: int) -> None:
        """Report that the guard has fenced a group that is still assigned here.

        It can restart only at a later epoch.
        """
        cause = msg("agent.epoch_fenced", t"the guard fenced epoch {epoch}: the lease expired or was revoked")
        if self._fenced_epoch != epoch:
            self._fenced_epoch = epoch
            self._context.reporter.record_event("Fenced", Ref("Group", "", self._group), epoch, cause)
        for resource in self._context.cache.resources(self._group).values():
            self._report_resource(resource, ResourceCondition(message=cause), epoch)

    def report_stopping_resources(self, epoch: int, runners: Mapping[str, ResourceRunner], blocker: str = "") -> None:
        """Report the resources of a group that is stopping here. ``blocker`` says what prevents its release."""
        resources = self._context.cache.resources(self._group)
        for name, runner in runners.items():
            condition = runner.driver.condition
            if blocker:
                condition = ResourceCondition(State.STOPPING, blocker, servers=condition.servers)
            elif not runner.is_present:
                condition = ResourceCondition(servers=condition.servers)  # The next holder needs the servers.
            if name in resources:
                self._report_resource(resources[name], condition, epoch, generation=runner.resource.metadata.generation)

    def _report_resource(
        self, resource: Resource, condition: ResourceCondition, epoch: int, *, generation: int = 0, gone: bool = False
    ) -> None:
        """Report the status of a stored resource. The observed generation defaults to the resource's current one."""
        name, uid = resource.metadata.name, resource.metadata.uid
        if self._reported_uids.get(name, uid) != uid:  # A new object has no status, whatever its namesake last had.
            self._context.reporter.force_resend(ref_of(resource))
        self._reported_uids[name] = uid
        degraded = condition.degraded and condition.state is State.RUNNING
        status = pb.ResourceStatus(
            node=self._context.node,
            epoch=epoch,
            state=condition.state.value,
            observed_generation=generation or resource.metadata.generation,
            restarts=condition.restarts,
            output=condition.output,
            exited=condition.exit_code is not None,
            exit_code=condition.exit_code or 0,
            gone=gone,
            servers=condition.servers,
            probing=condition.probing or None,
            running_jobs=condition.running_jobs,
            jobs_endless=condition.jobs_endless or None,
            escaped=(resource.status.escaped if condition.escaped is None else condition.escaped) or None,
            refused=condition.refused or None,
            unreserved_in_guest=_is_unreserved_in_guest(resource, condition) or None,
            progress=condition.progress or None,
            degraded=degraded,
            boot=boot_hash(self._context.guard.boot_id),
        )
        set_reported_prose(status, message=condition.message, move_blocker=condition.move_blocker)
        self._context.reporter.queue_status_if_changed(ref_of(resource), status, resource.status)
