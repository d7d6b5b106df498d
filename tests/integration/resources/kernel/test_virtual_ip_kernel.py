"""Test VirtualIP on a real kernel, in a private network namespace with a listener at the far end of eth0 (B1)."""

import os
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

import anyio
import pytest

from hasys.guard.fence import LinuxMachine
from hasys.linux.netlink import RouteNetlink, add_address_request
from hasys.resources.driver import DriverContext, PermanentError, ResourceInstance, State, TemporaryError
from hasys.resources.virtual_ip.addresses import AddressTable, AssignedAddress
from hasys.resources.virtual_ip.driver import VirtualIPDriver
from hasys.resources.virtual_ip.route_restoration import CORRELATION_SECONDS, RouteTracker
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.lab.network import ip, private_network
from tests.support.messages import english, pattern

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    proves("B1"),
]

ETH_P_ALL = 0x0003
REPAIR_SECONDS = 1.0
"""The time within which drift must be repaired."""


@pytest.fixture
def cable() -> Iterator[socket.socket]:
    """Yield a packet socket at the far end of eth0's cable."""
    all_protocols = socket.htons(ETH_P_ALL)
    with (
        private_network(),
        socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, all_protocols) as peer_socket,
    ):
        peer_socket.bind(("far", ETH_P_ALL))
        yield peer_socket


class VipHarness:
    """A virtual IP driver on real addresses, which records the driver's events."""

    def __init__(self, addresses: AddressTable, address: str) -> None:
        self.events: list[str] = []
        self.addresses = addresses
        self.changed = anyio.Event()
        context = DriverContext(
            instance=ResourceInstance("n1", "web", "ip", 1),
            wait_for_permit=anyio.lowlevel.checkpoint,
            on_change=self._on_change,
            record_event=lambda reason, cause, took=None: self.events.append(reason),
        )
        spec = pb.VirtualIPSpec(address=address, interface=pb.Interface(name="eth0"))
        spec.announce_interval.FromSeconds(1)
        self.driver = VirtualIPDriver(context, spec, addresses)

    def _on_change(self) -> None:
        event, self.changed = self.changed, anyio.Event()
        event.set()

    async def wait_state(self, state: State) -> None:
        with anyio.fail_after(5):
            while self.driver.condition.state is not state:
                await self.changed.wait()

    async def wait_assigned(self, assignment: AssignedAddress, *, present: bool = True) -> None:
        """Wait up to ``REPAIR_SECONDS`` until the kernel has the address or, with ``present=False``, no longer has
        it.
        """
        with anyio.fail_after(REPAIR_SECONDS):
            while (assignment in self.addresses.assignments(assignment.address)) is not present:
                await self.addresses.wait_for_change(self.addresses.revision)


@asynccontextmanager
async def running(address: str) -> AsyncIterator[VipHarness]:
    async with anyio.create_task_group() as tasks:
        addresses = AddressTable()
        await addresses.refresh()
        tasks.start_soon(addresses.run)
        harness = VipHarness(addresses, address)
        tasks.start_soon(harness.driver.run)
        await harness.wait_state(State.RUNNING)
        yield harness
        tasks.cancel_scope.cancel()


async def receive_frame(peer_socket: socket.socket, pattern: bytes) -> bytes:
    """Return the next frame that contains ``pattern``."""
    with anyio.fail_after(3):
        while True:
            await anyio.wait_readable(peer_socket)
            data = peer_socket.recv(2048)
            if pattern in data:
                return data


@pytest.mark.parametrize("address", ["10.9.0.100/24", "10.55.0.1/32", "fd09::64/64"])
async def test_address_is_added_with_its_prefix_and_is_usable_immediately(cable: socket.socket, address: str) -> None:
    async with running(address):
        output = ip("address", "show", "dev", "eth0")
        assert f" {address} " in output
        assert "tentative" not in "".join(line for line in output.splitlines() if address in line)


async def test_address_is_announced_by_arp_request_and_reply(cable: socket.socket) -> None:
    async with running("10.9.0.100/24"):
        sender = socket.inet_aton("10.9.0.100")
        operations = {(await receive_frame(cable, b"\x08\x06\x00\x01\x08\x00\x06\x04"))[21] for _ in range(2)}
        assert operations == {1, 2}
        last = await receive_frame(cable, sender + b"\0" * 6 + sender)
        assert last[:6] == b"\xff" * 6


