"""Move scheduled jobs into a group that is being changed, or back to where they came from."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import schedule_steps
from hasys.features.protect.workflow.jobs import copy_jobs
from hasys.model.coded_messages import msg
from hasys.workflows.node_calls import CallError, call_step
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client


@dataclass(frozen=True, slots=True)
class JobTransfer:
    """The jobs that a group gains. Every method can be repeated."""

    cluster: Client
    group: str
    holder: str
    jobs: Mapping[str, Sequence[str]]
    """The jobs by their former group, which is "" for those that had none."""
    on_warning: ProgressCallback

    async def hold(self) -> None:
        """Put the jobs behind the group's gate on the holder, so that none starts a unit during the change."""
        if names := [name for own in self.jobs.values() for name in own]:
            await call_step(self.cluster, self.holder, schedule_steps.take(self.group, names))

    async def complete(self, nodes: Sequence[str]) -> None:
        if self.jobs:
            await self.hold()  # Until a merged group is deleted, the agent restores its gates.
            try:
                await copy_jobs(self.cluster, self.group, self.holder, nodes)
                for former, node in product(filter(None, self.jobs), nodes):
                    await call_step(self.cluster, node, schedule_steps.release(former, None, ""))
            except CallError as error:  # The comparison reports what a node lacks, and an undo would be an outage.
                self.on_warning(
                    msg(
                        "group_change.jobs_not_copied",
                        t"the jobs were not copied ({error}); run 'hasys doctor diff {self.group} --fix'",
                    )
                )

    async def undo(self, nodes: Sequence[str]) -> None:
        for former, names in self.jobs.items():
            if former:
                await call_step(self.cluster, self.holder, schedule_steps.take(former, list(names)))
                await copy_jobs(self.cluster, former, self.holder, nodes)
            else:
                for node in nodes:
                    await call_step(self.cluster, node, schedule_steps.release(self.group, list(names), self.holder))
