"""The node service of ScheduledJobs resources: it keeps the jobs behind their gates, also on a Standby."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from functools import partial

import anyio
from anyio import to_thread

from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.components import Components
from hasys.resources.scheduled_jobs.job_files import JobFiles
from hasys.resources.scheduled_jobs.kind_registration import OPEN_JOB_FILES
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

CHECK_SECONDS = 10.0
LEAD_SECONDS = 0.5
"""cron reads changed files when a minute begins, so one check falls just before that."""


class GateMaintainer:
    """Restores the gates that an edit or a package upgrade has removed."""

    def __init__(self, node: str, cache: ObjectCache, open_files: Callable[[str], JobFiles]) -> None:
        self._node, self._cache, self._open_files = node, cache, open_files
        self._checked: dict[str, tuple[list[str], JobFiles]] = {}
        self._threads = anyio.CapacityLimiter(1)

    async def run(self) -> None:
        while True:
            await anyio.sleep(CHECK_SECONDS - (time.time() + LEAD_SECONDS) % CHECK_SECONDS)
            for group in list(self._cache.groups):
                if (selection := self._selection_of(group)) is None:
                    self._checked.pop(group, None)
                    continue
                try:
                    await to_thread.run_sync(
                        self._check, group, selection, limiter=self._threads, abandon_on_cancel=True
                    )
                except Exception:  # A file of any content must not crash the agent.
                    log.exception("%s: cannot put the scheduled jobs behind their gate", group)

    def _selection_of(self, name: str) -> list[str] | None:
        group = self._cache.groups.get(name)
        if group is not None and any(node.name == self._node for node in group.spec.nodes):
            for resource in self._cache.resources(name).values():
                if isinstance(resource, pb.ScheduledJobs) and not resource.metadata.HasField("deleting"):
                    return [*resource.spec.timers, *resource.spec.files]
        return None

    def _check(self, group: str, selection: list[str]) -> None:
        previous, files = self._checked.pop(group, None) or (None, self._open_files(group))
        if previous != selection or files.machine.has_changed():
            with files.locked():
                # A command may have released a job while this thread waited for the lock.
                if anyio.from_thread.run_sync(self._selection_of, group) != selection:
                    return
                files.maintain(selection)
        self._checked[group] = selection, files


async def wire(agent: Components) -> None:
    open_files: Callable[[str], JobFiles] = partial(JobFiles, quarantine_dir=agent.config.quarantine_index_dir)
    agent.services[OPEN_JOB_FILES] = open_files
    agent.start(GateMaintainer(agent.node, agent.cache, open_files))
