"""Start the worker process for a group's replicated directories."""

from __future__ import annotations

from collections.abc import Collection, Mapping

import anyio
from anyio import to_thread

from hasys.directories.client import WorkerGone, connect, worker_command
from hasys.directories.storage import bypass_detection
from hasys.reconciler.replicas.directory.context import DirectoryContext
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import pipe_path
from hasys.resources.application.process import CommandSpec, start
from hasys.resources.driver import TemporaryError
from hasys.resources.postgresql.replica import REPLICA_GROUP_PREFIX

START_TIMEOUT_SECONDS = 10.0
"""The time that a new worker may take to accept connections."""
WORKER_NAME = "directories"
"""The name of a worker's cgroup and output file, used in place of a resource name."""


async def start_worker(
    context: DirectoryContext, group: str, cgroup: Cgroup, paths: Mapping[str, Collection[str]]
) -> None:
    """Start a worker and return when it accepts connections.

    ``paths`` maps each directory to its excluded paths. Raises ``TemporaryError``.
    """
    if cgroup.is_populated():
        raise TemporaryError("an earlier worker still waits for the disk of the directories")
    if writers := await to_thread.run_sync(bypass_detection.describe_writers, paths):
        raise TemporaryError(writers)
    try:
        # The group's own output is removed whenever it leaves this node, but the worker keeps running.
        log_file = context.outputs.ensure_file(f"{REPLICA_GROUP_PREFIX}{group}", WORKER_NAME)
    except OSError as e:
        raise TemporaryError(f"{context.outputs.directory}: {e.strerror}") from None
    process = await start(CommandSpec(worker_command(context.local.run_dir, group)), cgroup, pipe_path(log_file))
    context.tasks.start_soon(process.wait)
    with anyio.move_on_after(START_TIMEOUT_SECONDS):
        while not process.has_exited():
            try:
                async with connect(context.local.run_dir, group):
                    return
            except WorkerGone:
                await anyio.sleep(0.05)
    raise TemporaryError(f"the worker of the directories does not start: its output is in {log_file}")
