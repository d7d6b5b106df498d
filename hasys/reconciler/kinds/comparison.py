"""The node service that compares the nodes. The agent loads it after its start, which a failover may wait for."""

from __future__ import annotations

from functools import partial

from hasys.comparison.collector import Collector
from hasys.comparison.machine import Machine
from hasys.reconciler.components import Components
from hasys.reconciler.monitoring.fact_reporter import FactReporter
from hasys.reconciler.monitoring.incomplete_checks import get_incomplete_checks
from hasys.resources.application.cgroup import GROUPS_DIR
from hasys.util.worker import Worker


async def wire(agent: Components) -> None:
    collector = Worker(partial(Collector, Machine(), (agent.node, *agent.config.me.addresses), agent.config.data_dir))
    groups_cgroup = f"{agent.cgroup.path.name}/{GROUPS_DIR}"
    checks = get_incomplete_checks(agent)
    agent.start(FactReporter(agent.node, agent.cache, collector, agent.store.exchange_facts, groups_cgroup, checks))
