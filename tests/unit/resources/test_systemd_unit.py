"""Test the SystemdUnit driver against a scripted systemd, in virtual time."""

import shutil
import subprocess
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import AsyncMock

import anyio
import pytest
from anyio.lowlevel import checkpoint

from hasys.model.unit_status import UnitStatus
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.deadline import DiskProbe
from hasys.resources.driver import CgroupTarget, DriverContext, ResourceInstance, State, Supervision, TemporaryError
from hasys.resources.systemd_unit import start_blocker
from hasys.resources.systemd_unit.driver import create_systemd_unit_driver
from hasys.resources.systemd_unit.drop_in_removal import START_LINK, clean_up_after_fence
from hasys.resources.systemd_unit.systemctl import QUERY_TIMEOUT_SECONDS
from hasys.resources.systemd_unit.unit_checks_and_drop_in import DROP_IN_NAME
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message, pattern, starts_with_message

pytestmark = pytest.mark.anyio

UNIT, NODE_UNIT = "web.service", "hasys-demo-n1.service"


@pytest.fixture(autouse=True)
def without_logind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The virtual clock would jump while a thread examines this machine's logind."""
    monkeypatch.setattr("hasys.util.systemd.LOGIND_SEATS", tmp_path / "seats")


class FakeSystemd:
    """A systemd with one service, whose cgroup is a plain directory. ``log`` holds the commands that it received."""

    def __init__(self, directory: Path) -> None:
        self.runtime_dir, self.cgroups, self.agent_sentinel = directory / "system", directory / "cgroup", directory
        self.node_unit = NODE_UNIT
        self.properties = {
            "Id": UNIT,
            "LoadState": "loaded",
            "ActiveState": "inactive",
            "Type": "simple",
            "Restart": "always",
        }
        self.node_properties = {"Id": NODE_UNIT, "ActiveState": "active"}
        self.others: dict[str, dict[str, str]] = {}
        """The properties of further units."""
        self.unresponsive = self.skips_start = self.reload_fails = self.stop_hangs = False
        self.forgets_stopped_unit = False
        """Whether nothing refers to the unit, so that each request reads its files while it is stopped."""
        self.latency = 0.0
        """The seconds that each answer takes."""
        self.hanging_starts = 0
        """The number of upcoming starts that never finish."""
        self.log: list[str] = []
        self.run_outputs: dict[str, str] = {}
        self.runtime_dir.mkdir()

    @property
    def drop_in(self) -> Path:
        return self.runtime_dir / f"{UNIT}.d" / DROP_IN_NAME

    def availability_error(self) -> str:
        return ""

    async def journal_tail(self, unit: str) -> str:
        return "printed\n"

    async def read_run_output(self, invocation: str) -> str:
        return self.run_outputs.get(invocation, "")

    async def _wait_for_answer(self, timeout: float) -> None:
        await anyio.sleep(min(self.latency, timeout))
        if self.unresponsive or self.latency > timeout:
            raise TemporaryError("systemd does not answer")

    async def show(self, *units: str, timeout: float = QUERY_TIMEOUT_SECONDS) -> list[UnitStatus]:
        await self._wait_for_answer(timeout)
        if self.forgets_stopped_unit and self.properties["ActiveState"] == "inactive":
            self._load_unit()
        known = {NODE_UNIT: self.node_properties, **self.others}
        return [UnitStatus(dict(known.get(unit, self.properties))) for unit in units]

    async def call(self, *args: str, timeout: float = QUERY_TIMEOUT_SECONDS) -> tuple[int, str]:
        await self._wait_for_answer(timeout)
        self.log.append(" ".join(args))
        if args[0] == "daemon-reload":
            if self.reload_fails:
                return 1, "too many reloads"
            self._load_unit()
        elif args[0] == "start" and self.hanging_starts:
            self.hanging_starts -= 1
            self.properties |= {"ActiveState": "activating", "Job": "5"}
            await anyio.sleep_forever()
        elif args[0] == "start" and not self.skips_start:
            self.set_unit_state("active", "running")
        elif args[0] == "stop" and self.stop_hangs:
            self.stop_hangs = False
            self.properties |= {"ActiveState": "deactivating", "SubState": "stop-sigterm"}
            await anyio.sleep_forever()
        elif args[0] in ("stop", "kill"):
            self.set_unit_state("inactive", "dead")
        return 0, ""

    def _load_unit(self) -> None:
        has_drop_in = self.drop_in.exists()
        self.properties |= {
            "Restart": "no" if has_drop_in else "always",
            "DropInPaths": str(self.drop_in) if has_drop_in else "",
        }

    def add_unit(self, name: str, *, is_resource: bool, **properties: str) -> dict[str, str]:
        """Add a running unit, and return its properties."""
        if is_resource:
            (self.runtime_dir / f"{name}.d").mkdir()
            (self.runtime_dir / f"{name}.d" / DROP_IN_NAME).touch()
        return self.others.setdefault(name, {"Id": name, "ActiveState": "active", "InvocationID": "a", **properties})

    def set_unit_state(self, active: str, sub: str) -> None:
        """Put the service into the given ``ActiveState`` and ``SubState``."""
        populated = active == "active" and sub != "exited"
        cgroup = f"/{self.properties.get('Slice', 'system.slice')}/{UNIT}"
        self.properties |= {
            "Job": "",
            "ActiveState": active,
            "SubState": sub,
            "ControlGroup": cgroup if populated else "",
        }
        self.set_populated(cgroup, populated)

    def set_populated(self, cgroup: str, populated: bool) -> None:
        directory = self.cgroups / cgroup[1:]
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "cgroup.kill").touch()
        (directory / "cgroup.events").write_text(f"populated {int(populated)}\n")


