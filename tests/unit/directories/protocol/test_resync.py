"""Test the sender and the receiver of a resync, each in isolation with its own disk."""

import random
from collections.abc import Sequence
from stat import S_IFDIR, S_IFREG
from typing import Any

import pytest

from hasys.directories.protocol import intent_cache
from hasys.directories.protocol.changes import (
    ROOT,
    Attributes,
    AttributesChanged,
    Change,
    Created,
    Linked,
    Removed,
    Renamed,
    Written,
)
from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord
from hasys.directories.protocol.messages import Listing, ListingReply, ListingStep, Ping, PutObject, ToReceiver
from hasys.directories.protocol.object_diff import digest
from hasys.directories.protocol.resync_queue import ALL_EXTENTS, extent_bytes
from hasys.directories.protocol.resync_receiver import CompactIdSet, LocatedObjects, ResyncReceiver
from hasys.directories.protocol.resync_sender import ResyncSender
from hasys.directories.protocol.storage_interfaces import EXTENT_BYTES, ApplyError, DigestDepth, DirEntry
from tests.proofs import proves
from tests.sim.directories.filesystem import Disk, FakeObjectStore
from tests.support.messages import pattern

FIRST_ID, SECOND_ID = b"1" * 16, b"2" * 16
NEWEST_ID = b"9" * 16


def _store_with(*names: bytes) -> FakeObjectStore:
    objects = FakeObjectStore(Disk(random.Random(1)), lambda seconds, callback: callback())
    for name in names:
        objects.apply(Created(ROOT, name, FIRST_ID, S_IFREG | 0o644, 0, 0, 1))
    return objects


@pytest.mark.parametrize(
    "change",
    [
        Removed(ROOT, b"a", SECOND_ID),
        Renamed(ROOT, b"a", ROOT, b"b", SECOND_ID),
        Renamed(ROOT, b"a", ROOT, b"b", FIRST_ID, SECOND_ID),
    ],
)
def test_change_to_another_object_with_the_same_name_is_rejected(change: Change) -> None:
    objects = _store_with(b"a")
    with pytest.raises(ApplyError, match=pattern("directory_replica.name_taken")):
        ResyncReceiver(objects, LocatedObjects(objects), preserve_all=False).apply(change)
    assert [entry.name for entry in objects.entries(ROOT)] == [b"a"]


def test_object_renamed_before_listing_reply_is_compared_under_its_new_name() -> None:
    objects, sent = _store_with(b"a"), list[ToReceiver]()
    objects.apply(AttributesChanged(FIRST_ID, Attributes(mode=0o600)))
    sender = ResyncSender(objects, sent.append, set(), Checkpoint(b"list", NEWEST_ID), [IntentRecord(ROOT)], NEWEST_ID)
    moved = Renamed(ROOT, b"a", ROOT, b"b", FIRST_ID)
    for _ in range(100):
        listings = [message for message in sent if isinstance(message, Listing)]
        if listings and listings[-1].step == ListingStep.FILL and moved:
            objects.apply(moved)
            sender.on_rename(moved)
            moved = None  # type: ignore[assignment]
        if listings:
            sent.remove(listings[-1])
            names = tuple(name for name, _, _ in listings[-1].entries)
            sender.on_reply(ListingReply(ROOT, (), names))
        if sender.step() is None:
            break
    assert b"b" in [message.name for message in sent if isinstance(message, PutObject)]


def test_file_that_loses_its_first_name_is_compared_under_the_other() -> None:
    objects, sent = _store_with(b"a"), list[ToReceiver]()
    objects.apply(Written(FIRST_ID, 0, b"text", 1))
    objects.apply(Linked(FIRST_ID, ROOT, b"b"))
    records = [IntentRecord(ROOT), IntentRecord(FIRST_ID, (), 0, 1, hard_linked=True)]
    sender = ResyncSender(objects, sent.append, set(), Checkpoint(b"list", NEWEST_ID), records, NEWEST_ID)
    for _ in range(100):
        listings = [message for message in sent if isinstance(message, Listing)]
        if listings:
            sent.remove(listings[-1])
            if len(listings[-1].entries) == 2 and listings[-1].step == ListingStep.FILL:
                objects.apply(Removed(ROOT, b"a", FIRST_ID))
            sender.on_reply(ListingReply(ROOT, (), ()))
        if sender.step() is None:
            break
    assert b"b" in [message.name for message in sent if isinstance(message, PutObject)]


