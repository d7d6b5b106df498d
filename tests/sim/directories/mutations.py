"""Mutations that each disable one rule of the replication design.

For each mutation the simulation must find a history that violates an invariant. A mutation's key states the rule, and
the replacement code does what a naive implementation would do without the rule.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Any
from unittest.mock import patch

from hasys.config import ALONE_ALLOWED, ARBITER
from hasys.directories.protocol import receiver_session
from hasys.directories.protocol.block_resync import BlockResync
from hasys.directories.protocol.changes import ObjectId, Written
from hasys.directories.protocol.connected_replica_state import Peer, PeerState
from hasys.directories.protocol.environment_interfaces import Callback, Checkpoint, StoreResponse
from hasys.directories.protocol.in_sync_set import InSyncSet
from hasys.directories.protocol.messages import StartCheckpoint
from hasys.directories.protocol.primary import Primary
from hasys.directories.protocol.receiver_session import ReceiverSession
from hasys.directories.protocol.replica_set import ReplicaSet
from hasys.directories.protocol.storage_interfaces import ApplyError
from hasys.model import in_sync_set
from hasys.model.in_sync_set import CopySet, Drop, ReplicaMetadata
from tests.sim.directories.metadata import FakeMetadataFiles
from tests.sim.directories.store import FakeAgent, FakeStore
from tests.sim.directories.world import Node

Mutation = Callable[[], Any]


def _patcher(owner: Any, name: str, value: Any) -> Mutation:
    return partial(patch.object, owner, name, value)


def _in_sync_ignoring_incarnation(self: CopySet, incarnations: dict[str, str]) -> frozenset[str]:
    return frozenset(set(self.members) & set(incarnations))


_original_apply_begin = in_sync_set._apply_become_primary


def _begin_ignoring_hold(record: CopySet, *args: Any) -> CopySet:
    return _original_apply_begin(replace(record, kept=False), *args)


def _needed_ignoring_pending_adds(self: InSyncSet) -> set[str]:
    return {*self.record.members} - {self._replica.node}


_original_on_response = InSyncSet._on_response


def _settle_by_reading(self: InSyncSet, change: Any, response: StoreResponse) -> None:
    if response.record is None:
        self._pending_adds.clear()
    _original_on_response(self, change, response)


_original_differences = ReplicaSet._differences


def _trust_returning_member(self: ReplicaSet, peer: Peer) -> Any:
    """Skip the comparison for a replica that was in the in-sync set when it disconnected."""
    common, records = _original_differences(self, peer)
    return common, [] if self._in_sync_set.record.members.get(peer.node) == peer.incarnation else records


def _use_only_local_log(self: ReplicaSet, peer: Peer) -> Any:
    peer.records = []
    return _original_differences(self, peer)


def _add_record_late(self: FakeMetadataFiles, records: Any, on_done: Callback) -> None:
    self._later(1.0, lambda: self._write(lambda: None, "add", tuple(records)))
    on_done()


class _LateOpen:
    """Replacement methods that open a log segment only after everything has been written back."""

    @staticmethod
    def open(self: FakeMetadataFiles, checkpoint: Checkpoint) -> None:
        self.__dict__.setdefault("checkpoints_to_open", {})[checkpoint.name] = checkpoint

    @staticmethod
    def mark_durable(self: FakeMetadataFiles, name: bytes, on_done: Callback) -> None:
        self.directory.apply("open", self.__dict__["checkpoints_to_open"].pop(name))
        self._write(on_done, "good", name)


@contextmanager
def _open_segments_late() -> Iterator[None]:
    with (
        patch.object(FakeMetadataFiles, "open", _LateOpen.open),
        patch.object(FakeMetadataFiles, "mark_durable", _LateOpen.mark_durable),
    ):
        yield


def _all_checkpoints_durable(self: FakeMetadataFiles) -> list[Checkpoint]:
    return [segment.checkpoint for segment in self.directory.current.segments]


def _finish_resync_without_sync(self: ReceiverSession, message: StartCheckpoint) -> None:
    if message.resync_failures < 0:
        return _original_on_checkpoint(self, message)
    if message.resync_failures == self._failure_count and self._resync is not None:
        self._resync.finish_and_empty_staging("")
        self._resync = None
        self._replica.log.open(message.checkpoint)
        self._on_checkpoint_synced(message, "")
    return None


_original_on_checkpoint = ReceiverSession._on_checkpoint
_original_report_failure = ReceiverSession._report_failure


def _ignore_apply_failure(self: ReceiverSession, number: int, records: Any, error: ApplyError) -> None:
    if self._resync is not None:
        _original_report_failure(self, number, records, error)


def _send_stale_piece(self: BlockResync, id: ObjectId, offset: int, size: int, is_new: bool = False) -> int:
    """Read the data now, but send it only with the next piece."""
    delayed = self.__dict__.setdefault("late", [])
    data = self._objects.read(id, offset, size)
    delayed.append(Written(id, offset, data, self._objects.get_state(id).attributes.mtime or 0))
    if len(delayed) > 1:
        self._send(delayed.pop(0))
    return 1


def _ignore_uncertain_write(self: Primary, id: ObjectId, offset: int, length: int, on_done: Callback) -> None:
    self.after_change((), on_done)


def _flush_only_locally(self: Primary, number: int, error: str) -> None:
    self.pending.fail_flush(number, error)


def _drop_before_response(self: InSyncSet, change: Any) -> None:
    if not self.request_pending and isinstance(change, Drop):
        members = {name: incarnation for name, incarnation in self.record.members.items() if name not in change.nodes}
        self.record = replace(self.record, members=members)
    _original_request(self, change)


_original_request = InSyncSet.request


def _keep_old_process(self: Node) -> None:
    """Leave the old process running, as if there were no lock."""


def _skip_arbiter_mark(self: FakeStore, node: str) -> bool:
    return self.taken_over_by in ("", node)


def _skip_settle(self: FakeAgent, copy_set: CopySet) -> StoreResponse:
    return StoreResponse(copy_set)


def _begin_on_same_timeline(record: CopySet, begin: in_sync_set.Begin, *args: Any) -> CopySet:
    return replace(_original_apply_begin(record, begin, *args), line=record.line or begin.line)


_original_apply_report = in_sync_set._apply_reported_set


def _accept_report_from_any_node(record: CopySet, report: in_sync_set.Report, node: str, _assigned: str) -> CopySet:
    return _original_apply_report(record, report, node, None)


def _always_prefer_newer_generation(self: ReplicaMetadata, record: CopySet) -> CopySet:
    return self.copies if self.copies.generation > record.generation else record


@contextmanager
def _allow_inconsistent_primary() -> Iterator[None]:
    """Trust the store's record, regardless of the replica metadata."""

    def is_in_sync(_self: ReplicaMetadata, node: str, incarnation: str, record: CopySet) -> bool:
        return node in record.in_sync_nodes({node: incarnation})

    with (
        patch.object(ReplicaMetadata, "is_in_sync", is_in_sync),
        patch.object(InSyncSet, "_latest_record", lambda _self, known: known),
    ):
        yield


