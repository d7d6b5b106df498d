"""Test a primary that has no peers."""

import os
import random
from typing import Any

from hasys.directories.protocol.environment_interfaces import LocalReplica
from hasys.directories.protocol.primary import Primary
from hasys.model.in_sync_set import ReplicaMetadata
from tests.sim.directories.filesystem import Disk, FakeObjectStore
from tests.sim.directories.metadata import FakeMetadataFiles, MetadataDirectory


def make_primary(events: list[str]) -> Primary:
    later: Any = lambda _seconds, callback: callback()  # noqa: E731
    rng, store = random.Random(1), None
    metadata_dir = MetadataDirectory(rng)
    metadata_dir.apply("notes", ReplicaMetadata("shop"))
    metadata_files = FakeMetadataFiles(metadata_dir, later)
    replica = LocalReplica("n1", "a", FakeObjectStore(Disk(rng), later), metadata_files, metadata_files)
    return Primary(replica, store, ("n1", "n2"), os.urandom, events.append)  # type: ignore[arg-type]


def test_empty_change_waits_for_no_replica() -> None:
    """This happens when a name is renamed to another link of the same file."""
    events: list[str] = []
    make_primary(events).after_change((), lambda: events.append("answered"))
    assert events == ["answered"]


def test_fsync_right_after_start_is_not_timed_from_machine_boot() -> None:
    """Otherwise the disk would count as stalled, and the group would move again."""
    primary = make_primary([])
    primary.tick(90_000.0)
    primary.pending.flush(1, lambda _: None, local_only=False)
    assert primary.pending.longest_local_fsync(90_000.25) == 0.25
