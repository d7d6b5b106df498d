"""The Tasks service, which runs ``hasys`` commands as root on this machine, at once or after an approval.

A task is kept on its node and not in the replicated state, because its most important uses have no majority. See
docs/development/architecture/access.md.
"""

import asyncio
import hashlib
import logging
import re
import secrets
import shlex
import subprocess
import sys
import threading
from collections.abc import Callable

from hasys.api.client.caller_certificate_identity import Caller
from hasys.api.schema.errors import ElevationRequired, Invalid
from hasys.api.schema.protobuf_time_conversion import now
from hasys.api.server import task_directory
from hasys.api.server.call_context import CallContext
from hasys.api.server.task_directory import TaskDirectory
from hasys.api.server.task_secrets import TaskSecrets, check_secrets
from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.model.task_states import CANCELLED, EXPIRED, RUNNING, UNFINISHED, WAITING, describe_not_waiting
from hasys.portable import IS_WINDOWS
from hasys.util.files import memory_file
from hasys.v1 import api_pb2 as api

log = logging.getLogger("hasys.tasks")

LAUNCHER_COMMAND = (sys.executable, "-P", "-m", "hasys.node.task_runner", "launch")
PRUNE_INTERVAL_SECONDS = 3600.0
MAX_UNFINISHED_TASKS = 20
"""The limit for waiting tasks, and separately for running ones, so that requests cannot block an administrator."""
MAX_ARGUMENT_CHARACTERS, MAX_TITLE_CHARACTERS, MAX_FILES = 65_536, 200, 100
_ID_ALPHABET, _ID_LENGTH = "abcdefghjkmnpqrstuvwxyz23456789", 6
"""An ID is typed from a screen, so it has no characters that look alike."""
_VALID_ID = re.compile(f"[{_ID_ALPHABET}]{{{_ID_LENGTH}}}")
_VALID_FILE_NAME = re.compile(r"\w[\w.+ -]{0,79}")


