"""Tests that a virtual IP is degraded for as long as another host claims its address."""

import anyio
import pytest

from hasys.resources.driver import State
from hasys.resources.virtual_ip.driver import CLAIM_DEGRADED_SECONDS
from tests.support.reconciler.virtual_ip_harness import VirtualIPHarness, running_ip

pytestmark = pytest.mark.anyio

FOREIGN_MAC = "02:00:00:00:00:99"


async def test_resource_is_degraded_from_first_claim_until_claims_end() -> None:
    async with running_ip(VirtualIPHarness()) as ip:
        await anyio.sleep(15)
        for _ in range(10):
            ip.claim_from(FOREIGN_MAC)
            await anyio.sleep(0.01)
            assert (ip.condition.state, ip.condition.degraded) == (State.RUNNING, True)
            assert FOREIGN_MAC in ip.condition.message
            await anyio.sleep(CLAIM_DEGRADED_SECONDS / 2)
        await anyio.sleep(CLAIM_DEGRADED_SECONDS / 2)
        assert (ip.condition.degraded, ip.condition.message) == (False, "")


async def test_late_frame_from_previous_holder_does_not_degrade_resource() -> None:
    async with running_ip(VirtualIPHarness()) as ip:
        ip.claim_from(FOREIGN_MAC)
        await anyio.sleep(1)
        assert not ip.condition.degraded
