"""Tells the store what an operator did here while there was no majority, and what the guard did or found after a
reset, when the store is there: nothing of it is lost."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

from anyio import to_thread
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.kinds import Ref
from hasys.guard.client import FenceReport, OverrideReport
from hasys.guard.protocol import ADOPTED_CAUSE
from hasys.model import events
from hasys.reconciler.aside import SplitBrainRecorder
from hasys.reconciler.cluster import AgentReport
from hasys.reconciler.link import GuardConnection
from hasys.reconciler.telling import ChangeSender
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)


class GuardReporter(ChangeSender):
    """One per agent. ``notify`` when the store was read anew, or the guard said something about an oath."""

    def __init__(
        self,
        guard: GuardConnection,
        report: Callable[[AgentReport], Awaitable[Sequence[str]]],
        node: str,
        recorder: SplitBrainRecorder | None = None,
    ) -> None:
        super().__init__("what the guard has to say is not reported yet")
        self._guard = guard
        self._report = report
        self._node = node
        self._recorder = recorder
        """None: nothing is kept aside."""

    async def _send(self) -> None:
        if not self._guard.has_unreported:
            return
        reports = await self._guard.fetch_override_reports()
        notes = await self._guard.fetch_notes()
        if reports or notes:
            events = [self._override_event(await self._record_split_brain(report)) for report in reports]
            events += [note_to_event(note, self._node) for note in notes]
            await self._report(AgentReport(events=tuple(events)))
        if notes:
            await self._guard.ack_notes(notes[-1].serial)
        await self._guard.ack_override_reports(reports[-1].serial if reports else 0)

    async def _record_split_brain(self, report: OverrideReport) -> OverrideReport:
        """What did not become the cluster's history is written down first; the report then says where."""
        if report.begun or self._recorder is None or report.cause.startswith(ADOPTED_CAUSE):
            return report
        path = self._recorder.path_for(report)
        try:
            await to_thread.run_sync(self._recorder.write, report)
        except OSError as e:
            log.warning("%s: not kept aside: %s", path, e.strerror)
            return report
        return replace(report, cause=f"{report.cause}; what ran there meanwhile: {path} on {self._node}")

    def _override_event(self, report: OverrideReport) -> pb.Event:
        reason = "OathSworn" if report.begun else "OathEnded"
        return pb.Event(
            type=events.get_reason(reason).severity.value,
            reason=reason,
            message=events.format_message(reason, group=report.group, node=self._node, cause=report.cause),
            actor=f"agent/{self._node}",
            node=self._node,
            regarding=Ref("Group", "", report.group).key(),
            epoch=report.epoch,
            time=Timestamp(seconds=int(report.time), nanos=int(report.time % 1 * 1e9)),
        )


def note_to_event(note: FenceReport, node: str) -> pb.Event:
    """What the guard of a node noted, for the store."""
    definition = events.CATALOG.get(
        note.reason, events.get_reason("GuardFenced")
    )  # a newer guard may have more reasons
    return pb.Event(
        type=definition.severity.value,
        reason=definition.name,
        message=events.format_message(definition.name, group=note.groups, node=node, cause=note.cause),
        actor=f"guard/{node}",
        node=node,
        regarding=Ref("Node", "", node).key(),
        epoch=note.epoch,
        time=Timestamp(seconds=int(note.time), nanos=int(note.time % 1 * 1e9)),
    )