class TasksService:
    """The handlers of the Tasks service for this machine."""

    def __init__(
        self, config: NodeConfig, is_administrator: Callable[[Caller], bool], *, is_shared: bool = False
    ) -> None:
        """``is_shared`` says that the machine is a shared witness, which runs no commands for any cluster."""
        self._node = config.name
        self._root = config.data_dir / "tasks"
        self._config_file = config.path
        self._client_settings = config.path.parent.parent / "client" / "client.yaml"
        self._is_administrator = is_administrator
        self._is_shared = is_shared
        self._secrets = TaskSecrets()
        self._lock = threading.Lock()

    async def prune_periodically(self) -> None:
        """Delete old tasks and files until cancelled."""
        while True:
            await asyncio.sleep(PRUNE_INTERVAL_SECONDS)
            try:
                await self._in_thread(self._prune)
            except Refused as error:
                log.warning("%s", error)

    async def submit(self, request: api.SubmitTaskRequest, call: CallContext) -> api.Task:
        """Store a task and, unless it awaits approval, start it. Raise ``Invalid`` or ``Refused``."""
        call.caller.require_admin(msg("permission.request_tasks", "request tasks"))
        _check_spec(request.spec)
        check_secrets(request.spec)
        task = api.Task(
            id=_derive_id(call.caller.actor, request.request_id or secrets.token_hex()),
            node=self._node,
            spec=request.spec,
            actor=call.caller.actor,
            state=WAITING,
            await_approval=request.await_approval,
            created=now(),
        )
        return await self._in_thread(lambda: self._submit(task))

    async def get(self, request: api.TaskRequest, call: CallContext) -> api.Task:
        """Return a task with its output. Raise ``NotFound``."""
        may_see = self._visibility(call.caller)

        def read() -> api.Task:
            directory, task = self._find(request.id, may_see)
            directory.add_results(task)
            return task if task.state == WAITING else _without_input(task)

        return await self._in_thread(read)

    async def list(self, request: api.ListTasksRequest, call: CallContext) -> api.ListTasksResponse:
        """Return the tasks that the caller may see."""
        call.caller.require_admin(msg("permission.request_tasks", "request tasks"))
        try:
            sees_all = self._is_administrator(call.caller)
        except ElevationRequired:
            sees_all = True
        tasks = await self._in_thread(lambda: task_directory.read_all(self._root))
        visible = (task for _, task in tasks if sees_all or _is_own_request(task, call.caller))
        return api.ListTasksResponse(tasks=map(_without_input, visible))

    async def approve(self, request: api.ApproveTaskRequest, call: CallContext) -> api.Task:
        """Start a waiting task. Raise ``NotFound``, or ``Refused`` if it can no longer be started."""
        call.caller.require_admin(msg("permission.run_commands", "run commands"))

        def start() -> api.Task:
            directory, task = self._find(request.id, lambda task: task.created == request.created)
            if task.state == WAITING:
                task.approver = call.caller.actor
                self._start(directory, task)
            elif not task.approver:  # Otherwise this is a repeated request.
                raise Refused(describe_not_waiting(task.id, task.state))
            return _without_input(task)

        return await self._in_thread(start)

    async def cancel(self, request: api.TaskRequest, call: CallContext) -> api.Task:
        """Withdraw a waiting task, or interrupt a running one. Raise ``NotFound``."""
        may_see = self._visibility(call.caller)

        def stop() -> api.Task:
            directory, task = self._find(request.id, may_see)
            if task.state == WAITING:
                directory.finish(task, CANCELLED)
                self._secrets.pop(task)
            elif task.state == RUNNING:
                directory.cancel_marker.touch()
            return _without_input(task)

        return await self._in_thread(stop)

    async def read_file(self, request: api.ReadTaskFileRequest, call: CallContext) -> api.ReadTaskFileResponse:
        """Return part of a file that a task wrote. Raise ``NotFound``."""
        may_see = self._visibility(call.caller)

        def read() -> api.ReadTaskFileResponse:
            directory, task = self._find(request.id, may_see)
            content = None if task.state in UNFINISHED else directory.read_file(request.name, request.offset)
            if content is None:
                raise NotFound(
                    msg(
                        "task.file_not_found",
                        "task {id} has no file {name!r}; files are deleted after one day",
                        id=task.id,
                        name=request.name[:80],
                    )
                )
            return api.ReadTaskFileResponse(content=content)

        return await self._in_thread(read)

    def _visibility(self, caller: Caller) -> Callable[[api.Task], bool]:
        """Return the test of whether the caller may see a task. Raise ``Denied`` for a node's certificate.

        The test raises ``ElevationRequired`` for another user's task that the caller could see with elevation.
        """
        caller.require_admin(msg("permission.request_tasks", "request tasks"))
        missing_elevation: ElevationRequired | None = None
        try:
            is_administrator = self._is_administrator(caller)
        except ElevationRequired as error:
            is_administrator, missing_elevation = False, error

        def may_see(task: api.Task) -> bool:
            if task.actor != caller.actor and missing_elevation is not None:
                raise missing_elevation
            return is_administrator or missing_elevation is not None or _is_own_request(task, caller)

        return may_see

    async def _in_thread[Result](self, function: Callable[[], Result]) -> Result:
        """Run a function that uses the task files. The lock is held in the thread, which outlives a cancelled call."""

        def run() -> Result:
            with self._lock:
                try:
                    return function()
                except OSError as error:
                    raise Refused(f"{self._node}: {error.filename or self._root}: {error.strerror}") from None

        return await asyncio.to_thread(run)

    def _find(self, task_id: str, is_wanted: Callable[[api.Task], bool]) -> tuple[TaskDirectory, api.Task]:
        directory = TaskDirectory(self._root / task_id)
        task = directory.read() if _VALID_ID.fullmatch(task_id) else None
        if task is None or not is_wanted(task):
            raise NotFound(msg("task.not_found", "{node} has no task {id!r}", node=self._node, id=task_id[:20]))
        if task.state == WAITING and self._secrets.are_lost(task):
            directory.finish(task, EXPIRED)
        return directory, task

    def _prune(self) -> None:
        task_directory.prune(self._root)
        self._secrets.keep_only({task.id for _, task in task_directory.read_all(self._root) if task.state == WAITING})

    def _submit(self, task: api.Task) -> api.Task:
        if self._is_shared or IS_WINDOWS or not self._client_settings.exists():
            raise Refused(
                msg(
                    "task.no_administrator_settings",
                    "{node} cannot run tasks, because it has no administrator's certificate: choose another server",
                    node=self._node,
                )
            )
        self._prune()
        directory = TaskDirectory(self._root / task.id)
        if (earlier := directory.read()) is not None:
            if (earlier.actor, earlier.spec.arguments) != (task.actor, task.spec.arguments):
                raise Refused(msg("task.id_in_use", "another task has the same ID: submit the task again"))
            return _without_input(earlier)
        state = WAITING if task.await_approval else RUNNING
        if sum(other.state == state for _, other in task_directory.read_all(self._root)) >= MAX_UNFINISHED_TASKS:
            raise Refused(
                msg(
                    "task.too_many",
                    "{node} already has {count} unfinished tasks: cancel some of them, or wait until they end",
                    node=self._node,
                    count=MAX_UNFINISHED_TASKS,
                )
            )
        self._secrets.take_from(task)
        directory.create(task)
        if not task.await_approval:
            self._start(directory, task)
        return _without_input(task)

    def _start(self, directory: TaskDirectory, task: api.Task) -> None:
        task.state = RUNNING
        task.started.CopyFrom(now())
        directory.write(task)
        log.info("task %s of %s: %r", task.id, task.actor, shlex.join(["hasys", *task.spec.arguments]))
        command = (*LAUNCHER_COMMAND, str(directory.path), str(self._client_settings), str(self._config_file))
        with memory_file(self._secrets.pop(task)) as stdin:
            # The task outlives this call.
            launcher = subprocess.Popen(command, stdin=stdin, start_new_session=True)  # noqa: TID251
        threading.Thread(target=launcher.wait, daemon=True).start()  # This avoids a zombie process.


