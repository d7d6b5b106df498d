"""Test that a change set has exactly the written pages, and never silently loses a change at its limit."""

import json
import random

# The sizes are those that the module has, because the import of the simulation shrinks them for all later imports.
from hasys.directories.clone.change_set import EXTENT_BYTES, RESYNC_PAGE_BYTES, ChangeSet


def test_written_pages_reach_the_clone_process_exactly() -> None:
    rng, received, expected = random.Random(1), ChangeSet(100), set[int]()
    for _ in range(40):
        offset = rng.randrange(4, 20) * EXTENT_BYTES + rng.randrange(-12 * RESYNC_PAGE_BYTES, 12 * RESYNC_PAGE_BYTES)
        size = rng.randrange(1, 8 * RESYNC_PAGE_BYTES)
        expected.update(range(offset // RESYNC_PAGE_BYTES, (offset + size - 1) // RESYNC_PAGE_BYTES + 1))
        sent = ChangeSet(100)
        sent.add_range(8, offset, size)
        received.merge_json(json.loads(json.dumps(sent.to_json())))
    changes = received.objects[8]
    ranges = [range(*run, RESYNC_PAGE_BYTES) for extent in changes.pages for run in changes.ranges_in(extent)]
    assert sorted(offset // RESYNC_PAGE_BYTES for run in ranges for offset in run) == sorted(expected)


def test_full_set_first_marks_whole_directories_and_then_demands_a_walk() -> None:
    changes = ChangeSet(10)
    for number in range(11):
        changes.add_name(4, b"%d" % number)
    changes.enforce_limit()
    assert (changes.names, changes.objects[4].tail, changes.is_complete) == ({}, 0, True)
    changes.add_range(8, 0, 10 * EXTENT_BYTES)
    changes.enforce_limit()
    received = ChangeSet(1000)
    received.merge_json(changes.to_json())
    assert (received.objects, received.is_complete) == ({}, False)