async def test_ipv6_address_is_announced_to_all_nodes_with_override_flag(cable: socket.socket) -> None:
    async with running("fd09::64/64"):
        target = socket.inet_pton(socket.AF_INET6, "fd09::64")
        data = await receive_frame(cable, target)
        while data[54:55] != b"\x88":
            data = await receive_frame(cable, target)
        assert data[:6] == b"\x33\x33\x00\x00\x00\x01"
        assert data[58] & 0x20
        assert data[62:78] == target


@proves("row-14")
async def test_manually_deleted_address_is_restored_within_a_second(cable: socket.socket) -> None:
    async with running("10.9.0.100/24") as vip:
        ip("address", "del", "10.9.0.100/24", "dev", "eth0")
        with anyio.fail_after(REPAIR_SECONDS):
            while "DriftRepaired" not in vip.events:
                await vip.addresses.wait_for_change(vip.addresses.revision)
        assert " 10.9.0.100/24 " in ip("address", "show", "dev", "eth0")


async def test_duplicate_on_another_interface_is_removed(cable: socket.socket) -> None:
    async with running("10.9.0.100/24") as vip:
        duplicate = AssignedAddress("lo", "10.9.0.100", 32)
        ip("address", "add", "10.9.0.100/32", "dev", "lo")
        await vip.wait_assigned(duplicate)
        await vip.wait_assigned(duplicate, present=False)
        assert vip.events == ["ForeignAddressRemoved"]


async def test_driver_waits_while_interface_is_down_and_resumes_when_it_is_up(cable: socket.socket) -> None:
    async with running("10.9.0.100/24") as vip:
        ip("link", "set", "eth0", "down")
        await vip.wait_state(State.STARTING)
        assert vip.driver.condition.message == english(
            "resource.waiting_because", reason=english("virtual_ip.interface_down", interface="eth0")
        )
        ip("link", "set", "eth0", "up")
        await vip.wait_state(State.RUNNING)


@pytest.mark.parametrize("address", ["10.98.0.100/24", "fd98::100/64"])
async def test_bridge_with_dead_ports_gets_address_and_reports_no_carrier(cable: socket.socket, address: str) -> None:
    ip("link", "del", "eth0")
    ip("link", "add", "eth0", "type", "bridge")
    ip("link", "add", "port", "type", "veth", "peer", "name", "down")
    ip("link", "set", "port", "master", "eth0")
    for link in ("port", "eth0"):
        ip("link", "set", link, "up")
    async with running(address) as vip:
        assert f" {address} " in ip("address", "show", "dev", "eth0")
        with anyio.fail_after(5):
            while vip.driver.condition.message != english("virtual_ip.no_carrier", interface="eth0"):
                await vip.changed.wait()
        assert vip.driver.condition.state is State.RUNNING


async def test_stop_removes_address_from_all_interfaces_and_is_idempotent(cable: socket.socket) -> None:
    addresses = AddressTable()
    await addresses.refresh()
    vip = VipHarness(addresses, "10.9.0.100/24")
    await vip.driver.prepare()
    ip("address", "add", "10.9.0.100/32", "dev", "lo")
    await addresses.refresh()
    for _ in range(2):
        await vip.driver.stop(force=False)
    assert "10.9.0.100" not in ip("address")
    await addresses.close()


async def test_missing_interface_is_named(cable: socket.socket) -> None:
    ip("link", "del", "eth0")
    async with anyio.create_task_group() as tasks:
        addresses = AddressTable()
        await addresses.refresh()
        tasks.start_soon(addresses.run)
        vip = VipHarness(addresses, "10.9.0.100/24")
        tasks.start_soon(vip.driver.run)
        await vip.wait_state(State.STARTING)
        assert vip.driver.condition.message == english(
            "resource.waiting_because", reason=english("virtual_ip.interface_missing", interface="eth0")
        )
        tasks.cancel_scope.cancel()


def source_address(to: str) -> str:
    """Return the source address that this machine would use to reach ``to``."""
    fields = ip("route", "get", to).split()
    return fields[fields.index("src") + 1]


