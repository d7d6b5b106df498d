"""Test that the command lines which 0.6.0 stores, sends or starts still run, although their names are gone.

The data was recorded from 0.6.0: the units and processes that it starts, the records of its unfinished commands, and
the tasks of its web manager, with sample values.
"""

import json
import shlex
import subprocess
import sys

import pytest

from hasys.api.schema.unfinished_commands import is_replacement, records_to_show
from hasys.api.server.task_directory import TaskDirectory
from hasys.cli.commands import approve
from hasys.cli.commands.recover.command import command_lines
from hasys.model import previous_release
from hasys.model.stored_commands import respell_arguments, respell_command_line
from hasys.model.task_states import RUNNING, SUCCEEDED
from hasys.node.recovery import diagnosis
from hasys.resources.scheduled_jobs import templates
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests import ROOT
from tests.support.cli.command_parsing import usage_errors
from tests.support.job_server import Server

RECORDED = json.loads((ROOT / "tests/data/commands-0.6.0.json").read_text("utf-8"))


def errors_of(arguments):
    return usage_errors(shlex.join(["hasys", *arguments]))


@pytest.mark.parametrize("line", RECORDED["started"])
def test_command_that_a_running_process_starts_is_accepted(line):
    assert errors_of(line.split())
    assert errors_of(previous_release.respell_started_command(line.split())) == []


def test_only_the_generated_form_passes_the_entry_point(tmp_path):
    def status_of(*arguments):
        return subprocess.run([sys.executable, "-m", "hasys", *arguments], capture_output=True, check=False).returncode

    assert status_of("--context", str(tmp_path), "rolling", "--continue", "--help") == 0
    assert status_of("rolling", "--continue", "--help") == 2


@pytest.mark.parametrize("line", RECORDED["tasks"])
def test_task_is_accepted_and_respelled_once(line):
    assert errors_of(line.split())
    assert errors_of(current := respell_arguments(line.split())) == []
    assert respell_arguments(current) == current


def test_stored_task_runs(tmp_path):
    directory = TaskDirectory(tmp_path / "tasks" / "abcdef")
    task = api.Task(id="abcdef", state=RUNNING, spec={"arguments": ["backup", "--help"]})
    task.started.GetCurrentTime()
    directory.create(task)
    runner = [sys.executable, "-m", "hasys.node.task_runner", "run", directory.path, "client.yaml", "node.yaml"]
    subprocess.run(runner, check=True)
    assert directory.read().state == SUCCEEDED
    assert directory.output_file.read_text().startswith("Usage: hasys cluster backup ")


@pytest.mark.parametrize("line", ["run n1 -- id", "member add n3", "data backup db --off", "data restore db --out=/x"])
def test_approval_shows_a_stored_task_as_it_will_run(line):
    stored, current = (
        list(approve.describe(api.Task(spec={"arguments": words})))
        for words in (line.split(), respell_arguments(line.split()))
    )
    assert stored == current
    assert any(text.startswith("WARNING") for text in stored)


@pytest.mark.parametrize(("command", "remedy"), RECORDED["records"].items())
def test_remedy_of_an_unfinished_command_can_be_run(command, remedy):
    record = {"command": command, "remedy": remedy, "expiry": "Never"}
    (shown,) = records_to_show(pb.Cluster(status={"unfinished_commands": [record]}), lambda kind: ())
    assert usage_errors(shown.remedy) == []
    assert command_lines(diagnosis._finish_command(remedy, command)) == [shlex.split(shown.remedy)[1:]]


def test_records_are_written_as_the_previous_release_recognizes_them():
    assert {previous_release.REPLACEMENT_RECORD, previous_release.UPGRADE_UNDO_RECORD} <= RECORDED["records"].keys()
    assert is_replacement(pb.UnfinishedCommand(command=previous_release.REPLACEMENT_RECORD))


@pytest.mark.parametrize(
    ("stored", "current"),
    [
        ("drill db --reason 'a --on b' --on=n2 -- x --out", "doctor drill db --reason 'a --on b' --node=n2 -- x --out"),
        ("run n1 tool --out x", "node exec n1 tool --out x"),
        ("rolling tool --abort", "cluster patch tool --abort"),
        ("restore '/my  backups/a'", "cluster restore '/my  backups/a'"),
        ("start db; hasys start web", "start db; hasys start web"),
    ],
)
def test_values_and_the_arguments_of_other_programs_are_left_alone(stored, current):
    assert respell_command_line(f"hasys {stored}") == f"hasys {current}"


def test_drop_in_of_a_masked_timer_is_recognized_by_its_former_header(tmp_path, monkeypatch):
    server = Server(tmp_path)
    server.add_timer()
    with monkeypatch.context() as patch:
        patch.setattr(templates, "header", lambda group: RECORDED["job_header"].replace("web", group))
        server.files.take(["dump.timer"])
    (timer,) = tmp_path.rglob("system/dump.timer")
    timer.unlink()
    assert list(tmp_path.rglob("dump.timer.d/*"))
    server.files.release(None, is_holder=True)
    assert list(tmp_path.rglob("dump.timer.d/*")) == []
