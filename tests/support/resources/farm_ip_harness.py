"""A harness for the address of a farm instance."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio

from hasys.resources.driver import (
    DriverContext,
    ResourceCondition,
    ResourceInstance,
)
from hasys.resources.virtual_ip.addresses import AssignedAddress
from hasys.resources.virtual_ip.farm_driver import (
    FarmInstanceIP,
    FarmSettings,
)
from hasys.v1 import objects_pb2 as pb
from tests.support.reconciler.fakes import FakeAddresses

ON_LO, ON_ETH0 = AssignedAddress("lo", "10.0.0.9", 32), AssignedAddress("eth0", "10.0.0.9", 24)


class InstanceHarness:
    """The instance of the farm ``web`` on n1. ``probing_nodes`` are the other nodes that report sending probes."""

    def __init__(self, way_in: pb.WayIn = pb.Relay) -> None:
        self.log: list[str] = []
        self.addresses = FakeAddresses(self.log)
        self.probing_nodes: set[str] = set()
        self.events: list[str] = []
        self.context = DriverContext(
            ResourceInstance("n1", "web@n1", "ip", 1),
            wait_for_permit=anyio.lowlevel.checkpoint,
            on_change=lambda: None,
            record_event=lambda reason, cause, took=None: self.events.append(reason),
        )
        self.spec = pb.VirtualIPSpec(address="10.0.0.9/24", interface=pb.Interface(name="eth0"), way_in=way_in)
        self.driver = FarmInstanceIP(
            self.context, self.spec, self.addresses, FarmSettings(7, True, lambda _: self.probing_nodes)
        )

    @property
    def condition(self) -> ResourceCondition:
        return self.driver.condition


@asynccontextmanager
async def running(instance: InstanceHarness) -> AsyncIterator[InstanceHarness]:
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(instance.driver.run)
        await anyio.sleep(0.001)
        yield instance
        tasks.cancel_scope.cancel()