class UnitHarness:
    """A driver, together with the events and permit requests that it sent to the reconciler."""

    def __init__(self, directory: Path, **spec: object) -> None:
        self.systemd = FakeSystemd(directory)
        self.events: list[str] = []
        self.permit_requests: list[tuple[object, ...]] = []
        instance = ResourceInstance("n1", "web", "unit", 1)
        self.supervision = Supervision.NORMAL
        self.is_adopting = False
        context = DriverContext(
            instance,
            self._wait_for_permit,
            lambda: None,
            lambda reason, cause: self.events.append(reason),
            lambda: self.supervision,
            is_adopting=lambda: self.is_adopting,
        )
        helpers, records = Cgroup(directory / "helpers"), RuntimeRecords(directory / "r")
        paths = ServicePaths(instance, Cgroup(directory / "own"), helpers, records, OutputFiles(directory / "o"))
        unit_spec = pb.SystemdUnitSpec(unit=UNIT, **({"restart": pb.Restart(retries=1)} | spec))  # type: ignore[arg-type]
        self.create_driver = lambda last_node="": create_systemd_unit_driver(
            context, unit_spec, paths, self.systemd.cgroups, self.systemd, last_node
        )
        self.driver = self.create_driver()

    @property
    def starts(self) -> int:
        return self.systemd.log.count(f"start -- {UNIT}")

    async def _wait_for_permit(self) -> None:
        await checkpoint()
        self.permit_requests.append(self.driver.fence_targets())

    @property
    def condition(self) -> tuple[State, str]:
        return self.driver.condition.state, self.driver.condition.message


@asynccontextmanager
async def running(
    tmp_path: Path, prepare: Callable[[FakeSystemd], object] = lambda systemd: None
) -> AsyncIterator[UnitHarness]:
    harness = UnitHarness(tmp_path)
    prepare(harness.systemd)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(harness.driver.run)
        await anyio.sleep(10)
        yield harness
        tasks.cancel_scope.cancel()


async def test_permit_is_requested_again_once_cgroup_of_unit_is_known(tmp_path: Path) -> None:
    async with running(tmp_path, lambda systemd: systemd.properties.update(Slice="db.slice")) as harness:
        assert harness.condition == (State.RUNNING, "")
        target = CgroupTarget(str(harness.systemd.cgroups / "db.slice" / UNIT))
        assert harness.permit_requests[-1] == (target,)
        assert harness.systemd.log == ["daemon-reload", f"reset-failed -- {UNIT}", f"start -- {UNIT}"]


@pytest.mark.parametrize("has_outdated_drop_in", [False, True])
async def test_forgotten_unit_gets_its_first_drop_in_without_reload(tmp_path: Path, has_outdated_drop_in: bool) -> None:
    """A status names only the path of a drop-in, so it cannot show that a changed one is in effect."""

    def prepare(systemd: FakeSystemd) -> None:
        systemd.forgets_stopped_unit = True
        if has_outdated_drop_in:
            systemd.drop_in.parent.mkdir()
            systemd.drop_in.write_text("[Unit]\n")

    async with running(tmp_path, prepare) as harness:
        assert harness.condition == (State.RUNNING, "")
        assert harness.systemd.properties["Restart"] == "no"
        assert harness.systemd.log.count("daemon-reload") == int(has_outdated_drop_in)


@pytest.mark.parametrize("hook", ["never", "before the stop", "during the stop"])
async def test_stop_blocks_the_unit_while_a_package_manager_runs(tmp_path: Path, hook: str) -> None:
    async with running(tmp_path) as harness:
        systemd = harness.systemd
    marker, systemd.latency = systemd.drop_in.with_name("hasys.upgrade"), 1.0
    if hook == "before the stop":
        start_blocker.prepare(systemd.runtime_dir, UNIT, "n1")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(lambda: harness.driver.stop(force=False))
        await anyio.wait_all_tasks_blocked()
        assert marker.exists() == (hook == "before the stop")
        if hook == "during the stop":
            start_blocker.prepare(systemd.runtime_dir, UNIT, "n1")
    assert marker.exists() == (hook != "never")


