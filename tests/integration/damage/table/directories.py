"""The files of a directory replica, in ``.hasys`` and on the node's own disk."""

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from hasys.directories.clone import workspace
from hasys.directories.control_protocol import Directory, Settings
from hasys.directories.protocol.changes import Written
from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord
from hasys.directories.protocol.messages import VerificationState
from hasys.directories.protocol.storage_interfaces import SpoolDamagedError
from hasys.directories.storage import local_replica, write_intent_log
from hasys.directories.storage.local_replica import OpenReplica, ReplicaLostError
from hasys.directories.storage.metadata_writer import MetadataWriter
from hasys.directories.storage.spool_file import SpoolFile
from hasys.directories.storage.verification_file import VerificationFile
from hasys.model.in_sync_set import CopySet, ReplicaMetadata
from hasys.reconciler.replicas.directory.handover_markers import HandoverMarkers
from tests.support.damage import Damage, Outcome, Specimen, StoredFile, outcomes, record_files
from tests.support.directories.inline_loop import InlineLoop
from tests.support.directories.manual_loop import ManualLoop

_CHECKPOINT = Checkpoint(b"first", bytes(16))
_RECORDS = [IntentRecord(bytes([number]) * 16, name=b"file") for number in (1, 2)]
_METADATA = ReplicaMetadata("c/shop", CopySet({"n1": "1"}, generation=2, line="t"), line="t")
_NEWER_METADATA = replace(_METADATA, floor=3)


@contextmanager
def _run_worker(root: Path, reports: list[str], exclude: tuple[str, ...] = ("cache",)) -> Iterator[OpenReplica]:
    """Open the replica, and release it as a worker does. To save time, nothing is synced and the log is short."""
    loop: Any = ManualLoop()
    loop.readers = None
    directories = (Directory("data", str(root / "data"), exclude),)
    settings = Settings("c/shop", "shop", "n1", directories, {}, "", "", str(root / "key"), str(root / "lib"))
    with (
        patch.multiple(os, fsync=lambda _: None, fdatasync=lambda _: None),
        patch.object(write_intent_log, "PREALLOCATE_BYTES", 256),
        closing(OpenReplica(settings, loop, root / "run", pytest.fail, on_damage=reports.append)) as opened,
    ):
        loop.run()
        yield opened
        loop.run()
        opened.serial_file.store(opened.confirmed_serials())


def _prepare_replica(name: str, root: Path) -> Specimen:
    (root / "data").mkdir()
    (root / "run/directories").mkdir(parents=True)
    with _run_worker(root, [], exclude=()) as opened:
        opened.metadata_file.write(_METADATA, lambda: None)
    older = (root / name).read_bytes()
    with _run_worker(root, []) as opened:
        opened.log.open(_CHECKPOINT)
        opened.log.mark_durable(_CHECKPOINT.name, lambda: None)
        opened.log.add(_RECORDS[:1], lambda: None)
        opened.metadata_file.write(_METADATA, lambda: None)
    if not name.endswith("shape"):
        older = (root / name).read_bytes()
    with _run_worker(root, []) as opened:
        opened.log.add(_RECORDS[1:], lambda: None)
        opened.metadata_file.write(_NEWER_METADATA, lambda: None)

    def read() -> Outcome:
        reports: list[str] = []
        try:
            with _run_worker(root, reports) as opened:
                metadata = opened.metadata_file.metadata
                if opened.log.durable_checkpoints():
                    assert (metadata, set(opened.log.records_since(_CHECKPOINT.name))) == (_NEWER_METADATA, {*_RECORDS})
                else:  # Without a timeline and a checkpoint, the next resync compares and preserves everything.
                    assert metadata == replace(_NEWER_METADATA, line="")
        except ReplicaLostError:
            return Outcome.REFUSED
        assert all(str(root / name) in report for report in reports)
        return Outcome.REPAIRED if reports else Outcome.UNAFFECTED

    return Specimen(root / name, older, read)


@contextmanager
def _open_directory(root: Path) -> Iterator[int]:
    fd = os.open(root, os.O_RDONLY)
    try:
        yield fd
    finally:
        os.close(fd)


def _prepare_spool(name: str, root: Path) -> Specimen:
    loop: Any = InlineLoop()
    writer, versions = MetadataWriter(loop, pytest.fail), []
    for data in (b"older", b"newer"):
        with _open_directory(root) as fd, closing(SpoolFile(fd, "round", writer, 0.5, 1 << 30)) as spool:
            spool.clear()
            assert all(spool.add(Written(bytes(16), offset, data)) for offset in (0, 5))
            spool.seal(lambda: None)
        versions.append((root / name).read_bytes())

    def read() -> Outcome:
        reports: list[None] = []
        with (
            _open_directory(root) as fd,
            closing(SpoolFile(fd, "round", writer, 0.5, 1 << 30, lambda: reports.append(None))) as spool,
        ):
            try:
                writes = [(m.offset, bytes(m.data)) for m in spool.read() if isinstance(m, Written)]
            except SpoolDamagedError:
                assert reports
                return Outcome.REPAIRED
            # A batch that is not sealed was never confirmed, so the primary sends it again.
            assert writes == ([(0, b"newer"), (5, b"newer")] if spool.sealed else [])
        return Outcome.UNAFFECTED

    return Specimen(root / name, versions[0], read)


