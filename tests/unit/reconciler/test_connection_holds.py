"""Test when the agent makes new connections wait, in virtual time and without a kernel."""

from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import anyio
import pytest
from anyio.lowlevel import checkpoint

from hasys.guard.nft import NftError
from hasys.reconciler.network import connection_holds
from hasys.reconciler.network.connection_hold_filter import Hold
from hasys.reconciler.network.connection_holds import DEFAULT_HOLD_SECONDS, LISTEN_GRACE_SECONDS, ConnectionHolds
from hasys.resources.driver import State
from hasys.resources.virtual_ip.addresses import AssignedAddress
from hasys.resources.virtual_ip.busy_connections import Activity
from hasys.v1 import objects_pb2 as pb
from tests.support.reconciler.fakes import NODE, AgentHarness, FakeDriver, app, group, running_agent, vip

pytestmark = pytest.mark.anyio

ADDRESS = "10.0.0.9"
FAKE_STOP_SECONDS = 1
MOVE = group("n2", 2, previous_node=NODE, previous_epoch=1)


class FakeKernel:
    """The holds and the connections of a node. Each change of the holds is added to the agent's log."""

    def __init__(self, log: list[str]) -> None:
        self.modes: list[str] = []
        self.activity = Activity.IDLE
        self.error: Exception | None = None
        self._log = log

    def apply(self, holds: Collection[Hold]) -> None:
        if self.error is not None:
            raise self.error
        modes = sorted(mode.value for mode, _ in holds)
        if modes != self.modes:
            self.modes = modes
            self._log.append(f"hold {modes}")

    def read_activity(self, addresses: Collection[str]) -> dict[str, Activity]:
        if self.error is not None:
            raise self.error
        return dict.fromkeys(addresses, self.activity)


@pytest.fixture(autouse=True)
def without_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    async def run_sync(function: Callable[..., object], *args: object, **options: object) -> object:
        await checkpoint()
        return function(*args)

    monkeypatch.setattr("anyio.to_thread.run_sync", run_sync)


@pytest.fixture
def endless_start(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FakeDriver, "run", lambda self: anyio.sleep_forever())


@asynccontextmanager
async def holding_agent(directory: Path) -> AsyncIterator[tuple[AgentHarness, FakeKernel]]:
    async with running_agent(directory) as agent:
        kernel = FakeKernel(agent.log)
        holds = ConnectionHolds(kernel.apply, kernel.read_activity)
        agent.context = replace(agent.context, connection_holds=holds)
        agent.context.tasks.start_soon(holds.run)
        yield agent, kernel


async def start(agent: AgentHarness, address: pb.VirtualIP | None = None, seconds: float = 20) -> None:
    agent.put(group(), address or vip(), app(after=["ip"]))
    agent.permit("web", 1)
    await anyio.sleep(seconds)


def vip_with_limit(seconds: int) -> pb.VirtualIP:
    address = vip()
    address.spec.connection_hold.FromSeconds(seconds)
    return address


async def test_address_is_held_before_it_is_added_and_until_after_the_start(tmp_path: Path) -> None:
    async with holding_agent(tmp_path) as (agent, kernel):
        await start(agent, seconds=LISTEN_GRACE_SECONDS - 0.5)
        assert agent.log.index("hold ['refused']") < agent.log.index(f"add {ADDRESS} eth0")
        assert (agent.running, kernel.modes) == ({"app"}, ["refused"])
        await anyio.sleep(5)
        assert kernel.modes == []


@pytest.mark.usefixtures("endless_start")
async def test_limit_of_a_slow_start_counts_from_the_permit(tmp_path: Path) -> None:
    async with holding_agent(tmp_path) as (agent, kernel):
        agent.put(group(), vip(), app(after=["ip"]))
        await anyio.sleep(2 * DEFAULT_HOLD_SECONDS)
        agent.permit("web", 1)
        await anyio.sleep(DEFAULT_HOLD_SECONDS - 1)
        assert kernel.modes == ["refused"]
        await anyio.sleep(2)
        assert kernel.modes == []