@pytest.mark.parametrize("is_upgrading", [False, True])
async def test_fenced_unit_stays_blocked_while_a_package_manager_runs(tmp_path: Path, is_upgrading: bool) -> None:
    async with running(tmp_path) as harness:
        systemd = harness.systemd
    if is_upgrading:
        start_blocker.prepare(systemd.runtime_dir, UNIT, "n1")
    await clean_up_after_fence(systemd, RuntimeRecords(tmp_path / "r").read_group_records("web"))
    assert systemd.drop_in.with_name("hasys.upgrade").exists() == is_upgrading


async def test_unit_starts_without_a_restart_while_systemd_is_slow(tmp_path: Path) -> None:
    async with running(tmp_path, lambda systemd: setattr(systemd, "latency", 8.0)) as harness:
        await anyio.sleep(60)
        assert harness.condition[0] == State.RUNNING
        assert (harness.starts, harness.events) == (1, [])


async def test_live_unit_keeps_running_while_systemd_is_unresponsive(tmp_path: Path) -> None:
    async with running(tmp_path) as harness:
        harness.systemd.unresponsive = True
        await anyio.sleep(60)
        assert harness.condition == (State.RUNNING, "systemd does not answer")
        harness.systemd.unresponsive = False
        await anyio.sleep(5)
        assert harness.condition == (State.RUNNING, "")
        assert harness.events == []


async def test_exit_is_detected_from_cgroup_while_systemd_is_unresponsive(tmp_path: Path) -> None:
    async with running(tmp_path) as harness:
        harness.systemd.unresponsive = True
        harness.systemd.set_populated(f"/system.slice/{UNIT}", populated=False)
        await anyio.sleep(60)
        assert harness.condition[0] is State.FAILED
        assert "systemd does not answer" in harness.condition[1]


async def test_removed_drop_in_is_restored_before_next_crash(tmp_path: Path) -> None:
    async with running(tmp_path) as harness:
        harness.systemd.drop_in.unlink()
        harness.systemd.properties["Restart"] = "always"
        await anyio.sleep(5)
        assert harness.systemd.properties["Restart"] == "no"
        assert harness.events == []


async def test_failed_repair_of_running_unit_is_reported(tmp_path: Path) -> None:
    async with running(tmp_path) as harness:
        harness.systemd.drop_in.unlink()
        harness.systemd.reload_fails = True
        await anyio.sleep(5)
        assert harness.condition == (State.RUNNING, "systemctl daemon-reload: too many reloads")
        harness.systemd.reload_fails = False
        await anyio.sleep(5)
        assert harness.condition == (State.RUNNING, "")


async def test_unit_without_process_is_reported_once_and_keeps_running(tmp_path: Path) -> None:
    async with running(tmp_path) as harness:
        harness.systemd.set_unit_state("active", "exited")
        await anyio.sleep(60)
        assert harness.condition[0] is State.RUNNING
        assert starts_with_message(harness.condition[1], "systemd_unit.no_own_process")
        assert harness.events == ["RiskFound"]


async def test_unit_outside_unified_hierarchy_is_stopped_and_refused(tmp_path: Path) -> None:
    """A systemd that uses cgroup v1 puts no unit into a manually mounted cgroup2 file system."""
    async with running(tmp_path, lambda systemd: setattr(systemd, "cgroups", tmp_path / "v1")) as harness:
        assert harness.condition[0] is State.FAILED
        assert has_message(harness.condition[1], "systemd_unit.no_cgroup")
        assert harness.systemd.properties["ActiveState"] == "inactive"


async def test_running_unit_that_loses_its_cgroup_is_reported(tmp_path: Path) -> None:
    async with running(tmp_path) as harness:
        harness.systemd.cgroups.rename(tmp_path / "v1")
        await anyio.sleep(10)
        assert harness.condition[0] is State.RUNNING
        assert has_message(harness.condition[1], "systemd_unit.no_cgroup")
        assert harness.events == ["RiskFound"]
        (tmp_path / "v1").rename(harness.systemd.cgroups)
        await anyio.sleep(60)
        assert harness.events == ["RiskFound", "ProblemResolved"]


async def test_restart_by_operator_is_not_a_crash(tmp_path: Path) -> None:
    async with running(tmp_path) as harness:
        harness.systemd.properties |= {"ActiveState": "inactive", "Job": "7"}
        await anyio.sleep(5)
        assert harness.condition == (State.RUNNING, "")