async def test_removing_primary_address_keeps_other_addresses_in_subnet(cable: socket.socket) -> None:
    ip("address", "flush", "dev", "eth0")
    async with running("10.9.0.100/24") as vip:
        ip("address", "add", "10.9.0.150/24", "dev", "eth0")
        await vip.driver.stop(force=False)
        assert " 10.9.0.150/24 " in ip("address", "show", "dev", "eth0")


def test_guard_removes_only_requested_addresses(cable: socket.socket) -> None:
    ip("address", "flush", "dev", "eth0")
    for host in (100, 101, 150):
        ip("address", "add", f"10.9.0.{host}/24", "dev", "eth0")
    with closing(RouteNetlink()) as route:
        machine = LinuxMachine(route)
        machine.remove_addresses(["10.9.0.100", "10.9.0.101"])
        assert machine.present_addresses(["10.9.0.100", "10.9.0.101", "10.9.0.150"]) == ["10.9.0.150"]


@pytest.mark.parametrize(
    ("virtual", "own", "peer"), [("10.9.0.100/24", "10.9.0.1", "10.9.0.77"), ("fd09::64/64", "fd09::1", "fd09::77")]
)
@pytest.mark.parametrize("vip_first", [False, True])
@pytest.mark.parametrize("kernel_marks", [True, False])
async def test_own_address_is_preferred_as_source_whichever_was_added_first(
    cable: socket.socket,
    monkeypatch: pytest.MonkeyPatch,
    virtual: str,
    own: str,
    peer: str,
    vip_first: bool,
    kernel_marks: bool,
) -> None:
    if not kernel_marks:  # Older kernels ignore the attribute that marks an address, like any unknown attribute.
        monkeypatch.setattr("hasys.linux.netlink.IFA_PROTO", 99)
    prefix = virtual.partition("/")[2]
    ip("address", "flush", "dev", "eth0", "scope", "global")
    if not vip_first:
        ip("address", "add", f"{own}/{prefix}", "dev", "eth0", *(["nodad"] if ":" in own else []))
    async with running(virtual) as vip:
        if vip_first:
            assert source_address(peer) == virtual.partition("/")[0]
            ip("address", "add", f"{own}/{prefix}", "dev", "eth0", *(["nodad"] if ":" in own else []))
        with anyio.fail_after(REPAIR_SECONDS):
            while source_address(peer) != own:
                await vip.addresses.wait_for_change(vip.addresses.revision)
        assert vip.events == []


EACH_IP_FAMILY = pytest.mark.parametrize(
    ("virtual", "gateway", "beyond"),
    [("10.99.0.100/24", "10.99.0.200", "10.200.0.0/16"), ("fd99::100/64", "fd99::200", "fd20::/64")],
)


def routes(destination: str) -> list[str]:
    lines = ip("-6" if ":" in destination else "-4", "route", "show", destination).splitlines()
    return [line.partition(" dev")[0].strip() for line in lines]


@EACH_IP_FAMILY
@pytest.mark.parametrize("lost", ["address", "link", "interface"])
@pytest.mark.parametrize("source", [False, True])
async def test_route_through_vip_network_is_restored_with_address(
    cable: socket.socket, virtual: str, gateway: str, beyond: str, lost: str, source: bool
) -> None:
    async with running(virtual) as vip:
        source_args = ["src", virtual.partition("/")[0]] if source else []
        ip("route", "add", beyond, "via", gateway, "dev", "eth0", *source_args)
        target = "fd20::9" if ":" in beyond else "10.200.0.9"
        before = ip("route", "get", target)
        if lost == "address":
            ip("address", "del", virtual, "dev", "eth0")
        elif lost == "interface":
            ip("link", "del", "eth0")
            ip("link", "add", "eth0", "type", "veth", "peer", "name", "far")
            ip("link", "set", "far", "up")
            ip("link", "set", "eth0", "up")
        else:
            ip("link", "set", "eth0", "down")
            ip("link", "set", "eth0", "up")
        with anyio.fail_after(REPAIR_SECONDS):
            while not routes(beyond) or ip("route", "get", target) != before:  # noqa: ASYNC110  # No notification.
                await anyio.sleep(0.01)
        assert vip.driver.condition.state is State.RUNNING


