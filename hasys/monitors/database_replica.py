"""Check whether this node's replica of a database is fit to serve reads."""

from __future__ import annotations

from hasys.api.schema.protobuf_conversion import seconds
from hasys.monitors.agent_state import AgentState
from hasys.monitors.base import Check, CheckResult
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.v1 import monitors_pb2 as mpb


class ReplicaCheck(Check):
    """Passes if the local replica follows the primary within the lag limit.

    The primary passes only while it has no synchronous standby, because readers take capacity from writers.
    """

    def __init__(self, spec: mpb.CopyMonitor, agent: AgentState) -> None:
        self._spec = spec
        self._agent = agent

    async def run(self) -> CheckResult:
        group, name = self._spec.group, self._spec.database
        replica = self._agent.replica_status(group, name)
        if replica is None:
            return CheckResult(f"this node has no copy of {name} of {group}")
        if replica.state is ReplicaState.PRIMARY:
            return CheckResult(
                f"the copy of {name} is the primary, and {replica.sync_standby} follows" if replica.sync_standby else ""
            )
        if replica.state not in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC):
            reason = f": {replica.message}" if replica.message else ""
            return CheckResult(f"the copy of {name} is {replica.state}{reason}")
        detail = f"{replica.age:.1f} s behind, {replica.lag + replica.replay_backlog} bytes to come"
        is_lagging = replica.age > (max_lag := seconds(self._spec.max_lag))
        return CheckResult(
            f"the copy of {name} is more than {max_lag:g} s behind" if is_lagging else "", detail, replica.age, "s"
        )
