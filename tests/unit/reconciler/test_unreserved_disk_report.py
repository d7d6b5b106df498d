"""Test what the agent reports of a shared disk that a virtual machine mounts without a reservation."""

from collections.abc import Callable
from pathlib import Path

import anyio
import pytest

from hasys.resources.driver import State
from hasys.v1 import objects_pb2 as pb
from tests.support.reconciler.fakes import group, running_agent

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("vendor", ["VMware, Inc.", "Dell Inc."])
async def test_stored_value_lasts_until_this_node_has_mounted_the_disk(
    tmp_path: Path, set_firmware: Callable[[str, str], None], vendor: str
) -> None:
    set_firmware(vendor, "")
    disk = pb.SharedDisk(metadata={"name": "data", "group": "web"}, status={"unreserved_in_guest": True})
    async with running_agent(tmp_path) as agent:

        async def read_report() -> tuple[str, bool]:
            await anyio.sleep(10)
            *_, status = (status for report in agent.store.reports for status in report.statuses.values())
            return status.state, status.unreserved_in_guest

        agent.put(group(), disk)
        await anyio.sleep(1)
        agent.permit("web", 1)
        assert await read_report() == ("Running", vendor != "Dell Inc.")
        agent.drivers["data"].set_state(State.RUNNING, reserved=True)
        assert await read_report() == ("Running", False)
        agent.drivers["data"].set_state(State.STARTING)
        assert await read_report() == ("Starting", True)
        agent.drivers["data"].set_state(State.RUNNING, reserved=None)
        assert await read_report() == ("Running", True)