@pytest.mark.parametrize(("last_node", "is_killed"), [("n2", True), ("n1", False), ("", False)])
async def test_running_unit_is_killed_before_the_start_only_if_the_group_comes_from_another_node(
    tmp_path: Path, last_node: str, is_killed: bool
) -> None:
    harness = UnitHarness(tmp_path)
    harness.systemd.set_unit_state("active", "running")
    harness.driver = harness.create_driver(last_node)
    with anyio.move_on_after(10):
        await harness.driver.run()
    commands = [line.split()[0] for line in harness.systemd.log if UNIT in line]
    assert commands == [*(["kill", "stop"] if is_killed else []), "reset-failed", "start"]
    assert (harness.condition, harness.events) == ((State.RUNNING, ""), ["ForeignStart"] if is_killed else [])


async def test_unit_with_unmet_condition_fails_to_start(tmp_path: Path) -> None:
    def unmet(systemd: FakeSystemd) -> None:
        systemd.skips_start, systemd.properties["ConditionResult"] = True, "no"

    async with running(tmp_path, unmet) as harness:
        assert harness.condition[0] is State.FAILED
        assert has_message(harness.condition[1], "systemd_unit.condition_failed")


async def test_unit_enabled_by_generator_is_reported_as_such(tmp_path: Path) -> None:
    def generated(systemd: FakeSystemd) -> None:
        systemd.properties["UnitFileState"] = "enabled-runtime"
        link = systemd.runtime_dir.parent / "generator/multi-user.target.wants" / UNIT
        link.parent.mkdir(parents=True)
        link.symlink_to("/usr/lib/systemd/system/none.service")

    async with running(tmp_path, generated) as harness:
        assert harness.condition[0] is State.FAILED
        assert has_message(harness.condition[1], "systemd_unit.advice_generator")


@pytest.mark.parametrize(("wrapper", "state"), [("enabled", State.FAILED), ("disabled", State.RUNNING)])
async def test_generators_link_counts_only_below_an_enabled_wrapper(tmp_path: Path, wrapper: str, state: State) -> None:
    def generated(systemd: FakeSystemd) -> None:
        systemd.properties["UnitFileState"] = "enabled-runtime"
        systemd.others["all.service"] = {"UnitFileState": wrapper}
        link = systemd.runtime_dir.parent / "generator/all.service.wants" / UNIT
        link.parent.mkdir(parents=True)
        link.symlink_to("/usr/lib/systemd/system/none.service")

    async with running(tmp_path, generated) as harness:
        await anyio.sleep(5)
        assert harness.condition[0] is state
        assert ("systemctl disable all.service" in harness.condition[1]) == (state is State.FAILED)


async def test_hung_start_is_stopped_before_next_attempt(tmp_path: Path) -> None:
    def hanging(systemd: FakeSystemd) -> None:
        systemd.hanging_starts = 1

    async with running(tmp_path, hanging) as harness:
        assert harness.condition[0] is State.STARTING
        await anyio.sleep(100)
        assert harness.condition[0] is State.RUNNING
        commands = [line.split()[0] for line in harness.systemd.log]
        assert commands == ["daemon-reload", "reset-failed", "start", "stop", "reset-failed", "start"]


async def test_stop_ignores_dependencies_while_node_unit_is_stopping(tmp_path: Path) -> None:
    async with running(tmp_path) as harness:
        pass
    harness.systemd.node_properties |= {"ActiveState": "deactivating", "Job": "3"}
    harness.systemd.properties["BoundBy"] = "app.service"
    harness.systemd.log.clear()
    await harness.driver.stop(force=False)
    command = "stop --job-mode=ignore-dependencies --"
    assert harness.systemd.log == [f"{command} app.service", f"{command} {UNIT}"]


async def test_stop_kills_processes_when_systemd_is_unresponsive(tmp_path: Path) -> None:
    async with running(tmp_path) as harness:
        pass
    harness.systemd.unresponsive = True
    with pytest.raises(TemporaryError, match=pattern("systemd_unit.processes_remain", unit=UNIT)):
        await harness.driver.stop(force=False)
    cgroup = harness.systemd.cgroups / "system.slice" / UNIT
    assert (cgroup / "cgroup.kill").read_text() == "1"
    harness.systemd.set_populated(f"/system.slice/{UNIT}", populated=False)
    await harness.driver.stop(force=False)
    assert not harness.driver._service.paths.load_record()


async def test_systemd_may_start_unit_only_while_agent_lives_or_exited_gracefully(tmp_path: Path) -> None:
    async with running(tmp_path) as harness:
        start_link = harness.systemd.drop_in.parent / START_LINK
        assert start_link.readlink() == harness.systemd.agent_sentinel
    assert start_link.readlink() == Path("/")


SUSPENSIONS = (Supervision.MAINTENANCE, Supervision.PACKAGE_UPGRADE)


