"""Track the checkpoints that asynchronous replicas at other sites have reached.

Every in-sync replica needs the log segments since these checkpoints, because any of them can become the next primary
and must then resume incremental replication.
"""

from __future__ import annotations

from collections.abc import Mapping

from hasys.directories.protocol import messages
from hasys.directories.protocol.async_sender import AsyncSender
from hasys.directories.protocol.change_stream import ChangeStream
from hasys.directories.protocol.environment import Checkpoint, WriteIntentLog
from hasys.directories.protocol.peer import Peer


class RemoteCheckpoints:
    """The checkpoints of all asynchronous replicas, as one primary knows them."""

    def __init__(self, senders: Mapping[str, AsyncSender], log: WriteIntentLog, stream: ChangeStream) -> None:
        self._senders = senders
        self._log = log
        self._stream = stream

    def retained_segments(self) -> frozenset[bytes]:
        """Return the names of the log segments that must not be deleted."""
        return frozenset(
            checkpoint.name for sender in self._senders.values() for checkpoint in sender.possible_checkpoints()
        )

    def _checkpoints(self) -> list[Checkpoint]:
        """Return the remote checkpoints that are durable in the local log."""
        local_names = {checkpoint.name for checkpoint in self._log.durable_checkpoints()}
        return [
            checkpoint
            for sender in self._senders.values()
            for checkpoint in sender.possible_checkpoints()
            if checkpoint.name in local_names
        ]

    def send_segments(self, peer: Peer) -> None:
        """Send the retained log segments to a replica whose resync is about to finish."""
        for checkpoint in self._checkpoints():
            self._stream.send_to(peer, messages.OpenSegment(checkpoint))
            for records in messages.chunk_records(tuple(self._log.records_since(checkpoint.name))):
                self._stream.send_to(peer, records)

    def name(self, peer: Peer) -> None:
        """Send the names of the retained segments to a resynced replica, which then marks them as durable."""
        if checkpoints := self._checkpoints():
            self._stream.send_to(peer, messages.SegmentsDurable(tuple(checkpoint.name for checkpoint in checkpoints)))