def _prepare_verification(root: Path) -> Specimen:
    loop: Any = InlineLoop()
    states, versions = [VerificationState(100, {}, (node,)) for node in ("n2", "n3")], []
    for state in states:
        with _open_directory(root) as fd:
            VerificationFile(fd, loop).store(state)
        versions.append((root / "compared").read_bytes())

    def read() -> Outcome:
        """A verification that continues from an earlier state, or from none, only repeats some work."""
        with _open_directory(root) as fd:
            file = VerificationFile(fd, loop)
            assert replace(file.state, verified_at=100) in (*states, VerificationState(100, {}, ()))
            file.store(file.state)
            assert not VerificationFile(fd, loop).is_damaged
        return Outcome.REPAIRED if file.is_damaged else Outcome.UNAFFECTED

    return Specimen(root / "compared", versions[0], read)


def _prepare_clone(name: str, root: Path) -> Specimen:
    def open_clone() -> workspace.Workspace:
        with patch.object(workspace, "run_uncovered", lambda _, job: job()):  # The test need not run as root.
            clone = workspace.Workspace(str(root), (), is_backup=True)
        clone.index.start_walk()
        with patch.object(workspace.fs_syscalls, "sync_file_system"):
            clone.save()
        for fd in (clone.source, clone._fd, clone._wanted, clone.files, clone.aside):
            os.close(fd)
        return clone

    (root / ".hasys").mkdir()
    open_clone()
    older = (path := root / ".hasys/snapshot" / name).read_bytes()
    open_clone()
    return Specimen(path, older, lambda: Outcome.REDONE if open_clone().is_new else Outcome.UNAFFECTED)


def _write_marker(root: Path, version: int) -> None:
    if version == 1:
        (root / "data").mkdir()
        (root / "run/directories").mkdir(parents=True)
        with _run_worker(root, []) as opened:
            opened.metadata_file.write(_METADATA, lambda: None)
    else:
        local_replica.mark_replica_unmanaged(root / "lib", root / "run", "shop", ())


def _replica_file(name: str, writers: tuple[str, ...], expected: dict[Damage, Outcome]) -> StoredFile:
    writers = tuple(f"directories/storage/{writer}" for writer in writers)
    shown = name.replace("data/", "replica/").replace("lib/", "data/")
    return StoredFile(shown, writers, partial(_prepare_replica, name), expected)


_REPAIRED, _UNAFFECTED = Outcome.REPAIRED, Outcome.UNAFFECTED
_REPAIRED_IF_USED = _REPAIRED | _UNAFFECTED
"""For a file with bytes on which nothing depends, such as preallocated space."""
_SPOOL_WRITERS = "directories/storage/spool_file.py:add", "directories/storage/spool_file.py:_write_checksums"
FILES = [
    *record_files(
        "lib/directories/shop.known",
        tuple(f"directories/storage/local_replica.py:{name}" for name in ("_write_marker", "mark_replica_unmanaged")),
        _write_marker,
        lambda root: local_replica._read_marker(local_replica.marker_file(root / "lib", "shop")),
        Outcome.DROPPED,
    ),
    *record_files(
        "data/directories/shop.site",
        ("directories/storage/local_replica.py:_write_lag",),
        lambda root, until: local_replica._write_lag(
            local_replica.lag_file(root / "data", "shop"), local_replica.ReplicaLag(until, "n1")
        ),
        lambda root: local_replica.read_lag(root / "data", "shop"),
        Outcome.DROPPED,
    ),
    *record_files(
        "data/directories/shop.given",
        ("reconciler/replicas/directory/handover_markers.py:mark_given",),
        lambda root, _: HandoverMarkers(root / "data", root / "run", "shop").mark_given(7),
        lambda root: HandoverMarkers(root / "data", root / "run", "shop").given_term(),
    ),
    _replica_file(
        "data/.hasys/lists",
        ("write_intent_log.py:__init__", "write_intent_log.py:_replace_with_compacted"),
        outcomes(_REPAIRED, flip=_REPAIRED_IF_USED, cut=_REPAIRED_IF_USED),
    ),
    _replica_file(
        "data/.hasys/notes",
        ("metadata_file.py:__init__", "local_replica.py:_migrate_metadata"),
        outcomes(Outcome.REFUSED, flip=_REPAIRED_IF_USED),
    ),
    # An older layout makes the next resync compare what the difference concerns, and an empty one everything.
    _replica_file(
        "data/.hasys/shape",
        ("layout.py:write_layout", "layout.py:invalidate_layout"),
        outcomes(_REPAIRED, cut=_REPAIRED_IF_USED, older=_UNAFFECTED),
    ),
    _replica_file(
        "lib/directories/shop.serials",
        ("serial_file.py:store",),
        outcomes(_UNAFFECTED, flip=_REPAIRED, cut=_REPAIRED_IF_USED),
    ),
    *(
        StoredFile(
            f"replica/.hasys/{name}",
            _SPOOL_WRITERS,
            partial(_prepare_spool, name),
            outcomes(_REPAIRED, remove=_UNAFFECTED),
        )
        for name in ("round", "round.sums")
    ),
    StoredFile(
        "replica/.hasys/compared",
        ("directories/storage/verification_file.py:_write",),
        _prepare_verification,
        outcomes(_UNAFFECTED, flip=_REPAIRED, cut=_REPAIRED_IF_USED),
    ),
    *(
        StoredFile(
            f"replica/.hasys/snapshot/{name}",
            ("directories/clone/workspace.py:save", "directories/clone/index.py:__init__"),
            partial(_prepare_clone, name),
            outcomes(Outcome.REDONE),
        )
        for name in ("index", "complete")
    ),
]
