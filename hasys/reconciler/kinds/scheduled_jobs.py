"""The node service of ScheduledJobs resources: it keeps the jobs behind their gates, also on a Standby."""

import logging
import time
from collections.abc import Callable
from functools import partial

import anyio

from hasys.model.coded_messages import msg
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.components import Components
from hasys.reconciler.monitoring.incomplete_checks import IncompleteChecks, get_incomplete_checks
from hasys.resources.scheduled_jobs.job_files import JobFiles
from hasys.resources.scheduled_jobs.kind_registration import LOCAL_JOBS, OPEN_JOB_FILES
from hasys.resources.scheduled_jobs.local_jobs import LocalJobs
from hasys.util.async_commands import run_abandonable
from hasys.util.worker import Worker, WorkerFailed
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

CHECK_SECONDS = 10.0
LEAD_SECONDS = 0.5
"""cron reads changed files when a minute begins, so one check falls just before that."""


class GateMaintainer:
    """Restores the gates that an edit or a package upgrade has removed."""

    def __init__(
        self,
        node: str,
        cache: ObjectCache,
        open_files: Callable[[str], JobFiles],
        jobs: Worker[LocalJobs],
        checks: IncompleteChecks,
    ) -> None:
        self._node, self._cache, self._open_files, self._jobs, self._checks = node, cache, open_files, jobs, checks
        self._retry_at: dict[str, float] = {}
        """The groups that have jobs here, each with the earliest time of its next check."""
        self._threads = anyio.CapacityLimiter(1)

    async def run(self) -> None:
        while True:
            await anyio.sleep(CHECK_SECONDS - (time.time() + LEAD_SECONDS) % CHECK_SECONDS)
            await self.check_groups()

    async def check_groups(self) -> None:
        for group in {*self._cache.groups, *self._retry_at}:
            try:
                await self._check_group(group)
            except (WorkerFailed, OSError) as error:
                cause = msg(
                    "jobs.unchecked",
                    "the scheduled jobs of {group} cannot be kept on one node: {cause}",
                    group=group,
                    cause=str(error),
                )
                pause = self._checks.fail(f"jobs of {group}", cause)
                self._retry_at[group] = anyio.current_time() + (pause if isinstance(error, WorkerFailed) else 0.0)
            except Exception:  # A file of any content must not crash the agent.
                log.exception("%s: cannot put the scheduled jobs behind their gate", group)

    async def _check_group(self, group: str) -> None:
        if (selection := self._selection_of(group)) is None:
            if self._retry_at.pop(group, None) is None:
                return
            await self._jobs.run(LocalJobs.forget, group)
        elif anyio.current_time() < self._retry_at.setdefault(group, 0.0):
            return
        elif not await self._jobs.run(LocalJobs.is_maintained, group, selection):
            await run_abandonable(self._maintain, group, selection, limiter=self._threads)
        self._checks.update(f"jobs of {group}")

    def _selection_of(self, name: str) -> list[str] | None:
        group = self._cache.groups.get(name)
        if group is not None and any(node.name == self._node for node in group.spec.nodes):
            for resource in self._cache.resources(name).values():
                if isinstance(resource, pb.ScheduledJobs) and not resource.metadata.HasField("deleting"):
                    return [*resource.spec.timers, *resource.spec.files]
        return None

    def _maintain(self, group: str, selection: list[str]) -> None:
        with self._open_files(group).locked():
            # A command may have released a job while this thread waited for the lock.
            if anyio.from_thread.run_sync(self._selection_of, group) == selection:
                self._jobs.call(LocalJobs.maintain, group, selection)


async def wire(agent: Components) -> None:
    open_files: Callable[[str], JobFiles] = partial(JobFiles, quarantine_dir=agent.config.quarantine_index_dir)
    jobs = Worker(partial(LocalJobs, agent.config.quarantine_index_dir))
    agent.services[OPEN_JOB_FILES], agent.services[LOCAL_JOBS] = open_files, jobs
    agent.start(GateMaintainer(agent.node, agent.cache, open_files, jobs, get_incomplete_checks(agent)))
