"""The states that copies at another site have. All copies need their lists: whoever writes next goes on from there."""

from __future__ import annotations

from collections.abc import Mapping

from hasys.replication import messages
from hasys.replication.outside import Checkpoint, WriteIntentLog
from hasys.replication.peer import Peer
from hasys.replication.rounds import AsyncSender
from hasys.replication.stream import ChangeStream


class RemoteCheckpoints:
    """Of one writer."""

    def __init__(self, senders: Mapping[str, AsyncSender], log: WriteIntentLog, stream: ChangeStream) -> None:
        self._senders = senders
        self._log = log
        self._stream = stream

    def retained_segments(self) -> frozenset[bytes]:
        """Names of lists that must not go."""
        return frozenset(
            checkpoint.name for sender in self._senders.values() for checkpoint in sender.possible_checkpoints()
        )

    def _checkpoints(self) -> list[Checkpoint]:
        local_names = {checkpoint.name for checkpoint in self._log.durable_checkpoints()}
        return [
            checkpoint
            for sender in self._senders.values()
            for checkpoint in sender.possible_checkpoints()
            if checkpoint.name in local_names
        ]

    def send_segments(self, peer: Peer) -> None:
        """A copy that is about to be whole gets the lists."""
        for checkpoint in self._checkpoints():
            self._stream.send_to(peer, messages.OpenSegment(checkpoint))
            for records in messages.chunk_records(tuple(self._log.records_since(checkpoint.name))):
                self._stream.send_to(peer, records)

    def name(self, peer: Peer) -> None:
        """One that is whole hears which of its lists they are."""
        if checkpoints := self._checkpoints():
            self._stream.send_to(peer, messages.SegmentsDurable(tuple(checkpoint.name for checkpoint in checkpoints)))
