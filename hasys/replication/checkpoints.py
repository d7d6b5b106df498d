"""Checkpoints: points in the order of all changes from which on two copies differ by little.

Each opens a new list, everywhere at the same point, and writes back what came before; then the list is *good* there.
"""

from __future__ import annotations

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from functools import partial

from hasys.replication.changes import ObjectId
from hasys.replication.listing import IntentCache
from hasys.replication.messages import MergeSegment, StartCheckpoint, TruncateLog
from hasys.replication.outside import Checkpoint, LocalReplica
from hasys.replication.peer import ReplicationLimits


class CheckpointManager:
    """Those of one writer."""

    def __init__(
        self,
        replica: LocalReplica,
        nodes: frozenset[str],
        random_bytes: Callable[[int], bytes],
        send: Callable[[TruncateLog | MergeSegment], None],
        on_failed: Callable[[str], None],
        on_progress: Callable[[], None],
    ) -> None:
        """``on_progress``: some copy has come further."""
        self.cover = IntentCache(b"")
        """What the newest list covers."""
        self.dirty = True
        """Something may differ from a copy that was equal at the newest good list."""
        self._replica = replica
        self.nodes = nodes
        """Of the group: lists are kept until all of them have a newer one."""
        self._random_bytes = random_bytes
        self._send = send
        self._on_failed = on_failed
        self._on_progress = on_progress
        self._segment_names: list[bytes] = []
        """Of the lists that this writer opened, the oldest first."""
        self.latest = Checkpoint(b"", b"")
        """Opened last."""
        self.retained_segments: Callable[[], AbstractSet[bytes]] = frozenset
        """States that a copy at another site may have now."""
        self._durable_by_node: dict[str, bytes] = {}
        """The newest good list of each node that was heard."""
        self._running_syncs = 0
        self._opened_at = 0.0
        self._last_change = (0, 0.0)

    def begin(self) -> None:
        """Go on with the lists that this copy has."""
        checkpoints = self._replica.log.durable_checkpoints()
        if checkpoints:
            self.cover = IntentCache(checkpoints[-1].max_id)
            self.dirty = any(True for _ in self._replica.log.records_since(checkpoints[-1].name))

    def open(self, max_id: ObjectId, broadcast: Callable[[StartCheckpoint], None]) -> bytes:
        """A new list, here and at all who are told by ``broadcast``. Objects with ids above ``max_id`` are newer."""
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
        """The copy there has everything before that list on its disk."""
        if name not in self._segment_names:
            return
        if self.is_durable_on(node, name):
            return  # a later one was done first
        self._durable_by_node[node] = name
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
        self._merge_unneeded()
        self._on_progress()

    def _merge_unneeded(self) -> None:
        """A node that is away for long must not cost a list every half minute."""
        newest = set(self._durable_by_node.values())
        retained = newest | self.retained_segments()
        last = max(self._segment_names.index(name) for name in newest)
        for name in [name for name in self._segment_names[:last] if name not in retained]:
            self._replica.log.merge(name)
            self._send(MergeSegment(name))
            self._segment_names.remove(name)

    @property
    def is_syncing(self) -> bool:
        """One is under way."""
        return self._running_syncs > 0

    def is_durable_on(self, node: str, name: bytes) -> bool:
        """Is that list, or a newer one, good there?"""
        newest, names = self._durable_by_node.get(node), self._segment_names
        return newest in names and name in names and names.index(newest) >= names.index(name)

    def is_clean_on(self, nodes: AbstractSet[str]) -> bool:
        """Does nothing differ on any of these?"""
        last = self._segment_names[-1] if self._segment_names else b""
        return not self.dirty and all(self._durable_by_node.get(node) == last for node in nodes)

    def is_due(self, now: float, number: int, limits: ReplicationLimits) -> bool:
        """Is it time for another one? ``number`` counts the changes."""
        if number != self._last_change[0]:
            self._last_change = (number, now)
        if self._running_syncs or not self.dirty:
            return False
        idle = now - self._last_change[1] >= limits.idle_delay and self._opened_at <= self._last_change[1]
        if idle or now - self._opened_at >= limits.checkpoint_interval:
            self._opened_at = now
            return True
        return False