@pytest.mark.usefixtures("endless_start")
@pytest.mark.parametrize("returns", [True, False])
async def test_no_connection_is_admitted_while_a_start_command_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, returns: bool
) -> None:
    monkeypatch.setattr(FakeDriver, "is_launch_pending", True)
    async with holding_agent(tmp_path) as (agent, kernel):
        await start(agent, seconds=1)
        assert kernel.modes == ["all", "refused"]
        monkeypatch.setattr(FakeDriver, "is_launch_pending", not returns)
        agent.queue.wake("web")
        await anyio.sleep(0.01 if returns else connection_holds.CLOSED_SECONDS)
        assert kernel.modes == ["refused"]


async def test_failed_start_ends_the_hold(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(driver: FakeDriver) -> None:
        await anyio.sleep(1)
        driver.set_state(State.FAILED, "broken")

    monkeypatch.setattr(FakeDriver, "run", fail)
    async with holding_agent(tmp_path) as (agent, kernel):
        await start(agent, seconds=1.5)
        assert "hold ['refused']" in agent.log
        assert kernel.modes == []


@pytest.mark.usefixtures("endless_start")
@pytest.mark.parametrize("assignment", [group("n2", 2), group(stopped=True)], ids=["revoked", "stopped"])
async def test_abandoned_start_ends_the_hold(tmp_path: Path, assignment: pb.Group) -> None:
    async with holding_agent(tmp_path) as (agent, kernel):
        await start(agent, seconds=1)
        assert kernel.modes == ["refused"]
        agent.put(assignment)
        await anyio.sleep(5)
        assert kernel.modes == []


async def test_adopted_address_is_not_held(tmp_path: Path) -> None:
    async with holding_agent(tmp_path) as (agent, _):
        await agent.addresses.add(AssignedAddress("eth0", ADDRESS, 24))
        await start(agent)
        assert "hold ['refused']" not in agent.log


async def test_limit_of_zero_turns_both_holds_off(tmp_path: Path) -> None:
    async with holding_agent(tmp_path) as (agent, _):
        await start(agent, vip_with_limit(0))
        agent.put(MOVE)
        await anyio.sleep(5)
        assert agent.running == set()
        assert [line for line in agent.log if line.startswith("hold")] == []


@pytest.mark.parametrize(
    ("activity", "seconds"), [(Activity.IDLE, 0.0), (Activity.IN_FLIGHT, 0.2), (Activity.UNACCEPTED, 1.0)]
)
async def test_stop_waits_a_limited_time_for_connections(tmp_path: Path, activity: Activity, seconds: float) -> None:
    async with holding_agent(tmp_path) as (agent, kernel):
        await start(agent)
        agent.take_log()
        kernel.activity = activity
        agent.put(MOVE)
        await anyio.sleep(seconds + FAKE_STOP_SECONDS - 0.02)
        assert agent.log == ["hold ['all', 'refused']"]
        await anyio.sleep(0.04)
        assert agent.log[:2] == ["hold ['all', 'refused']", "stop app"]
        await anyio.sleep(5)
        assert (agent.assigned_addresses, kernel.modes) == ([], [])


async def test_service_that_does_not_stop_gets_its_clients_back(tmp_path: Path) -> None:
    async with holding_agent(tmp_path) as (agent, kernel):
        await start(agent)
        agent.needs_kill.add("app")
        agent.put(MOVE)
        await anyio.sleep(connection_holds.CLOSED_SECONDS + 1)
        assert kernel.modes == ["refused"]
        await anyio.sleep(DEFAULT_HOLD_SECONDS)
        assert kernel.modes == []


async def test_rollback_admits_connections_again(tmp_path: Path) -> None:
    async with holding_agent(tmp_path) as (agent, kernel):
        await start(agent)
        kernel.activity = Activity.UNACCEPTED
        agent.put(MOVE)
        await anyio.sleep(0.1)
        assert kernel.modes == ["all", "refused"]
        agent.put(group(epoch=3))
        agent.permit("web", 3)
        await anyio.sleep(3)
        assert (agent.running, kernel.modes) == ({"app"}, ["refused"])


async def test_kernel_without_support_does_not_prevent_a_move(tmp_path: Path) -> None:
    async with holding_agent(tmp_path) as (agent, kernel):
        kernel.error = NftError("Operation not supported")
        await start(agent)
        assert agent.running == {"app"}
        kernel.error = OSError("Operation not supported")
        agent.put(MOVE)
        await anyio.sleep(5)
        assert (agent.running, agent.assigned_addresses) == (set(), [])
