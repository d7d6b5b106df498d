"""Test how a primary starts when its own metadata and the store's record differ."""

from types import SimpleNamespace

from hasys.directories.protocol.environment_interfaces import StoreResponse
from hasys.directories.protocol.in_sync_set import InSyncSet
from hasys.model.in_sync_set import (
    Begin,
    CopySet,
    Drop,
    ReplicaMetadata,
    Report,
    apply_change_without_store,
    merge_offline_changes,
)


def test_start_succeeds_when_leader_already_adopted_the_report_from_status():
    """Both nodes lost power after this one had continued without quorum. The agent's record is slightly out of date."""
    stored = CopySet({"n1": "a", "n2": "b"}, "n1", 4, 7, 9, "line", kept=True)
    metadata = ReplicaMetadata("d", apply_change_without_store(stored, Drop(("n2",)), "n1", 4), since=stored.generation)
    adopted, requests, failures = merge_offline_changes(stored, [metadata]), [], []

    def request(change, generation, on_done):
        requests.append((type(change), generation))
        if isinstance(change, Report):
            on_done(StoreResponse(adopted, "the set of copies is newer"))

    metadata_store = SimpleNamespace(metadata=metadata, write=lambda _, on_done: on_done())
    in_sync_set = InSyncSet(
        SimpleNamespace(node="n1", metadata_store=metadata_store),
        SimpleNamespace(request=request),
        list,
        failures.append,
    )
    in_sync_set.begin(stored, 4, Begin("rebooted", "new", keeps=True), list)
    assert (requests, failures) == ([(Report, stored.generation), (Begin, adopted.generation)], [])
