"""How busy nodes were, and what happened meanwhile, as the charts of a group and of a node show it."""

from __future__ import annotations

from dataclasses import dataclass, field
from math import isnan
from typing import cast

import pytest
from google.protobuf.duration_pb2 import Duration

from hasys.api.schema.access import Rights, Role
from hasys.manager.accounts import Person
from hasys.manager.calls import Asker
from hasys.manager.clusters import Cluster
from hasys.manager.database import Database
from hasys.manager.outages.tracker import OutageTracker
from hasys.manager.past.events import Events
from hasys.manager.past.figures import KEPT, LOOK, ROW, STEP
from hasys.manager.past.figures import Figures as Kept
from hasys.manager.picture import Picture
from hasys.manager.services.figures import Figures
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import NotFound
from hasys.v1 import api_pb2 as api
from tests.proofs import proves
from tests.unit.manager.told import T0, event

pytestmark = pytest.mark.anyio
ASKER = Asker("192.0.2.1", person=Person("kim"))
BEGIN = T0 - T0 % ROW


@dataclass
class FakeCluster:
    id: str = "a"
    trouble: str = ""
    ahead: float = 0.0
    role: Role = Role.VIEWER
    picture: Picture = field(default_factory=Picture)
    outages: OutageTracker = field(default_factory=lambda: OutageTracker(0.0, 0.0))

    def rights(self, person: Person) -> Rights:
        return Rights(self.role)

    def tell(self, **cpu: float) -> None:
        status = api.StatusResponse(groups=[api.GroupView(name="web", phase="Running", nodes={"n1": "Active"})])
        for name, value in cpu.items():
            figures = status.nodes.add(name=name).figures
            figures.cpu, figures.disk.written = value, value * 1000
            figures.traffic["lo"].sent, figures.traffic["eth0"].sent = 9e9, value * 10
        self.picture.see(status)


class World:
    """One cluster; its nodes are looked at as often as the manager does it."""

    def __init__(self, database: Database) -> None:
        self.now = float(BEGIN)
        self.cluster = FakeCluster()
        self.events = Events(database)
        self.database = database
        self.restart()

    def restart(self) -> None:
        self.kept = Kept(self.database, [cast("Cluster", self.cluster)], lambda: self.now)

    async def pass_time(self, seconds: float, **cpu: float) -> None:
        for _ in range(round(seconds / LOOK)):
            self.cluster.tell(**cpu)
            await self.kept.look()
            self.now += LOOK

    async def ask(self, last: float = 600, *, group: str = "", node: str = "", sees: bool = True) -> pb.CourseResponse:
        clusters = [cast("Cluster", self.cluster)]
        service = Figures(self.kept, self.events, clusters, lambda: self.now, lambda _: lambda *_: sees)
        request = pb.CourseRequest(cluster="a", group=group, node=node, last=Duration(seconds=int(last)))
        return await service.course(request, ASKER)


@pytest.fixture
def world(database: Database) -> World:
    return World(database)


def known(values: object) -> list[float]:
    return [round(one, 1) for one in values if not isnan(one)]  # type: ignore[attr-defined]


async def test_figures_are_kept_over_a_restart_of_the_manager(world: World) -> None:
    await world.pass_time(ROW, n1=10)
    await world.pass_time(STEP, n1=30)
    await world.kept.save()
    world.restart()
    await world.pass_time(STEP, n1=50)
    (course,) = (await world.ask(node="n1")).nodes
    assert known(course.cpu) == [10.0] * (ROW // STEP) + [30.0, 50.0]
    assert known(course.sent)[-1] == 500.0  # the machine's talk with itself does not count
    assert known(course.written)[-1] == 50_000.0


async def test_a_time_without_figures_is_a_gap_and_no_zero(world: World) -> None:
    await world.pass_time(60, n1=10)
    world.now += 120
    await world.pass_time(60, n1=10)
    answer = await world.ask(node="n1")
    (course,) = answer.nodes
    assert answer.step.seconds == STEP
    first = next(place for place, value in enumerate(course.cpu) if not isnan(value))
    assert [isnan(one) for one in course.cpu[first : first + 16]] == [False] * 4 + [True] * 8 + [False] * 4


async def test_a_long_time_has_longer_steps_and_ends_where_nothing_is_kept(world: World) -> None:
    await world.pass_time(ROW * 2, n1=10)
    answer = await world.ask(10 * KEPT, node="n1")
    assert len(answer.nodes[0].cpu) <= 361
    assert getattr(answer, "from").seconds >= world.now - KEPT - answer.step.seconds
    world.now += KEPT + ROW
    await world.pass_time(ROW + LOOK, n1=20)
    assert set(known((await world.ask(KEPT, node="n1")).nodes[0].cpu)) == {20.0}


@proves("F3", "F13")
async def test_beside_the_figures_of_a_group_stand_its_moves_and_outages(world: World) -> None:
    await world.pass_time(ROW, n1=10, n2=20)
    at = world.now - T0 - 60
    await world.events.add("a", [
        event(1, "GroupAssigned", at - 200, group="web", epoch=1),
        event(2, "GroupRunning", at - 199, group="web", epoch=1),
        event(3, "NodeLost", at, node="n1", cause="silent for 0.7 s"),
        event(4, "FailoverStarted", at + 0.1, group="web", node="n2", epoch=2, took=0.8, cause="n1 is lost"),
        event(5, "GroupRunning", at + 1.1, group="web", node="n2", epoch=2), event(6, "NodeReady", at + 30, node="n1"),
    ])  # fmt: skip
    group = await world.ask(group="web")
    assert next((one.kind, one.source, one.target) for one in group.moves) == ("failover", "n1", "n2")
    assert [(one.cause, one.lasted.ToMilliseconds()) for one in group.interruptions] == [("n1 is lost", 1800)]
    assert [one.node for one in group.nodes] == ["n1", "n2"]
    node = await world.ask(node="n1")
    assert [one.group for one in node.moves] == ["web", "web"]
    assert [(one.cause, one.lasted.ToMilliseconds()) for one in node.interruptions] == [("silent for 0.7 s", 30_000)]


@proves("F9")
async def test_what_happened_to_a_group_is_for_those_who_see_it(world: World) -> None:
    await world.pass_time(60, n1=10)
    await world.events.add("a", [event(1, "GroupAssigned", world.now - T0 - 30, group="web", epoch=1)])
    assert not (await world.ask(group="web", sees=False)).nodes
    other = await world.ask(node="n1", sees=False)
    assert (len(other.nodes), len(other.moves)) == (1, 0)
    world.cluster.role = Role.NOBODY
    with pytest.raises(NotFound):
        await world.ask(node="n1")
