"""The node service of PostgreSQL resources: the manager of the replicas."""

from __future__ import annotations

from hasys.reconciler.components import Components
from hasys.reconciler.replicas.interfaces import (
    DATABASE_REPLICAS,
)
from hasys.reconciler.replicas.postgresql.database_requests import get_handlers
from hasys.reconciler.replicas.postgresql.manager import PostgresContext, PostgresReplicaManager, make_replica_factory
from hasys.reconciler.replicas.postgresql.two_node_record_keeper import TwoNodeContext
from hasys.reconciler.upgrades.wiring import start_package_services
from hasys.resources.postgresql.kind_registration import GET_REPLICA


async def wire(agent: Components) -> None:
    async def set_standalone(name: str, group: str, standalone: bool) -> bool:
        return not agent.has_tiebreaker or await agent.standalone_flag.set(name, group, standalone)

    start_package_services(agent)
    config, guard = agent.config, agent.guard
    two_nodes = TwoNodeContext(
        config.data_dir,
        guard.leader_uptime,
        lambda group: guard.override_of(group) is not None,
        guard.is_automatic_two_node_takeover,
        guard.request_permit,
        set_standalone,
        agent.standby_sender.schedule_send,
        lambda: agent.policy.mode,
    )
    context = PostgresContext(
        agent.node,
        agent.cache,
        agent.store,
        agent.reporter,
        agent.tasks,
        agent.cgroup,
        agent.records,
        agent.outputs,
        make_replica_factory(config.lease_secret, agent.quarantine),
        two_nodes,
        config.guard_socket,
    )
    agent.services[DATABASE_REPLICAS] = manager = PostgresReplicaManager(context)
    agent.step_handlers.update(get_handlers(agent.node, manager))
    agent.services[GET_REPLICA] = manager.get_or_create_replica
    agent.replicas.managers.append(manager)
