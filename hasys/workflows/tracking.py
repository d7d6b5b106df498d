"""Record a multi-step command in the cluster, so that ``hasys status`` names its remedy if the client dies.

A command must be tracked before the first step after which the service would not return by itself. For users other than
administrators, commands run without a record.
"""

import asyncio
import secrets
import shlex
import socket
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from hasys.api.schema.errors import Denied
from hasys.api.schema.unfinished_commands import (
    GROUP_CHANGE,
    HEARTBEAT_SECONDS,
    NAME_PREFIX,
    SILENCE_SECONDS,
    describe_in_progress,
    is_claimed,
)
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.util.cancellation import finish_despite_cancellation
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import step_progress

if TYPE_CHECKING:
    from hasys.api.client import Client

POLL_SECONDS = 0.5


class Superseded(Refused):
    """The command was taken for interrupted, and its remedy was run. It must neither continue nor roll back."""


class TrackedCommand:
    """The record of a command that this process runs."""

    def __init__(self, cluster: Client, record: pb.UnfinishedCommand) -> None:
        self.is_finished = False
        """Set this before raising an error that leaves nothing to complete or undo."""
        self.superseded: Superseded | None = None
        self._cluster = cluster
        self._record = record
        self._is_stored = True
        self._lock = asyncio.Lock()
        """Keeps a heartbeat from overtaking a change."""

    async def update(self, *, remedy: str | None = None, undo: str | None = None) -> None:
        """Store the record with the given changes. Call this before the step that makes the old values wrong."""
        async with self._lock:
            self._record.remedy = self._record.remedy if remedy is None else remedy
            self._record.undo = self._record.undo if undo is None else undo
            if self._is_stored:
                try:
                    await _send(self._cluster, self._record)
                except Denied:
                    self._is_stored = False
                except NotFound as error:
                    self._is_stored, self.superseded = False, Superseded(str(error))
                    raise self.superseded from None

    async def send_heartbeats(self, owner: asyncio.Task[object] | None) -> None:
        """Repeat the record until the command ends. Cancel its task ``owner`` if it has been superseded."""
        while self._is_stored:
            await asyncio.sleep(HEARTBEAT_SECONDS)
            with suppress(HasysError):  # The command's own requests report an outage.
                await self.update()
        if self.superseded is not None and owner is not None:
            owner.cancel()

    def abandon(self) -> None:
        """Send nothing more, because the log that holds the record has been given up."""
        self._is_stored = False

    async def end(self) -> None:
        """Remove the record if the command is finished, and otherwise mark it as interrupted."""
        async with self._lock:
            if self._is_stored:
                self._is_stored, self._record.interrupted = False, True
                with suppress(HasysError):  # The leader then notices the silence.
                    await _send(self._cluster, self._record, finished=self.is_finished)


@asynccontextmanager
async def track_command(
    cluster: Client,
    subject: str,
    command: str,
    remedy: str,
    *,
    expiry: pb.UnfinishedCommand.Expiry.ValueType = pb.UnfinishedCommand.GroupStarted,
    undo: str = "",
) -> AsyncIterator[TrackedCommand]:
    """Keep a record while the block runs, and leave it behind if the block raises an exception.

    ``subject`` is a group, or else a name with a dot. The record replaces that of an interrupted command with the same
    subject. The other arguments are fields of ``UnfinishedCommand``. Raises ``Refused`` if another command is running.
    """
    status = await _wait_for_turn(cluster, subject)
    if command != GROUP_CHANGE:
        check_no_group_change(_find_record(status, subject))
    record = pb.UnfinishedCommand(
        name=NAME_PREFIX + subject, id=secrets.token_hex(8), group="" if "." in subject else subject, command=command,
        remedy=remedy, host=socket.gethostname(), expiry=expiry, undo=undo,
    )  # fmt: skip
    tracked = TrackedCommand(cluster, record)
    heartbeats = asyncio.create_task(tracked.send_heartbeats(asyncio.current_task()))
    try:
        tracked.is_finished = _find_record(status, subject) is None  # Nothing has been changed yet.
        await tracked.update()
        tracked.is_finished = False
        yield tracked
        tracked.is_finished = True
    finally:
        await finish_despite_cancellation(tracked.end())
        heartbeats.cancel()
        if tracked.superseded is not None:
            raise tracked.superseded


def check_no_group_change(record: pb.UnfinishedCommand | None) -> None:
    """Refuse to replace the record of an interrupted change, which can have the only copy of a merged group."""
    if record is not None and record.command == GROUP_CHANGE:
        raise Refused(
            msg(
                "group_change.unfinished",
                t"a change of {record.group} was interrupted; first run 'hasys protect --group {record.group}'",
            )
        )


async def find_interrupted(cluster: Client, subject: str) -> pb.UnfinishedCommand | None:
    """Return the record that an interrupted command has left. Raises ``Refused`` if that command is still running."""
    return _find_record(await _wait_for_turn(cluster, subject), subject)


async def dismiss(cluster: Client, subject: str, command: str = "") -> None:
    """Remove the record of an interrupted ``command``, or of any. Raises ``Refused`` if it is still running."""
    if (record := await find_interrupted(cluster, subject)) and command in ("", record.command):
        await _send(cluster, pb.UnfinishedCommand(name=record.name), finished=True)


async def wait_for_abandoned_steps(cluster: Client, texts: Collection[str], timeout: float) -> None:
    """Wait for the steps that a command left running on the nodes, because they could stop a restored service again.

    Such a step has one of ``texts`` in its command line. Its progress begins ``timeout`` again.
    """
    attempts, progress = Attempts(timeout, POLL_SECONDS), 0
    async for _ in attempts:
        operations = (obj.operation for obj in (await cluster.list("Operation")).objects)
        pending = (item for item in operations if item.status.state not in ("Succeeded", "Failed"))
        steps = [item for item in pending if any(text in shlex.join(item.spec.command) for text in texts)]
        previous, progress = progress, sum(map(step_progress, steps))
        if progress > previous:
            attempts.end_in(timeout)
        nodes = {item.spec.node for item in steps}
        if not nodes or all(node.state == "Lost" for node in (await cluster.status()).nodes if node.name in nodes):
            return


async def _wait_for_turn(cluster: Client, subject: str) -> pb.ClusterStatus:
    """Return the cluster's status once no command runs for the subject. One that was just killed still seems to."""
    async for _ in Attempts(1.5 * SILENCE_SECONDS, POLL_SECONDS):
        status = next((obj.cluster.status for obj in (await cluster.list("Cluster")).objects), pb.ClusterStatus())
        if (record := _find_record(status, subject)) is None or not is_claimed(record):
            return status
        obstacle = describe_in_progress(record)
    raise Refused(obstacle)


def _find_record(status: pb.ClusterStatus, subject: str) -> pb.UnfinishedCommand | None:
    return next((record for record in status.unfinished_commands if record.name == NAME_PREFIX + subject), None)


async def _send(cluster: Client, record: pb.UnfinishedCommand, *, finished: bool = False) -> None:
    request, path = api.TrackCommandRequest(command=record, finished=finished), "/hasys.v1.Operations/TrackCommand"
    await cluster.call(path, request, api.TrackCommandResponse, SILENCE_SECONDS, changes=True)
