"""Test how the agent executes ``hasys node exec``, with real processes (B11)."""

import os
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path

import anyio
import pytest

from hasys import __version__
from hasys.api.schema.node_steps import group_steps, volume_steps
from hasys.api.schema.node_steps.base import (
    CheckFailed,
)
from hasys.api.schema.node_steps.replies import read_reply
from hasys.model.errors import Refused, Unavailable
from hasys.reconciler.cluster.store_client import AgentReport
from hasys.reconciler.host.delegated_operations import RECORD_GROUP, CommandExecutor
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup, node_cgroup_path
from hasys.resources.application.output_files import OutputFiles
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english, has_message

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    proves("B11"),
]


class ExecutorHarness:
    """The command executor of the agent on n1, and a fake store that receives its reports."""

    def __init__(self, directory: Path) -> None:
        self.cgroup = Cgroup(node_cgroup_path(f"test-{os.getpid()}"))
        self.records, self.outputs = RuntimeRecords(directory / "r"), OutputFiles(directory / "o")
        self.failures_left = 0
        self.fencings: list[pb.Fencing] = []
        self.results: list[pb.RunResult] = []

    async def report(self, report: AgentReport) -> Sequence[str]:
        if self.failures_left:
            self.failures_left -= 1
            raise Unavailable("no leader")
        self.results += [run.result for run in report.runs]
        return ()

    def pid_of(self, role: str) -> int:
        return {"agent": 2, "guard": 1}.get(role, 0)

    async def restart(self, role: str) -> str:
        if role == "store":
            raise Refused("no store runs here")
        return english("agent.process_replaced", old_pid=1, new_pid=2)

    async def get_handler(self, step: object) -> object:
        assert step is group_steps.compare_directories
        return self.compare

    async def compare(self, group: str) -> str:
        if group != "same":
            raise CheckFailed(f"looked at {group}")
        return f"looked at {group}"

    async def drill(self, groups: Sequence[str], limit: float, from_backup: bool) -> pb.DrillReport:
        raise AssertionError(f"unexpected drill of {groups}")

    async def run(self, *operations: pb.Operation, results: int = 1) -> list[pb.RunResult]:
        """Return the results that a new agent reports when it sees these operations."""
        agent = CommandExecutor(
            "n1",
            self.cgroup,
            self.records,
            self.outputs,
            self.report,
            self,
            self.get_handler,
            self.drill,
            get_fencings=lambda: self.fencings,
        )

        async def watch_operations() -> AsyncIterator[pb.Operation]:
            for operation in operations:
                yield operation
            await anyio.sleep_forever()

        with anyio.fail_after(20):
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(agent.run, watch_operations())
                while len(self.results) < results:  # noqa: ASYNC110  # A report sets no event.
                    await anyio.sleep(0.01)
                tasks.cancel_scope.cancel()
        reported, self.results = self.results, []
        return reported


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[ExecutorHarness]:
    executor_harness = ExecutorHarness(tmp_path)
    yield executor_harness
    executor_harness.cgroup.kill()
    executor_harness.cgroup.remove()


def run_operation(*command: str, node: str = "n1", state: str = "Running", name: str = "run-a") -> pb.Operation:
    spec = pb.OperationSpec(type=pb.OperationSpec.Run, node=node, command=command, actor="admin")
    spec.timeout.FromMilliseconds(400)
    return pb.Operation(
        metadata=pb.Metadata(name=name), spec=spec, status=pb.OperationStatus(state=state)
    )  # fmt: skip


async def test_exit_status_and_output_tail_are_reported_until_store_accepts_them(harness: ExecutorHarness) -> None:
    harness.failures_left = 1
    (result,) = await harness.run(run_operation("sh", "-c", "yes | head -c 9000; echo end; exit 3"))
    assert (result.outcome, result.exited, result.exit_code) == (english("application.exit_status", status=3), True, 3)
    assert result.output.endswith("y\nend\n")
    assert len(result.output) <= 4096
    assert not list(harness.outputs.directory.glob("*/*"))


async def test_hasys_command_runs_agent_installation_regardless_of_path(harness: ExecutorHarness) -> None:
    request = run_operation("hasys", "version")
    request.spec.timeout.FromSeconds(15)
    (result,) = await harness.run(request)
    assert result.output.startswith(f"hasys {__version__}"), result


async def test_process_of_a_step_answers_apart_from_its_output(harness: ExecutorHarness) -> None:
    request = run_operation(*volume_steps.known("no-such-volume").command)
    request.spec.timeout.FromSeconds(15)
    request.spec.wants_reply = True
    (result,) = await harness.run(request)
    assert (read_reply(volume_steps.known, result), result.output) == ({}, "")


