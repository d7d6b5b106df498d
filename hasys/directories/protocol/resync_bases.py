"""The primary's choice of the checkpoints to which the journals of full resyncs refer.

See :mod:`hasys.directories.protocol.resync_journal`.
"""

from collections.abc import Callable, Sequence

from hasys.directories.protocol.connected_replica_state import Peer
from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord, WriteIntentLog
from hasys.directories.protocol.messages import ReplyFlag, ResyncBase, StartResync, ToReceiver, chunk_records
from hasys.directories.protocol.resync_journal import announced_base, names_every_change


class ResyncBases:
    """The bases of the full resyncs that one primary has started and that have not ended."""

    def __init__(
        self,
        log: WriteIntentLog,
        records_since: Callable[[bytes], Sequence[IntentRecord]],
        start_checkpoint: Callable[[], Checkpoint],
    ) -> None:
        self.names: dict[str, bytes] = {}
        """The name of each node's base, whose log segment must not be merged."""
        self._log = log
        self._records_since = records_since
        self._start_checkpoint = start_checkpoint

    def start_messages(self, peer: Peer, start: StartResync) -> Sequence[ToReceiver]:
        """Return the messages that start a resync. The replica logs the records before any file changes."""
        if not start.full or not peer.flags & ReplyFlag.KEEPS_JOURNAL:
            return (start,)
        base, records = self._choose(announced_base(peer.records))
        self.names[peer.node] = base.name
        return ResyncBase(base), start, *chunk_records(records)

    def _choose(self, announced: bytes) -> tuple[Checkpoint, Sequence[IntentRecord]]:
        """Return the replica's own base if the log explains every change since, and otherwise a recent one."""
        durable = self._log.durable_checkpoints()
        for checkpoint in (*(checkpoint for checkpoint in durable if checkpoint.name == announced), *durable[-1:]):
            if names_every_change(records := self._records_since(checkpoint.name)):
                return checkpoint, records
        checkpoint = self._start_checkpoint()
        return checkpoint, self._records_since(checkpoint.name)
