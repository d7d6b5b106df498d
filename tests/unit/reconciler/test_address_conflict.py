"""A virtual IP that another machine answers for is degraded for as long as that lasts."""

from __future__ import annotations

import anyio
import pytest

from hasys.resources.port import State
from hasys.resources.virtual_ip import CLAIM_CURRENT
from tests.unit.reconciler.test_virtual_ip import Subject, running

pytestmark = pytest.mark.anyio

FOREIGN = "02:00:00:00:00:99"


async def test_the_resource_is_degraded_from_the_first_claim_until_the_claims_end() -> None:
    async with running(Subject()) as ip:
        await anyio.sleep(15)
        for _ in range(10):
            ip.challenge(FOREIGN)
            await anyio.sleep(0.01)
            assert (ip.condition.state, ip.condition.degraded) == (State.RUNNING, True)
            assert FOREIGN in ip.condition.message
            await anyio.sleep(CLAIM_CURRENT / 2)
        await anyio.sleep(CLAIM_CURRENT / 2)
        assert (ip.condition.degraded, ip.condition.message) == (False, "")


async def test_a_late_frame_of_the_previous_holder_degrades_nothing() -> None:
    async with running(Subject()) as ip:
        ip.challenge(FOREIGN)
        await anyio.sleep(1)
        assert not ip.condition.degraded
