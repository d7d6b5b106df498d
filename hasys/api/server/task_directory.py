"""The files in which a node keeps its tasks, which the store and the task runner share.

Each task has a directory below ``DATA/tasks``. The store writes the record until the task starts, and the runner writes
it when the command has ended. All functions block and may raise ``OSError``.
"""

import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.api.schema.protobuf_time_conversion import now
from hasys.config.state import records
from hasys.model.output_decoding import decode_output
from hasys.model.task_states import EXPIRED, INTERRUPTED, RUNNING, UNFINISHED, WAITING
from hasys.portable import files as portable_files
from hasys.util.files import create_and_sync_file, ensure_private_directory, read_end, sync_directory
from hasys.v1 import api_pb2 as api

APPROVAL_SECONDS = 3600
"""The time within which a task must be approved."""
FILE_RETENTION_SECONDS = 86_400
"""The time for which the files of a finished task are kept. They can be large, and a backup contains keys."""
KEPT_TASKS = 100
"""The number of finished tasks that a node keeps."""
START_SECONDS = 120
"""The time within which the runner of a started task must appear."""
MAX_OUTPUT_BYTES, MAX_ERROR_BYTES, FILE_CHUNK_BYTES = 1 << 20, 1 << 16, 1 << 20
STANDARD_OUTPUT = "/dev/stdout"
"""The name under which the whole output can be read like a file. A task itself holds only the end."""


class TaskDirectory:
    """The directory of one task."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.output_file, self.errors_file = path / "output", path / "errors"
        self.join_file = path / "join"
        self.work_dir = path / "work"
        """The working directory of the command."""
        self.cancel_marker = path / "cancel"
        self._record_file, self._lock_file, self._runner_marker = path / "task", path / "lock", path / "runner"

    def create(self, task: api.Task) -> None:
        """Store a new task. A crash leaves either the whole task or a directory that :func:`prune` removes."""
        ensure_private_directory(self.path.parent)
        shutil.rmtree(self.path, ignore_errors=True)
        self.path.mkdir(mode=0o700)
        self.work_dir.mkdir()
        self._lock_file.touch()
        self.write(task)
        sync_directory(self.path.parent)

    def write(self, task: api.Task) -> None:
        records.write(self._record_file, task.SerializeToString())

    def read(self) -> api.Task | None:
        """Return the task in its current state, without its output, or None if there is no such task."""
        has_lost_runner = self.is_claimed() and not self._is_locked()  # In this order, no result is missed.
        try:
            task = records.read(self._record_file, api.Task.FromString)
        except records.Damaged:
            return None
        if task is None:
            return None
        if task.state == WAITING and abs(time.time() - task.created.seconds) > APPROVAL_SECONDS:
            task.state = EXPIRED
        elif task.state == RUNNING and (has_lost_runner or self._has_never_started(task)):
            task.state = INTERRUPTED
        return task

    def add_results(self, task: api.Task) -> None:
        """Add the command's output and, if it has ended, the list of its files."""
        task.output = decode_output(read_end(self.output_file, MAX_OUTPUT_BYTES))
        task.errors = decode_output(read_end(self.errors_file, MAX_ERROR_BYTES))
        task.join_command = decode_output(read_end(self.join_file, MAX_ERROR_BYTES))
        if task.state not in UNFINISHED:
            task.files.extend(api.TaskFile(name=file.name, size=file.stat().st_size) for file in self._result_files())

    def read_file(self, name: str, offset: int) -> bytes | None:
        """Return part of a file that the command wrote, or None if there is no such file."""
        files = {file.name: file for file in self._result_files()} | {STANDARD_OUTPUT: self.output_file}
        if (file := files.get(name)) is None or not file.exists():
            return None
        with file.open("rb") as stream:
            stream.seek(min(offset, file.stat().st_size))
            return stream.read(FILE_CHUNK_BYTES)

    def finish(self, task: api.Task, state: str) -> None:
        """Record the end of a task, and delete its input, which can contain passwords."""
        for name in task.spec.files:
            (self.work_dir / name).unlink(missing_ok=True)
        task.spec.ClearField("input")
        task.spec.ClearField("files")
        task.state = state
        task.finished.CopyFrom(now())
        self.write(task)

    @contextmanager
    def claim(self) -> Iterator[None]:
        """Mark the task as being run by this process. Raise ``FileExistsError`` if it has been run before."""
        with self._lock_file.open("rb") as lock:
            portable_files.lock(lock.fileno(), wait=True)
            create_and_sync_file(self._runner_marker, b"")
            sync_directory(self.path)
            yield

    def is_claimed(self) -> bool:
        """Return whether a runner has taken the task, now or earlier."""
        return self._runner_marker.exists()

    def _is_locked(self) -> bool:
        with self._lock_file.open("rb") as lock:
            try:
                portable_files.lock(lock.fileno(), shared=True)
            except BlockingIOError:
                return True
        return False

    def _has_never_started(self, task: api.Task) -> bool:
        return not self.is_claimed() and abs(time.time() - task.started.seconds) > START_SECONDS

    def _result_files(self) -> list[Path]:
        files = sorted(self.work_dir.iterdir()) if self.work_dir.is_dir() else []
        return [file for file in files if file.is_file() and not file.is_symlink()]


def read_all(root: Path) -> list[tuple[TaskDirectory, api.Task]]:
    """Return the tasks below ``root``, newest first."""
    directories = map(TaskDirectory, root.iterdir() if root.is_dir() else ())
    tasks = [(directory, task) for directory in directories if (task := directory.read()) is not None]
    return sorted(tasks, key=lambda entry: entry[1].created.ToNanoseconds(), reverse=True)


def prune(root: Path) -> None:
    """Delete the input of abandoned tasks, the expired files of finished ones, and the oldest finished tasks."""
    tasks = read_all(root)
    finished = [(directory, task) for directory, task in tasks if task.state not in UNFINISHED]
    for directory, task in finished[:KEPT_TASKS]:
        if not task.HasField("finished"):
            directory.finish(task, task.state)
        if time.time() - task.finished.seconds > FILE_RETENTION_SECONDS:
            shutil.rmtree(directory.work_dir, ignore_errors=True)
    kept = {directory.path for directory, _ in tasks} - {directory.path for directory, _ in finished[KEPT_TASKS:]}
    for path in set(root.iterdir() if root.is_dir() else ()) - kept:
        shutil.rmtree(path, ignore_errors=True)
