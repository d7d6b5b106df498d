"""The primary's view of the in-sync set, and its requests to change the set."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from hasys.directories.protocol.environment_interfaces import Callback, InSyncStore, LocalReplica, StoreResponse
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.in_sync_set import Add, Begin, Change, CopySet, Drop, Report, Settle, apply_change_without_store


class InSyncSet:
    """The in-sync set as the primary knows it.

    The store's latest response is authoritative. A request that got no response may still take effect. At most one
    request is outstanding at a time.
    """

    def __init__(
        self,
        replica: LocalReplica,
        store: InSyncStore,
        on_changed: Callback,
        on_ended: Callable[[str], None],
        clock: Callable[[], int] = lambda: 0,
    ) -> None:
        """Create the view with an empty set.

        ``on_changed`` is called when the set has changed or another request is possible. ``on_ended`` is called with
        the reason when this node must stop being the primary. ``clock`` returns nanoseconds since the epoch.
        """
        self._clock = clock
        self._replica = replica
        self._store = store
        self._on_changed = on_changed
        self._on_ended = on_ended
        self.record = CopySet()
        self.stored_generation = 0
        """The generation of the set that is durable in the local replica metadata."""
        self.request_pending = False
        self.is_uncertain = False
        """Whether a request got no response, so that the store's set may differ from this one."""
        self._epoch = 0
        self.start_generation = 0
        """The generation at which this node became the primary, or 0 if it is not the primary."""
        self._pending_adds: dict[str, int] = {}
        """The nodes that may have been added, each with the generation for which the request was made."""
        self._base_start: int | None = None
        """The ``start_generation`` field of the store's record on which unreported local decisions are based, or None
        if there are no such decisions.
        """
        self._base_generation = 0
        """The generation of that record. See :attr:`ReplicaMetadata.since`."""
        self.stops_alone = False
        """Whether the remaining writes reach no other replica, although the set is unchanged."""

    def begin(self, record: CopySet, epoch: int, begin: Begin, on_started: Callback) -> None:
        """Ask the store to make this node the primary, and call ``on_started`` if it agrees.

        Before the request is sent, the replica metadata records that older primaries must be rejected.
        """
        self.record, self._epoch = record, epoch
        metadata = self._replica.metadata_store.metadata
        min_generation = max(metadata.floor, record.generation + 1)
        send_request = partial(
            self._store.request, begin, record.generation, partial(self._on_begin_response, begin, on_started)
        )
        if record.kept and self._has_unreported_changes(record):
            report = Report(metadata.copies, record.begun)
            send_request = partial(
                self._store.request, report, record.generation, partial(self._on_report_response, begin, on_started)
            )
        self._replica.metadata_store.write(replace(metadata, floor=min_generation), send_request)

    def _has_unreported_changes(self, record: CopySet) -> bool:
        """Return whether an earlier worker on this node changed the set locally without the store knowing it."""
        metadata = self._replica.metadata_store.metadata
        return metadata.copies.writer == self._replica.node and metadata.newest_in_sync_set(record) is not record

    def _latest_record(self, record: CopySet) -> CopySet:
        """Return the newest set that either the store or this replica knows.

        Raises ``Refused`` if an interrupted resync has left the replica inconsistent.
        """
        metadata = self._replica.metadata_store.metadata
        if metadata.joining:
            raise Refused(
                msg(
                    "directory_replica.inconsistent",
                    t"the replica on {self._replica.node} is inconsistent because its resync was interrupted",
                )
            )
        return metadata.newest_in_sync_set(record)

    def _on_report_response(self, begin: Begin, on_started: Callback, response: StoreResponse) -> None:
        """Continue to become the primary after the store has answered the report of set changes made without it."""
        # The leader may already have read the same decision from this replica's status. It then refuses the report as
        # stale.
        is_newer = response.record is not None and response.record.generation > self.record.generation
        if response.standalone or (response.refusal and not is_newer):
            return self._on_begin_response(begin, on_started, response)
        return self.begin(response.record or self.record, self._epoch, begin, on_started)

    def _on_begin_response(self, begin: Begin, on_started: Callback, response: StoreResponse) -> None:
        """Complete, retry or abandon the start, depending on the store's response."""
        record, node = self.record, self._replica.node
        if response.standalone:
            try:
                self.record = apply_change_without_store(self._latest_record(record), begin, node, self._epoch)
            except Refused as e:
                return self._on_ended(str(e))
            self._base_start, self._base_generation = record.begun, record.generation
        elif response.record is None or response.refusal:
            newer = response.record or record
            if response.refusal and (newer.generation <= record.generation or not newer.can_serve(node, begin.life)):
                return self._on_ended(response.refusal)
            return self.begin(newer, self._epoch, begin, on_started)
        else:
            self.record = response.record
        self.start_generation = self.record.begun
        self._write_to_replica_metadata()
        return on_started()

    def needed(self) -> set[str]:
        """Return the other nodes whose replicas must acknowledge every write."""
        if self.stops_alone:
            return set()
        return {*self.record.members, *self._pending_adds} - {self._replica.node}

    def request(self, change: Add | Drop | Settle) -> None:
        """Request a change to the current generation of the set, unless another request is outstanding.

        If the store does not know about local decisions yet, it refuses the request. The decisions are then reported,
        and the caller has to repeat the request.
        """
        if self.request_pending:
            return
        self.request_pending = True
        if isinstance(change, Add):
            self._pending_adds[change.node] = self.record.generation
        self._store.request(change, self.record.generation, partial(self._on_response, change))

    def report_standalone_changes(self) -> bool:
        """Report to the store the changes that were decided without it. Return False if there are none."""
        if self._base_start is None:
            return False
        if not self.request_pending:
            self.request_pending = True
            report = Report(self.record, self._base_start)
            self._store.request(report, self.record.generation, partial(self._on_response, report))
        return True

    def _on_response(self, change: Change, response: StoreResponse) -> None:
        if response.stops_alone:
            return self._prepare_final_writes()  # The request stays pending, so that no other follows.
        self.request_pending = False
        if response.standalone:
            self._apply_change_without_store(change)
        elif response.record is not None and response.record.generation > self.record.generation:
            self._adopt_stored_record(response.record)
        elif response.record is not None and isinstance(change, Report):
            return self._on_ended(response.refusal)
        else:
            self.is_uncertain |= response.record is None
            if response.record is not None:
                self.report_standalone_changes()
            return None  # retried at the next tick
        return self._on_changed()

    def _prepare_final_writes(self) -> None:
        """Note in the replica metadata that only this replica has the writes that follow, and then allow them.

        Another node may have become the primary. The generation therefore stays, so that the note outranks no set
        (docs/development/architecture/fencing.md). Its effect is that a resync from another primary preserves what it
        replaces.
        """

        def on_stored() -> None:
            self.stops_alone = True
            self._on_changed()

        metadata_store, node = self._replica.metadata_store, self._replica.node
        alone = replace(self.record, members={node: self._replica.incarnation}, kept=True)
        dropped = metadata_store.metadata.list_drops(alone, 0)
        metadata_store.write(replace(metadata_store.metadata, copies=alone, dropped=dropped), on_stored)

    def complete_stop(self, on_stopped: Callback) -> None:
        """Call ``on_stopped``, after noting any final writes as complete. All files must be on disk."""
        metadata_store = self._replica.metadata_store
        if not self.stops_alone:
            return on_stopped()
        complete = replace(metadata_store.metadata.copies, permitted=self._replica.node)
        return metadata_store.write(replace(metadata_store.metadata, copies=complete), on_stopped)

    def _apply_change_without_store(self, change: Change) -> None:
        """Apply a change without the store. Replicas cannot be added this way."""
        if isinstance(change, Add | Report):
            return
        if self._base_start is None:
            self._base_start, self._base_generation = self.record.begun, self.record.generation
        self.record = apply_change_without_store(self.record, change, self._replica.node, self._epoch)
        self.is_uncertain = False
        self._pending_adds.clear()  # no other node can start while this one may continue without quorum
        self._write_to_replica_metadata()

    def _adopt_stored_record(self, record: CopySet) -> None:
        """Adopt a newer record from the store, or stop if it names another primary."""
        if record.begun != self.start_generation:
            return self._on_ended(
                msg("directory_replica.primary_replaced", "{node} is now the primary", node=record.writer)
            )
        self._base_start, self._base_generation = None, 0
        self.record, self.is_uncertain = record, False
        self._pending_adds = {
            node: generation for node, generation in self._pending_adds.items() if generation >= record.generation
        }
        return self._write_to_replica_metadata()

    def _write_to_replica_metadata(self) -> None:
        """Write the current set to the replica metadata."""
        metadata_store, record = self._replica.metadata_store, self.record
        metadata = replace(
            metadata_store.metadata,
            copies=record,
            line=record.line,
            floor=max(metadata_store.metadata.floor, record.generation),
            joining=False,
            since=self._base_generation,
            until=0,
            clock="",
            dropped=metadata_store.metadata.list_drops(record, max(1, self._clock() // 10**9)),
        )
        metadata_store.write(metadata, partial(self._on_persisted, record.generation))

    def _on_persisted(self, generation: int) -> None:
        self.stored_generation = max(self.stored_generation, generation)
        self._on_changed()
