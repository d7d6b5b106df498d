"""Test when an Active of an arbiter pair counts as cut off from its clients."""

from types import SimpleNamespace

import anyio
import pytest

from hasys.model.network_faults import FaultLevel, InterfaceFault
from hasys.reconciler.guard.service_reporter import YIELD_SECONDS, Isolation
from hasys.v1 import objects_pb2 as pb
from tests.support.cli import virtual_time

UNPLUGGED = InterfaceFault("eth0", FaultLevel.LINK, "no carrier")


def build(faults, interfaces=("eth0",), lost="Any"):
    addresses = {name: pb.VirtualIP(spec={"interface": {"name": name}}) for name in interfaces}
    cache = SimpleNamespace(groups={"web": pb.Group(spec={"network": {"lost": lost}})}, resources=lambda _: addresses)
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
