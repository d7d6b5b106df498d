"""While a farm's program has failed on a node, the farm's address is not local there."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, cast

import anyio
import pytest

from hasys.reconciler.clients import Clients
from hasys.reconciler.unit import Unit
from hasys.resources.port import State
from hasys.v1 import objects_pb2 as pb
from tests.unit.reconciler.test_clients import Guard
from tests.unit.resources.test_farm_ip import ON_LO, Subject, running

pytestmark = pytest.mark.anyio


@dataclass
class FakeUnit:
    driver: Any = None
    up: bool = False
    given_up: bool = False
    started: bool = True
    stopping: bool = False


FAILED, STARTING, TOLERATED = FakeUnit(given_up=True), FakeUnit(), FakeUnit(up=True, given_up=True)


async def route(seat: Subject, *programs: FakeUnit, retrying: bool = False) -> None:
    units = cast("list[Unit]", [FakeUnit(seat.driver, up=True), *programs])
    await Clients("web@n1", Guard()).route_local(units, retrying=retrying)


async def test_the_address_is_withdrawn_after_a_failure_and_is_back_before_the_next_attempt() -> None:
    async with running(Subject(pb.Balancer)) as seat:
        await route(seat, FAILED)
        await anyio.sleep(30)
        assert seat.addresses.held == set()
        assert seat.condition.state is State.RUNNING
        await route(seat, FAILED, retrying=True)
        assert seat.addresses.held == {ON_LO}
        await anyio.sleep(30)
        assert seat.events == []


@pytest.mark.parametrize("programs", [[FAILED, STARTING], [TOLERATED]], ids=["another starts", "failure tolerated"])
async def test_the_address_stays_while_a_program_may_need_it(programs: list[FakeUnit]) -> None:
    async with running(Subject(pb.Balancer)) as seat:
        await route(seat, *programs)
        assert seat.addresses.held == {ON_LO}
