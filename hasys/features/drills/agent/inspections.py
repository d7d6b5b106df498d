"""Run the drills that inspect data: those at a chosen time or backup, and those that keep their sandbox.

Their reports go to ``status.sandbox``. An old backup that does not start says nothing about the next failover.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import anyio
from anyio.abc import TaskGroup

from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import now
from hasys.features.drills.agent.coordinator import DrillCoordinator
from hasys.features.drills.agent.scheduler import ProofDriller
from hasys.features.drills.sandbox.clients import RECORD_NAME, SandboxRecord
from hasys.model.coded_messages import msg
from hasys.model.drill_options import DrillInconclusive, DrillOptions
from hasys.model.errors import HasysError, Refused
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import AgentReport
from hasys.util import dataclass_json
from hasys.util.files import replace_file
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

POLL_SECONDS = 30.0
"""The interval between checks for a status that names a sandbox that has ended."""


class Inspections:
    """Handles the steps that start and end such drills."""

    def __init__(
        self,
        node: str,
        cache: ObjectCache,
        drills: DrillCoordinator,
        proofs: ProofDriller,
        report: Callable[[AgentReport], Awaitable[Sequence[str]]],
        tasks: TaskGroup,
        run_dir: Path,
    ) -> None:
        self._node, self._cache, self._drills, self._proofs = node, cache, drills, proofs
        self._report, self._tasks, self._record_file = report, tasks, run_dir / RECORD_NAME
        self._kept: SandboxRecord | None = None
        self._reporting = anyio.Lock()
        """Keeps the end of one sandbox from being reported after the start of the next."""

    async def run(self) -> None:
        """Correct the status after a sandbox has ended without a leader or with its agent, until cancelled."""
        while True:
            await anyio.sleep(POLL_SECONDS)
            await self._report_ended()

    async def start(self, groups: Sequence[str], options: DrillOptions) -> None:
        """Run a drill until its report is stored. Raises ``HasysError``, also if the drill has failed."""
        results: list[pb.DrillReport | HasysError] = []
        has_result = anyio.Event()

        def deliver(result: pb.DrillReport | HasysError) -> None:
            results.append(result)
            has_result.set()

        self._tasks.start_soon(self._run_drill, groups, options, deliver)
        await has_result.wait()
        if isinstance(report := results[0], HasysError):
            raise report
        report.is_inspection = True
        try:
            async with self._reporting:
                await self._report(AgentReport(drills=(report,)))
        except HasysError:
            if report.HasField("kept_until"):  # Nobody would know of the sandbox.
                await self._drills.cancel(groups)
            raise
        if report.trouble:
            raise Refused(get_prose(report, "trouble"))

    async def cancel(self, groups: Sequence[str]) -> None:
        """End the drill that includes one of the groups, if there is one, and wait until its data is removed."""
        if self._kept and set(groups) & set(self._kept.groups):
            self._kept = None
        await self._drills.cancel(groups)
        await self._report_ended()

    async def _run_drill(
        self, groups: Sequence[str], options: DrillOptions, deliver: Callable[[pb.DrillReport | HasysError], None]
    ) -> None:
        kept: list[SandboxRecord] = []

        def on_kept(report: pb.DrillReport, record: SandboxRecord) -> None:
            self._write_record(record)
            self._kept = record
            kept.append(record)
            report.kept_until.seconds = now().seconds + options.keep_seconds
            deliver(report)

        reason = msg("agent.sandbox_expired", "the time of the last sandbox ran out")
        try:
            async with self._proofs.suspended():
                deliver(await self._drills.run(groups, options.limit_seconds, options.from_backup, options, on_kept))
        except HasysError as e:
            reason = str(e)
            deliver(e)
        except Exception as e:  # Do not affect the groups on this node.
            log.exception("unexpected error in a drill")
            reason = msg("agent.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e)
            deliver(DrillInconclusive(reason))
        for record in kept:
            log.info("the sandbox of %s has ended: %s", ", ".join(groups), reason)
            self._kept = None
            with suppress(OSError):
                self._write_record(replace(record, end_reason=reason))
            await self._report_ended()

    def _write_record(self, record: SandboxRecord) -> None:
        replace_file(self._record_file, dataclass_json.encode(record), durable=False)

    async def _report_ended(self) -> None:
        async with self._reporting:
            for name, group in list(self._cache.groups.items()):
                stored, is_kept = group.status.sandbox, self._kept and name in self._kept.groups
                if stored.node == self._node and stored.HasField("kept_until") and not is_kept:
                    report = pb.DrillReport()
                    report.CopyFrom(stored)
                    report.ClearField("kept_until")
                    report.groups[:] = [name]  # The others may be in a newer sandbox.
                    report.ClearField("trouble")  # It may be about one of them.
                    with suppress(HasysError):
                        await self._report(AgentReport(drills=(report,)))
