"""Test calls from the client through the agent's executor to a handler, and back. Programs run without cgroups."""

import os
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, MagicMock, Mock

import anyio
import pytest
from click.testing import CliRunner

from hasys.api.schema.internal_commands import AUDITED_STEPS
from hasys.api.schema.node_steps import group_steps, job_steps, postgresql_steps, service_steps, volume_steps
from hasys.api.schema.node_steps.base import STEPS, CheckFailed, parse_command
from hasys.api.schema.node_steps.replies import REPLY_FILE_VARIABLE
from hasys.cli.main import app
from hasys.features.backups.agent import wiring as backups
from hasys.features.backups.agent.restores.service import RestoreService
from hasys.features.protect.steps.services import step_command as service_command
from hasys.model.coded_messages import iter_coded_messages, msg
from hasys.model.drill_options import DrillInconclusive
from hasys.model.errors import HasysError, Refused, TimedOut
from hasys.model.major_upgrade_steps import Step, StepReport, StepRequest
from hasys.model.node_jobs import JobReport
from hasys.model.postgresql_settings import Setting, SettingSource
from hasys.model.service_protection import Findings, Handback
from hasys.node import jobs, witness_job_step
from hasys.node.feature_table import FEATURE_STEPS, get_feature_handlers
from hasys.node.volumes import step_command as volume_command
from hasys.reconciler.host.delegated_operations import CommandExecutor
from hasys.reconciler.kinds import comparison
from hasys.reconciler.replicas.postgresql import database_requests
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application import script_runner
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallError, CallFailed, ReplyLost, call_step, run_on_node
from hasys.workflows.postgresql.settings import list_settings
from tests.support.messages import english, pattern

pytestmark = pytest.mark.anyio
HANDBACK = Handback("web", "n1", ("n1", "n2"))


