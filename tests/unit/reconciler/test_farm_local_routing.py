"""Tests that a farm's address is not local on a node while the farm's application has failed there."""

from dataclasses import dataclass
from typing import Any, cast

import anyio
import pytest

from hasys.reconciler.groups.farm_readiness_reporter import FarmReadiness
from hasys.reconciler.groups.resource_runner import ResourceRunner
from hasys.resources.driver import State
from hasys.v1 import objects_pb2 as pb
from tests.support.reconciler.recording_guard import RecordingGuard
from tests.support.resources.farm_ip_harness import ON_LO, InstanceHarness, running

pytestmark = pytest.mark.anyio


@dataclass
class FakeRunner:
    driver: Any = None
    is_up: bool = False
    has_given_up: bool = False
    started: bool = True
    stopping: bool = False


FAILED, STARTING, TOLERATED = FakeRunner(has_given_up=True), FakeRunner(), FakeRunner(is_up=True, has_given_up=True)


async def update_routing(instance: InstanceHarness, *applications: FakeRunner, retrying: bool = False) -> None:
    runners = cast("list[ResourceRunner]", [FakeRunner(instance.driver, is_up=True), *applications])
    await FarmReadiness("web@n1", RecordingGuard()).withdraw_addresses_if_failed(runners, retrying=retrying)


async def test_address_is_withdrawn_after_failure_and_restored_before_retry() -> None:
    async with running(InstanceHarness(pb.Balancer)) as instance:
        await update_routing(instance, FAILED)
        await anyio.sleep(30)
        assert instance.addresses.assigned == set()
        assert instance.condition.state is State.RUNNING
        await update_routing(instance, FAILED, retrying=True)
        assert instance.addresses.assigned == {ON_LO}
        await anyio.sleep(30)
        assert instance.events == []


@pytest.mark.parametrize("applications", [[FAILED, STARTING], [TOLERATED]], ids=["another starts", "failure tolerated"])
async def test_address_stays_while_an_application_may_need_it(applications: list[FakeRunner]) -> None:
    async with running(InstanceHarness(pb.Balancer)) as instance:
        await update_routing(instance, *applications)
        assert instance.addresses.assigned == {ON_LO}
