"""Tests for which monitors run on this node, and which results reach the store, in virtual time."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest

from hasys.api.schema.errors import UnknownKind
from hasys.api.schema.kinds import Ref
from hasys.monitors.agent_state_for_checks import AgentState
from hasys.reconciler.cluster.store_client import StoreClient
from hasys.reconciler.monitoring.monitor_manager import MonitorDependencies, MonitorManager
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.driver import State, Supervision, TemporaryError
from hasys.resources.virtual_ip.addresses import AssignedAddress
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english, pattern
from tests.support.reconciler.fakes import NODE, AgentHarness, app, group, running_agent

pytestmark = pytest.mark.anyio

FIRST_CHECK_SECONDS = 7.0
"""The time by which a monitor with the default interval has run its check."""


def monitor(name: str = "m", **spec: object) -> pb.Monitor:
    """Return a monitor that checks whether 10.0.0.9 is on this node."""
    full_spec = mpb.MonitorSpec(ip=mpb.IpMonitor(addresses=["10.0.0.9"]), failures=1, **spec)  # type: ignore[arg-type]
    return pb.Monitor(metadata=pb.Metadata(name=name, group="web", uid=name), spec=full_spec)


class MonitorHarness:
    """The monitor manager of an agent harness."""

    def __init__(self, agent: AgentHarness, manager: MonitorManager) -> None:
        self.agent = agent
        self.manager = manager
        self.restarts: list[str] = []

    async def reconcile(self, serving_epoch: int, seconds: float = FIRST_CHECK_SECONDS) -> None:
        self.manager.reconcile("web", serving_epoch)
        await anyio.sleep(seconds)

    def reported_results(self, name: str = "m") -> list[str]:
        """Return each result that was reported for a monitor, as ``STATE@EPOCH``."""
        ref = Ref("Monitor", "web", name)
        return [
            f"{r.monitor_results[ref].state}@{r.monitor_results[ref].epoch}"
            for r in self.agent.store.reports
            if ref in r.monitor_results
        ]


@asynccontextmanager
async def running_monitors(directory: Path) -> AsyncIterator[MonitorHarness]:
    async with running_agent(directory) as agent, anyio.create_task_group() as tasks:
        harnesses: list[MonitorHarness] = []

        def restart(group: str, resource: str) -> str:
            harnesses[0].restarts.append(resource)
            return "begun"

        base = Cgroup(directory / "cg")
        dependencies = MonitorDependencies(
            NODE, agent.cache, agent.reporter, agent.store, base, restart, agent.guard.request_permit
        )
        sources = agent.cache.groups, agent.cache.resources, agent.addresses
        state = AgentState(*sources, lambda: True, ("127.0.0.1", 1), agent.replicas.status_of)
        harnesses.append(MonitorHarness(agent, MonitorManager(dependencies, state, tasks)))
        agent.put(group())
        yield harnesses[0]
        tasks.cancel_scope.cancel()


async def test_active_monitor_runs_while_group_is_serving_here(tmp_path: Path) -> None:
    async with running_monitors(tmp_path) as harness:
        harness.agent.addresses.assigned.add(AssignedAddress("eth0", "10.0.0.9", 24))
        harness.agent.put(monitor())
        await harness.reconcile(serving_epoch=0)
        assert harness.reported_results() == []
        await harness.reconcile(serving_epoch=3)
        assert harness.reported_results() == ["Waiting@3", "Ok@3"]
        await harness.reconcile(serving_epoch=5)
        assert harness.reported_results()[2:] == ["Waiting@5", "Ok@5"]


@pytest.mark.parametrize(("is_up", "failures"), [(True, 1), (False, 2)])
async def test_monitor_keeps_its_result_if_only_the_epoch_changes(tmp_path: Path, is_up: bool, failures: int) -> None:
    async with running_monitors(tmp_path) as harness:
        harness.agent.put(monitor())
        harness.manager.reconcile("web", 2, is_up=True)
        await anyio.sleep(FIRST_CHECK_SECONDS)
        harness.agent.put(group(NODE, 3))
        for epoch in (0, 3):
            harness.manager.reconcile("web", epoch, is_up=is_up or bool(epoch))
            await anyio.sleep(FIRST_CHECK_SECONDS)
        assert harness.reported_results()[-1] == "Failed@3"
        assert harness.agent.store.events().count("MonitorFailed") == failures


async def test_monitor_ends_before_the_resources_of_a_group_that_moves_away(tmp_path: Path) -> None:
    async with running_monitors(tmp_path) as harness:
        harness.agent.put(monitor())
        harness.manager.reconcile("web", 2, is_up=True)
        harness.agent.put(group("n2", 3))
        harness.manager.reconcile("web", 0, is_up=True)
        await anyio.sleep(FIRST_CHECK_SECONDS)
        assert "MonitorFailed" not in harness.agent.store.events()


async def test_suspended_monitor_neither_fails_nor_restarts(tmp_path: Path) -> None:
    async with running_monitors(tmp_path) as harness:
        harness.agent.addresses.assigned.add(AssignedAddress("eth0", "10.0.0.9", 24))
        harness.agent.put(monitor())
        await harness.reconcile(serving_epoch=3)
        harness.manager.reconcile("web", 3, Supervision.MAINTENANCE)
        harness.agent.addresses.assigned.clear()
        await anyio.sleep(600)
        assert harness.reported_results() == ["Waiting@3", "Ok@3", "Waiting@3"]
        await harness.reconcile(serving_epoch=3)
        assert harness.reported_results()[-1] == "Failed@3"


async def test_fault_that_a_restart_of_the_group_ends_is_followed_by_one_recovery(tmp_path: Path) -> None:
    async with running_monitors(tmp_path) as harness:
        harness.agent.put(monitor())
        await harness.reconcile(serving_epoch=3)
        for _ in range(2):
            harness.manager.reconcile("web", 3, Supervision.RESTART)
            harness.agent.addresses.assigned.add(AssignedAddress("eth0", "10.0.0.9", 24))
            await harness.reconcile(serving_epoch=3)
        assert harness.agent.store.events() == ["MonitorFailed", "MonitorRecovered"]


@pytest.mark.parametrize(
    ("stored", "uncommitted", "recoveries"),
    [
        ("Ok", [], 0),
        ("Failed", [], 1),
        ("Ok", ["MonitorFailed"], 1),
        ("Failed", ["MonitorFailed", "MonitorRecovered"], 0),
    ],
)
async def test_fault_that_a_reboot_ends_is_followed_by_a_recovery(
    tmp_path: Path, stored: str, uncommitted: list[str], recoveries: int
) -> None:
    async with running_monitors(tmp_path) as harness:
        agent, watched = harness.agent, monitor(on=mpb.MonitorSpec.All)
        agent.store.failures_left, watched.status.nodes[NODE].state = 1000, stored
        for reason in uncommitted:
            agent.reporter.record_event(reason, Ref("Monitor", "web", "m"), 0, "")
        agent.addresses.assigned.add(AssignedAddress("eth0", "10.0.0.9", 24))
        agent.put(watched)
        await harness.reconcile(serving_epoch=0)
        reasons = [event.reason for event in agent.reporter.outbox.list_events()]
        assert reasons == uncommitted + ["MonitorRecovered"] * recoveries


async def test_all_nodes_monitor_runs_without_group_and_reports_its_action(tmp_path: Path) -> None:
    async with running_monitors(tmp_path) as harness:
        harness.agent.put(monitor(on=mpb.MonitorSpec.All, action=mpb.MonitorSpec.Failover))
        await harness.reconcile(serving_epoch=0)
        assert harness.reported_results() == ["Waiting@0", "Failed@0"]
        last = harness.agent.store.reports[-1]
        assert last.monitor_results[Ref("Monitor", "web", "m")].action == "Failover"
        assert "MonitorFailed" in harness.agent.store.events()
        await harness.reconcile(serving_epoch=3)
        assert len(harness.reported_results()) == 2  # The group's arrival does not affect the monitor.


@proves("A15")
async def test_a15_standby_monitor_runs_only_where_group_is_not_assigned(tmp_path: Path) -> None:
    async with running_monitors(tmp_path) as harness:
        harness.agent.put(monitor(on=mpb.MonitorSpec.Standby))
        on_n2 = group()
        on_n2.status.assignment.node = "n2"
        harness.agent.put(on_n2)
        await harness.reconcile(serving_epoch=0)
        assert harness.reported_results() == ["Waiting@0", "Failed@0"]
        on_this_node = group()
        on_this_node.status.assignment.node = NODE
        harness.agent.put(on_this_node)
        count = len(harness.agent.store.reports)
        await harness.reconcile(serving_epoch=3, seconds=60)
        assert len(harness.agent.store.reports) == count  # The monitor has stopped.


async def test_monitor_does_not_run_on_node_outside_group(tmp_path: Path) -> None:
    async with running_monitors(tmp_path) as harness:
        foreign = group()
        del foreign.spec.nodes[:]
        foreign.spec.nodes.add(name="n2")
        harness.agent.put(foreign, monitor(on=mpb.MonitorSpec.All))
        await harness.reconcile(serving_epoch=0)
        assert harness.reported_results() == []


async def test_stale_stored_result_is_reset_when_monitor_does_not_run_here(
    tmp_path: Path,
) -> None:
    async with running_monitors(tmp_path) as harness:
        stale = monitor()
        stale.status.nodes[NODE].state = "Failed"
        harness.agent.put(stale)
        await harness.reconcile(serving_epoch=0)
        assert harness.reported_results() == ["Idle@0"]


async def test_spec_change_and_deletion_stop_monitor_task(tmp_path: Path) -> None:
    async with running_monitors(tmp_path) as harness:
        harness.agent.put(monitor())
        await harness.reconcile(serving_epoch=3)
        harness.agent.put(monitor(action=mpb.MonitorSpec.Stop))
        await harness.reconcile(serving_epoch=3)
        assert harness.reported_results() == ["Waiting@3", "Failed@3", "Waiting@3", "Failed@3"]
        count = len(harness.agent.store.reports)
        harness.agent.delete(monitor())
        await harness.reconcile(serving_epoch=3, seconds=60)
        assert len(harness.agent.store.reports) == count


async def test_monitor_restart_requires_guard_permit(tmp_path: Path) -> None:
    async with running_monitors(tmp_path) as harness:
        restart = mpb.MonitorRestart(resource="app", retries=1, start_time={"seconds": 1})  # type: ignore[arg-type]
        harness.agent.put(monitor(action=mpb.MonitorSpec.Restart, restart=restart))
        await harness.reconcile(serving_epoch=3)
        assert harness.restarts == []
        assert "MonitorRestart" in harness.agent.store.events()  # The attempt failed without a permit.
        harness.agent.put(app(), group(epoch=4))
        await anyio.sleep(1)
        harness.agent.permit("web", 4)
        await anyio.sleep(1)
        await harness.reconcile(serving_epoch=4)
        assert harness.restarts == ["app"]


async def test_monitor_does_not_restart_resource_that_is_already_starting(tmp_path: Path) -> None:
    async with running_monitors(tmp_path) as harness:
        restart = mpb.MonitorRestart(resource="app", start_time={"seconds": 1})  # type: ignore[arg-type]
        harness.agent.put(monitor(action=mpb.MonitorSpec.Restart, restart=restart), app(), group(epoch=4))
        await anyio.sleep(1)
        harness.agent.permit("web", 4)
        await anyio.sleep(5)
        driver = harness.agent.drivers["app"]
        driver.set_state(State.STARTING)
        await harness.reconcile(serving_epoch=4, seconds=300)
        assert harness.restarts == []
        driver.set_state(State.RUNNING)
        await anyio.sleep(FIRST_CHECK_SECONDS)
        assert harness.restarts[:1] == ["app"]


async def test_group_restarts_one_resource_in_place(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), app("app"), app("other"))
        await anyio.sleep(1)
        agent.permit("web", 1)
        await anyio.sleep(5)
        assert agent.groups["web"].serving_epoch == 1
        agent.take_log()
        assert agent.groups["web"].restart("app") == english("agent.resource_restarting", name="app")
        with pytest.raises(TemporaryError, match=pattern("agent.resource_not_running", name="app")):
            agent.groups["web"].restart("app")
        await anyio.sleep(5)
        assert [line for line in agent.take_log() if "plan" not in line] == ["stop app", "start app"]
        assert agent.groups["web"].serving_epoch == 1  # The group came up once. Monitors handle later failures.
        agent.put(group("n2", 2, previous_node=NODE, previous_epoch=1))
        await anyio.sleep(0.5)
        assert agent.groups["web"].serving_epoch == 0


class OlderServerClient:
    """A client of an older server, which does not know one object kind."""

    def __init__(self, unknown: str) -> None:
        self.requested_kinds: list[list[str]] = []
        self._unknown_kind = unknown

    async def watch(self, kinds: list[str], *, node: str) -> AsyncIterator[api.WatchResponse]:
        self.requested_kinds.append(list(kinds))
        if self._unknown_kind in kinds:
            raise UnknownKind(self._unknown_kind, "xyzzy")
        yield api.WatchResponse()


async def test_agent_omits_kind_that_older_leader_does_not_know() -> None:
    client = OlderServerClient("Monitor")
    batches = [batch async for batch in StoreClient(client, NODE).watch()]  # type: ignore[arg-type]
    assert len(batches) == 1
    assert "Monitor" not in client.requested_kinds[-1]


async def test_node_object_version_is_acknowledged_immediately_and_once(tmp_path: Path) -> None:
    async with running_monitors(tmp_path) as harness:
        for _ in range(2):
            harness.agent.put(pb.Node(metadata=pb.Metadata(name=NODE)))  # type: ignore[arg-type]
            for _ in range(2):
                harness.manager.on_nodes_changed()
                await anyio.sleep(0.01)
        versions = [r.metrics.seen for r in harness.agent.store.reports if r.metrics is not None]
        assert versions == [harness.agent.version - 1, harness.agent.version]


async def test_node_is_not_offered_the_group_until_a_tracking_monitor_has_a_result(tmp_path: Path) -> None:
    async with running_monitors(tmp_path) as harness:
        tracked = monitor(on=mpb.MonitorSpec.All, action=mpb.MonitorSpec.Failover, tracking=True)
        tracked.spec.failures = 5
        harness.agent.put(tracked)
        await harness.reconcile(serving_epoch=0)
        assert harness.manager.has_failed_monitor("web") is None
        harness.agent.addresses.assigned.add(AssignedAddress("eth0", "10.0.0.9", 24))
        await harness.reconcile(serving_epoch=0)
        assert harness.manager.has_failed_monitor("web") is False
        assert [list(r.metrics.unable) for r in harness.agent.store.reports if r.metrics is not None] == [["web"], []]


@pytest.mark.parametrize("node", [NODE, "other"])
async def test_monitor_of_another_node_neither_runs_nor_holds_this_node_back(tmp_path: Path, node: str) -> None:
    async with running_monitors(tmp_path) as harness:
        harness.agent.put(monitor(on=mpb.MonitorSpec.All, action=mpb.MonitorSpec.Failover, nodes=[node]))
        await harness.reconcile(serving_epoch=3)
        is_listed = node == NODE
        assert harness.reported_results() == (["Waiting@0", "Failed@0"] if is_listed else [])
        assert harness.manager.has_failed_monitor("web") is is_listed
        assert harness.manager.is_ok("web", "m") is not is_listed