@pytest.mark.parametrize("supervision", SUSPENSIONS)
async def test_stopped_unit_is_started_only_when_supervision_resumes(tmp_path: Path, supervision: Supervision) -> None:
    async with running(tmp_path) as harness:
        harness.supervision = supervision
        harness.systemd.set_unit_state("inactive", "dead")
        await anyio.sleep(600)
        assert (harness.condition[0], harness.starts, harness.events) == (State.STOPPED, 1, ["RestartDeferred"])
        # A fence kills the agent, which must keep anything from starting the unit.
        assert harness.systemd.drop_in.with_name(START_LINK).readlink() == harness.systemd.agent_sentinel
        harness.supervision = Supervision.NORMAL
        await anyio.sleep(10)
        assert (harness.condition, harness.starts, harness.driver.condition.restarts) == ((State.RUNNING, ""), 2, 0)


@pytest.mark.parametrize("supervision", SUSPENSIONS)
async def test_unit_that_another_program_restarts_is_adopted(tmp_path: Path, supervision: Supervision) -> None:
    async with running(tmp_path) as harness:
        harness.supervision, targets = supervision, harness.driver.fence_targets()
        for _ in range(5):  # More often than the restart limit allows.
            harness.systemd.set_unit_state("inactive", "dead")
            await anyio.sleep(5)
            harness.systemd.set_unit_state("active", "running")
            await anyio.sleep(5)
            assert harness.condition == (State.RUNNING, "")
        harness.supervision = Supervision.NORMAL
        await anyio.sleep(10)
        assert (harness.condition, harness.starts, harness.driver.fence_targets()) == ((State.RUNNING, ""), 1, targets)


@pytest.mark.parametrize(("supervision", "starts"), [(Supervision.MAINTENANCE, 1), (Supervision.PACKAGE_UPGRADE, 2)])
async def test_crash_is_restarted_during_package_upgrade_but_not_in_maintenance(
    tmp_path: Path, supervision: Supervision, starts: int
) -> None:
    async with running(tmp_path) as harness:
        harness.supervision = supervision
        harness.systemd.properties["Result"] = "core-dump"
        harness.systemd.set_unit_state("failed", "failed")
        await anyio.sleep(10)
        assert harness.starts == starts


async def test_new_agent_does_not_start_unit_that_was_stopped_in_maintenance(tmp_path: Path) -> None:
    async with running(tmp_path) as harness:
        harness.supervision = Supervision.MAINTENANCE
        harness.systemd.set_unit_state("inactive", "dead")
    harness.driver = harness.create_driver()
    with anyio.move_on_after(60):
        await harness.driver.run()
    assert (harness.condition[0], harness.starts) == (State.STOPPED, 1)


async def test_group_that_is_moved_here_in_maintenance_starts(tmp_path: Path) -> None:
    harness = UnitHarness(tmp_path)
    harness.supervision = Supervision.MAINTENANCE
    with anyio.move_on_after(10):
        await harness.driver.run()
    assert harness.condition == (State.RUNNING, "")


async def test_warm_up_reloads_systemd_so_that_the_start_need_not(tmp_path: Path) -> None:
    harness = UnitHarness(tmp_path)
    await harness.driver.warm_up()
    assert harness.systemd.log == ["daemon-reload"]
    assert harness.systemd.drop_in.with_name(START_LINK).readlink() == Path("/")
    with anyio.move_on_after(10):
        await harness.driver.run()
    assert harness.systemd.log == ["daemon-reload", f"reset-failed -- {UNIT}", f"start -- {UNIT}"]


async def test_warm_up_does_not_unblock_a_fenced_unit(tmp_path: Path) -> None:
    harness = UnitHarness(tmp_path)
    link = harness.systemd.drop_in.with_name(START_LINK)
    link.parent.mkdir()
    link.symlink_to(tmp_path / "dead-agent")
    await harness.driver.warm_up()
    assert (harness.systemd.log, link.readlink()) == ([], tmp_path / "dead-agent")


async def test_unit_of_another_manager_is_taken_and_handed_back_without_a_restart(tmp_path: Path) -> None:
    harness = UnitHarness(tmp_path)
    harness.systemd.properties["Slice"] = "db.slice"
    harness.systemd.set_unit_state("active", "running")
    assert not await harness.driver.adopt()
    harness.is_adopting = True
    assert await harness.driver.adopt()
    assert not harness.systemd.log
    with anyio.move_on_after(10):
        await harness.driver.run()
    assert harness.condition == (State.RUNNING, "")
    assert harness.permit_requests[-1] == (CgroupTarget(str(harness.systemd.cgroups / "db.slice" / UNIT)),)
    assert harness.systemd.properties["Restart"] == "no"

    harness.is_adopting = False
    assert await harness.create_driver().adopt()
    await harness.create_driver().detach()
    assert not harness.systemd.drop_in.parent.exists()
    assert harness.systemd.log == ["daemon-reload", "daemon-reload"]