class Node:
    """Stands in for the client of a cluster whose node n1 carries out each operation at once."""

    def __init__(self, directory: Path, mode: str) -> None:
        self._directory, self._mode = directory, mode
        self.has_replies = mode == "current"
        self.size_error = pattern("node_call.reply_too_large" if self.has_replies else "node_call.reply_needs_upgrade")
        self.noise = b""
        self.drill, self.replica = AsyncMock(), AsyncMock()
        self.replica.ref.name = "db"
        self.handlers = dict(database_requests.get_handlers("n1", Mock(replicas_of=lambda group: [self.replica])))
        self.results: list[pb.RunResult] = []

    def store(self, spec: pb.OperationSpec) -> pb.Operation:
        spec.wants_reply &= self._mode != "old client"
        return pb.Operation(metadata={"name": f"run-{len(self.results)}"}, spec=spec, status={"state": "Running"})

    def finish(self, result: pb.RunResult) -> pb.Operation:
        assert self.has_replies or not result.reply
        self.results.append(result)
        state = "Succeeded" if result.exited and not result.exit_code else "Failed"
        return pb.Operation(status=pb.OperationStatus(state=state, run=result))

    async def create_operation(self, spec: pb.OperationSpec) -> pb.Operation:
        async def operations() -> AsyncIterator[pb.Operation]:
            yield self.store(spec)

        report, outputs = AsyncMock(return_value=()), OutputFiles(self._directory / "output")
        await CommandExecutor(
            "n1", Cgroup(self._directory), RuntimeRecords(self._directory), outputs, report, Mock(pid_of=lambda _: 0),
            AsyncMock(side_effect=self.handlers.get), self.drill, get_fencings=tuple,
        ).run(operations())  # fmt: skip
        assert not list(outputs.directory.glob("*/*"))
        return self.finish(report.call_args.args[0].runs[0].result)

    def run_program(self, command: Any, cgroup: Cgroup, pipe: Path, timeout: float) -> script_runner.ScriptResult:
        status, output = 0, b""
        if command.argv[0] == sys.executable:
            result = CliRunner().invoke(app, command.argv[4:], env=command.environment, catch_exceptions=False)
            status, output = result.exit_code, result.output_bytes + self.noise
        pipe.write_bytes(self.noise + output)
        return script_runner.ScriptResult(status, timeout)


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture(params=["current", "old client"])
def node(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    node = Node(tmp_path, request.param)
    monkeypatch.setattr(script_runner, "run", lambda *arguments: anyio.to_thread.run_sync(node.run_program, *arguments))
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr("hasys.node.config_discovery.load_local_config", lambda: Mock(path=tmp_path / "node.yaml"))
    return node


def test_every_audited_step_is_declared() -> None:
    assert set(AUDITED_STEPS) <= {" ".join(step.prefix[1:]) for step in STEPS if step.is_internal}


async def test_every_step_has_a_handler(node: Any) -> None:
    config = MagicMock()
    processes = {*volume_command.get_handlers(), *jobs.get_handlers(config)}
    processes.update(*(get_feature_handlers(subcommand, config) for subcommand in FEATURE_STEPS))
    assert {step for step in STEPS if not step.in_agent} == processes | {service_steps.describe_setup}
    agent = MagicMock(step_handlers={})
    await backups.wire(agent)
    await comparison.wire(agent)
    in_agent = {*node.handlers, *agent.step_handlers, *RestoreService(agent).handlers}
    assert {step for step in STEPS if step.in_agent and step.is_internal} == in_agent


def test_agent_knows_its_steps_before_it_loads_any_kind() -> None:
    code = f"import {CommandExecutor.__module__}, {parse_command.__module__} as base\n"
    code += "print(sum(bool(step.in_agent) for step in base.STEPS))"
    assert int(subprocess.check_output([sys.executable, "-c", code])) == sum(bool(step.in_agent) for step in STEPS)


async def test_warnings_around_a_reply_are_ignored(node: Any) -> None:
    node.noise = "경고: shutting down\n42\n".encode("euc-kr") * (500 if node.has_replies else 1)
    await call_step(node, "n1", service_steps.save(HANDBACK))
    assert await call_step(node, "n1", service_steps.load("web")) == HANDBACK
    await call_step(node, "n1", service_steps.forget("web"))
    assert await call_step(node, "n1", service_steps.load("web")) is None


async def test_setup_of_another_product_is_described(node: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "hasys.features.migration.adoption.keepalived.planning.describe_node", lambda config, unit: f'"{config}"'
    )
    node.noise = b"a warning\n"
    assert await call_step(node, "n1", service_steps.describe_setup("keepalived", "/a", "")) == '"/a"'


@pytest.mark.parametrize("size", [4_000, 5_000, 70_000])
async def test_reply_is_whole_or_an_error(node: Any, size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service_command, "read_socket_units", lambda _: [os.getenv(REPLY_FILE_VARIABLE, "x" * size)])
    call = call_step(node, "n1", service_steps.sockets("u"))
    if size <= (5_000 if node.has_replies else 4_000):
        assert await call == ["x" * size]
    else:
        with pytest.raises(CallError, match=node.size_error):
            await call


@pytest.mark.parametrize("size", [4_000, 5_000, 70_000])
async def test_output_of_a_program_is_whole_or_an_error(node: Any, size: int) -> None:
    node.noise = ("값\n" * (size // 4)).encode()
    result = await run_on_node(node, "n1", ["ip"])
    assert result.exit_code == 0
    if size <= (5_000 if node.has_replies else 4_000):
        assert (result.output, bool(node.results[0].reply)) == (node.noise.decode(), size > 4_096)
    else:
        with pytest.raises(HasysError, match=node.size_error):
            _ = result.output


async def test_error_keeps_all_its_lines(node: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    error = msg("test.failed", "cannot read {path}", path="/a") + "\nsee the log"
    monkeypatch.setattr(volume_command.data_import, "disk_usage", Mock(side_effect=Refused(error)))
    with pytest.raises(CallFailed) as failure:
        await call_step(node, "n1", volume_steps.used("/a"))
    assert str(failure.value) == f"n1: {error}"
    assert [message.code for message in iter_coded_messages(str(failure.value))] == ["test.failed"] * node.has_replies


@pytest.mark.parametrize("node", ["current"], indirect=True)
async def test_full_disk_loses_only_the_reply(node: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.node.step_runner.replace_file", Mock(side_effect=OSError("no space")))
    await call_step(node, "n1", service_steps.save(HANDBACK))
    with pytest.raises(ReplyLost):
        await call_step(node, "n1", service_steps.load("web"))


async def test_crash_with_much_output_is_a_failure(node: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    node.noise = b"fatal error\n" * 6_000
    monkeypatch.setattr(service_command, "read_socket_units", lambda _: sys.exit(134))
    with pytest.raises(CallFailed, match="134: fatal error"):
        await call_step(node, "n1", service_steps.sockets("u"))


async def test_argument_of_another_type_is_refused(node: Any) -> None:
    with pytest.raises(CallFailed, match=pattern("volume_step.version_mismatch")):
        await call_step(node, "n1", volume_steps.unmake("v", "n1", "false"))


async def test_omitted_findings_are_counted(node: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    lines = tuple(f"{number:0100}" for number in range(60))
    monkeypatch.setattr(service_command, "hand_back", lambda *_: Findings(lines, lines))
    findings = await call_step(node, "n1", service_steps.hand_back(HANDBACK))
    for received in (findings.obstacles, findings.warnings):
        shown = len(received) - 1
        abridged = (*lines[:shown], english("protect.more_findings", count=60 - shown))
        assert received == (lines if node.has_replies else abridged)


async def test_omitted_notes_are_counted(node: Any) -> None:
    node.replica.major_upgrade.run.return_value = StepReport(notes=("x" * 1_500,) * 3)
    report = await call_step(node, "n1", postgresql_steps.upgrade("g", "db", StepRequest(Step.CHECK)))
    assert (len(report.notes), report.omitted_notes) == ((3, 0) if node.has_replies else (2, 1))


async def test_settings_travel_in_pages(node: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = [Setting(f"name{number:03}", "값" * 200, SettingSource.FILE) for number in range(20)]
    monkeypatch.setattr(database_requests.actions, "list_settings", AsyncMock(return_value=settings))
    servers = Mock(cluster=node, database=Mock(key=("g", "db")))
    assert await list_settings(servers, "n1") == settings
    assert (len(node.results) == 1) == node.has_replies
    settings.append(Setting("too_long", "x" * 70_000, SettingSource.FILE))
    with pytest.raises(ReplyLost if node.has_replies else CallFailed, match=node.size_error):
        await list_settings(servers, "n1")


@pytest.mark.parametrize("is_witness", [False, True])
async def test_job_reports_the_end_of_its_output(node: Any, is_witness: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run_on_witness(spec: pb.OperationSpec) -> pb.Operation:
        client, config = AsyncMock(), Mock()
        client.__aenter__.return_value, client.__aexit__.return_value, config.name = client, False, "n1"
        client.get.return_value.operation = node.store(spec)
        monkeypatch.setattr(witness_job_step, "Client", lambda _: client)
        monkeypatch.setattr(witness_job_step, "from_node_config", Mock())
        await witness_job_step.run(config, "run-0")
        return node.finish(client.report.call_args.kwargs["runs"][0].result)

    output = "값" * 1_000 + "end"
    job = Mock(report=lambda: JobReport(output=output))
    monkeypatch.setattr(jobs, "Job", lambda *_: job)
    monkeypatch.setattr(jobs.systemd, "is_running", lambda: True)
    if is_witness:
        node.create_operation = run_on_witness
    report = await call_step(node, "n1", job_steps.start("j", ["env", "--", "--help"]))
    job.start.assert_called_once_with(("env", "--", "--help"))
    assert (report.output[-4:], report.output == output) == ("값end", node.has_replies)
    with pytest.raises(CallFailed, match=pattern("job.invalid_id")):
        await call_step(node, "n1", job_steps.wait("../j"))


async def test_step_in_the_agent_fails_or_times_out_without_ending_the_agent(node: Any) -> None:
    step = group_steps.compare_directories
    node.handlers[step] = AsyncMock(side_effect=[CheckFailed("a differs\nb differs"), KeyError("bug")])
    for expected in ("a differs\nb differs", pattern("agent.internal_error")):
        with pytest.raises(CallFailed, match=expected):
            await call_step(node, "n1", step("g"))
    assert node.results[0].outcome == english("agent.verify_finished")
    node.handlers[step] = lambda group: anyio.sleep_forever()
    with pytest.raises(TimedOut, match=pattern("agent.verify_continues")):
        await call_step(node, "n1", step("g"), timeout=0.001)


async def test_failed_drill_differs_from_an_inconclusive_one(node: Any) -> None:
    node.drill.side_effect = [pb.DrillReport(), pb.DrillReport(trouble="broken"), DrillInconclusive("busy")]
    await call_step(node, "n1", group_steps.drill(["g"], True), timeout=9)
    node.drill.assert_called_once_with(("g",), 9, True)
    for expected in (("broken", True), ("busy", False)):
        with pytest.raises(CallError) as failure:
            await call_step(node, "n1", group_steps.drill(["g"], False))
        assert (failure.value.reason, failure.value.has_ended) == expected


async def test_option_of_a_later_version_is_not_ignored(node: Any) -> None:
    call = postgresql_steps.upgrade("g", "db", StepRequest(Step.FINISH))
    with pytest.raises(CallFailed, match=pattern("node_call.too_old")):
        await call_step(node, "n1", Mock(step=call.step, command=[*call.command, "--later"]))


@pytest.mark.parametrize(
    "result",
    [
        {},
        {"output": "[1]"},
        {"output": '["a"]\n["b"]'},
        {"output": '["a"]'.rjust(4_096)},
        {"reply": "{}", "output": "[]"},
    ],
    ids=["missing", "other type", "ambiguous", "cut", "dropped"],
)
async def test_doubtful_reply_is_an_error_but_no_refusal(result: dict[str, Any]) -> None:
    cluster = AsyncMock()
    cluster.create_operation.return_value = pb.Operation(status={"state": "Succeeded", "run": result})
    with pytest.raises(ReplyLost):
        await call_step(cluster, "n1", service_steps.sockets("u"))
