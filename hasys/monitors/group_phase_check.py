"""Check the phase and location of another group."""

from hasys.model.coded_messages import msg
from hasys.model.farm_names import instance_name
from hasys.monitors.agent_state_for_checks import AgentState
from hasys.monitors.base import Check, CheckResult
from hasys.v1 import monitors_pb2 as mpb

SERVING_PHASES = ("Running", "Degraded")


class GroupCheck(Check):
    """Checks a group against the last status that this node received for it."""

    def __init__(self, spec: mpb.GroupMonitor, agent: AgentState, node: str) -> None:
        self._spec = spec
        self._agent = agent
        self._node = node

    async def run(self) -> CheckResult:
        name = self._spec.name
        if self._spec.same_node and self._agent.group_status(instance_name(name, self._node)) is not None:
            name = instance_name(name, self._node)  # A farm is on this node if its instance is.
        status = self._agent.group_status(name)
        if status is None:
            return CheckResult(msg("check.group_missing", t"group {name} does not exist"))
        if status.phase not in (self._spec.phases or SERVING_PHASES):
            return CheckResult(
                msg("check.group_phase", "group {name} is {phase}", name=name, phase=status.phase or "Stopped")
            )
        if self._spec.same_node and status.assignment.node != self._node:
            return CheckResult(
                msg("check.group_elsewhere", t"group {name} is on {status.assignment.node}")
                if status.assignment.node
                else msg("check.group_unassigned", t"group {name} is not assigned to a node")
            )
        return CheckResult()
