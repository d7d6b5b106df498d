"""The node services of ReplicatedVolume resources: DRBD, the replica records and the metrics."""

from __future__ import annotations

from hasys.reconciler.components import Components
from hasys.reconciler.groups.fence_plan_builder import ref_of
from hasys.reconciler.monitoring.volume_metrics import VolumeMetrics
from hasys.reconciler.replicas.replica_record import ReplicaRecordClient
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.resources.volume.kind_registration import DRBD, GET_RECORD, NEEDS_MAJORITY


async def wire(agent: Components) -> None:
    agent.services[DRBD] = DrbdAdmin()
    agent.services[GET_RECORD] = lambda volume: ReplicaRecordClient(
        agent.node, agent.cache, agent.store, ref_of(volume)
    )
    agent.services[NEEDS_MAJORITY] = lambda group: (
        not agent.policy.mode.may_have_tokens and agent.guard.override_of(group) is None
    )
    metrics = VolumeMetrics(agent.node, agent.cache, DrbdAdmin().status)
    agent.metric_sources.append(metrics.add_metrics)
    agent.start(metrics)
