"""Tests for the check that decides whether this node's database replica may serve reads."""

import pytest

from hasys.monitors.check_factory import with_defaults
from hasys.monitors.database_replica_lag_check import ReplicaLagCheck
from hasys.resources.postgresql.interfaces import ReplicaState, ReplicaStatus
from hasys.v1 import monitors_pb2 as mpb
from tests.proofs import proves
from tests.support.messages import english
from tests.support.monitors.fakes import FakeAgentState

pytestmark = pytest.mark.anyio


@proves("J4")
@pytest.mark.parametrize(
    ("status", "expected_error"),
    [
        (ReplicaStatus(ReplicaState.IN_SYNC, age=0.1), ""),
        (ReplicaStatus(ReplicaState.FOLLOWING, age=10.0), ""),
        (ReplicaStatus(ReplicaState.FOLLOWING, age=10.1), english("check.replica_lagging", name="pg", seconds=10)),
        (
            ReplicaStatus(ReplicaState.PRIMARY, sync_standby="n2"),
            english("check.replica_is_primary", name="pg", node="n2"),
        ),
        (ReplicaStatus(ReplicaState.PRIMARY), ""),
        (
            ReplicaStatus(ReplicaState.BROKEN, "its disk is full"),
            english("check.replica_state", name="pg", state="Broken") + ": its disk is full",
        ),
        (None, english("check.replica_missing", name="pg", group="db")),
    ],
)
async def test_replica_serves_reads_when_streaming_with_low_lag(
    status: ReplicaStatus | None, expected_error: str
) -> None:
    """A primary passes the check only while it has no synchronous standby."""
    agent, lookups = FakeAgentState(), []
    agent.replica_status = lambda group, name: lookups.append((group, name)) or status
    spec = with_defaults(mpb.MonitorSpec(copy=mpb.CopyMonitor(group="db", database="pg")))
    assert (await ReplicaLagCheck(spec.copy, agent).run()).error == expected_error
    assert lookups == [("db", "pg")]
