"""Test the load balancer driver with an in-memory IPVS, in virtual time (E3)."""

import socket
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest

from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.driver import DriverContext, ResourceInstance, State, TemporaryError
from hasys.resources.load_balancer.driver import (
    RECONCILE_SECONDS,
    LoadBalancerDriver,
    ServerCheck,
    clean_up_after_fence,
    desired_service,
)
from hasys.resources.load_balancer.ipvs import (
    EXPIRE_NODEST_CONN,
    FLAG_FALLBACK,
    FLAG_HASH_PORT,
    FLAG_PERSISTENT,
    SLOPPY_TCP,
    Backend,
    BackendConfig,
    Forwarding,
    Frontend,
    IpvsChange,
    Operation,
    VirtualService,
)
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english
from tests.support.resources.fake_ipvs import FakeIpvs

pytestmark = [pytest.mark.anyio, proves("E3")]

FRONTEND = Frontend("192.0.2.80", 80, socket.IPPROTO_TCP)
SERVER_1, SERVER_2, SERVER_3 = (Backend(f"192.0.2.8{number}", 80) for number in (1, 2, 3))
OPEN, CLOSED = BackendConfig(1, Forwarding.DIRECT), BackendConfig(0, Forwarding.DIRECT)
FOREIGN = Frontend("192.0.2.99", 25, socket.IPPROTO_TCP)


class FakeNode:
    """A node that runs load balancers: its IPVS table, its runtime records and the health of the real servers."""

    def __init__(self, directory: Path) -> None:
        self.ipvs = FakeIpvs()
        self.records = RuntimeRecords(directory)
        self.down: set[str] = set()
        self.check_seconds = 0.0
        """The seconds that a health check takes."""
        self.events: list[tuple[str, str]] = []

    def balancer(
        self, *servers: Backend, previous_health: Mapping[str, str] | None = None, **spec: object
    ) -> LoadBalancerDriver:
        full_spec = pb.LoadBalancerSpec(address=FRONTEND.address, port=FRONTEND.port, **spec)
        for server in servers or (SERVER_1, SERVER_2):
            full_spec.servers.add(address=server.address)
        context = DriverContext(
            ResourceInstance("n1", "web", "lb", 1), anyio.lowlevel.checkpoint, lambda: None,
            lambda reason, cause: self.events.append((reason, cause)),
        )  # fmt: skip
        return LoadBalancerDriver(context, full_spec, self.ipvs, self.make_check, self.records, previous_health)

    def make_check(self, server: pb.RealServer) -> ServerCheck:
        async def check() -> str:
            await anyio.sleep(self.check_seconds)
            return f"{server.address} is down" if server.address in self.down else ""

        return check

    @property
    def servers(self) -> dict[Backend, BackendConfig]:
        return dict(self.ipvs.services[FRONTEND].servers)


@pytest.fixture
def node(tmp_path: Path) -> FakeNode:
    return FakeNode(tmp_path)


@asynccontextmanager
async def running(driver: LoadBalancerDriver) -> AsyncIterator[None]:
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        await anyio.sleep(0.1)
        yield
        tasks.cancel_scope.cancel()


async def test_rules_are_added_and_removed_without_touching_foreign_rules(node: FakeNode) -> None:
    node.ipvs.services[FOREIGN] = VirtualService("rr")
    driver = node.balancer()
    async with running(driver):
        assert node.ipvs.services[FRONTEND] == VirtualService(
            "mh", FLAG_FALLBACK | FLAG_HASH_PORT, 0, {SERVER_1: OPEN, SERVER_2: OPEN}
        )
        assert (driver.condition.state, driver.condition.message) == (State.RUNNING, "")
    assert FRONTEND in node.ipvs.services, "an agent that ends leaves what runs"
    await driver.stop(force=False)
    assert node.ipvs.services == {FOREIGN: VirtualService("rr")}


async def test_sysctls_for_connection_takeover_are_enabled_and_restored(node: FakeNode) -> None:
    driver = node.balancer()
    async with running(driver):
        assert node.ipvs.enabled_sysctls == {SLOPPY_TCP, EXPIRE_NODEST_CONN}
    await driver.stop(force=False)
    assert node.ipvs.enabled_sysctls == set()


