"""The set of copies as its writer knows it, and the changes that the writer asks for, one at a time."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from hasys.model.copyset import Add, Begin, Change, CopySet, Drop, Report, Settle, apply_offline
from hasys.model.errors import Refused
from hasys.replication.outside import Callback, InSyncStore, LocalReplica, StoreResponse


class InSyncSet:
    """What counts is what the store answered last; what was asked and not answered may still come true."""

    def __init__(
        self, replica: LocalReplica, store: InSyncStore, on_changed: Callback, on_ended: Callable[[str], None]
    ) -> None:
        """``on_changed``: the set is another one, or may be asked for again; ``on_ended``: this node writes no more."""
        self._replica = replica
        self._store = store
        self._on_changed = on_changed
        self._on_ended = on_ended
        self.record = CopySet()
        self.stored_generation = 0
        """The generation that stands in this copy's own notes."""
        self.request_pending = False
        self.unsure = False
        """Something was asked for and not answered: the store may have another set than this."""
        self._epoch = 0
        self.start_generation = 0
        """The generation that this writer's begin made; 0: it does not write yet."""
        self._pending_adds: dict[str, int] = {}
        """Nodes that may have been added, and the generation for which that was asked."""
        self._base_start: int | None = None
        """What was decided without the store goes on from the record that began then."""
        self._base_generation = 0
        """The generation of that record; see :attr:`Notes.since`."""

    def begin(self, record: CopySet, epoch: int, begin: Begin, on_started: Callback) -> None:
        """Become the one that writes. Before that is asked for, the notes say that nobody older is served."""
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
        """An earlier worker of this node went on alone, and the store may not have heard of it."""
        metadata = self._replica.metadata_store.metadata
        return metadata.copies.writer == self._replica.node and metadata.newest_set(record) is not record

    def _latest_record(self, record: CopySet) -> CopySet:
        """The last set that this copy heard of, from whoever wrote. Raises ``Refused`` when it is good for nothing."""
        metadata = self._replica.metadata_store.metadata
        if metadata.joining:
            raise Refused(
                f"the copy on {self._replica.node} is a mixture of old and new files: it was being brought up to date"
            )
        return metadata.newest_set(record)

    def _on_report_response(self, begin: Begin, on_started: Callback, response: StoreResponse) -> None:
        # The leader may have read the same decision in this replica's status, and then refuses the report as old.
        is_newer = response.record is not None and response.record.generation > self.record.generation
        if response.decide_locally or (response.refusal and not is_newer):
            return self._on_begin_response(begin, on_started, response)
        return self.begin(response.record or self.record, self._epoch, begin, on_started)

    def _on_begin_response(self, begin: Begin, on_started: Callback, response: StoreResponse) -> None:
        record, node = self.record, self._replica.node
        if response.decide_locally:
            try:
                self.record = apply_offline(self._latest_record(record), begin, node, self._epoch)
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
        self._persist()
        return on_started()

    def needed(self) -> set[str]:
        """The nodes without whose copies nothing is confirmed."""
        return {*self.record.members, *self._pending_adds} - {self._replica.node}

    def request(self, change: Add | Drop | Settle) -> None:
        """Ask for it, for the set as it is known now. What was decided alone is reported first."""
        if self.request_pending:
            return
        self.request_pending = True
        if isinstance(change, Add):
            self._pending_adds[change.node] = self.record.generation
        self._store.request(change, self.record.generation, partial(self._on_response, change))

    def report_local_changes(self) -> bool:
        """Tell the store what was decided without it; False: nothing was."""
        if self._base_start is None:
            return False
        if not self.request_pending:
            self.request_pending = True
            report = Report(self.record, self._base_start)
            self._store.request(report, self.record.generation, partial(self._on_response, report))
        return True

    def _on_response(self, change: Change, response: StoreResponse) -> None:
        self.request_pending = False
        if response.decide_locally:
            self._decide_locally(change)
        elif response.record is not None and response.record.generation > self.record.generation:
            self._adopt(response.record)
        elif response.record is not None and isinstance(change, Report):
            return self._on_ended(response.refusal)
        else:
            self.unsure |= response.record is None
            if response.record is not None:
                self.report_local_changes()
            return None  # asked again at the next tick
        return self._on_changed()

    def _decide_locally(self, change: Change) -> None:
        if isinstance(change, Add | Report):
            return
        if self._base_start is None:
            self._base_start, self._base_generation = self.record.begun, self.record.generation
        self.record = apply_offline(self.record, change, self._replica.node, self._epoch)
        self.unsure = False
        self._pending_adds.clear()  # nobody else can start while this node has the right to go on alone
        self._persist()

    def _adopt(self, record: CopySet) -> None:
        if record.begun != self.start_generation:
            return self._on_ended(f"{record.writer} writes now")
        self._base_start, self._base_generation = None, 0
        self.record, self.unsure = record, False
        self._pending_adds = {
            node: generation for node, generation in self._pending_adds.items() if generation >= record.generation
        }
        return self._persist()

    def _persist(self) -> None:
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
        )
        metadata_store.write(metadata, partial(self._on_persisted, record.generation))

    def _on_persisted(self, generation: int) -> None:
        self.stored_generation = max(self.stored_generation, generation)
        self._on_changed()
