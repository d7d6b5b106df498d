"""Carry out the steps of ``hasys postgresql upgrade`` on this node's replica of a database."""

import logging
from dataclasses import dataclass, field

import anyio

from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import MajorVersionChange
from hasys.model.errors import HasysError, Refused
from hasys.model.major_upgrade_steps import WAIT_SECONDS, Step, StepReport, StepRequest
from hasys.model.major_version_change import (
    Finish,
    Rollback,
    VersionChangeRequest,
    no_previous_data_message,
    no_standby_message,
)
from hasys.resources.postgresql.interfaces import RETRY_SECONDS, Peer, ReplicaState
from hasys.resources.postgresql.planned_restart import SERVING_STATES
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.upgrade import catalog_facts, checks, locations, new_instance, old_instance, rehearsal
from hasys.resources.postgresql.upgrade.switch import VersionSwitch
from hasys.util.async_commands import run_abandonable
lazy from hasys.reconciler.replicas.postgresql.manager import ManagedReplica, PostgresContext

log = logging.getLogger(__name__)

POLL_SECONDS = 0.05
"""The interval between checks whether the new version has started."""
MISSING_STATS_VERSION = 18
"""The first version whose ``pg_upgrade`` carries over most planner statistics."""


async def handle_upgrade_step(replica: ManagedReplica, request: StepRequest) -> StepReport:
    """Carry out a step. Raises ``HasysError``."""
    report = await replica.major_upgrade.run(request)
    for note in report.notes:  # An abridged reply refers to the log.
        log.warning("%s of %s: %s", replica.ref, replica.ref.group, note)
    return report


@dataclass(slots=True)
class _Job:
    """A step that runs in its own task, so that it outlives the request for it."""

    request: StepRequest
    ended: anyio.Event = field(default_factory=anyio.Event)
    result: StepReport | HasysError = field(default_factory=StepReport)


