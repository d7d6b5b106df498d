"""The process that runs the command of one task and records its result.

The store calls ``launch``, which starts ``run`` independently of all hasys processes, because a command such as
``hasys cluster restore`` stops them. The arguments of both are the task's directory, the client settings and node.yaml.
Their standard input has the task's secrets.
"""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from hasys.api.client.impersonation import REQUESTER_VARIABLE
from hasys.api.server.task_directory import START_SECONDS, TaskDirectory
from hasys.config import CONFIG_VARIABLE
from hasys.model.stored_commands import respell_arguments
from hasys.model.task_states import CANCELLED, FAILED, JOIN_FILE_VARIABLE, RUNNING, SUCCEEDED
from hasys.util import systemd
from hasys.util.files import create_and_sync_file, memory_file
from hasys.util.waiting import wait_until
from hasys.v1 import api_pb2 as api

_POLL_SECONDS = 0.2
_SERVICE_VARIABLES = ("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "INVOCATION_ID", "JOURNAL_STREAM")
"""The variables that belong to the store's own service."""


def launch(directory: TaskDirectory, *settings: str) -> None:
    """Start the runner in the background. If it cannot start, record the task as failed."""
    command = [sys.executable, "-P", "-m", __spec__.name, "run", str(directory.path), *settings]
    environment = {name: value for name, value in os.environ.items() if name not in _SERVICE_VARIABLES}
    if os.geteuid() == 0 and systemd.is_running():
        # A scope leaves the store's control group, and keeps alive the daemons that the command starts.
        unit = f"--unit=hasys-task-{directory.path.name}"
        command = ["systemd-run", "--quiet", "--collect", "--scope", unit, *command]
    with directory.errors_file.open("ab") as errors:
        # The runner outlives this process.
        runner = subprocess.Popen(  # noqa: TID251
            command, env=environment, stdout=errors, stderr=errors, start_new_session=True
        )
    wait_until(lambda: runner.poll() is not None or directory.is_claimed(), START_SECONDS)
    if runner.returncode is not None and not directory.is_claimed():
        with directory.claim():
            if (task := directory.read()) is not None:
                task.exit_status = runner.returncode
                directory.finish(task, FAILED)


def run(directory: TaskDirectory, client_settings: str, config_file: str) -> None:
    """Run the task's command, unless it has been run before."""
    with suppress(OSError):  # The store is protected from the out-of-memory killer, but a task must not be.
        Path("/proc/self/oom_score_adj").write_text("0")
    with directory.claim():
        task = directory.read()
        if task is None or task.state != RUNNING:
            return
        try:
            task.exit_status = _run_command(directory, task, _environment(task, client_settings, config_file))
        except OSError as error:
            task.exit_status = 1
            with suppress(OSError):
                directory.errors_file.write_text(f"{error}\n")
        failure = CANCELLED if directory.cancel_marker.exists() else FAILED
        directory.finish(task, failure if task.exit_status else SUCCEEDED)


def _environment(task: api.Task, client_settings: str, config_file: str) -> dict[str, str]:
    return os.environ | {
        "HASYS_CONTEXT": client_settings,
        CONFIG_VARIABLE: config_file,
        REQUESTER_VARIABLE: f"{task.actor}, approved by {task.approver}" if task.approver else task.actor,
        "HASYS_LANG": "ko" if task.spec.language == "ko" else "en",
        "HOME": os.environ.get("HOME", "/root"),
        "PYTHONIOENCODING": "utf-8",
        "PYTHONUNBUFFERED": "1",
    }


def _open_secrets(task: api.Task, stack: ExitStack) -> dict[str, int]:
    """Return the descriptor of an in-memory file for each option that takes a secret."""
    values = api.TaskSpec.FromString(sys.stdin.buffer.read()).secrets if task.spec.secrets else task.spec.secrets
    descriptors = {name: stack.enter_context(memory_file(values[name])).fileno() for name in task.spec.secrets}
    for descriptor in descriptors.values():
        os.fchmod(descriptor, 0o600)
    return descriptors


def _run_command(directory: TaskDirectory, task: api.Task, environment: dict[str, str]) -> int:
    environment = environment | {JOIN_FILE_VARIABLE: str(directory.join_file)}
    arguments = respell_arguments(task.spec.arguments)
    for name, content in task.spec.files.items():
        create_and_sync_file(directory.work_dir / name, content)
    with (
        memory_file(task.spec.input.encode()) as stdin,
        directory.output_file.open("wb") as stdout,
        directory.errors_file.open("wb") as stderr,
        ExitStack() as stack,
    ):
        secrets = _open_secrets(task, stack)
        options = [f"--{name}=/dev/fd/{descriptor}" for name, descriptor in secrets.items()]
        # A process that inherits an ignored SIGINT could not be cancelled.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        # A task runs until it ends or the user cancels it.
        child = subprocess.Popen(  # noqa: TID251
            [sys.executable, "-P", "-m", "hasys", *arguments[:2], *options, *arguments[2:]],
            cwd=directory.work_dir, env=environment, stdin=stdin, stdout=stdout, stderr=stderr, process_group=0,
            pass_fds=tuple(secrets.values()),
        )  # fmt: skip
    while not directory.cancel_marker.exists():
        with suppress(subprocess.TimeoutExpired):
            return child.wait(_POLL_SECONDS)
    with suppress(ProcessLookupError):
        os.killpg(child.pid, signal.SIGINT)
    return child.wait()


if __name__ == "__main__":
    (launch if sys.argv[1] == "launch" else run)(TaskDirectory(Path(sys.argv[2])), *sys.argv[3:])
