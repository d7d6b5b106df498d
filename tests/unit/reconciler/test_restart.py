"""Test the restart of a group's programs on its node."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest

from hasys.api.schema.kinds import Resource
from hasys.api.schema.restart_plan import plan_restart
from hasys.model.errors import HasysError, Refused
from hasys.resources.driver import Supervision
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import pattern
from tests.support.reconciler.fakes import AgentHarness, app, group, running_agent, vip

pytestmark = pytest.mark.anyio
ALL = {"db", "site", "mailer"}


@asynccontextmanager
async def serving(directory: Path) -> AsyncIterator[AgentHarness]:
    async with running_agent(directory) as agent:
        address = vip(after=["db"])
        agent.put(group(), app("db"), address, app("site", after=[address.metadata.name]), app("mailer"))
        agent.permit("web", 1)
        await anyio.sleep(5)
        agent.take_log()
        yield agent


def actions(agent: AgentHarness) -> list[str]:
    return [line for line in agent.take_log() if not line.startswith("plan")]


async def test_dependents_restart_in_order_while_the_address_and_other_programs_stay(tmp_path: Path) -> None:
    async with serving(tmp_path) as agent:
        await agent.groups["web"].restart_in_place("db")
        assert actions(agent) == ["stop site", "stop db", "start db", "start site"]


async def test_monitors_pause_only_during_the_restart_and_a_second_one_is_refused(tmp_path: Path) -> None:
    async with serving(tmp_path) as agent:
        web, seen = agent.groups["web"], []
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(web.restart_in_place)
            await anyio.sleep(0.5)
            seen.append(web.monitor_suspension)
            with pytest.raises(HasysError, match=pattern("restart.in_progress")):
                await web.restart_in_place()
        assert [*seen, web.monitor_suspension] == [Supervision.RESTART, Supervision.NORMAL]
        assert sorted(actions(agent)) == sorted(f"{verb} {name}" for verb in ("stop", "start") for name in ALL)


@pytest.mark.parametrize("seconds", [0.5, 1.5, 2.5, 3.5])
async def test_programs_return_if_the_restart_is_abandoned(tmp_path: Path, seconds: float) -> None:
    async with serving(tmp_path) as agent:
        with anyio.move_on_after(seconds):
            await agent.groups["web"].restart_in_place()
        await anyio.sleep(10)
        assert agent.running == ALL


async def test_move_ends_the_restart_and_nothing_starts(tmp_path: Path) -> None:
    async def move() -> None:
        await anyio.sleep(1.5)
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1))

    async with serving(tmp_path) as agent:
        agent.context.tasks.start_soon(move)
        with pytest.raises(Refused, match=pattern("restart.superseded")):
            await agent.groups["web"].restart_in_place()
        await anyio.sleep(10)
        assert not agent.running
        assert not [line for line in actions(agent) if line.startswith("start")]


async def test_only_the_program_that_does_not_stop_is_killed(tmp_path: Path) -> None:
    async with serving(tmp_path) as agent:
        agent.needs_kill = {"site"}
        await agent.groups["web"].restart_in_place("db")
        assert actions(agent) == ["kill site", "stop db", "start db", "start site"]
        agent.unstoppable = {"site"}
        with pytest.raises(Refused, match=pattern("restart.stop_failed")):
            await agent.groups["web"].restart_in_place()


async def test_failed_start_is_reported_and_the_next_restart_repairs_it(tmp_path: Path) -> None:
    async with serving(tmp_path) as agent:
        agent.start_errors = {"db": "unknown option"}
        with pytest.raises(Refused, match="unknown option"):
            await agent.groups["web"].restart_in_place()
        agent.start_errors = {}
        await agent.groups["web"].restart_in_place()
        assert agent.running == ALL


async def test_new_address_under_a_freed_name_is_reported_once_it_runs(tmp_path: Path) -> None:
    async with serving(tmp_path) as agent:
        former, new = vip(after=["db"]), vip(after=["db"])
        former.metadata.name, former.metadata.uid = "former", "renamed"
        new.metadata.uid, new.spec.address = "new", "192.0.2.77/24"
        agent.store.reports.clear()
        agent.put(former, new)
        await anyio.sleep(5)
        assert len(agent.assigned_addresses) == 2
        assert agent.store.reported_states(new.metadata.name) == ["Running"]


def test_plan_spares_what_a_disk_needs_and_hides_a_share_until_it_is_back() -> None:
    resources: list[Resource] = [
        pb.CommandStep(metadata={"name": "decrypt"}, spec={"undo": {"command": ["close"]}}),
        pb.SharedDisk(metadata={"name": "disk"}, spec={"after": ["decrypt"]}),
        pb.CommandStep(metadata={"name": "once"}, spec={"after": ["disk"]}),
        app("server", after=["once"]),
        pb.Delay(metadata={"name": "pause"}, spec={"after": ["server"]}),
        pb.Share(metadata={"name": "share"}, spec={"after": ["pause"]}),
        pb.VirtualIP(metadata={"name": "ip"}, spec={"after": ["share"]}),
    ]
    assert list(plan_restart("web", resources)) == ["server", "pause", "share", "ip"]
    for name in ("decrypt", "disk", "ip"):
        with pytest.raises(Refused, match=pattern("restart.not_a_program")):
            plan_restart("web", resources, name)
