"""Test that the depth of a directory tree is limited neither by Python's call stack nor by the size of a frame."""

from typing import cast

from hasys.directories.protocol.change_stream import ChangeStream
from hasys.directories.protocol.changes import ROOT, ObjectId
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.messages import chunk_records
from hasys.directories.protocol.resync_receiver import LocatedObjects
from hasys.directories.protocol.storage_interfaces import Location, ObjectStore
from hasys.directories.protocol.wire import LARGEST, pack

IDS = tuple(level.to_bytes(16, "big") for level in range(2, 3002))


class DirectoryChain:
    """A fake object store with directories that are nested 3,000 levels deep."""

    def __init__(self) -> None:
        self._parents = dict(zip(IDS, (ROOT, *IDS), strict=False))
        self.located: list[ObjectId] = []

    def location(self, id: ObjectId) -> Location | None:
        return Location(self._parents[id], b"d") if id != ROOT else None

    def locate(self, id: ObjectId, parent: ObjectId, name: bytes) -> None:
        self.located.append(id)


def test_records_of_deep_tree_are_split_into_frames_that_the_peer_accepts() -> None:
    records = [IntentRecord(id, IDS[:level]) for level, id in enumerate(IDS[:800])]
    frames = list(chunk_records(records))
    assert [record for frame in frames for record in frame.records] == records
    assert max(len(pack(frame)[0]) for frame in frames) < LARGEST


def test_primary_announces_every_ancestor_of_a_deep_object() -> None:
    stream = ChangeStream(cast("ObjectStore", DirectoryChain()))
    assert stream.locate(IDS[-1])
    assert stream.located == set(IDS)


def test_replica_locates_the_ancestors_of_a_deep_object_from_the_top() -> None:
    chain = DirectoryChain()
    LocatedObjects(cast("ObjectStore", chain)).locate_ancestor(IDS[-1])
    assert chain.located == list(IDS)