@pytest.mark.parametrize(
    ("properties", "code"),
    [
        ({"ActiveState": "inactive"}, "application.not_running"),
        ({"UnitFileState": "enabled"}, "systemd_unit.enabled_at_boot"),
    ],
)
async def test_failed_adoption_leaves_the_unit_alone(tmp_path: Path, properties: dict[str, str], code: str) -> None:
    harness = UnitHarness(tmp_path)
    harness.systemd.set_unit_state("active", "running")
    harness.systemd.properties |= properties
    harness.is_adopting = True
    await harness.driver.run()
    assert harness.condition[0] is State.FAILED
    assert has_message(harness.condition[1], code)
    assert not harness.systemd.log


async def test_fence_covers_the_containers_of_a_unit(tmp_path: Path) -> None:
    harness = UnitHarness(tmp_path, runs_in=["compose_shop.slice"])
    assert CgroupTarget(f"{harness.systemd.cgroups}/compose_shop.slice") in harness.driver.fence_targets()


@pytest.mark.parametrize(
    ("on_success", "status", "state", "starts"),
    [("Repeat", "0", State.RUNNING, 120), ("Repeat", "1", State.FAILED, 100), (None, "0", State.FAILED, 100)],
)
async def test_only_failed_runs_use_up_the_retries_of_a_worker(
    tmp_path: Path, on_success: str | None, status: str, state: State, starts: int
) -> None:
    restart = pb.Restart(retries=99, backoff={"seconds": 300}, start_time={})
    harness = UnitHarness(tmp_path, restart=restart, on_start_failure=pb.Continue, on_success=on_success)
    harness.systemd.skips_start, harness.systemd.properties["ExecMainStatus"] = True, status
    with anyio.move_on_after(120 * 300 - 1):
        await harness.driver.run()
    assert (harness.condition[0], harness.starts) == (state, starts)


@pytest.mark.parametrize(
    ("status", "result", "starts"), [("0", "success", 1), ("1", "exit-code", 2), ("0", "watchdog", 2)]
)
async def test_unit_that_restarts_on_failure_is_not_repeated(
    tmp_path: Path, status: str, result: str, starts: int
) -> None:
    harness = UnitHarness(tmp_path, on_start_failure=pb.Continue, on_success="GiveUp")
    harness.systemd.skips_start = True
    harness.systemd.properties |= {"ExecMainStatus": status, "Result": result}
    await harness.driver.run()
    assert harness.starts == starts


@pytest.mark.parametrize("relation", ["Requires", "BindsTo", "PartOf"])
@pytest.mark.parametrize("stop_seconds", [0, 60])
async def test_unit_returns_after_its_dependency_without_a_retry(
    tmp_path: Path, relation: str, stop_seconds: int
) -> None:
    harness = UnitHarness(tmp_path, restart=pb.Restart(retries=0), on_success="GiveUp")
    database = harness.systemd.add_unit("db.service", is_resource=True)
    harness.systemd.properties |= {relation: "db.service", "ExecMainStatus": "0"}
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(harness.driver.run)
        await anyio.sleep(10.1)
        database["Job"] = "7"
        harness.systemd.set_unit_state("inactive", "dead")
        await anyio.sleep(stop_seconds)
        assert harness.starts == 1
        database |= {"Job": "", "InvocationID": "b"}
        await anyio.sleep(5)
        assert (harness.condition[0], harness.starts) == (State.RUNNING, 2)
        harness.systemd.set_unit_state("inactive", "dead")
    assert (harness.condition[0], harness.starts) == (State.FAILED, 2)


@pytest.mark.parametrize(
    ("is_resource", "bound_by", "state"),
    [(True, "", State.RUNNING), (False, "", State.FAILED), (True, "db.service", State.FAILED)],
)
async def test_stop_with_a_dependency_is_a_failure_unless_another_driver_counts_it(
    tmp_path: Path, is_resource: bool, bound_by: str, state: State
) -> None:
    harness = UnitHarness(tmp_path, restart=pb.Restart(retries=0))
    database = harness.systemd.add_unit("db.service", is_resource=is_resource)
    harness.systemd.properties |= {"Requires": "db.service", "BoundBy": bound_by}
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(harness.driver.run)
        await anyio.sleep(10)
        database["ActiveState"] = "inactive"
        harness.systemd.set_unit_state("inactive", "dead")
        await anyio.sleep(30)
        assert harness.condition[0] is state
        tasks.cancel_scope.cancel()