class CountingStore(FakeObjectStore):
    """An object store that counts the directory entries that it returns."""

    examined = 0

    def entries(self, *args: Any) -> Sequence[DirEntry]:
        result = super().entries(*args)
        self.examined += len(result)
        return result


@proves("D5")
def test_resync_examines_only_changed_objects() -> None:
    objects, sent = CountingStore(Disk(random.Random(1)), lambda seconds, callback: callback()), list[ToReceiver]()
    ids = [b"%16d" % number for number in range(1000)]
    for id in ids:
        objects.apply(Created(ROOT, id, id, S_IFREG | 0o644, 0, 0, 1))
    records = [intent_cache.build_record(objects, id, 0, 1) for id in ids[::100]]
    sender = ResyncSender(objects, sent.append, set(), Checkpoint(b"list", NEWEST_ID), records, NEWEST_ID)
    while sender.step() is not None:
        assert not [message for message in sent if isinstance(message, Listing)]
    assert [message.name for message in sent if isinstance(message, PutObject)] == ids[::100]
    assert objects.examined <= 20


def test_empty_replica_is_queried_only_about_the_root_before_it_is_filled() -> None:
    objects, sent = FakeObjectStore(Disk(random.Random(1)), lambda seconds, callback: callback()), list[ToReceiver]()
    for id in (FIRST_ID, SECOND_ID):
        objects.apply(Created(ROOT, id, id, S_IFDIR | 0o755, 0, 0, 1))
    sender = ResyncSender(objects, sent.append, set(), None, [], NEWEST_ID)
    while not sent or not isinstance(sent[-1], Listing) or sent[-1].step == ListingStep.CLEAR:
        sender.step()
        if sent and isinstance(sent[-1], Listing) and sent[-1].step == ListingStep.CLEAR:
            sender.on_reply(ListingReply(ROOT, (FIRST_ID, SECOND_ID), ()))
            sent.append(Ping())
    assert [message.directory for message in sent if isinstance(message, Listing)] == [ROOT, ROOT]


def test_object_created_during_a_listing_is_not_staged() -> None:
    objects = _store_with(b"z")
    receiver = ResyncReceiver(objects, LocatedObjects(objects), preserve_all=False)
    receiver.handle_listing(
        Listing(ROOT, ListingStep.FILL, DigestDepth.ATTRIBUTES, ((b"a", SECOND_ID, b""),), first=True, more=True)
    )
    receiver.apply(Removed(ROOT, b"z", FIRST_ID))
    receiver.apply(Created(ROOT, b"z", SECOND_ID, S_IFREG | 0o644, 0, 0, 1))
    receiver.handle_listing(Listing(ROOT, ListingStep.FILL, DigestDepth.ATTRIBUTES, (), first=False, more=False))
    assert [entry.id for entry in objects.entries(ROOT)] == [SECOND_ID]


def test_name_between_two_parts_of_a_listing_is_staged() -> None:
    objects = _store_with(b"b")
    receiver = ResyncReceiver(objects, LocatedObjects(objects), preserve_all=False)
    for names, first in (((b"a",), True), ((b"c",), False)):
        entries = tuple((name, SECOND_ID, b"") for name in names)
        receiver.handle_listing(Listing(ROOT, ListingStep.CLEAR, DigestDepth.NONE, entries, first=first, more=True))
        assert len(objects.entries(ROOT)) == int(first)


def test_compact_id_set_distinguishes_many_ids() -> None:
    rng = random.Random(1)
    ids = [rng.randbytes(16) for _ in range(3000)] + [bytes(n) + b"\1" * (16 - n) for n in range(16)]
    id_set = CompactIdSet()
    for id in ids[::2]:
        id_set.add(id)
        id_set.add(id)
    assert [id in id_set for id in ids] == [not position % 2 for position in range(len(ids))]
    assert b"\1" * 15 + b"\2" not in id_set


def test_move_into_a_pending_directory_needs_no_extra_round() -> None:
    """Otherwise a program that renames files continuously would keep a resync from finishing."""
    objects, sent = FakeObjectStore(Disk(random.Random(1)), lambda seconds, callback: callback()), list[ToReceiver]()
    for id in (FIRST_ID, SECOND_ID):
        objects.apply(Created(ROOT, id, id, S_IFDIR | 0o755, 0, 0, 1))
    objects.apply(Created(FIRST_ID, b"a", b"3" * 16, S_IFREG | 0o644, 0, 0, 1))
    records = [intent_cache.build_record(objects, id) for id in (FIRST_ID, SECOND_ID)]
    sender = ResyncSender(objects, sent.append, set(), Checkpoint(b"list", NEWEST_ID), records, NEWEST_ID)
    moved = Renamed(FIRST_ID, b"a", SECOND_ID, b"b", b"3" * 16)
    objects.apply(moved)
    sender.on_rename(moved)
    answered = 0
    while sender.step() is not None:
        listings = [message for message in sent if isinstance(message, Listing)]
        for message in listings[answered:]:
            sender.on_reply(ListingReply(message.directory, (), ()))
        answered = len(listings)
    assert answered == 4  # Each directory is cleared and filled once.


