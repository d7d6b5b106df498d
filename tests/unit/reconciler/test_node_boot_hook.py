"""Tests for the common start command, which a node runs before it takes any role (A22, B12)."""

from pathlib import Path

import anyio
import pytest

from hasys.config import BootCommand
from hasys.reconciler.host import boot_hook
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application import script_runner
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.process import CommandSpec
from hasys.resources.application.script_runner import ScriptResult
from tests.proofs import proves
from tests.support.messages import english

pytestmark = [pytest.mark.anyio, proves("A22")]


class CommonStartHarness:
    """A harness whose commands start no process and exit with the next of ``exit_codes``. ``None`` is a timeout."""

    def __init__(self, directory: Path, exit_codes: list[int | None]) -> None:
        self.directory = directory
        self.exit_codes = exit_codes
        self.commands: list[CommandSpec] = []
        self.causes: list[str] = []

    async def run(
        self, command: CommandSpec, cgroup: Cgroup, pipe: Path, timeout: float, *, keep_children: bool = False
    ) -> ScriptResult:
        assert keep_children
        self.commands.append(command)
        return ScriptResult(self.exit_codes.pop(0), timeout)

    async def start(self, **changes: object) -> float:
        """Run the common start and return the virtual seconds until the node may take a role."""
        outputs = OutputFiles(self.directory / "o")
        before = anyio.current_time()
        config = BootCommand(("prepare",), **changes)  # type: ignore[arg-type]
        records = RuntimeRecords(self.directory / "r")
        await boot_hook.run_common_start(
            config, Cgroup(self.directory), records, outputs, lambda reason, cause: self.causes.append(cause)
        )
        outputs.remove_group_files(boot_hook.RECORD_GROUP)
        return anyio.current_time() - before


@pytest.fixture
def harness(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> CommonStartHarness:
    result = CommonStartHarness(tmp_path, [])
    monkeypatch.setattr(script_runner, "run", result.run)
    return result


@proves("B12")
async def test_command_runs_once_per_boot_and_roles_begin_after_wait(harness: CommonStartHarness) -> None:
    harness.exit_codes = [0]
    assert await harness.start(wait=7.0) == pytest.approx(7.0)
    assert await harness.start(wait=7.0) == 0.0  # a new agent in the same boot
    assert [command.argv for command in harness.commands] == [("prepare",)]
    assert harness.causes == []


async def test_failed_command_is_retried_and_blocks_all_roles(harness: CommonStartHarness) -> None:
    harness.exit_codes = [1, None, 0]
    assert await harness.start(timeout=3.0) == pytest.approx(2 * boot_hook.RETRY_SECONDS)
    assert harness.causes == [
        english("application.exit_status", status=1),
        english("application.script_timeout", seconds=3),
        "CommonStartFailed",  # the cause of ProblemResolved
    ]


async def test_roles_begin_after_failure_when_continue_is_set(harness: CommonStartHarness) -> None:
    harness.exit_codes = [1]
    assert await harness.start(continue_on_failure=True) == 0.0
    assert harness.causes == [english("application.exit_status", status=1)]
