"""Schedule and coordinate drills on this node."""

from collections.abc import Sequence

import anyio

from hasys.api.schema.node_steps import backup_steps, group_steps
from hasys.features.drills.agent.backups import FIND_SNAPSHOT, FindSnapshot
from hasys.features.drills.agent.coordinator import DrillCoordinator
from hasys.features.drills.agent.inspections import Inspections
from hasys.features.drills.agent.scheduler import DrillScheduler, ProofDriller
from hasys.reconciler.components import Components
from hasys.reconciler.kind_loader import Drills, KindLoader
from hasys.reconciler.replicas.interfaces import DATABASE_REPLICAS, DIRECTORY_REPLICAS
from hasys.resources.kind_registration import START_GATE
from hasys.util.features import missing_feature
from hasys.v1 import objects_pb2 as pb


class DrillService(Drills):
    """Connects the components of drills to the agent."""

    def __init__(self, agent: Components, kinds: KindLoader) -> None:
        super().__init__(agent, kinds)
        node, cache, config, services = agent.node, agent.cache, agent.config, agent.services
        self._coordinator = DrillCoordinator(
            node,
            agent.cgroup,
            cache,
            lambda group: services[DIRECTORY_REPLICAS].freeze_replica(group),
            lambda resource: services[DATABASE_REPLICAS].get_or_create_replica(resource).get_replica(),
            config.run_dir,
            config.data_dir,
            self._load_backups,
            lambda directories: services[DIRECTORY_REPLICAS].clone_for_drill(directories),
        )
        self._coordinator.explain_postponed = self._explain_postponed
        self._proofs = ProofDriller(node, cache, self._coordinator.run, agent.store.report)
        self._inspections = Inspections(
            node, cache, self._coordinator, self._proofs, agent.store.report, agent.tasks, config.run_dir
        )

    @property
    def progress(self) -> int:
        return self._coordinator.progress

    def start(self) -> None:
        agent, inspections = self._agent, self._inspections
        scheduler = DrillScheduler(
            agent.node, agent.cache, self._proofs.run_requested, agent.store.report, agent.reporter.record_event
        )
        agent.start(self._proofs, inspections, scheduler)
        agent.tasks.start_soon(self._coordinator.start)
        agent.step_handlers.update(
            [
                group_steps.inspect_in_drill.handled_by(inspections.start),
                group_steps.cancel_drill.handled_by(inspections.cancel),
            ]
        )

    def abort_for_group_start(self, group: str) -> None:
        self._coordinator.abort_for_group_start(group)

    def abort_if_released(self, name: str) -> None:
        self._coordinator.abort_if_released(name)

    async def run_requested(self, groups: Sequence[str], timeout: float, from_backup: bool) -> pb.DrillReport:
        await self._kinds.prepare_request()
        return await self._proofs.run_requested(groups, timeout, from_backup)

    async def _explain_postponed(self, group: str) -> str:
        gate = self._agent.services.get(START_GATE)
        return await gate.explain_postponed(group) if gate else ""

    async def _load_backups(self) -> FindSnapshot:
        with anyio.CancelScope(shield=True):  # An aborted drill must not leave the service half loaded.
            await self._kinds.load(backup_steps.SERVICE)
        if (find_snapshot := self._agent.services.get(FIND_SNAPSHOT)) is None:
            raise missing_feature("backups")
        return find_snapshot
