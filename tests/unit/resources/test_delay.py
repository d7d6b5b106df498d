"""Test the Delay resource in virtual time (B6)."""

from pathlib import Path

import anyio
import pytest

from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.delay import DelayDriver
from hasys.resources.driver import DriverContext, ResourceInstance, State
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves

pytestmark = [pytest.mark.anyio, proves("B6")]


def make_driver(directory: Path, epoch: int = 1) -> DelayDriver:
    spec = pb.DelaySpec()
    spec.duration.FromMilliseconds(1500)
    context = DriverContext(
        ResourceInstance("n1", "web", "settle", epoch),
        anyio.lowlevel.checkpoint,
        lambda: None,
        lambda reason, cause: None,
    )
    return DelayDriver(context, spec, RuntimeRecords(directory))


async def test_delay_takes_exactly_its_duration(tmp_path: Path) -> None:
    driver = make_driver(tmp_path)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        await anyio.sleep(1.49)
        states = [driver.condition.state]
        await anyio.sleep(0.02)
        states.append(driver.condition.state)
        assert states == [State.STARTING, State.RUNNING]
        tasks.cancel_scope.cancel()


async def test_finished_delay_is_adopted_by_new_agent_but_not_by_new_epoch(tmp_path: Path) -> None:
    with anyio.move_on_after(2):
        await make_driver(tmp_path).run()
    assert await make_driver(tmp_path).adopt()
    assert not await make_driver(tmp_path, epoch=2).adopt()


async def test_stopped_delay_is_not_adopted(tmp_path: Path) -> None:
    driver = make_driver(tmp_path)
    with anyio.move_on_after(2):
        await driver.run()
    await driver.stop(force=False)
    assert not await driver.adopt()
