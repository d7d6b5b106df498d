"""The node service of ReplicatedDirectory resources: the manager of the workers."""

from functools import partial

from anyio import to_thread

from hasys.api.schema.node_steps import group_steps
from hasys.config.state import shutdown_record
from hasys.reconciler.components import Components
from hasys.reconciler.kind_loader import WIRE_RESTORES
from hasys.reconciler.replicas.directory.manager import DirectoryReplicaManager
from hasys.reconciler.replicas.directory.message_conversion import MIN_PEER_TIMEOUT_SECONDS, DirectoryContext, LocalNode
from hasys.reconciler.replicas.interfaces import (
    DIRECTORY_REPLICAS,
)
from hasys.reconciler.replicas.standalone_flag import DIRECTORIES
from hasys.resources.replicated_directory.kind_registration import GET_RESTORE_GATE, GET_WORKER
from hasys.resources.replicated_directory.marker_gate import MarkerGate

_wire_restores = WIRE_RESTORES.find()  # The import of a kind runs in a thread, but its ``wire`` does not.


async def wire(agent: Components) -> None:
    config, guard = agent.config, agent.guard
    local = LocalNode(
        config.name,
        config.cluster,
        config.run_dir,
        config.data_dir,
        config.ca,
        config.certificate,
        config.key,
        config.me.addresses,
        config.me.lease_port,
        max(MIN_PEER_TIMEOUT_SECONDS, config.initial_cluster_timing().failover_bound),
        get_policy=lambda: agent.policy.mode.policy,
        shutdown_boot_id=await to_thread.run_sync(shutdown_record.read, config.data_dir),
    )
    context = DirectoryContext(
        local,
        agent.cache,
        agent.store,
        agent.reporter,
        agent.tasks,
        agent.cgroup,
        agent.outputs,
        lambda group: guard.override_of(group) is not None,
        lambda group: agent.has_tiebreaker and guard.is_automatic_two_node_takeover(group),
        guard.leader_uptime,
        partial(agent.standalone_flag.set, DIRECTORIES),
        agent.standby_sender.schedule_send,
        agent.disk_cache.flush,
        guard.is_thawed_to_stop,
    )
    agent.services[DIRECTORY_REPLICAS] = manager = DirectoryReplicaManager(context, agent.port.ensure_listening)
    agent.services[GET_WORKER] = manager.ensure_worker_supervisor
    agent.step_handlers.update([group_steps.compare_directories.handled_by(manager.verify_replicas)])
    agent.replicas.managers.append(manager)
    if _wire_restores is None:
        agent.services[GET_RESTORE_GATE] = MarkerGate
    else:
        _wire_restores(agent)
