"""Check whether this node's replica of a database is fit to serve reads."""

from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.model.coded_messages import concat, msg
from hasys.monitors.agent_state_for_checks import AgentState
from hasys.monitors.base import Check, CheckResult
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.v1 import monitors_pb2 as mpb


class ReplicaLagCheck(Check):
    """Passes if the local replica follows the primary within the lag limit.

    The primary passes only while it has no standby that can take over, because readers take capacity from writers.
    """

    def __init__(self, spec: mpb.CopyMonitor, agent: AgentState) -> None:
        self._spec = spec
        self._agent = agent

    async def run(self) -> CheckResult:
        group, name = self._spec.group, self._spec.database
        replica = self._agent.replica_status(group, name)
        if replica is None:
            return CheckResult(msg("check.replica_missing", t"this node has no replica of {name} in group {group}"))
        if replica.state is ReplicaState.PRIMARY:
            return CheckResult(
                msg(
                    "check.replica_is_primary",
                    "the replica of {name} is the primary, with standby {node}",
                    name=name,
                    node=replica.sync_standby,
                )
                if replica.sync_standby
                else ""
            )
        if replica.state not in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC):
            reason = concat(": ", replica.message) if replica.message else ""
            return CheckResult(msg("check.replica_state", t"the replica of {name} is {replica.state}") + reason)
        detail = msg(
            "check.replica_lag",
            "{seconds:.1f} s behind, {bytes} bytes pending",
            seconds=replica.age,
            bytes=replica.lag + replica.replay_backlog,
        )
        is_lagging = replica.age > (max_lag := seconds(self._spec.max_lag))
        return CheckResult(
            msg(
                "check.replica_lagging",
                "the replica of {name} is more than {seconds:g} s behind",
                name=name,
                seconds=max_lag,
            )
            if is_lagging
            else "",
            detail,
            replica.age,
            "s",
        )