@contextmanager
def _keep_diverged_replica_on_timeline() -> Iterator[None]:
    with take_over_on_same_timeline(), patch.object(ReplicaMetadata, "has_continued_without", return_value=False):
        yield


take_over_on_same_timeline = _patcher(in_sync_set, "_apply_become_primary", _begin_on_same_timeline)
"""Makes ``alone-allowed`` behave as ``gateway`` does when its assumption is violated."""

TAKEOVER_MUTATIONS: dict[str, tuple[str, int, Mutation]] = {
    "a standalone node marks the arbiter disk first": (ARBITER, 29, _patcher(FakeStore, "mark", _skip_arbiter_mark)),
    "a dropped replica is notified first": (ALONE_ALLOWED, 129, _patcher(FakeAgent, "settle", _skip_settle)),
    "a node that wrote alone leaves the timeline": (ALONE_ALLOWED, 23, _keep_diverged_replica_on_timeline),
    "the report of the node that has the group prevails": (
        ALONE_ALLOWED, 0, _patcher(in_sync_set, "_apply_reported_set", _accept_report_from_any_node),
    ),
    "a standalone decision expires when the stored record advances": (
        ALONE_ALLOWED, 237, _patcher(ReplicaMetadata, "newest_in_sync_set", _always_prefer_newer_generation),
    ),
    "an inconsistent replica never becomes the primary": (ALONE_ALLOWED, 37, _allow_inconsistent_primary),
    "only a complete replica overwrites another": (
        ALONE_ALLOWED, 23, _patcher(receiver_session, "_primary_has_all_writes", lambda *_: True),
    ),
}  # fmt: skip
"""Mutations for two nodes that may each continue without quorum, with the policy and a seed that detects each."""
MUTATIONS: dict[str, Mutation] = {
    "a reboot ends a replica's incarnation": _patcher(CopySet, "in_sync_nodes", _in_sync_ignoring_incarnation),
    "a resyncing replica is required from its last checkpoint": _patcher(
        Peer, "followed", property(lambda peer: peer.state > PeerState.FINALIZING)
    ),
    "a replica that may have been added is required": _patcher(InSyncSet, "needed", _needed_ignoring_pending_adds),
    "an unknown outcome is settled by a write": _patcher(InSyncSet, "_on_response", _settle_by_reading),
    "a returning member must be identical": _patcher(ReplicaSet, "_differences", _trust_returning_member),
    "the write-intent logs of both sides count": _patcher(ReplicaSet, "_differences", _use_only_local_log),
    "an entry is on the disk before the change": _patcher(FakeMetadataFiles, "add", _add_record_late),
    "a new log segment is opened before the sync": _open_segments_late,
    "a checkpoint is durable only after the sync": _patcher(
        FakeMetadataFiles, "durable_checkpoints", _all_checkpoints_durable
    ),
    "a resync ends with a sync": _patcher(ReceiverSession, "_on_checkpoint", _finish_resync_without_sync),
    "a replica that cannot apply a change leaves the set": _patcher(
        ReceiverSession, "_report_failure", _ignore_apply_failure
    ),
    "a block is read and sent atomically": _patcher(BlockResync, "_send_range", _send_stale_piece),
    "after a failure the present state is sent": _patcher(Primary, "resend_range", _ignore_uncertain_write),
    "fsync reaches every replica": _patcher(Primary, "flushed", _flush_only_locally),
    "nothing is acknowledged before the store's response": _patcher(InSyncSet, "request", _drop_before_response),
    "only one process accesses a replica": _patcher(Node, "end_process", _keep_old_process),
    "two nodes: no primary starts before the previous one returns the set": _patcher(
        in_sync_set, "_apply_become_primary", _begin_ignoring_hold
    ),
    "two nodes: a standalone decision is reported before the next start": _patcher(
        InSyncSet, "_has_unreported_changes", lambda self, known: False
    ),
}
SCRIPTED_MUTATIONS = {
    "a new log segment is opened before the sync",
    "two nodes: a standalone decision is reported before the next start",
}
"""Mutations that random histories rarely detect.

``tests/sim/test_directories_regressions.py`` has scripted tests for them.
"""
SEEDS = {
    "a replica that may have been added is required": 33,
    "an unknown outcome is settled by a write": 19,
    "a returning member must be identical": 11,
    "the write-intent logs of both sides count": 114,
    "a checkpoint is durable only after the sync": 26,
    "a resync ends with a sync": 5,
    "a replica that cannot apply a change leaves the set": 11,
    "nothing is acknowledged before the store's response": 4,
    "only one process accesses a replica": 11,
    "two nodes: no primary starts before the previous one returns the set": 576,
}
"""The first seed to try for each mutation. It detected the mutation when the entry was added."""