async def test_unhealthy_server_gets_no_clients_until_it_recovers(node: FakeNode) -> None:
    driver = node.balancer()
    async with running(driver):
        node.down.add(SERVER_1.address)
        await anyio.sleep(2)  # one of the two failed checks that are needed
        assert node.servers == {SERVER_1: OPEN, SERVER_2: OPEN}
        await anyio.sleep(2)
        assert node.servers == {SERVER_1: CLOSED, SERVER_2: OPEN}
        assert driver.condition.servers == {"192.0.2.81:80": f"{SERVER_1.address} is down", "192.0.2.82:80": ""}
        assert driver.condition.message == english(
            "load_balancer.servers_unhealthy", count=1, total=2, reason=f"{SERVER_1.address} is down"
        )
        node.down.clear()
        await anyio.sleep(2)
        assert (node.servers, driver.condition.message) == ({SERVER_1: OPEN, SERVER_2: OPEN}, "")
    assert node.events == [("ServerLeftOut", "192.0.2.81:80: 192.0.2.81 is down"), ("ServerTakenIn", "192.0.2.81:80")]


async def test_unhealthy_udp_server_is_removed(node: FakeNode) -> None:
    """A weight of zero alone would not redirect a known client that keeps sending."""
    frontend, udp = FRONTEND._replace(protocol=socket.IPPROTO_UDP), pb.LoadBalancerSpec.UDP
    node.down.add(SERVER_1.address)
    async with running(node.balancer(protocol=udp)):
        assert node.ipvs.services[frontend].servers == {SERVER_2: OPEN}
        assert node.ipvs.enabled_sysctls == {EXPIRE_NODEST_CONN}
    node.ipvs.applied.clear()
    async with running(node.balancer(protocol=udp)):
        assert node.ipvs.applied == [], "a new agent sends no clients there"
        node.down.clear()
        await anyio.sleep(2)
        assert node.ipvs.services[frontend].servers == {SERVER_1: OPEN, SERVER_2: OPEN}


async def test_server_down_at_start_is_added_with_its_weight_and_then_closed(node: FakeNode) -> None:
    """The kernel must learn its weight, so that ``mh`` distributes the other clients as it did on the previous node."""
    node.down.add(SERVER_2.address)
    async with running(node.balancer()):
        assert node.servers == {SERVER_1: OPEN, SERVER_2: CLOSED}
    assert node.ipvs.applied[-2:] == [
        IpvsChange(Operation.ADD, SERVER_2, OPEN),
        IpvsChange(Operation.SET, SERVER_2, CLOSED),
    ]


async def test_excluded_server_stays_excluded_after_failover(node: FakeNode) -> None:
    """The first check of a dead machine may take its full timeout, and clients are already arriving."""
    node.down.add(SERVER_2.address)
    node.check_seconds = 1.0
    previous_health = {"192.0.2.81:80": "it drains", "192.0.2.82:80": "192.0.2.82 is down"}  # no longer draining
    driver = node.balancer(previous_health=previous_health)
    async with running(driver):
        assert node.servers == {SERVER_1: OPEN, SERVER_2: CLOSED}
        assert driver.condition.servers == {"192.0.2.81:80": "", "192.0.2.82:80": "192.0.2.82 is down"}
        node.down.clear()
        await anyio.sleep(5)
        assert node.servers == {SERVER_1: OPEN, SERVER_2: OPEN}
    assert [reason for reason, _ in node.events] == ["ServerTakenIn"]


async def test_excluded_server_stays_excluded_after_agent_restart(node: FakeNode) -> None:
    node.down.add(SERVER_2.address)
    async with running(node.balancer()):
        pass
    node.ipvs.applied.clear()
    restarted = node.balancer()
    assert await restarted.adopt()
    async with running(restarted):
        assert node.ipvs.applied == []
        assert "192.0.2.82 is down" in restarted.condition.message
    assert [reason for reason, _ in node.events] == ["ServerLeftOut"]


async def test_changed_spec_applies_only_the_differences(node: FakeNode) -> None:
    first = node.balancer()
    async with running(first):
        pass
    node.ipvs.applied.clear()
    changed = node.balancer(SERVER_2, SERVER_3)
    assert changed.can_take_over(first)
    changed.take_over(first)
    async with running(changed):
        assert node.ipvs.applied == [IpvsChange(Operation.ADD, SERVER_3, OPEN), IpvsChange(Operation.DELETE, SERVER_1)]


