"""The node service of PostgreSQL resources: the manager of the replicas."""

from hasys.reconciler.components import Components
from hasys.reconciler.replicas.interfaces import (
    DATABASE_REPLICAS,
)
from hasys.reconciler.replicas.postgresql.database_requests import get_handlers
from hasys.reconciler.replicas.postgresql.manager import PostgresContext, PostgresReplicaManager, make_replica_factory
from hasys.reconciler.replicas.two_node_record_keeper import TwoNodeContext
from hasys.reconciler.upgrades.wiring import start_package_services
from hasys.resources.postgresql.kind_registration import GET_REPLICA


async def wire(agent: Components) -> None:
    start_package_services(agent)
    config = agent.config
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
        TwoNodeContext.of(agent),
        config.guard_socket,
    )
    agent.services[DATABASE_REPLICAS] = manager = PostgresReplicaManager(context)
    agent.step_handlers.update(get_handlers(agent.node, manager))
    agent.services[GET_REPLICA] = manager.get_or_create_replica
    agent.replicas.managers.append(manager)
