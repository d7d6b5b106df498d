"""The node service that compares the nodes. The agent loads it after its start, which a failover may wait for."""

from collections.abc import Collection, Mapping
from functools import partial

from hasys.api.schema.node_steps import group_steps
from hasys.comparison.collector import Collector
from hasys.comparison.machine import Machine
from hasys.reconciler.components import Components
from hasys.reconciler.monitoring.fact_reporter import FactReporter
from hasys.reconciler.monitoring.incomplete_checks import get_incomplete_checks
from hasys.resources.application.cgroup import GROUPS_DIR
from hasys.resources.kind_registration import COMPARE_SOON, START_GATE
from hasys.util.worker import Worker


async def wire(agent: Components) -> None:
    collector = Worker(partial(Collector, Machine(), (agent.node, *agent.config.me.addresses), agent.config.data_dir))
    groups_cgroup = f"{agent.cgroup.path.name}/{GROUPS_DIR}"
    checks = get_incomplete_checks(agent)
    reporter = FactReporter(agent.node, agent.cache, collector, agent.store.exchange_facts, groups_cgroup, checks)
    reporter.describe_data = partial(_describe_data, agent)
    reporter.note_programs = partial(_note_programs, agent)
    agent.step_handlers.update([group_steps.report_facts.handled_by(reporter.report_now)])
    agent.services[COMPARE_SOON] = lambda: reporter.demand(rereads=True)
    agent.start(reporter)


def _note_programs(agent: Components, group: str, names: Collection[str]) -> None:
    if gate := agent.services.get(START_GATE):
        gate.note_programs(group, names)


async def _describe_data(agent: Components, group: str) -> Mapping[str, Mapping[str, str]]:
    gate = agent.services.get(START_GATE)  # The first unit or database creates it.
    return await gate.describe_data(group) if gate else {}