class MajorUpgradeSteps:
    """Runs the upgrade steps of one replica, one at a time."""

    def __init__(self, replica: ManagedReplica, context: PostgresContext) -> None:
        self._replica, self._agent = replica, context
        self._job: _Job | None = None
        """The step that is running, or whose result no request has received yet."""
        self.is_switching = False
        """Whether the primary is down on purpose, so that the group's monitors must not react."""

    async def run(self, request: StepRequest) -> StepReport:
        """Start a step or join the running one, and wait for it for a limited time. Raises ``HasysError``."""
        with anyio.move_on_after(WAIT_SECONDS):
            while (job := self._job) is not None and job.request != request and not job.ended.is_set():
                await job.ended.wait()
            if job is None or job.request != request:
                job = self._start(request)
            await job.ended.wait()
            if self._job is job:
                self._job = None
            if isinstance(job.result, HasysError):
                raise job.result
            return job.result
        return StepReport(is_finished=False)

    def _start(self, request: StepRequest) -> _Job:
        self._job = job = _Job(request)
        self._agent.tasks.start_soon(self._run_job, job)
        return job

    async def _run_job(self, job: _Job) -> None:
        try:
            job.result = await self._run_step(job.request)
        except HasysError as e:
            job.result = e
        except OSError as e:
            job.result = Refused(str(e))
        except Exception as e:  # Do not affect the groups on this node.
            log.exception("%s of %s: unexpected error in a major upgrade", self._replica.ref, self._replica.ref.group)
            error = msg("agent.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e)
            job.result = Refused(error)
        if job.request.step is Step.SWITCH and isinstance(job.result, StepReport):
            self._start(StepRequest(Step.ANALYZE))  # The client may be gone, and queries are slow without statistics.
        job.ended.set()

    async def _run_step(self, request: StepRequest) -> StepReport:
        if self._replica.keeper is not None:
            # There, a node can take the database over without having seen the store's switch to the new version.
            raise Refused(
                msg(
                    "major_upgrade.two_nodes",
                    "this command needs a cluster with a witness; 'hasys help postgresql-backup' describes the "
                    "upgrade of two nodes",
                )
            )
        if request.step in (Step.CHECK_ROLLBACK, Step.ROLLBACK):  # These must work even if the new version is broken.
            return await self._roll_back(is_check=request.step is Step.CHECK_ROLLBACK)
        context = await self._get_serving_context()
        cluster, report = context.cluster, StepReport()
        local_node = Peer(context.node, ",".join(self._agent.cache.nodes[context.node].spec.addresses))
        match request.step:
            case Step.CHECK:
                report = StepReport(notes=tuple(await checks.check_node(context, request, local_node)))
            case Step.REHEARSE:
                report = StepReport(seconds=await rehearsal.rehearse(context, request, local_node))
            case Step.PREPARE:
                new = await cluster.threads.run(locations.derive, cluster, request.version, request.data_directory)
                await new_instance.prepare(context, new)
            case Step.DISCARD:
                await cluster.threads.run(new_instance.discard, cluster)
            case Step.SWITCH:
                report = await self._switch(context, request)
            case Step.ANALYZE:
                report = await self._analyze(context, local_node.host)
            case Step.DELETE_PREVIOUS:
                report = await self._delete_previous(context)
            case Step.FINISH:
                await self._commit(Finish())
        return report

    async def _get_serving_context(self) -> ReplicaContext:
        """Return the context of a replica that is the primary or follows it.

        Either state proves that an earlier request to switch from this instance can no longer succeed.
        """
        context = (await self._replica.get_replica()).context
        if context.status.state not in SERVING_STATES:
            raise Refused(
                msg(
                    "major_upgrade.replica_not_ready",
                    "the replica on {node} is {state}; wait until it follows the primary",
                    node=context.node,
                    state=context.status.state.value,
                )
            )
        return context

    async def _switch(self, context: ReplicaContext, request: StepRequest) -> StepReport:
        if context.status.state is not ReplicaState.PRIMARY:
            raise Refused(msg("major_upgrade.not_primary", t"the replica on {context.node} is not the primary"))
        if not request.copy and not self._replica.record.standby_set.names:
            raise Refused(no_standby_message())
        switch, self.is_switching = VersionSwitch(context, request, self._replica.peers(), self._commit), True
        try:
            try:
                await switch.run()
            except HasysError as e:
                if not switch.system or await self._fetch_recorded_system() != switch.system:
                    context.record_event("MajorUpgradeFailed", str(e))
                    raise
            versions = msg(
                "major_upgrade.versions",
                "from {old} to {new}",
                old=context.cluster.name,
                new=self._replica.cluster_name,
            )
            context.record_event("MajorUpgradeCompleted", versions)
            await self._wait_for_new_primary()
        finally:
            self.is_switching = False
        return StepReport(seconds=anyio.current_time() - switch.stopped_at)

    async def _fetch_recorded_system(self) -> str:
        """Return the system identifier from the store itself, and make the replica use that version of the record."""
        self._replica.load_from_earlier_group(await self._agent.store.get_group(self._replica.ref.group))
        return self._replica.record.system

    async def _wait_for_new_primary(self) -> None:
        """Wait until the new version accepts commits, which may need a standby. Raise ``Refused`` if it has failed."""
        replica, group = await self._replica.get_replica(), self._replica.ref.group
        while replica.status.state is not ReplicaState.PRIMARY:
            stored = self._agent.cache.groups.get(group)
            is_assigned = stored is not None and stored.status.assignment.node == self._agent.node
            if not is_assigned or replica.status.state in (ReplicaState.BROKEN, ReplicaState.CRASHED):
                raise Refused(
                    msg(
                        "major_upgrade.new_version_down",
                        "the data is upgraded, but the new version is not running: {reason}",
                        reason=replica.status.message or replica.status.state.value,
                    )
                )
            await anyio.sleep(POLL_SECONDS)

    async def _analyze(self, context: ReplicaContext, host: str) -> StepReport:
        """Collect the planner statistics, roughly at first. Report the extensions that have a newer version."""
        only_missing = ["--missing-stats-only"] if context.cluster.version >= MISSING_STATS_VERSION else []
        await catalog_facts.run_client(
            context, host, "vacuumdb", "--all", "--quiet", "--analyze-in-stages", *only_missing
        )
        if (change := self._replica.record.version_change) is not None and change.previous_cluster:
            await context.cluster.threads.run(old_instance.release_shared_files, change)
        facts = await catalog_facts.query_facts(context)
        outdated = await catalog_facts.query_outdated_extensions(context, host, facts)
        note = msg(
            "major_upgrade.extensions_outdated",
            "these extensions keep their old version until you run ALTER EXTENSION ... UPDATE: {names}",
            names=", ".join(outdated),
        )
        return StepReport(notes=(note,) if outdated else ())

    async def _roll_back(self, *, is_check: bool) -> StepReport:
        change, node = self._get_reversible_change(), self._agent.node
        system = await run_abandonable(old_instance.read_rollback_system, change)
        if node not in change.previous_nodes or system != change.previous_system:
            raise Refused(no_previous_data_message(node))
        if not is_check:
            await self._commit(Rollback(system))
            versions = msg(
                "major_upgrade.versions", "from {old} to {new}", old=change.cluster, new=change.previous_cluster
            )
            self._agent.reporter.record_event("MajorUpgradeRolledBack", self._replica.ref, 0, versions)
        return StepReport()

    async def _delete_previous(self, context: ReplicaContext) -> StepReport:
        change = self._get_reversible_change()
        if await context.cluster.threads.run(old_instance.delete_previous, change):
            return StepReport()
        note = msg(
            "major_upgrade.nothing_deleted",
            "hasys found no usable instance {name} on {node}; delete what is left of it yourself",
            name=change.previous_cluster,
            node=context.node,
        )
        return StepReport(notes=(note,))

    def _get_reversible_change(self) -> MajorVersionChange:
        change = self._replica.record.version_change
        if change is None or not change.previous_cluster:
            raise Refused(no_previous_data_message(self._agent.node))
        return change

    async def _commit(self, request: VersionChangeRequest) -> None:
        """Send a change until the store answers. Raise ``Refused`` if a rule forbids it."""
        group = self._agent.cache.groups.get(self._replica.ref.group)
        epoch = 0 if group is None else group.status.assignment.epoch
        while True:
            before = self._replica.record
            try:
                await self._replica.request_change(request, epoch)
                return
            except Refused:
                record = self._replica.record
                if not isinstance(request, Finish) and record.system == request.system:
                    return  # An earlier attempt succeeded, but its response was lost.
                if record.generation == before.generation:
                    raise
            except HasysError:
                await anyio.sleep(RETRY_SECONDS)
