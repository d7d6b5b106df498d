"""Test Commands with ``standby``, and tracking checks, with real processes and cgroups."""

import os
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import anyio
import pytest

from hasys.monitors.command_runner import MonitorCommandRunner
from hasys.monitors.script import ScriptCheck
from hasys.reconciler.groups import role_follower
from hasys.reconciler.groups.role_follower import RoleDependencies, RoleFollower
from hasys.resources import role_scripts
from hasys.resources.application.cgroup import KEPT_DIR, Cgroup
from hasys.resources.command import CommandDriver
from hasys.resources.driver import State
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.resources.driver_harness import DriverHarness, running, until

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]


class Node(DriverHarness):
    """A node of the group ``web``, which stands in for the agent's cache, the guard and systemd."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.kept = Cgroup(self.base.path / KEPT_DIR)
        self.groups = {"web": pb.Group(spec=pb.GroupSpec(nodes=[pb.GroupNode(name="n1")]))}
        self.command = pb.CommandStep(metadata=pb.Metadata(name="step", group="web", uid="1"))
        for role in ("run", "standby", "fault"):
            self.set_script(role, f"echo {role} >>said")
        self.synced = self.is_connected = self.has_carrier = True
        self.stale = False
        self.has_failed_monitor: bool | None = False
        self.epoch = self.released = self.polls = 0
        self.boot_state, self.uptime = "running", 0.0

    def assign(self, node: str, epoch: int, *, stopped: bool = False, **status: Any) -> None:
        assignment = pb.Assignment(node=node, epoch=epoch, stopped=stopped)
        self.groups["web"].status.CopyFrom(pb.GroupStatus(assignment=assignment, **status))

    def leader_uptime(self) -> float:
        return self.uptime

    def set_script(self, role: str, text: str) -> None:
        script = pb.Script(command=["sh", "-c", text], working_directory=str(self.directory))
        getattr(self.command.spec, role).CopyFrom(script)

    def resources(self, group: str) -> dict[str, object]:
        self.polls += 1
        address = pb.VirtualIP()
        address.spec.interface.per_node["n1"] = "eth0"
        return {"step": self.command, "ip": address} if self.groups else {}

    def plan_of(self, group: str) -> object:
        return SimpleNamespace(epoch=self.epoch)

    def released_epoch(self, group: str) -> int:
        return self.released

    def availability_error(self) -> str:
        return ""

    async def call(self, command: str) -> tuple[int, str]:
        self.polls += 1
        return 0, self.boot_state

    @asynccontextmanager
    async def agent(self) -> AsyncIterator[RoleFollower]:
        fake = cast(Any, self)
        deps = RoleDependencies(
            "n1", fake, fake, self.kept, self.records, self.outputs, fake,
            lambda name: cast(Any, SimpleNamespace(up=True, carrier=self.has_carrier)),
            lambda group: self.has_failed_monitor, lambda reason, *_: self.events.append(reason), lambda: None,
        )  # fmt: skip
        async with anyio.create_task_group() as tasks:
            follower = RoleFollower(deps, tasks)
            follower.reconcile("web")
            yield follower
            tasks.cancel_scope.cancel()

    async def start_group(self, follower: RoleFollower) -> CommandDriver:
        self.epoch += 1
        context, paths = self.driver_context(self.epoch)
        driver = CommandDriver(context, self.command.spec, paths, lambda: follower.get_scripts(self.command))
        async with running(driver):
            return driver

    async def take_calls(self) -> list[str]:
        """Return the scripts that have run by the time the follower has examined the state several more times."""
        polls = self.polls
        await until(lambda: self.polls > polls + 12)
        calls = self.read_log().split()
        (self.directory / "said").unlink(missing_ok=True)
        return calls


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Node]:
    monkeypatch.setattr(role_follower, "POLL_SECONDS", 0.001)
    monkeypatch.setattr(role_scripts, "RETRY_SECONDS", 0.0)
    monkeypatch.setattr(role_scripts, "SETTLE_SECONDS", 0.0)
    created = Node(tmp_path)
    yield created
    created.close()


async def test_standby_waits_for_the_boot_and_the_monitors_and_runs_once(node: Node) -> None:
    node.boot_state = "starting"
    async with node.agent():
        assert await node.take_calls() == []
        node.boot_state, node.has_failed_monitor = "degraded", None
        assert await node.take_calls() == []
        node.has_failed_monitor = False
        assert await node.take_calls() == ["standby"]
    async with node.agent():
        assert await node.take_calls() == []


async def test_new_agent_demotes_a_fenced_node_without_a_store_but_never_the_active(node: Node) -> None:
    async with node.agent() as follower:
        await node.start_group(follower)
        assert await node.take_calls() == ["standby", "run"]
    node.stale, node.has_failed_monitor = True, None
    async with node.agent():
        assert await node.take_calls() == []
        node.released = node.epoch
        assert await node.take_calls() == ["standby"]


@pytest.mark.parametrize("cause", ["link", "monitor"])
async def test_fault_runs_after_the_release_and_standby_when_it_ends(node: Node, cause: str) -> None:
    async with node.agent() as follower:
        await node.start_group(follower)
        node.has_carrier, node.has_failed_monitor = cause != "link", cause == "monitor"
        assert await node.take_calls() == ["standby", "run"]
        node.released = node.epoch
        assert await node.take_calls() == ["fault"]
        assert list(follower.problems) == ["web"]
        node.has_carrier, node.has_failed_monitor = True, False
        assert (await node.take_calls(), follower.problems) == (["standby"], {})


async def test_failback_delay_counts_from_the_end_of_standby(node: Node) -> None:
    node.groups["web"].spec.failover.failback.quiet.FromSeconds(600)
    async with node.agent() as follower:
        assert (await node.take_calls(), list(follower.problems)) == (["standby"], ["web"])


async def test_deleted_group_is_demoted(node: Node) -> None:
    async with node.agent() as follower:
        await node.start_group(follower)
        node.groups, node.released = {}, node.epoch
        await until(lambda: node.read_log().split() == ["standby", "run", "standby"])
        assert node.events == []


@pytest.mark.parametrize("holder", ["n1", "n2"])
async def test_adoption_and_reversal_run_nothing(node: Node, holder: str) -> None:
    adoption = node.groups["web"].status.adoption
    adoption.phase, adoption.holders["web"], node.epoch = "TakingOver", holder, int(holder == "n1")
    async with node.agent() as follower:
        adoption.phase = "Adopted"
        assert await node.take_calls() == []
        adoption.phase, node.released = "Detaching", node.epoch
        follower.reconcile("web")
        assert await node.take_calls() == []
        node.groups = {}
        await until(lambda: not follower._followed)
        assert node.read_log() == ""


async def test_failed_standby_is_reported_once_and_retried(node: Node) -> None:
    node.set_script("standby", "echo standby >>said; cat repaired")
    async with node.agent() as follower:
        await until(lambda: len(node.read_log().split()) > 2)
        assert "repaired" in follower.problems["web"]
        (node.directory / "repaired").touch()
        await until(lambda: not follower.problems)
        assert node.events == ["RoleCommandFailed"]


async def test_scripts_keep_their_order_across_a_restart_of_the_agent(node: Node) -> None:
    node.set_script("standby", "echo begun >>said; until [ -e go ]; do sleep 0.01; done; echo ended >>said")
    async with node.agent():
        await until(lambda: bool(node.read_log()))
    async with node.agent() as follower, anyio.create_task_group() as tasks:
        tasks.start_soon(node.start_group, follower)
        await anyio.wait_all_tasks_blocked()
        (node.directory / "go").touch()
    assert node.read_log().split() == ["begun", "ended", "run"]


async def test_slow_script_survives_its_timeout_until_the_role_changes(node: Node) -> None:
    node.set_script("run", "sleep 600; true")
    node.command.spec.run.timeout.FromMilliseconds(100)
    node.command.spec.on_start_failure = pb.Continue
    async with node.agent() as follower:
        driver = await node.start_group(follower)
        assert (driver.condition.state, node.events) == (State.RUNNING, ["RoleCommandFailed"])
        await until(node.kept.is_alive)
        await driver.stop(force=True)
        assert node.kept.is_alive()
        node.released = node.epoch
        await until(lambda: not node.kept.is_alive())


async def test_exiting_agent_demotes_a_node_whose_script_still_runs(node: Node) -> None:
    node.set_script("run", "echo run >>said; sleep 600; true")
    async with node.agent() as follower, anyio.create_task_group() as tasks:
        tasks.start_soon(node.start_group, follower)
        await until(lambda: "run" in node.read_log())
        node.released = node.epoch
        await follower.demote_before_exit()
    await until(lambda: not node.kept.is_alive())
    assert node.read_log().split() == ["standby", "run", "standby"]


@pytest.mark.parametrize(
    "status",
    [
        pytest.param({"node": "n1", "epoch": 1}, id="no quorum"),
        pytest.param({"node": "n2", "epoch": 1}, id="after a two-node takeover"),
        pytest.param({"node": "", "epoch": 2, "stopped": True}, id="stopped"),
        pytest.param({"node": "n2", "epoch": 2, "phase": "Blocked"}, id="blocked"),
        pytest.param({"node": "n2", "epoch": 2, "waits": "db"}, id="waiting"),
    ],
)
async def test_former_active_follows_only_another_active(node: Node, status: dict[str, Any]) -> None:
    node.command.spec.standby_needs_active = True
    async with node.agent() as follower:
        await node.start_group(follower)
        node.assign(**status)
        node.released = node.epoch
        await follower.demote_before_exit()
        assert await node.take_calls() == ["run"]
        node.assign("n2", 3)
        assert await node.take_calls() == ["standby"]


async def test_older_assignment_counts_under_a_leader_and_the_disk_cache_never(node: Node) -> None:
    node.command.spec.standby_needs_active = node.stale = True
    node.assign("n2", 1)
    async with node.agent():
        assert await node.take_calls() == []
        node.stale, node.released, node.uptime = False, 2, 60.0
        assert await node.take_calls() == ["standby"]


async def test_fault_needs_no_active_but_its_end_does(node: Node) -> None:
    node.command.spec.standby_needs_active, node.has_carrier = True, False
    async with node.agent() as follower:
        assert await node.take_calls() == ["fault"]
        node.has_carrier = True
        assert await node.take_calls() == []
        await node.start_group(follower)
        assert (await node.take_calls(), follower.problems) == (["run"], {})
        node.groups, node.released = {}, node.epoch
        await until(lambda: not follower._followed)
        assert node.read_log() == ""


async def test_standby_of_a_stopped_group_is_not_ready_until_it_follows_again(node: Node) -> None:
    node.command.spec.standby_needs_active = True
    node.assign("n2", 1)
    async with node.agent() as follower:
        assert await node.take_calls() == ["standby"]
        node.assign("", 2, stopped=True)
        follower.reconcile("web")
        assert (await node.take_calls(), list(follower.problems)) == ([], ["web"])
        node.assign("n2", 3)
        assert (await node.take_calls(), follower.problems) == (["standby"], {})


async def test_running_command_that_gains_standby_runs_nothing_until_the_group_leaves(node: Node) -> None:
    with_standby = node.command
    node.command = pb.CommandStep(metadata=with_standby.metadata, spec=pb.CommandSpec(run=with_standby.spec.run))
    node.set_script("undo", "echo undo >>said")
    node.epoch = 1
    context, paths = node.driver_context(node.epoch)
    previous = CommandDriver(context, node.command.spec, paths)
    async with node.agent() as follower:
        async with running(previous):
            node.command = with_standby
        follower.reconcile("web")
        assert await node.take_calls() == ["run"]
        driver = CommandDriver(context, node.command.spec, paths, lambda: follower.get_scripts(node.command))
        assert driver.can_take_over(previous)
        driver.take_over(previous)
        async with running(driver):
            assert await node.take_calls() == []
        node.released = node.epoch
        assert await node.take_calls() == ["standby"]


async def test_command_that_is_added_to_a_serving_group_skips_standby(node: Node) -> None:
    added, node.command, node.epoch = node.command, pb.CommandStep(), 1
    async with node.agent() as follower:
        follower.reconcile("web", is_serving=True)
        node.command = added
        follower.reconcile("web")
        assert await node.take_calls() == []
        await node.start_group(follower)
        assert await node.take_calls() == ["run"]


def tracking_check(node: Node, script: str) -> ScriptCheck:
    runner = MonitorCommandRunner(Cgroup(node.base.path / "agent/check"), move_to=node.kept)
    spec = mpb.ScriptMonitor(command=["sh", "-c", script], working_directory=str(node.directory))
    return ScriptCheck(spec, runner, {}, is_strict=True)


@pytest.mark.parametrize("ending", ["exit 0", "exit 1", "sleep 600"])
async def test_daemon_of_a_tracking_check_survives_and_can_write_output(node: Node, ending: str) -> None:
    daemon = "echo >begun; until [ -e go ]; do sleep 0.01; done; head -c 1000000 /dev/zero && echo alive >said"
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(tracking_check(node, f"setsid sh -c '{daemon}' & {ending}").run)
        await until(lambda: bool(node.read_log("begun")))
        if ending.startswith("sleep"):
            tasks.cancel_scope.cancel()
    (node.directory / "go").touch()
    await until(lambda: not node.base.is_populated())
    assert node.read_log() == "alive\n"


async def test_tracking_check_fails_while_a_unit_keeps_restarting(node: Node) -> None:
    result = await tracking_check(node, "echo activating; exit 3").run()
    assert (result.ok, result.inconclusive, result.detail) == (False, False, "activating")
