"""A harness for the VirtualIP driver."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace

import anyio

from hasys.resources.driver import DriverContext, ResourceCondition, ResourceInstance
from hasys.resources.virtual_ip.addresses import Link
from hasys.resources.virtual_ip.driver import (
    VirtualIPDriver,
)
from hasys.v1 import objects_pb2 as pb
from tests.support.reconciler.fakes import FakeAddresses


class VirtualIPHarness:
    """A driver for the virtual IP 10.0.0.9/24 on eth0, which is announced every 30 seconds."""

    def __init__(self, address: str = "10.0.0.9/24", interface: pb.Interface | None = None) -> None:
        self.log: list[str] = []
        self.addresses = FakeAddresses(self.log)
        self.announced: list[float] = []
        self.events: list[str] = []
        context = DriverContext(
            ResourceInstance("n1", "web", "ip", 1),
            wait_for_permit=anyio.lowlevel.checkpoint,
            on_change=lambda: None,
            record_event=lambda reason, cause, took=None: self.events.append(reason),
        )
        spec = pb.VirtualIPSpec(address=address, interface=interface or pb.Interface(name="eth0"))
        self.driver = VirtualIPDriver(context, spec, self.addresses, self._send, self.defend)
        self.created_at = anyio.current_time()

    def _send(self, address: str, link: Link) -> None:
        self.announced.append(round(anyio.current_time() - self.created_at, 3))

    @contextmanager
    def defend(self, interface: str, address: str, on_conflict: Callable[[str], None]) -> Iterator[None]:
        self.claim_from = on_conflict
        yield

    @property
    def condition(self) -> ResourceCondition:
        return self.driver.condition

    def set_link(self, *, up: bool = True, carrier: bool = True) -> None:
        self.addresses.links["eth0"] = replace(self.addresses.links["eth0"], up=up, carrier=carrier)
        self.addresses.notify_change()


@asynccontextmanager
async def running_ip(harness: VirtualIPHarness) -> AsyncIterator[VirtualIPHarness]:
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(harness.driver.run)
        await anyio.sleep(0.001)
        yield harness
        tasks.cancel_scope.cancel()
