"""Tests for the state and the retention of a node's tasks."""

import pytest

from hasys.api.server import task_directory
from hasys.api.server.task_directory import APPROVAL_SECONDS, FILE_RETENTION_SECONDS, START_SECONDS, TaskDirectory
from hasys.v1 import api_pb2 as api

START = 1_800_000_000


@pytest.fixture
def set_time(monkeypatch):
    def set_offset(seconds):
        monkeypatch.setattr(task_directory.time, "time", lambda: START + seconds)

    set_offset(0)
    return set_offset


def create(root, name, state, age=0):
    directory = TaskDirectory(root / "tasks" / name)
    task = api.Task(id=name, state=state, spec=api.TaskSpec(input="password"))
    task.created.seconds = task.started.seconds = START - age
    if state == "Succeeded":
        task.finished.seconds = START - age
    directory.create(task)
    return directory


def test_waiting_task_expires_and_loses_its_input(tmp_path, set_time):
    directory = create(tmp_path, "a", "WaitingForApproval")
    set_time(APPROVAL_SECONDS)
    assert directory.read().state == "WaitingForApproval"
    set_time(APPROVAL_SECONDS + 1)
    task_directory.prune(tmp_path / "tasks")
    assert (directory.read().state, directory.read().spec.input) == ("Expired", "")


def test_task_is_running_only_while_its_runner_lives_and_runs_once(tmp_path, set_time):
    directory = create(tmp_path, "a", "Running")
    with directory.claim():
        set_time(10 * FILE_RETENTION_SECONDS)
        task_directory.prune(tmp_path / "tasks")
        assert directory.read().state == "Running"
    assert directory.read().state == "Interrupted"
    with pytest.raises(FileExistsError), directory.claim():
        pass


def test_task_whose_runner_never_appears_is_interrupted(tmp_path, set_time):
    directory = create(tmp_path, "a", "Running")
    assert directory.read().state == "Running"
    set_time(START_SECONDS + 1)
    assert directory.read().state == "Interrupted"


def test_pruning_deletes_old_files_the_oldest_tasks_and_partial_ones(tmp_path, set_time, monkeypatch):
    monkeypatch.setattr(task_directory, "KEPT_TASKS", 2)
    ages = {"new": 0, "old": FILE_RETENTION_SECONDS + 1, "oldest": FILE_RETENTION_SECONDS + 2}
    new, old, _ = (create(tmp_path, name, "Succeeded", age) for name, age in ages.items())
    for directory in (new, old):
        (directory.work_dir / "backup").write_bytes(b"keys")
    (tmp_path / "tasks" / "partial").mkdir()
    task_directory.prune(tmp_path / "tasks")
    assert {path.name for path in (tmp_path / "tasks").iterdir()} == {"new", "old"}
    assert (new.read_file("backup", 1), old.read_file("backup", 0)) == (b"eys", None)


def test_symbolic_link_in_the_working_directory_is_not_served(tmp_path, set_time):
    directory = create(tmp_path, "a", "Succeeded")
    (directory.work_dir / "link").symlink_to(directory.path / "task")
    assert directory.read_file("link", 0) is None


def test_output_beyond_the_limit_can_be_read_in_parts(tmp_path):
    directory, name = create(tmp_path, "a", "Succeeded"), task_directory.STANDARD_OUTPUT
    assert directory.read_file(name, 0) is None
    output = b"[" + b" " * task_directory.MAX_OUTPUT_BYTES + b"]"
    directory.output_file.write_bytes(output)
    first = directory.read_file(name, 0)
    assert first + directory.read_file(name, len(first)) == output
    assert directory.read_file(name, len(output)) == b""
