"""Tests that the agent executes the leader's reboot request once, and only in the boot that it names (A18)."""

from pathlib import Path

import anyio
import pytest

from hasys.config import NodeCommand
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.host.post_failover_reboot import RebootHandler
from hasys.resources.adoption_records import RuntimeRecords
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english

pytestmark = [pytest.mark.anyio, proves("A18")]
COMMAND = NodeCommand(("systemctl", "reboot"))


class RebootHarness:
    """A reboot handler whose Node object the test controls. ``commands`` and ``failures`` record the results."""

    def __init__(self, directory: Path, command: NodeCommand | None = COMMAND, outcome: str = "") -> None:
        self.cache = ObjectCache()
        self.records = RuntimeRecords(directory)
        self.commands: list[NodeCommand] = []
        self.failures: list[str] = []
        self._outcome = outcome
        self.handler = RebootHandler("n1", command, self.cache, self.records, (self._run, self.failures.append))

    async def _run(self, command: NodeCommand) -> str:
        self.commands.append(command)
        return self._outcome

    async def request_reboot(self, boot: str, *, due: bool = True, epoch: int = 3) -> None:
        node = pb.Object()
        node.node.metadata.name = "n1"
        node.node.status.reboot.CopyFrom(pb.NodeReboot(boot_id=boot, group="web", epoch=epoch, due=due))
        self.cache.apply(WatchBatch(changes=[(node, False)], synced=True))
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self.handler.run)
            self.handler.schedule_send()
            await anyio.sleep(1)
            tasks.cancel_scope.cancel()


async def test_due_request_for_current_boot_is_executed_once(tmp_path: Path) -> None:
    harness = RebootHarness(tmp_path)
    boot = f"{harness.records.boot_id}.17"
    await harness.request_reboot(boot, due=False)
    assert harness.commands == []
    await harness.request_reboot(boot)
    await harness.request_reboot(boot)
    assert harness.commands == [COMMAND]
    await harness.request_reboot(boot, epoch=5)  # the next failover
    assert (harness.commands, harness.failures) == ([COMMAND, COMMAND], [])


async def test_request_for_earlier_boot_is_ignored(tmp_path: Path) -> None:
    harness = RebootHarness(tmp_path)
    await harness.request_reboot("another-boot.17")
    assert harness.commands == []


async def test_new_agent_in_same_boot_does_not_repeat_reboot(tmp_path: Path) -> None:
    first, second = RebootHarness(tmp_path), RebootHarness(tmp_path)
    boot = f"{first.records.boot_id}.17"
    await first.request_reboot(boot)
    await second.request_reboot(boot)
    assert (first.commands, second.commands) == ([COMMAND], [])


@pytest.mark.parametrize(
    ("command", "outcome", "expected_error"),
    [(None, "", english("agent.reboot_not_allowed", node="n1")), (COMMAND, "exit status 1", "exit status 1")],
)
async def test_reboot_failure_is_reported(
    tmp_path: Path, command: NodeCommand | None, outcome: str, expected_error: str
) -> None:
    harness = RebootHarness(tmp_path, command, outcome)
    await harness.request_reboot(f"{harness.records.boot_id}.17")
    assert harness.failures == [expected_error]
