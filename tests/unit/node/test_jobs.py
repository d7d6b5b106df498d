"""Test a job while systemd fails or does not respond, as when the job upgrades it."""

from types import SimpleNamespace

import pytest

from hasys.api.schema.node_steps import job_steps
from hasys.model.errors import Refused
from hasys.model.node_jobs import JOB_COMMAND
from hasys.node import jobs
from hasys.node.step_runner import run_step
from hasys.util import commands


def test_job_counts_as_running_while_systemd_times_out(tmp_path, monkeypatch):
    def time_out(argv, **_):
        raise commands.CommandTimeout("timed out", argv)

    monkeypatch.setattr(commands, "run", time_out)
    monkeypatch.setattr(jobs, "is_reboot_required", lambda **_: False)
    (tmp_path / "run").mkdir()
    job = jobs.Job(SimpleNamespace(data_dir=tmp_path, run_dir=tmp_path / "run"), "a")
    job.start(["true"])
    assert job.report().is_running
    (tmp_path / "jobs/a/status").write_text("0\n")
    assert job.report().is_running, "the command may have begun a reboot"


def test_step_reports_a_failed_program_with_its_message_code():
    failure = commands.Result(["systemd-run"], 1, stderr_bytes=b"no bus")
    with pytest.raises(Refused) as caught:
        run_step([*JOB_COMMAND, "wait", "a"], {job_steps.wait: lambda _: failure.check()}, as_answer=True)
    assert str(caught.value).code == "adoption.command_failed"
