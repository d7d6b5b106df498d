"""A watch that moves from one survivor to another with lower resource versions."""

import pytest

from hasys.api.client.resumable_watch import WatchMerger
from hasys.manager.cluster_state import ClusterState, SentRevisions
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.v1.api_pb2 import WatchResponse

LOW, HIGH = RECOVERY_JUMP + 50, 2 * RECOVERY_JUMP + 50


def listing(version: int) -> WatchResponse:
    """Return a group and an event at this version, and an event from before any recovery."""
    response = WatchResponse(resource_version=version)
    for kind, name, at in (("group", "web", version), ("event", "e1", 5), ("event", "e2", version)):
        metadata = {"name": name, "resource_version": at}
        response.changes.add(type=WatchResponse.ADDED, object={kind: {"metadata": metadata}})
    response.changes.add(type=WatchResponse.SYNCED)
    return response


def relist(merger: WatchMerger, version: int) -> list[str]:
    merger.relist()
    return [change.object.WhichOneof("kind") for change in merger.merge(listing(version)).changes[:-1]]


@pytest.mark.parametrize(("version", "changes"), [(LOW, ["group", "event"]), (HIGH - 1, []), (50, [])])
def test_only_another_survivor_replaces_higher_versions(version: int, changes: list[str]) -> None:
    relist(merger := WatchMerger(), HIGH)
    assert relist(merger, version) == changes


def test_node_changes_sides_only_with_its_own_store() -> None:
    relist(merger := WatchMerger(), HIGH)
    merger.on_open(is_substitute=True)
    assert (relist(merger, LOW), merger.version) == ([], 0)
    merger.on_open(is_substitute=False)
    assert (relist(merger, LOW), merger.version) == (["group", "event"], LOW)


def test_browser_receives_the_events_of_the_other_survivor() -> None:
    state = ClusterState()
    for version in (HIGH, LOW, LOW):
        state.apply_object_changes(listing(version).changes, version)
    update = state.take_unsent_changes(SentRevisions(), lambda _: True)
    assert update is not None
    assert [event.metadata.resource_version for event in update.events] == [5, HIGH, LOW]
