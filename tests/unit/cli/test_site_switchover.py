"""``hasys cluster site move`` stops nothing before the replicas are in sync and ends a futile outage early."""

import asyncio
import math
from collections.abc import AsyncIterator
from contextlib import nullcontext
from typing import cast

import pytest

from hasys.api.schema.kinds import wrap
from hasys.cli.cluster_connection import ClusterClient
from hasys.cli.commands.site_move import _describe_plan
from hasys.model.errors import Refused, TimedOut
from hasys.util.commands import IdleTimeout
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.sites import switchover
from tests.proofs import proves
from tests.support.cli import virtual_time
from tests.support.cli.samples import web_ip
from tests.support.messages import has_message, pattern

pytestmark = proves("A25")
REPLICA_BEHIND = "db: dr1: its replica is behind"


class FakeLeader:
    """A leader whose replica on dr1 is in sync from ``in_sync_at`` on, unless stopping the group leaves it behind."""

    def __init__(self, in_sync_at: float, *, stop_leaves_it_behind: bool = False) -> None:
        self.operations: list[tuple[str, str, float]] = []
        self._in_sync_at, self._behind_after_stop = in_sync_at, stop_leaves_it_behind
        self._primary_site, self._phase = "", "Running"

    async def status(self) -> api.StatusResponse:
        return api.StatusResponse(
            cluster=api.ClusterView(quorum=True, home=self._primary_site),
            nodes=[api.NodeView(name="n1", state="Ready"), api.NodeView(name="dr1", state="Ready", site="busan")],
            groups=[
                api.GroupView(name="db", phase=self._phase),
                api.GroupView(name="halted", phase="Stopped", paused=True),
            ],
        )

    async def call(self, _path: str, request: object, *_: object, changes: bool) -> api.TrackCommandResponse:
        assert isinstance(request, api.TrackCommandRequest)
        return api.TrackCommandResponse()

    async def list(self, kind: str, group: str = "") -> api.ListResponse:
        return api.ListResponse()

    async def watch(self, _kinds: object) -> AsyncIterator[api.WatchResponse]:
        yield api.WatchResponse()

    async def create_operation(self, spec: pb.OperationSpec) -> pb.Operation:
        self.operations.append((pb.OperationSpec.Type.Name(spec.type), spec.group, virtual_time.now()))
        self._phase = "Stopped" if spec.type == pb.OperationSpec.Stop else "Running"
        return pb.Operation(status={"state": "Succeeded"})

    async def move_site(self, _to: str, *, plan: bool = False, prepare: bool = False) -> api.MoveSiteResponse:
        if plan:
            return api.MoveSiteResponse(destinations={"db": "dr1"})
        if prepare:
            return api.MoveSiteResponse(waits=[REPLICA_BEHIND] if virtual_time.now() < self._in_sync_at else [])
        if self._behind_after_stop:
            return api.MoveSiteResponse(waits=[REPLICA_BEHIND])
        self._primary_site, self._phase = "busan", "Running"
        return api.MoveSiteResponse()


class SlowStopLeader(FakeLeader):
    """A leader whose group db stops at once, while web needs an hour and makes progress until ``hangs_at``."""

    def __init__(self, hangs_at: float) -> None:
        super().__init__(in_sync_at=0.0)
        self._hangs_at, self._starts_at = hangs_at, dict[str, float]()

    async def status(self) -> api.StatusResponse:
        status = await super().status()
        is_stopped = status.groups[0].stopped = self._phase == "Stopped"
        status.groups.add(name="web", phase="Stopping" if is_stopped else "Running", stopped=is_stopped)
        return status

    async def watch(self, _kinds: object) -> AsyncIterator[api.WatchResponse]:
        resource = web_ip("Stopping")
        resource.status.progress = int(min(virtual_time.now(), self._hangs_at))
        yield api.WatchResponse(changes=[api.Change(object=wrap(resource))])

    async def create_operation(self, spec: pb.OperationSpec) -> pb.Operation:
        self._starts_at[spec.group] = virtual_time.now() + spec.lasts.seconds
        return await super().create_operation(spec)

    async def move_site(self, _to: str, *, plan: bool = False, prepare: bool = False) -> api.MoveSiteResponse:
        assert all(virtual_time.now() < time for time in self._starts_at.values()), "a timed stop has expired"
        if self._starts_at and virtual_time.now() < 3600:
            await asyncio.sleep(2)
            return api.MoveSiteResponse(waits=["web"])
        return await super().move_site(_to, plan=plan, prepare=prepare)


def run_site_move(leader: FakeLeader, stop_timeout: float = switchover.STOP_TIMEOUT_SECONDS) -> None:
    async def run() -> None:
        cluster = cast(ClusterClient, leader)
        await switchover.execute_site_switchover(
            cluster,
            await switchover.plan_site_switchover(cluster, "busan"),
            stop_timeout,
            300.0,
        )

    virtual_time.run(run())