@proves("D5")
async def test_directory_replicas_are_compared_by_agent_itself(harness: ExecutorHarness) -> None:
    (same,) = await harness.run(run_operation("hasys", "directory", "compare", "same"))
    (other,) = await harness.run(run_operation("hasys", "directory", "compare", "other", name="run-b"))
    assert [(result.exit_code, result.output) for result in (same, other)] == [
        (0, "looked at same"),
        (1, "looked at other"),
    ]


async def test_command_and_its_children_are_killed_on_timeout(harness: ExecutorHarness) -> None:
    (result,) = await harness.run(run_operation("sh", "-c", "sleep 600 & sleep 600"))
    assert (result.outcome, result.exited) == (english("application.script_timeout", seconds="0.4"), False)
    assert not harness.cgroup.is_populated()


async def test_only_started_commands_for_this_node_run_and_each_runs_once(
    harness: ExecutorHarness, tmp_path: Path
) -> None:
    append_command = ("sh", "-c", f"echo x >> {tmp_path}/ran")
    await harness.run(
        run_operation(*append_command, node="n2", name="run-b"),
        run_operation(*append_command, state="Pending"),
        run_operation(*append_command),
        run_operation(*append_command),
    )
    (repeated,) = await harness.run(run_operation(*append_command))  # The agent restarted before the result was stored.
    assert has_message(repeated.outcome, "agent.operation_result_unknown")
    assert (tmp_path / "ran").read_text() == "x\n"


async def test_record_of_finished_command_is_deleted(harness: ExecutorHarness) -> None:
    await harness.run(run_operation("true"))
    assert harness.records.read(RECORD_GROUP, "run-a") is not None
    await harness.run(run_operation("true", state="Succeeded"), run_operation("true", name="run-c"))
    assert harness.records.read(RECORD_GROUP, "run-a") is None


async def test_missing_command_is_reported(harness: ExecutorHarness) -> None:
    (result,) = await harness.run(run_operation("/no/such"))
    assert (result.outcome, result.exited) == (english("application.command_missing", name="/no/such"), False)


def restart_operation(role: str) -> pb.Operation:
    spec = pb.OperationSpec(type=pb.OperationSpec.RestartProcess, node="n1", role=role, actor="admin")
    return pb.Operation(
        metadata=pb.Metadata(name=f"restart-{role}"), spec=spec, status=pb.OperationStatus(state="Running")
    )  # fmt: skip


async def test_process_restart_is_reported_and_agent_restart_by_next_agent(harness: ExecutorHarness) -> None:
    (guard,) = await harness.run(restart_operation("guard"))
    assert (guard.outcome, guard.exited, guard.exit_code) == (
        english("agent.process_replaced", old_pid=1, new_pid=2),
        True,
        0,
    )
    (store,) = await harness.run(restart_operation("store"))
    assert (store.outcome, store.exited) == ("no store runs here", False)
    harness.records.write(RECORD_GROUP, "restart-agent", {"command": [], "pid": 1})  # Written by the previous agent.
    (agent,) = await harness.run(restart_operation("agent"))
    assert (agent.outcome, agent.exited, agent.exit_code) == (
        english("agent.process_replaced", old_pid=1, new_pid=2),
        True,
        0,
    )
    harness.records.delete(RECORD_GROUP, "restart-guard")
    harness.records.write(RECORD_GROUP, "restart-guard", {"command": [], "pid": 1})  # The guard's PID is unchanged.
    (guard,) = await harness.run(restart_operation("guard"))
    assert (guard.outcome, guard.exited) == (english("agent.operation_result_unknown"), False)


@pytest.mark.parametrize(("own", "nodes", "is_refused"), [("ab", [], True), ("bc", [], False), ("ab", ["n1"], False)])
async def test_fence_is_refused_if_the_surviving_node_has_the_same_levels(
    harness: ExecutorHarness, tmp_path: Path, own: str, nodes: list[str], is_refused: bool
) -> None:
    agent = tmp_path / "fence_file"
    agent.write_text(f"#!/bin/sh\ncat >>{tmp_path}/calls\n")
    agent.chmod(0o755)

    def spec(boards: str) -> pb.FencingSpec:
        devices = (pb.FencingDevice(agent=str(agent), options={"ip": board}) for board in boards)
        return pb.FencingSpec(levels=[pb.FencingLevel(devices=[device]) for device in devices], nodes=nodes)

    harness.fencings = [
        pb.Fencing(metadata=pb.Metadata(name=name), spec=spec(boards)) for name, boards in (("n1", own), ("n2", "ab"))
    ]
    operation = run_operation()
    operation.spec.CopyFrom(pb.OperationSpec(type="Fence", node="n2", by="n1", fencing=spec("ab")))
    (result,) = await harness.run(operation)
    assert (result.exit_code, (tmp_path / "calls").exists()) == (int(is_refused), not is_refused)
