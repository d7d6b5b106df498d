"""Tests that two hundred addresses come up as fast as one."""

from pathlib import Path

import anyio
import pytest

from hasys.resources.virtual_ip.addresses import AssignedAddress
from tests.support.reconciler.fakes import group, running_agent, vip

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("permitted", [False, True])
async def test_addresses_are_added_in_parallel(tmp_path: Path, permitted: bool) -> None:
    """This holds both before and after the guard's permit."""
    async with running_agent(tmp_path) as agent:
        add = agent.addresses.add

        async def add_slowly(assigned: AssignedAddress) -> None:
            await anyio.sleep(0.1)
            await add(assigned)

        agent.addresses.add = add_slowly  # type: ignore[method-assign]
        if permitted:
            agent.permit("web", 1)
        agent.put(group(), *(vip(f"ip-{i}", f"10.0.1.{i}/32") for i in range(1, 201)))
        await anyio.sleep(0.25)
        assert len(agent.addresses.assigned) == 200