def test_running_groups_stop_only_after_their_replicas_are_in_sync() -> None:
    leader = FakeLeader(in_sync_at=7.0)
    run_site_move(leader)
    assert leader.operations == [("Stop", "db", pytest.approx(7.1, abs=0.2))]


def test_nothing_is_stopped_if_a_replica_never_gets_in_sync() -> None:
    leader = FakeLeader(in_sync_at=math.inf)
    with pytest.raises(Refused, match=pattern("site_switchover.not_ready", reason=REPLICA_BEHIND)):
        run_site_move(leader)
    assert leader.operations == []


def test_groups_restart_before_stop_timeout_when_stop_leaves_replica_behind() -> None:
    leader = FakeLeader(in_sync_at=0.0, stop_leaves_it_behind=True)
    with pytest.raises(Refused, match=pattern("site_switchover.rolled_back")):
        run_site_move(leader)
    assert leader.operations == [("Stop", "db", 0.0), ("Start", "db", pytest.approx(10.0, abs=0.5))]


@pytest.mark.parametrize(
    ("site", "destination", "explains_rule", "suggests_switchover"),
    [("n1", "n2", True, True), ("seoul", "n2", True, False), ("n1", "n1", False, False)],
)
def test_plan_explains_a_destination_that_the_user_did_not_name(
    site: str, destination: str, explains_rule: bool, suggests_switchover: bool
) -> None:
    nodes = [api.NodeView(name=name, site="seoul") for name in ("n1", "n2")]
    group = api.GroupView(name="db", active="dr1", nodes={"dr1": "Active", "n1": "Standby", "n2": "Standby"})
    status = api.StatusResponse(nodes=nodes, groups=[group])
    output = "\n".join(_describe_plan(switchover.SiteSwitchoverPlan(status, nodes[0], {"db": destination}), site))
    assert has_message(output, "cli_site_move.destination_rule") == explains_rule
    assert ("hasys switchover db --to n1" in output) == suggests_switchover


def test_all_groups_stay_stopped_while_one_stop_makes_progress() -> None:
    leader = SlowStopLeader(hangs_at=math.inf)
    run_site_move(leader)
    assert {kind for kind, _, _ in leader.operations} == {"Stop"}


@pytest.mark.parametrize(
    ("timeout", "earliest", "latest"), [(switchover.STOP_TIMEOUT_SECONDS, 1120, 1185), (120.0, 120, 125)]
)
def test_move_is_cancelled_by_a_hung_stop_or_an_explicit_limit(timeout: float, earliest: int, latest: int) -> None:
    leader = SlowStopLeader(hangs_at=1000)
    with pytest.raises(Refused, match=pattern("site_switchover.rolled_back")):
        run_site_move(leader, timeout)
    kind, _, time = leader.operations[-1]
    assert (kind, earliest <= time <= latest) == ("Start", True)


class YieldingLeader(SlowStopLeader):
    """A leader that has met a competing site."""

    async def status(self) -> api.StatusResponse:
        await asyncio.sleep(2)
        assert all(virtual_time.now() < time for time in self._starts_at.values()), "a timed stop has expired"
        status = await super().status()
        status.cluster.rival = "dr1"
        if virtual_time.now() > 3600:
            status.groups[-1].phase = "Stopped"
        return status

    async def yield_site(self) -> api.YieldSiteResponse:
        return api.YieldSiteResponse()


@pytest.mark.parametrize(
    ("hangs_at", "timeout", "last", "earliest"),
    [(math.inf, IdleTimeout(300), "Stop", 3440), (1000, IdleTimeout(300), "Start", 1300), (1000, 300, "Start", 300)],
)
def test_yield_waits_while_a_stop_makes_progress(hangs_at: float, timeout: float, last: str, earliest: int) -> None:
    leader = YieldingLeader(hangs_at)
    with pytest.raises(TimedOut) if last == "Start" else nullcontext():
        virtual_time.run(switchover.stop_groups_and_step_down(cast(ClusterClient, leader), timeout))
    kind, _, time = leader.operations[-1]
    assert (kind, earliest <= time <= earliest + 165) == (last, True)


class LaggingLeader(FakeLeader):
    """A leader whose replica on dr1 gains on its primary for 100 s."""

    async def status(self) -> api.StatusResponse:
        status, lag = await super().status(), max(1, 100 - int(virtual_time.now()))
        status.groups[0].resources.add().database.replicas.add(node="dr1", lag={"replay_bytes": lag})
        return status


def test_sync_before_a_move_lasts_while_the_replica_gains() -> None:
    run_site_move(leader := LaggingLeader(in_sync_at=120))
    assert leader.operations[0][2] >= 120
    with pytest.raises(Refused, match=pattern("site_switchover.not_ready")):
        run_site_move(LaggingLeader(in_sync_at=140))
