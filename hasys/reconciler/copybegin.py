"""A worker of replicated directories begins."""

from __future__ import annotations

from collections.abc import Collection, Mapping

import anyio
from anyio import to_thread

from hasys.directories import bypass
from hasys.directories.client import WorkerGone, command, connect
from hasys.postgresql.copy import HIDDEN
from hasys.reconciler.copyaround import Around
from hasys.resources.cgroup import Cgroup
from hasys.resources.output import pipe_of
from hasys.resources.port import Temporary
from hasys.resources.process import Command, start

COMES_UP = 10.0
"""Seconds that a new worker may take until it listens."""
NAME = "directories"
"""Of the workers' cgroups and output, beside the resources of their groups."""


async def begin(around: Around, group: str, cgroup: Cgroup, paths: Mapping[str, Collection[str]]) -> None:
    """Returns when it listens. ``paths``: its directories, each with its excluded paths. Raises ``Temporary``."""
    if cgroup.populated():
        raise Temporary("an earlier worker still waits for the disk of the directories")
    if writers := await to_thread.run_sync(bypass.writers, paths):
        raise Temporary(writers)
    try:
        # The group's own output is removed whenever it leaves this node, but the worker keeps running.
        log = around.outputs.file(f"{HIDDEN}{group}", NAME)
    except OSError as e:
        raise Temporary(f"{around.outputs.directory}: {e.strerror}") from None
    process = await start(Command(command(around.here.run_dir, group)), cgroup, pipe_of(log))
    around.tasks.start_soon(process.wait)
    with anyio.move_on_after(COMES_UP):
        while not process.has_ended():
            try:
                async with connect(around.here.run_dir, group):
                    return
            except WorkerGone:
                await anyio.sleep(0.05)
    raise Temporary(f"the worker of the directories does not start: its output is in {log}")
