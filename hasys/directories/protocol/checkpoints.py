"""Checkpoints, which bound the difference between two replicas.

A checkpoint opens a new segment of the write-intent log at the same position in the change stream on every replica, and
flushes all earlier changes to disk. Once that flush has completed on a replica, the checkpoint is *durable* there.
"""

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from functools import partial

from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.connected_replica_state import ReplicationLimits
from hasys.directories.protocol.environment_interfaces import Checkpoint, LocalReplica
from hasys.directories.protocol.intent_cache import IntentCache
from hasys.directories.protocol.messages import MergeSegment, StartCheckpoint, TruncateLog


class CheckpointManager:
    """Creates the checkpoints of one primary and tracks on which replicas they are durable."""

    def __init__(
        self,
        replica: LocalReplica,
        nodes: frozenset[str],
        random_bytes: Callable[[int], bytes],
        send: Callable[[TruncateLog | MergeSegment], None],
        on_failed: Callable[[str], None],
        on_progress: Callable[[], None],
        retained_segments: Callable[[], AbstractSet[bytes]],
    ) -> None:
        """Create the manager.

        ``on_progress`` is called when a checkpoint has become durable on some replica. ``retained_segments`` returns
        the names of the checkpoints at which an asynchronous replica may currently be.
        """
        self.cover = IntentCache(b"")
        """The records that the newest log segment already contains."""
        self.dirty = True
        """Whether this replica may differ from one that was identical at the newest durable checkpoint."""
        self._replica = replica
        self.nodes = nodes
        """The nodes of the group. A log segment is kept until all of them have a newer durable checkpoint."""
        self._random_bytes = random_bytes
        self._send = send
        self._on_failed = on_failed
        self._on_progress = on_progress
        self._segment_names: list[bytes] = []
        """The names of the log segments that this primary has opened, oldest first."""
        self.latest = Checkpoint(b"", b"")
        """The most recently opened checkpoint."""
        self._retained_segments = retained_segments
        self._durable_by_node: dict[str, bytes] = {}
        """The newest durable checkpoint of each node that has reported one."""
        self._running_syncs = 0
        self._opened_at = 0.0
        self._last_change = (0, 0.0)

    def begin(self) -> None:
        """Continue from the newest durable checkpoint in the local log."""
        checkpoints = self._replica.log.durable_checkpoints()
        if checkpoints:
            self.cover = IntentCache(checkpoints[-1].max_id)
            self.dirty = any(True for _ in self._replica.log.records_since(checkpoints[-1].name))

    def open(self, max_id: ObjectId, broadcast: Callable[[StartCheckpoint], None]) -> bytes:
        """Start a checkpoint and return its name.

        ``broadcast`` sends the checkpoint to the other replicas. Objects with an ID greater than ``max_id`` are newer
        than the checkpoint.
        """
        checkpoint = self.latest = Checkpoint(self._random_bytes(8), max_id)
        self._replica.log.open(checkpoint)
        self.cover = IntentCache(max_id)
        self.dirty = True
        self._segment_names.append(checkpoint.name)
        self._running_syncs += 1
        broadcast(StartCheckpoint(checkpoint))
        self._replica.objects.sync(partial(self._on_synced, checkpoint.name))
        return checkpoint.name

    def _on_synced(self, name: bytes, error: str) -> None:
        self._running_syncs -= 1
        if error:
            self._on_failed(error)
        else:
            self._replica.log.mark_durable(name, partial(self.on_durable, self._replica.node, name))

    def on_durable(self, node: str, name: bytes) -> None:
        """Record that a checkpoint is durable on a node, and drop or merge the segments that are no longer needed."""
        if name not in self._segment_names or node not in self.nodes:
            return
        if self.is_durable_on(node, name):
            return  # a later checkpoint completed first
        self._durable_by_node[node] = name
        for departed in self._durable_by_node.keys() - self.nodes:  # Its segment is about to be dropped.
            del self._durable_by_node[departed]
        if node == self._replica.node and name == self._segment_names[-1]:
            self.dirty = bool(self.cover)
        oldest = min(
            self._segment_names.index(self._durable_by_node[n]) if n in self._durable_by_node else -1
            for n in self.nodes
        )
        if oldest > 0 or (oldest == 0 and len(self._durable_by_node) == len(self.nodes)):
            self._replica.log.drop_before(self._segment_names[oldest])
            self._send(TruncateLog(self._segment_names[oldest]))
            del self._segment_names[:oldest]
        self._merge_unneeded_log_segments()
        self._on_progress()

    def _merge_unneeded_log_segments(self) -> None:
        """Merge the write-intent log segments that do not start at any replica's newest durable checkpoint.

        Otherwise the log would grow by one segment at every checkpoint while a node is away.
        """
        newest = set(self._durable_by_node.values())
        retained = newest | self._retained_segments()
        last = max(self._segment_names.index(name) for name in newest)
        for name in [name for name in self._segment_names[:last] if name not in retained]:
            self._replica.log.merge(name)
            self._send(MergeSegment(name))
            self._segment_names.remove(name)

    @property
    def is_syncing(self) -> bool:
        """Whether a checkpoint is being flushed to the local disk."""
        return self._running_syncs > 0

    def is_durable_on(self, node: str, name: bytes) -> bool:
        """Return whether the named checkpoint or a newer one is durable on the node."""
        newest, names = self._durable_by_node.get(node), self._segment_names
        return newest in names and name in names and names.index(newest) >= names.index(name)

    def is_fully_checkpointed_on(self, nodes: AbstractSet[str]) -> bool:
        """Return whether all these nodes have the latest checkpoint and nothing has changed since."""
        last = self._segment_names[-1] if self._segment_names else b""
        return not self.dirty and all(self._durable_by_node.get(node) == last for node in nodes)

    def start_next_interval_if_due(self, now: float, number: int, limits: ReplicationLimits, is_waiting: bool) -> bool:
        """Return whether the next checkpoint is due, and restart the interval if it is.

        ``number`` is the sequence number of the latest change. An application that ``is_waiting`` is not idle: a new
        segment would make it wait for the log once more.
        """
        if number != self._last_change[0] or is_waiting:
            self._last_change = (number, now)
        if not self._segment_names and not self.dirty:  # The first writes after a switchover go first, too.
            self._opened_at = now + min(0.0, limits.idle_delay - limits.checkpoint_interval)
        if self._running_syncs or not self.dirty:
            return False
        idle = now - self._last_change[1] >= limits.idle_delay and self._opened_at <= self._last_change[1]
        if idle or now - self._opened_at >= limits.checkpoint_interval:
            self._opened_at = now
            return True
        return False
