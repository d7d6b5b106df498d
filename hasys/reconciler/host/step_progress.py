"""Let a long node step outlast its timeout for as long as it makes progress.

See docs/development/architecture/processes.md.
"""

import math
from collections.abc import Awaitable, Callable
from pathlib import Path

import anyio

from hasys.api.schema.node_steps.base import LONGEST_TIMEOUT_SECONDS
from hasys.resources.deadline import Deadline, ProgressProbe
from hasys.util.files import read_or_empty
from hasys.v1 import objects_pb2 as pb

REPORTS_PER_TIMEOUT = 12
"""Limits the writes to the store. A step with a timeout of one hour reports every five minutes."""


def is_long_step(spec: pb.OperationSpec) -> bool:
    """Return whether the operation is a step whose work grows with the data. A user's command has a fixed limit."""
    return spec.internal and spec.command[0] == "hasys" and spec.timeout.seconds >= LONGEST_TIMEOUT_SECONDS


class StepDeadline(Deadline):
    """Progress is work that ``disk`` finds, or a change of the file ``notes``. ``report`` receives the step's age."""

    def __init__(
        self, timeout: float, disk: ProgressProbe, notes: Path | None, report: Callable[[int], Awaitable[None]]
    ) -> None:
        super().__init__(timeout, self._check)
        self._disk, self._notes, self._report = disk, notes, report
        self._note, self._has_progressed = b"", False
        self._reported_at = self.began

    async def _check(self) -> str:
        """Move the deadline only together with a report, so that the leader does not give up first."""
        previous, self._note = self._note, read_or_empty(self._notes) if self._notes else b""
        self._has_progressed |= bool(await self._disk()) or self._note != previous
        now = anyio.current_time()
        if self._has_progressed and now >= self._reported_at + self.timeout / REPORTS_PER_TIMEOUT:
            self._has_progressed, self._reported_at = False, now
            self.move_to(now + self.timeout)
            await self._report(math.ceil(now - self.began))
        return ""