def test_extent_bytes_counts_each_byte_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "hasys.directories.protocol.resync_queue.EXTENT_BYTES", EXTENT_BYTES
    )  # Simulations in the same process reduce it.
    for extents, size, expected in (
        ([(0, ALL_EXTENTS)], 10, 10),
        ([(0, 1), (0, 2)], 3 * EXTENT_BYTES, 2 * EXTENT_BYTES),
        ([(2, ALL_EXTENTS), (0, 1)], 2 * EXTENT_BYTES + 5, EXTENT_BYTES + 5),
        ([(3, 1)], EXTENT_BYTES, 0),
    ):
        assert extent_bytes(extents, size) == expected, extents


@pytest.mark.parametrize("restored", [True, False])
def test_file_restored_from_backup_is_adopted_only_if_it_matches(restored: bool) -> None:
    """Otherwise many files would be sent to a replica that already has them."""
    primary_objects, objects = _store_with(b"a"), _store_with(b"a")
    objects.apply(AttributesChanged(FIRST_ID, Attributes(mtime=1 if restored else 2)))
    objects.forget(FIRST_ID)
    for inode in objects.disk.tree.inodes.values():
        inode.id = b"" if inode.id == FIRST_ID else inode.id
    receiver = ResyncReceiver(objects, LocatedObjects(objects), preserve_all=True)
    entries = ((b"a", SECOND_ID, digest(primary_objects.get_state(FIRST_ID))),)
    reply = receiver.handle_listing(
        Listing(ROOT, ListingStep.CLEAR, DigestDepth.ATTRIBUTES, entries, first=True, more=False)
    )
    assert reply.missing == (() if restored else (b"a",))
    assert [entry.id for entry in objects.entries(ROOT)] == ([SECOND_ID] if restored else [])


def test_directory_stays_located_while_it_has_pending_work() -> None:
    """The replica must not forget the directory merely because an application has finished using it."""
    objects, sent = FakeObjectStore(Disk(random.Random(1)), lambda seconds, callback: callback()), list[ToReceiver]()
    objects.apply(Created(ROOT, b"d", FIRST_ID, S_IFDIR | 0o755, 0, 0, 1))
    sender, held = ResyncSender(objects, sent.append, set(), None, [], NEWEST_ID), 0
    while sender.step() is not None:
        listings = [message for message in sent if isinstance(message, Listing)]
        if listings:
            held += sender.needs_object_addressable(FIRST_ID) and listings[0].directory == FIRST_ID
            sent.remove(listings[0])
            sender.on_reply(ListingReply(listings[0].directory, (), ()))
    assert held == 2  # Once when it is cleared and once when it is filled.
    assert not sender.needs_object_addressable(FIRST_ID)


def test_file_moved_to_a_later_listed_directory_keeps_its_pending_work() -> None:
    objects, sent = _store_with(b"a"), list[ToReceiver]()
    objects.apply(Written(FIRST_ID, 0, b"text", 1))
    objects.apply(Created(ROOT, b"d", SECOND_ID, S_IFDIR | 0o755, 0, 0, 1))
    sender = ResyncSender(
        objects,
        sent.append,
        set(),
        Checkpoint(b"list", NEWEST_ID),
        [IntentRecord(ROOT), IntentRecord(SECOND_ID), IntentRecord(FIRST_ID, (), 0, 1)],
        NEWEST_ID,
    )
    moved = Renamed(ROOT, b"a", SECOND_ID, b"a", FIRST_ID)
    for _ in range(100):
        listings = [message for message in sent if isinstance(message, Listing)]
        if listings:
            sent.remove(listings[0])
            if listings[0].step == ListingStep.FILL and listings[0].directory == ROOT:
                objects.apply(moved)
                sender.on_rename(moved)
            sender.on_reply(ListingReply(listings[0].directory, (), ()))
        if sender.step() is None:
            break
    assert [(message.parent, message.name) for message in sent if isinstance(message, PutObject) and message.data] == [
        (SECOND_ID, b"a")
    ]
