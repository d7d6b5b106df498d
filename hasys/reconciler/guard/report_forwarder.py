"""Forward the guard's reports as events. The guard keeps each until it is committed or saved.

The reports cover quorum overrides on this node, the guard's own actions, and what it found after a reset.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

import anyio
from anyio import to_thread
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.kinds import Ref
from hasys.guard.client import FenceReport, OverrideReport
from hasys.model import compat, event_catalog
from hasys.model.coded_messages import msg
from hasys.reconciler.cluster.lone_history import LoneHistory
from hasys.reconciler.cluster.split_brain_record import SplitBrainRecorder
from hasys.reconciler.cluster.store_client import AgentReport, set_reported_prose
from hasys.reconciler.guard.connection import GuardConnection
from hasys.reconciler.state_sender_base import ChangeSender
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

DELIVERY_SECONDS = 3.0
"""The time after which a delivery is repeated. An event keeps its ID, so it is recorded only once."""
_GROUP_REASONS = ("SplitBrain", "GroupInterrupted", "GroupRestored")
"""The reasons of the guard's reports that concern a single group."""


class GuardReporter(ChangeSender):
    """Turns the guard's reports into events.

    Call ``notify`` after a relist, and when the guard reports a change to a quorum override.
    """

    def __init__(
        self,
        guard: GuardConnection,
        report: Callable[[AgentReport], Awaitable[Sequence[str]]],
        node: str,
        recorder: SplitBrainRecorder | None = None,
        history: LoneHistory | None = None,
    ) -> None:
        super().__init__("cannot forward the guard's reports yet")
        self._guard = guard
        self._report = report
        self._node = node
        self._history = history
        self._recorder = recorder
        """The recorder for split-brain episodes, or None to record none."""

    async def _send(self) -> None:
        if not self._guard.has_unreported:
            return
        reports = await self._guard.fetch_override_reports()
        notes = await self._guard.fetch_notes()
        if reports or notes:
            events = [event for report in reports for event in await self._describe_override(report)]
            events += [note_to_event(note, self._node) for note in notes]
            with anyio.move_on_after(DELIVERY_SECONDS) as scope:
                await self._report(AgentReport(events=tuple(events)))
            if scope.cancelled_caught:  # With a full disk and no leader, later reports must still become visible.
                self.schedule_send()
                return
        if notes:
            await self._guard.ack_notes(notes[-1].serial)
        await self._guard.ack_override_reports(reports[-1].serial if reports else 0)

    async def _describe_override(self, report: OverrideReport) -> list[pb.Event]:
        """Return the events of a report. To people, an override by the two-node policy is a failover."""
        history, event = self._history, self._build_quorum_override_event(await self._record_split_brain(report))
        start_id = f"{event.id}-start"
        start = await history.describe_takeover(report, start_id) if history is not None else None
        if start is not None or report.adopted:
            event.type, event.internal = event_catalog.Severity.NORMAL.value, True
        if start is None:
            return [event]
        start.id = start_id
        start.time.CopyFrom(event.time)
        return [start, event]

    async def _record_split_brain(self, report: OverrideReport) -> OverrideReport:
        """Write a split-brain record for an override that ended without being adopted, and add its path to the
        report.
        """
        if report.begun or self._recorder is None or report.adopted or compat.says_adopted(report.cause):
            return report
        path = self._recorder.path_for(report)
        try:
            await to_thread.run_sync(self._recorder.write, report)
        except OSError as e:
            log.warning("%s: cannot write the split-brain record: %s", path, e.strerror)
            return report
        return replace(
            report,
            cause=msg("agent.split_brain_record", t"{report.cause}; a record of what ran is in {path} on {self._node}"),
        )

    def _build_quorum_override_event(self, report: OverrideReport) -> pb.Event:
        reason = "OathSworn" if report.begun else "OathEnded"
        event = pb.Event(
            type=event_catalog.get_reason(reason).severity.value,
            reason=reason,
            id=f"{self._node}-override-{report.serial}",
            actor=f"agent/{self._node}",
            node=self._node,
            regarding=Ref("Group", "", report.group).key(),
            epoch=report.epoch,
            time=Timestamp(seconds=int(report.time), nanos=int(report.time % 1 * 1e9)),
        )
        message = event_catalog.format_message(reason, group=report.group, node=self._node, cause=report.cause)
        set_reported_prose(event, message=message)
        return event


def note_to_event(note: FenceReport, node: str) -> pb.Event:
    """Convert a report from the guard of ``node``, such as one about a fence or a machine reset, to an event."""
    # A newer guard may have more reasons.
    definition = event_catalog.CATALOG.get(note.reason, event_catalog.get_reason("GuardFenced"))
    subject = Ref("Group", "", note.groups) if note.reason in _GROUP_REASONS else Ref("Node", "", node)
    event = pb.Event(
        type=definition.severity.value,
        reason=definition.name,
        id=f"{node}-guard-{note.serial}",
        actor=f"guard/{node}",
        node=node,
        regarding=subject.key(),
        epoch=note.epoch,
        time=Timestamp(seconds=int(note.time), nanos=int(note.time % 1 * 1e9)),
    )
    message = event_catalog.format_message(definition.name, group=note.groups, node=node, cause=note.cause)
    # The availability report shows the cause of an interruption.
    set_reported_prose(event, message=message, cause=note.cause if note.reason == "GroupInterrupted" else "")
    return event
