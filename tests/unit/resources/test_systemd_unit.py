"""SystemdUnit beside a systemd that says what it is told to say, under virtual time."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest
from anyio.lowlevel import checkpoint

from hasys.resources.cgroup import Cgroup
from hasys.resources.output import Outputs
from hasys.resources.port import CgroupTrace, Place, State, Surroundings, Temporary
from hasys.resources.records import Records
from hasys.resources.service import Home
from hasys.resources.systemctl import Seen
from hasys.resources.systemd_unit import HOLDER, systemd_unit
from hasys.resources.unit_rules import DROP_IN
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio

UNIT, NODE = "web.service", "hasys-demo-n1.service"


class FakeSystemd:
    """One service, whose cgroup is a folder. ``log``: the orders that it got."""

    def __init__(self, folder: Path) -> None:
        self.runtime, self.cgroups, self.agent = folder / "system", folder / "cgroup", folder
        self.node_unit = NODE
        self.told = {
            "Id": UNIT,
            "LoadState": "loaded",
            "ActiveState": "inactive",
            "Type": "simple",
            "Restart": "always",
        }
        self.node = {"Id": NODE, "ActiveState": "active"}
        self.silent = self.starts = self.busy = False
        self.hangs = 0
        """So many starts do not end."""
        self.log: list[str] = []
        self.runtime.mkdir()

    @property
    def drop_in(self) -> Path:
        return self.runtime / f"{UNIT}.d" / DROP_IN

    def trouble(self) -> str:
        return ""

    async def printed(self, unit: str) -> str:
        return "printed\n"

    async def show(self, *units: str) -> list[Seen]:
        await checkpoint()
        if self.silent:
            raise Temporary("systemd does not answer")
        return [Seen(dict(self.node if unit == NODE else self.told)) for unit in units]

    async def call(self, *words: str, within: float = 1.0) -> tuple[int, str]:
        await checkpoint()
        if self.silent:
            raise Temporary("systemd does not answer")
        self.log.append(" ".join(words))
        if words[0] == "daemon-reload":
            if self.busy:
                return 1, "too many reloads"
            there = self.drop_in.exists()
            self.told |= {"Restart": "no" if there else "always", "DropInPaths": str(self.drop_in) if there else ""}
        elif words[0] == "start" and self.hangs:
            self.hangs -= 1
            self.told |= {"ActiveState": "activating", "Job": "5"}
            await anyio.sleep_forever()
        elif words[0] == "start" and not self.starts:
            self.is_now("active", "running")
        elif words[0] in ("stop", "kill"):
            self.is_now("inactive", "dead")
        return 0, ""

    def is_now(self, active: str, sub: str) -> None:
        """The service got into this state."""
        lives = active == "active" and sub != "exited"
        place = f"/{self.told.get('Slice', 'system.slice')}/{UNIT}"
        self.told |= {"Job": "", "ActiveState": active, "SubState": sub, "ControlGroup": place if lives else ""}
        self.lives(place, lives)

    def lives(self, place: str, there: bool) -> None:
        folder = self.cgroups / place[1:]
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "cgroup.events").write_text(f"populated {int(there)}\n")


class Bench:
    """A driver, and what it told the reconciler."""

    def __init__(self, folder: Path, **spec: object) -> None:
        self.systemd = FakeSystemd(folder)
        self.events: list[str] = []
        self.asked: list[tuple[object, ...]] = []
        place = Place("n1", "web", "unit", 1)
        around = Surroundings(place, self._permitted, lambda: None, lambda reason, cause: self.events.append(reason))
        helpers, records = Cgroup(folder / "helpers"), Records(folder / "r")
        home = Home(place, Cgroup(folder / "own"), helpers, records, Outputs(folder / "o"))
        wanted = pb.SystemdUnitSpec(unit=UNIT, restart=pb.Restart(retries=1), **spec)  # type: ignore[arg-type]
        self.driver = systemd_unit(around, wanted, home, self.systemd.cgroups, self.systemd)

    async def _permitted(self) -> None:
        await checkpoint()
        self.asked.append(self.driver.traces())

    @property
    def said(self) -> tuple[State, str]:
        return self.driver.condition.state, self.driver.condition.message


@asynccontextmanager
async def running(
    tmp_path: Path, prepare: Callable[[FakeSystemd], object] = lambda systemd: None
) -> AsyncIterator[Bench]:
    bench = Bench(tmp_path)
    prepare(bench.systemd)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(bench.driver.run)
        await anyio.sleep(10)
        yield bench
        tasks.cancel_scope.cancel()


async def test_the_permit_is_asked_for_again_when_the_place_of_the_processes_is_known(tmp_path: Path) -> None:
    async with running(tmp_path, lambda systemd: systemd.told.update(Slice="db.slice")) as bench:
        assert bench.said == (State.RUNNING, "")
        place = CgroupTrace(str(bench.systemd.cgroups / "db.slice" / UNIT))
        assert bench.asked[-1] == (place,)
        assert bench.systemd.log == ["daemon-reload", f"reset-failed -- {UNIT}", f"start -- {UNIT}"]


async def test_a_systemd_that_is_away_ends_nothing_that_lives(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        bench.systemd.silent = True
        await anyio.sleep(60)
        assert bench.said == (State.RUNNING, "systemd does not answer")
        bench.systemd.silent = False
        await anyio.sleep(5)
        assert bench.said == (State.RUNNING, "")
        assert bench.events == []


async def test_without_systemd_the_kernel_says_that_it_has_ended(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        bench.systemd.silent = True
        bench.systemd.lives(f"/system.slice/{UNIT}", there=False)
        await anyio.sleep(60)
        assert bench.said[0] is State.FAILED
        assert "systemd does not answer" in bench.said[1]


async def test_a_drop_in_that_was_taken_away_is_back_before_the_next_crash(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        bench.systemd.drop_in.unlink()
        bench.systemd.told["Restart"] = "always"
        await anyio.sleep(5)
        assert bench.systemd.told["Restart"] == "no"
        assert bench.events == []


async def test_what_hasys_cannot_put_right_in_a_unit_that_serves_is_said(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        bench.systemd.drop_in.unlink()
        bench.systemd.busy = True
        await anyio.sleep(5)
        assert bench.said == (State.RUNNING, "systemctl daemon-reload: too many reloads")
        bench.systemd.busy = False
        await anyio.sleep(5)
        assert bench.said == (State.RUNNING, "")


async def test_a_unit_without_a_process_is_told_once_and_goes_on(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        bench.systemd.is_now("active", "exited")
        await anyio.sleep(60)
        assert bench.said[0] is State.RUNNING
        assert bench.said[1].startswith("it has no process of its own")
        assert bench.events == ["RiskFound"]


async def test_a_unit_outside_the_unified_hierarchy_is_stopped_and_refused(tmp_path: Path) -> None:
    """A systemd on cgroup v1 puts no unit into a cgroup2 file system that was mounted by hand."""
    async with running(tmp_path, lambda systemd: setattr(systemd, "cgroups", tmp_path / "v1")) as bench:
        assert bench.said[0] is State.FAILED
        assert "a fence could not kill it" in bench.said[1]
        assert bench.systemd.told["ActiveState"] == "inactive"


async def test_a_unit_that_already_serves_without_a_cgroup_is_reported(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        bench.systemd.cgroups.rename(tmp_path / "v1")
        await anyio.sleep(10)
        assert bench.said[0] is State.RUNNING
        assert "a fence could not kill it" in bench.said[1]
        assert bench.events == ["RiskFound"]


async def test_a_restart_by_the_operator_is_no_crash(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        bench.systemd.told |= {"ActiveState": "inactive", "Job": "7"}
        await anyio.sleep(5)
        assert bench.said == (State.RUNNING, "")


async def test_a_unit_whose_condition_does_not_hold_has_not_started(tmp_path: Path) -> None:
    def unmet(systemd: FakeSystemd) -> None:
        systemd.starts, systemd.told["ConditionResult"] = True, "no"

    async with running(tmp_path, unmet) as bench:
        assert bench.said[0] is State.FAILED
        assert "a Condition...= of the unit does not hold on this node" in bench.said[1]


async def test_a_unit_that_a_generator_enables_is_told_from_one_that_somebody_enabled(tmp_path: Path) -> None:
    def generated(systemd: FakeSystemd) -> None:
        systemd.told["UnitFileState"] = "enabled-runtime"
        link = systemd.runtime.parent / "generator/multi-user.target.wants" / UNIT
        link.parent.mkdir(parents=True)
        link.symlink_to("/usr/lib/systemd/system/none.service")

    async with running(tmp_path, generated) as bench:
        assert bench.said[0] is State.FAILED
        assert "a generator of systemd enables it" in bench.said[1]


async def test_a_start_that_does_not_end_is_ended_before_the_next_one(tmp_path: Path) -> None:
    def hanging(systemd: FakeSystemd) -> None:
        systemd.hangs = 1

    async with running(tmp_path, hanging) as bench:
        assert bench.said[0] is State.STARTING
        await anyio.sleep(100)
        assert bench.said[0] is State.RUNNING
        orders = [line.split()[0] for line in bench.systemd.log]
        assert orders == ["daemon-reload", "reset-failed", "start", "stop", "reset-failed", "start"]


async def test_while_the_node_stops_a_stop_does_not_wait_for_it(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        pass
    bench.systemd.node |= {"ActiveState": "deactivating", "Job": "3"}
    bench.systemd.told["BoundBy"] = "app.service"
    bench.systemd.log.clear()
    await bench.driver.stop(force=False)
    order = "stop --job-mode=ignore-dependencies --"
    assert bench.systemd.log == [f"{order} app.service", f"{order} {UNIT}"]


async def test_a_stop_without_systemd_ends_the_processes_all_the_same(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        pass
    bench.systemd.silent = True
    with pytest.raises(Temporary, match=f"processes of {UNIT} are still there"):
        await bench.driver.stop(force=False)
    place = bench.systemd.cgroups / "system.slice" / UNIT
    assert (place / "cgroup.kill").read_text() == "1"
    bench.systemd.lives(f"/system.slice/{UNIT}", there=False)
    await bench.driver.stop(force=False)
    assert not bench.driver._service.home.remembered()


async def test_only_a_living_agent_or_an_orderly_end_lets_systemd_start_it(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        holder = bench.systemd.drop_in.parent / HOLDER
        assert holder.readlink() == bench.systemd.agent
    assert holder.readlink() == Path("/")
