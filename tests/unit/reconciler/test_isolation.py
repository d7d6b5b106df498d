"""Test when an Active of an arbiter pair counts as cut off from its clients."""

from types import SimpleNamespace

import anyio
import pytest

from hasys.model.network_faults import FaultLevel, InterfaceFault
from hasys.reconciler.guard.service_reporter import PORT_SECONDS, YIELD_SECONDS, Isolation
from hasys.v1 import objects_pb2 as pb
from tests.support.cli import virtual_time

UNPLUGGED = InterfaceFault("eth0", FaultLevel.LINK, "no carrier")
DEAD_PORT = InterfaceFault("eth0", FaultLevel.SILENT, "no response", ("n2",), gateway=True)
SILENT_PEER = InterfaceFault("eth1", FaultLevel.SILENT, "silent", ("n2",))
NO_SESSION = InterfaceFault("BGP/IPv4", FaultLevel.GATEWAY, "no session")


def build(faults, interfaces=("eth0",), lost="Any", mode="Auto", gateway="Check"):
    addresses = {name: pb.VirtualIP(spec={"interface": {"name": name}}) for name in interfaces}
    addresses |= {"bgp": pb.VirtualIP(spec={"address": "192.0.2.1/32", "bgp": True})} if "bgp" in addresses else {}
    nodes = [{"name": "n1"}, {"name": "n2"}]
    groups = {
        "web": pb.Group(
            spec={"nodes": nodes, "network": {"lost": lost, "gateway": gateway}, "failover": {"mode": mode}}
        ),
        "db": pb.Group(spec={"nodes": nodes, "placement": {"with_group": "web"}}),
        "other": pb.Group(spec={"nodes": nodes}),
    }
    cache = SimpleNamespace(groups=groups, resources=lambda name: addresses if name == "web" else {})
    return Isolation("n1", cache, lambda: faults, lambda: {"eth0"})


@pytest.mark.parametrize(
    ("isolation", "cause", "has_fault"),
    [
        (build([UNPLUGGED]), "no carrier", True),
        (build([UNPLUGGED], ("eth0", "eth1")), "", True),
        (build([InterfaceFault("eth1", FaultLevel.LINK, "the direct link to a peer that is off")], ()), "", False),
        (build([DEAD_PORT], gateway="Ignore"), "", True),
        (build([UNPLUGGED, SILENT_PEER], ()), "no carrier", True),
        (build([DEAD_PORT, SILENT_PEER], ()), "no response", True),
        (build([SILENT_PEER], ()), "", False),
        (build([DEAD_PORT]), "no response", True),
        (build([InterfaceFault("eth0", FaultLevel.GATEWAY, "no gateway")]), "", True),
        (build([NO_SESSION], ("bgp",)), "no session", True),
        (build([UNPLUGGED], lost="Never"), "", False),
        (build([InterfaceFault("eth0", FaultLevel.SILENT, "silent")]), "", False),
        (build([InterfaceFault("eth0", FaultLevel.UNSTEADY, "just back")]), "", True),
    ],
)
def test_group_is_isolated_only_if_all_its_interfaces_are_dead(isolation, cause, has_fault):
    async def judge():
        return isolation.observe("web"), isolation.has_fault("web")

    assert virtual_time.run(judge()) == (cause, has_fault)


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
    isolation = build([InterfaceFault("eth2", FaultLevel.LINK, "no carrier")], ("eth2",), mode=mode)

    async def list_waiting():
        return list(filter(isolation.awaits_yield, ("web", "db", "other", "deleted")))

    assert virtual_time.run(list_waiting()) == waiting


def test_standby_whose_port_returns_first_does_not_accept_the_group_at_once():
    faults = [UNPLUGGED]
    isolation = build(faults)

    async def check():
        assert isolation.observe("web")
        faults.clear()
        await anyio.sleep(PORT_SECONDS - 1)
        assert isolation.has_fault("web")
        await anyio.sleep(2)
        assert not isolation.has_fault("web")

    virtual_time.run(check())