def _is_own_request(task: api.Task, caller: Caller) -> bool:
    """Return whether the caller submitted the task for approval.

    A task that needed no approval is an administrator's command, which its author no longer sees after a demotion.
    """
    return task.actor == caller.actor and task.await_approval


def _check_spec(spec: api.TaskSpec) -> None:
    arguments = "".join(spec.arguments)
    if not arguments or "\0" in arguments or len(arguments) > MAX_ARGUMENT_CHARACTERS:
        problem = msg(
            "task.invalid_arguments",
            "arguments: expected a hasys command of at most {maximum} characters",
            maximum=MAX_ARGUMENT_CHARACTERS,
        )
    elif len(spec.title) > MAX_TITLE_CHARACTERS:
        problem = msg(
            "task.invalid_title", "title: expected at most {maximum} characters", maximum=MAX_TITLE_CHARACTERS
        )
    elif len(spec.files) > MAX_FILES or not all(map(_VALID_FILE_NAME.fullmatch, spec.files)):
        problem = msg(
            "task.invalid_files",
            "files: expected at most {maximum} files, each with a simple name such as backup.tar",
            maximum=MAX_FILES,
        )
    else:
        return
    raise Invalid((), problem)


def _derive_id(actor: str, request_id: str) -> str:
    digest = hashlib.sha256(f"{actor}\0{request_id}".encode()).digest()
    return "".join(_ID_ALPHABET[byte % len(_ID_ALPHABET)] for byte in digest[:_ID_LENGTH])


def _without_input(task: api.Task) -> api.Task:
    task.spec.ClearField("input")
    task.spec.ClearField("files")
    return task