@pytest.mark.parametrize("agent_dies", [False, True])
async def test_restart_brings_back_the_dependents_that_have_no_driver(tmp_path: Path, agent_dies: bool) -> None:
    async with running(tmp_path) as harness:
        harness.systemd.properties["RequiredBy"] = "worker.service off.service proxy.service"
        harness.systemd.add_unit("proxy.service", is_resource=False, BoundBy="cache.service")
        harness.systemd.add_unit("cache.service", is_resource=False)
        harness.systemd.add_unit("worker.service", is_resource=True, BoundBy="exporter.service")
        harness.systemd.add_unit("exporter.service", is_resource=False)
        harness.systemd.add_unit("off.service", is_resource=False, ActiveState="inactive")
    await harness.driver.stop(force=False)
    if agent_dies:
        harness.systemd.hanging_starts = 1
        with anyio.move_on_after(10):
            await harness.create_driver().run()
        harness.systemd.set_unit_state("active", "running")
    with anyio.move_on_after(10):
        await harness.create_driver().run()
    assert harness.systemd.log[-1] == "start --no-block --job-mode=ignore-requirements -- proxy.service cache.service"
    assert (harness.systemd.runtime_dir / "worker.service.d/hasys.dependents").read_text() == "1 exporter.service"


@pytest.mark.parametrize(("result", "restarts"), [("success", 0), ("signal", 1)])
async def test_stopped_target_does_not_excuse_a_crash(tmp_path: Path, result: str, restarts: int) -> None:
    async with running(tmp_path) as harness:
        target = harness.systemd.add_unit("shop.target", is_resource=False)
        harness.systemd.properties |= {"PartOf": "shop.target", "Result": result}
        await anyio.sleep(5)
        target["ActiveState"] = "inactive"
        harness.systemd.set_unit_state("inactive", "dead")
        await anyio.sleep(30)
        assert (harness.starts, harness.driver.condition.restarts) == (2, restarts)


@pytest.mark.parametrize(
    ("access", "limit", "expires", "gives_up"),
    [
        pytest.param("main", "1min 35s", 5000, 5000, id="extended"),
        pytest.param("main", "1min 35s", 95, 95, id="not extended"),
        pytest.param("main", "15min", 900, 90, id="hung before a long timer"),
        pytest.param("main", "infinity", 5000, 90, id="no timer"),
        pytest.param("none", "1min 35s", 95, 90, id="cannot notify"),
    ],
)
async def test_start_lasts_as_long_as_systemd_extends_it(
    tmp_path: Path, access: str, limit: str, expires: int, gives_up: int
) -> None:
    def prepare(systemd: FakeSystemd) -> None:
        systemd.hanging_starts = 1
        systemd.properties.update(NotifyAccess=access, TimeoutStartUSec=limit)

    async with running(tmp_path, prepare) as harness:
        await anyio.sleep(gives_up - 11)
        assert harness.starts == 1
        assert bool(harness.driver.condition.progress) == (gives_up > 1000)
        assert harness.events == ["TimeoutExtended"] * (gives_up > 1000)
        if gives_up == expires:
            harness.systemd.properties["Result"] = "timeout"
        await anyio.sleep(4)
        assert harness.starts == 2


@pytest.mark.parametrize(
    ("access", "limit", "holds_leader"),
    [("main", "1min 30s", True), ("main", "infinity", False), ("none", "1min 30s", False)],
)
async def test_leader_waits_until_a_stop_can_show_its_extension(
    tmp_path: Path, access: str, limit: str, holds_leader: bool
) -> None:
    async with running(tmp_path) as harness:
        harness.systemd.properties.update(NotifyAccess=access, TimeoutStopUSec=limit)
    harness.systemd.stop_hangs = True
    harness.driver.set_state(State.STOPPING)
    began = anyio.current_time()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(lambda: harness.driver.stop(force=False))
        for _ in range(8):
            before = harness.driver.condition.progress
            await anyio.sleep(11)
            assert (harness.driver.condition.progress > before) == holds_leader
        harness.systemd.properties["Result"] = "timeout"
    assert anyio.current_time() - began == pytest.approx(90, abs=3), "a hung unit gains no time"


@pytest.mark.parametrize("sign", ["disk", "text"])
@pytest.mark.parametrize("limit", ["5min", "infinity"])
async def test_busy_unit_reaches_its_own_timeout_and_can_then_extend_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, sign: str, limit: str
) -> None:
    def prepare(systemd: FakeSystemd) -> None:
        systemd.hanging_starts = 1
        systemd.properties.update(NotifyAccess="main", TimeoutStartUSec=limit)

    async def probe(_: DiskProbe) -> str:
        return "working" if sign == "disk" else ""

    monkeypatch.setattr(DiskProbe, "__call__", probe)
    async with running(tmp_path, prepare) as harness:
        for minute in range(5):
            harness.systemd.properties["StatusText"] = str(minute) if sign == "text" else ""
            await anyio.sleep(60)
        sign = ""
        await anyio.sleep(300)
        assert harness.starts == (2 if limit == "infinity" else 1)


