"""Announce the scattered writes of a busy file to the other replicas, instead of syncing a record for each.

In a large file, nearly every random write is the first in its extent. Under a provisional record, such a write waits
only until every receiver has its exact record in memory. Whichever replica survives a crash therefore knows every
extent that any replica has written. See :mod:`hasys.directories.protocol.provisional_records`.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from math import inf

from hasys.directories.protocol.change_stream import ChangeStream
from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.connected_replica_state import Peer, PeerState
from hasys.directories.protocol.environment_interfaces import Callback, Checkpoint, IntentRecord, LocalReplica
from hasys.directories.protocol.intent_cache import IntentCache, build_record
from hasys.directories.protocol.messages import IntentRecords
from hasys.directories.protocol.pending_writes import PendingWrites
from hasys.directories.protocol.provisional_records import TOKEN_BYTES, DeferredRecords, make_provisional
from hasys.directories.protocol.storage_interfaces import EXTENT_BYTES, Touched, TouchedRange

REGION_EXTENTS = 4096
"""The size of the region that a provisional record covers."""
BUSY_REGION_MISSES = 64
"""A region is busy after this many recent misses, which are scattered writes that needed a record."""
MISS_HALF_LIFE_SECONDS = 30.0
MAX_PROVISIONAL_RECORDS = 1 << 16
"""The limit between two truncations of the log, which would otherwise grow for as long as a third node is away."""
ROUND_TRIP_SAMPLES = 64
"""After this many announcements, their fastest round trip is compared with the fastest sync of the log."""

type _RegionKey = tuple[ObjectId, int]
"""A file, and the first extent of a region."""


@dataclass(slots=True)
class _BusyRegion:
    """A region with an unsettled provisional record."""

    record: IntentRecord
    is_durable: bool = False


class IntentAnnouncer:
    """Decides which regions get a provisional record, and announces their writes."""

    def __init__(
        self,
        replica: LocalReplica,
        stream: ChangeStream,
        pending: PendingWrites,
        random_bytes: Callable[[int], bytes],
        clock: Callable[[], int],
    ) -> None:
        self._replica = replica
        self._stream = stream
        self._pending = pending
        self._random_bytes = random_bytes
        self._clock = clock
        self._deferred = DeferredRecords(replica)
        self._regions: dict[_RegionKey, _BusyRegion] = {}
        self._receivers: tuple[Peer, ...] = ()
        """The receivers that were sent the unsettled records. Each of them may settle these at any time."""
        self._misses: dict[_RegionKey, int] = {}
        self._halved_at = 0.0
        self._oldest_checkpoint: Checkpoint | None = None
        self._logged_count = 0
        """The number of provisional records since that checkpoint became the oldest."""
        self._fastest_sync = inf
        self._round_trips: list[int] = []

    def announce(self, touched: Sequence[Touched], cover: IntentCache, retry: Callback) -> bool:
        """Handle a change that ``cover`` lacks. Return False if the caller must log it as usual.

        Otherwise ``retry`` is called later. By then ``cover`` has the change, unless the announcement has failed.
        """
        item = touched[0]
        if len(touched) > 1 or type(item) is not TouchedRange or not item.length:
            return False
        first, last = item.offset // EXTENT_BYTES, (item.offset + item.length - 1) // EXTENT_BYTES
        key = item.id, first - first % REGION_EXTENTS
        if last >= key[1] + REGION_EXTENTS or _continues_logged_extent(item, cover):
            return False
        self._settle_if_receivers_changed()
        self._misses[key] = self._misses.get(key, 0) + 1
        region = self._regions.get(key)
        if region is None and self._is_eligible(key):
            self._log_provisional_record(key)
        if region is None or not region.is_durable:
            return False
        # Like an extent that is logged ahead, this one has the location at an earlier time of the same segment.
        known = region.record
        exact = IntentRecord(item.id, known.ancestors, first, last - first + 1, known.hard_linked, known.name)
        self._stream.number += 1
        number = self._stream.number
        self._send(region.record, exact)
        self._pending.add(number, partial(self._on_announced, region, exact, number, self._clock(), cover, retry))
        return True

    def settle(self) -> None:
        """Settle all provisional records. Call this before a log segment opens, and before the log is read."""
        self._regions.clear()
        self._deferred.settle()

    def tick(self, now: float) -> None:
        """Let the misses age, and settle soon after the loss of a receiver, because this node may be lost next."""
        self._settle_if_receivers_changed()
        if now - self._halved_at >= MISS_HALF_LIFE_SECONDS:
            self._halved_at = now
            self._misses = {key: count // 2 for key, count in self._misses.items() if count > 1}
            oldest = next(iter(self._replica.log.durable_checkpoints()), None)
            if oldest != self._oldest_checkpoint:
                self._oldest_checkpoint, self._logged_count = oldest, 0

    def _settle_if_receivers_changed(self) -> None:
        if self._receivers != self._stream.receivers:
            self._receivers = self._stream.receivers
            self.settle()

    def _is_eligible(self, key: _RegionKey) -> bool:
        """Return whether a region is busy, and another replica could settle its record after a crash of this one."""
        return (
            self._misses[key] >= BUSY_REGION_MISSES
            and {peer.state for peer in self._receivers} == {PeerState.IN_SYNC}
            and self._logged_count < MAX_PROVISIONAL_RECORDS
        )

    def _log_provisional_record(self, key: _RegionKey) -> None:
        token = self._random_bytes(TOKEN_BYTES)
        record = make_provisional(build_record(self._replica.objects, *key, REGION_EXTENTS), token)
        region = self._regions[key] = _BusyRegion(record)
        self._logged_count += 1
        self._send(record)
        self._replica.log.add((record,), partial(self._on_durable, region, self._clock()))

    def _send(self, *records: IntentRecord) -> None:
        self._deferred.defer(records)
        self._stream.send(IntentRecords(records))

    def _on_durable(self, region: _BusyRegion, started: int) -> None:
        region.is_durable = True
        if (duration := self._clock() - started) > 0:  # The clock may have been set back.
            self._fastest_sync = min(self._fastest_sync, duration)

    def _on_announced(
        self, region: _BusyRegion, exact: IntentRecord, number: int, started: int, cover: IntentCache, retry: Callback
    ) -> None:
        """Resume a write. Its wait also ends when a receiver is dropped, which may have settled without its record."""
        is_unsettled = self._regions.get((exact.id, region.record.first_extent)) is region
        if is_unsettled and self._have_all_received(number):
            cover.add_announced(exact)
            self._give_up_if_slower(self._clock() - started)
        retry()

    def _have_all_received(self, number: int) -> bool:
        return all(peer.done >= number for peer in self._receivers)

    def _give_up_if_slower(self, round_trip: int) -> None:
        """Return to syncs if the network is clearly slower than the disk, until a region has become busy again."""
        self._round_trips.append(round_trip)
        if len(self._round_trips) >= ROUND_TRIP_SAMPLES:
            if min(self._round_trips) > 2 * self._fastest_sync:
                self._misses.clear()
                self.settle()
            self._round_trips.clear()


def _continues_logged_extent(item: TouchedRange, cover: IntentCache) -> bool:
    """Return whether a write looks sequential, so that one sync can log many extents ahead of it."""
    return (item.offset - 1) // EXTENT_BYTES in cover.extents.get(item.id, ())
