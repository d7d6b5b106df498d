"""Move scheduled jobs into a group that is being changed, or back to where they came from."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import schedule_steps
from hasys.workflows.node_calls import call_step
from hasys.workflows.protection.jobs import copy_jobs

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

    async def hold(self) -> None:
        """Put the jobs behind the group's gate on the holder, so that none starts a unit during the change."""
        if names := [name for own in self.jobs.values() for name in own]:
            await call_step(self.cluster, self.holder, schedule_steps.take(self.group, names))

    async def complete(self, nodes: Sequence[str]) -> None:
        if self.jobs:
            await self.hold()  # Until a merged group is deleted, the agent restores its gates.
            await copy_jobs(self.cluster, self.group, self.holder, nodes)
        for former in filter(None, self.jobs):
            for node in nodes:
                await call_step(self.cluster, node, schedule_steps.release(former, None, ""))

    async def undo(self, nodes: Sequence[str]) -> None:
        for former, names in self.jobs.items():
            if former:
                await call_step(self.cluster, self.holder, schedule_steps.take(former, list(names)))
                await copy_jobs(self.cluster, former, self.holder, nodes)
            else:
                for node in nodes:
                    await call_step(self.cluster, node, schedule_steps.release(self.group, list(names), self.holder))