@pytest.mark.parametrize("job_fails", [False, True])
@pytest.mark.parametrize("result", ["exit-code", "signal"])
async def test_failure_quotes_a_program_that_has_exited_with_an_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, result: str, job_fails: bool
) -> None:
    harness = UnitHarness(tmp_path)
    call = harness.systemd.call

    async def fail_start(*args: str, timeout: float = 0) -> tuple[int, str]:
        return (1, "Job failed.") if job_fails and args[0] == "start" else await call(*args)

    monkeypatch.setattr(harness.systemd, "call", fail_start)
    harness.systemd.skips_start = True
    harness.systemd.run_outputs = {"a": "error of an earlier run\n", "b": "opening\nlocked; remove .lock\n"}
    harness.systemd.properties |= {"InvocationID": "b", "ExecMainStatus": "1", "Result": result}
    await harness.driver.run()
    assert (": locked; remove .lock;" in harness.condition[1]) == (result == "exit-code")


async def test_unit_that_exits_within_its_start_time_never_counts_as_running(tmp_path: Path) -> None:
    harness = UnitHarness(
        tmp_path, restart=pb.Restart(retries=0, start_time={"seconds": 1}), check_interval={"seconds": 2}
    )
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(harness.driver.run)
        await anyio.sleep(0.5)
        harness.systemd.set_unit_state("failed", "failed")
        harness.systemd.latency = 0.4
        await anyio.sleep(0.7)
        assert harness.condition[0] is State.STARTING
    assert harness.condition[0] is State.FAILED


@pytest.mark.parametrize(
    ("printed", "shown"),
    [
        ("cannot connect to mysql://app:hunter2@db/shop", "cannot connect to mysql://(hidden)@db/shop"),
        ("error: \x1b[1mDB_PASSWORD\x1b[0m=hunter2 is wrong", "error: DB_PASSWORD=(hidden) is wrong"),
        ("error:\x1b]0;title\x07 \u202e재고", "error:\\x1b]0;title\\x07 \\u202e재고"),
        (f"{'x' * 180} ftp://app:hunter2{'2' * 50}@db", f"{'x' * 180} ftp://(hidden)@db"),
        ("\x07" * 500, "\\x07" * 50),
    ],
    ids=["url", "colored", "controls", "cut", "long"],
)
async def test_quoted_journal_is_short_plain_text_without_secrets(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, printed: str, shown: str
) -> None:
    harness = UnitHarness(tmp_path)
    monkeypatch.setattr(harness.systemd, "journal_tail", AsyncMock(return_value=f"opening\n{printed}\n"))
    harness.systemd.skips_start, harness.systemd.run_outputs = True, {"a": f"opening\n{printed}\n"}
    harness.systemd.properties |= {"InvocationID": "a", "ExecMainStatus": "1", "Result": "exit-code"}
    await harness.driver.run()
    output = harness.driver.condition.output
    assert f": {shown};" in harness.condition[1]
    assert (output.startswith(f"opening\n{shown}"), "hunter2" in output) == (True, False)


@pytest.fixture(params=["systemd", "systemd (deleted)", "systemd-executor"])
def forked(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[int, Callable[[], None]]]:
    """Yield a process with the binary of systemd, and a function that makes it execute another program."""
    program, argv = shutil.copy("/bin/sh", tmp_path / request.param), ["sh", "-c", "read line; exec cat"]
    with subprocess.Popen(argv, executable=program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as main:

        def execute() -> None:
            assert main.stdin
            assert main.stdout
            main.stdin.write(b"\nechoed by cat\n")
            main.stdout.readline()

        yield main.pid, execute


@pytest.mark.parametrize("is_executed", [True, False])
async def test_simple_unit_is_starting_until_systemd_has_executed_its_program(
    tmp_path: Path, forked: tuple[int, Callable[[], None]], is_executed: bool
) -> None:
    """systemd calls it active after the fork, although the lookup of its user may hang."""
    harness = UnitHarness(tmp_path, restart=pb.Restart(retries=0), start_timeout={"seconds": 30})
    pid, execute = forked
    harness.systemd.properties |= {"MainPID": str(pid), "User": "app"}
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(harness.driver.run)
        await anyio.sleep(20)
        assert harness.condition[0] is State.STARTING
        assert has_message(harness.condition[1], "systemd_unit.not_executed", user="app")
        if is_executed:
            execute()
        await anyio.sleep(60)
        tasks.cancel_scope.cancel()
    if is_executed:
        assert harness.condition == (State.RUNNING, "")
    else:
        assert (harness.condition[0], harness.systemd.properties["ActiveState"]) == (State.FAILED, "inactive")
        assert has_message(harness.condition[1], "systemd_unit.start_timeout")