async def test_excluded_server_returns_after_its_check_is_changed(node: FakeNode) -> None:
    """The check itself was wrong, and the user corrects it without restarting anything."""
    node.down.add(SERVER_1.address)
    first = node.balancer()
    async with running(first):
        assert node.servers == {SERVER_1: CLOSED, SERVER_2: OPEN}
    node.down.clear()
    changed = node.balancer(check=pb.ServerCheck(port=8080), previous_health=first.condition.servers)
    assert changed.can_take_over(first)
    changed.take_over(first)
    async with running(changed):
        assert node.servers == {SERVER_1: OPEN, SERVER_2: OPEN}


async def test_drained_server_gets_no_new_clients(node: FakeNode) -> None:
    driver = node.balancer()
    driver._spec.servers[0].drain = True
    async with running(LoadBalancerDriver(driver.context, driver._spec, node.ipvs, node.make_check, node.records)):
        assert node.servers == {SERVER_1: CLOSED, SERVER_2: OPEN}


async def test_draining_udp_server_is_removed(node: FakeNode) -> None:
    """A client that sends logs never pauses, so the server would otherwise have clients forever."""
    frontend, udp = FRONTEND._replace(protocol=socket.IPPROTO_UDP), pb.LoadBalancerSpec.UDP
    driver = node.balancer(protocol=udp)
    driver._spec.servers[0].drain = True
    driver = LoadBalancerDriver(driver.context, driver._spec, node.ipvs, node.make_check, node.records)
    async with running(driver):
        assert node.ipvs.services[frontend].servers == {SERVER_2: OPEN}
        assert driver.condition.servers["192.0.2.81:80"] == "it drains"


async def test_externally_removed_rules_are_restored(node: FakeNode) -> None:
    async with running(node.balancer()):
        del node.ipvs.services[FRONTEND]
        await anyio.sleep(RECONCILE_SECONDS)
        assert node.servers == {SERVER_1: OPEN, SERVER_2: OPEN}
    assert [reason for reason, _ in node.events] == ["DriftRepaired"]


async def test_temporary_kernel_error_is_retried(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    errors = iter([TemporaryError("IPVS: Connection timed out"), None])

    async def load() -> None:
        if (error := next(errors, None)) is not None:
            raise error

    monkeypatch.setattr(node.ipvs, "load_module", load)
    driver = node.balancer()
    async with running(driver):
        assert (driver.condition.state, driver.condition.message) == (State.STARTING, "IPVS: Connection timed out")
        await anyio.sleep(0.5)
        assert driver.condition.state is State.RUNNING


async def test_rules_left_by_fence_are_removed_by_next_agent(node: FakeNode) -> None:
    async with running(node.balancer()):
        pass
    await clean_up_after_fence(node.ipvs, node.records.read_group_records("web"))
    assert (node.ipvs.services, node.ipvs.enabled_sysctls) == ({}, set())


@pytest.mark.parametrize(
    ("scheduler", "persistence", "flags"),
    [
        ("mh", 0, FLAG_FALLBACK | FLAG_HASH_PORT),
        ("mh", 60, FLAG_FALLBACK | FLAG_PERSISTENT),
        ("sh", 0, FLAG_FALLBACK),
        ("rr", 0, 0),
        ("wlc", 60, FLAG_PERSISTENT),
    ],
)
def test_persistent_service_identifies_clients_by_address_only(scheduler: str, persistence: int, flags: int) -> None:
    spec = pb.LoadBalancerSpec(scheduler=pb.LoadBalancerSpec.Scheduler.Value(scheduler))
    if persistence:
        spec.persistence.seconds = persistence
    assert desired_service(spec) == VirtualService(scheduler, flags, persistence)


@pytest.mark.parametrize(
    ("weights", "slots"), [([3, 1], [3, 1]), ([3000, 1000], [191, 64]), ([65535, *[1] * 255], [1] * 256)]
)
def test_weights_are_scaled_to_slots_of_sh_scheduler(weights: list[int], slots: list[int]) -> None:
    servers = [pb.RealServer(address=f"192.0.2.{number}", weight=weight) for number, weight in enumerate(weights)]
    service = desired_service(pb.LoadBalancerSpec(scheduler="sh", servers=servers))
    assert [server.weight for server in service.servers.values()] == slots