@EACH_IP_FAMILY
@pytest.mark.parametrize("delay", [0.0, CORRELATION_SECONDS])
def test_deleted_route_is_restored_only_when_address_was_deleted_with_it(
    cable: socket.socket, virtual: str, gateway: str, beyond: str, delay: float
) -> None:
    """A network service that restarts removes the routes and addresses that it did not create."""
    now = 0.0
    address, _, prefix = virtual.partition("/")
    with closing(RouteNetlink()) as kernel, closing(RouteTracker(lambda: now)) as tracker:
        index = next(link.index for link in kernel.links() if link.name == "eth0")
        assert kernel.change([add_address_request(index, address, int(prefix))]) == [0]
        tracker.refresh(kernel, kernel.addresses())
        ip("route", "add", beyond, "via", gateway, "dev", "eth0")
        ip("route", "del", beyond, "via", gateway, "dev", "eth0")
        tracker.refresh(kernel, kernel.addresses())
        now += delay
        ip("address", "del", virtual, "dev", "eth0")
        assert kernel.change([add_address_request(index, address, int(prefix))]) == [0]
        tracker.restore_lost_routes(kernel, kernel.addresses(), {index})
        assert bool(routes(beyond)) == (not delay)


async def test_route_is_not_restored_after_address_was_removed_on_purpose(cable: socket.socket) -> None:
    ip("address", "flush", "dev", "eth0")
    async with running("10.99.0.100/24") as vip:
        ip("route", "add", "10.200.0.0/16", "via", "10.99.0.200")
        assignment = AssignedAddress("eth0", "10.99.0.100", 24)
        await vip.addresses.remove(assignment)
        await vip.addresses.add(assignment)
        assert routes("10.200.0.0/16") == []


@pytest.mark.parametrize(
    ("virtual", "listen_address"), [("10.9.0.100/24", ""), ("10.9.0.100/24", "::"), ("fd09::64/64", "::")]
)
async def test_idle_connection_is_reset_when_address_is_removed(
    cable: socket.socket, virtual: str, listen_address: str
) -> None:
    """Other connections of the same server are not affected."""
    address, family = virtual.partition("/")[0], socket.AF_INET6 if listen_address else socket.AF_INET
    async with running(virtual) as vip:
        with socket.create_server((listen_address, 8080), family=family, dualstack_ipv6=bool(listen_address)) as server:
            with anyio.fail_after(1):
                while not ip("route", "get", address).startswith("local"):  # noqa: ASYNC110  # No notification.
                    await anyio.sleep(0.001)
            loopback_client = socket.create_connection(("127.0.0.1", 8080), timeout=1)
            idle_client = socket.create_connection((address, 8080), timeout=1)
            with loopback_client, server.accept()[0] as loopback_peer, idle_client, server.accept()[0]:
                await vip.driver.stop(force=False)
                with pytest.raises(ConnectionError):  # Reset or aborted, since both ends are local.
                    idle_client.recv(1)
                loopback_client.send(b"x")
                assert loopback_peer.recv(1) == b"x"


def disable_ipv6(interface: str) -> None:
    Path(f"/proc/sys/net/ipv6/conf/{interface}/disable_ipv6").write_text("1")


async def test_unavailable_ipv6_is_explained(cable: socket.socket) -> None:
    disable_ipv6("eth0")
    addresses = AddressTable()
    await addresses.refresh()
    with pytest.raises(TemporaryError, match=pattern("virtual_ip.ipv6_disabled", interface="eth0")):
        await addresses.add(AssignedAddress("eth0", "fd99::100", 64))
    ip("link", "set", "eth0", "mtu", "1200")
    with pytest.raises(PermanentError, match=pattern("virtual_ip.ipv6_unavailable")):
        await addresses.add(AssignedAddress("eth0", "fd99::100", 64))
    await addresses.close()


async def test_address_on_bridge_port_advises_using_bridge(cable: socket.socket) -> None:
    ip("link", "add", "br0", "type", "bridge")
    ip("link", "set", "eth0", "master", "br0")
    async with running("10.9.0.100/24") as vip:
        advice = english("virtual_ip.interface_is_port", interface="eth0", master="br0")
        assert vip.driver.condition.message == advice
