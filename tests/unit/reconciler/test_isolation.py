"""Test when an Active of an arbiter pair counts as cut off from its clients."""

from types import SimpleNamespace

import anyio
import pytest

from hasys.model.network_faults import FaultLevel, InterfaceFault
from hasys.reconciler.guard.service_reporter import PORT_SECONDS, YIELD_SECONDS, Isolation
from hasys.v1 import objects_pb2 as pb
from tests.support.cli import virtual_time

UNPLUGGED = InterfaceFault("eth0", FaultLevel.LINK, "no carrier")


def build(faults, interfaces=("eth0",), lost="Any", mode="Auto"):
    addresses = {name: pb.VirtualIP(spec={"interface": {"name": name}}) for name in interfaces}
    nodes = [{"name": "n1"}, {"name": "n2"}]
    groups = {
        "web": pb.Group(spec={"nodes": nodes, "network": {"lost": lost}, "failover": {"mode": mode}}),
        "db": pb.Group(spec={"nodes": nodes, "placement": {"with_group": "web"}}),
        "other": pb.Group(spec={"nodes": nodes}),
    }
    cache = SimpleNamespace(groups=groups, resources=lambda name: addresses if name == "web" else {})
    return Isolation("n1", cache, lambda: faults)


@pytest.mark.parametrize(
    ("isolation", "cause", "has_fault"),
    [
        (build([UNPLUGGED]), "no carrier", True),
        (build([UNPLUGGED], ("eth0", "eth1")), "", True),
        (build([UNPLUGGED], ()), "", False),
        (build([UNPLUGGED], lost="Never"), "", False),
        (build([InterfaceFault("eth0", FaultLevel.SILENT, "silent")]), "", False),
        (build([InterfaceFault("eth0", FaultLevel.UNSTEADY, "just back")]), "", True),
    ],
)
def test_group_is_isolated_only_if_none_of_its_addresses_has_a_link(isolation, cause, has_fault):
    async def observe():
        return isolation.describe("web"), isolation.has_fault("web")

    assert virtual_time.run(observe()) == (cause, has_fault)


def test_writes_wait_for_the_yield_only_for_a_while_and_never_in_a_shutdown():
    faults = [UNPLUGGED]
    isolation = build(faults)

    async def check():
        assert isolation.awaits_yield("web")
        await anyio.sleep(YIELD_SECONDS + 1)
        assert not isolation.awaits_yield("web")
        faults.clear()
        assert not isolation.awaits_yield("web")
        faults.append(UNPLUGGED)
        assert isolation.awaits_yield("web")
        isolation.is_shutting_down = lambda: True
        assert not isolation.awaits_yield("web")

    virtual_time.run(check())


@pytest.mark.parametrize(("mode", "waiting"), [("Auto", ["web", "db"]), ("Manual", [])])
def test_writes_wait_in_the_groups_that_would_move(mode, waiting):
    isolation = build([UNPLUGGED], mode=mode)

    async def list_waiting():
        return list(filter(isolation.awaits_yield, ("web", "db", "other", "deleted")))

    assert virtual_time.run(list_waiting()) == waiting


def test_standby_whose_port_returns_first_does_not_accept_the_group_at_once():
    faults = [UNPLUGGED]
    isolation = build(faults)

    async def check():
        assert isolation.describe("web")
        faults.clear()
        await anyio.sleep(PORT_SECONDS - 1)
        assert isolation.has_fault("web")
        await anyio.sleep(2)
        assert not isolation.has_fault("web")

    virtual_time.run(check())
