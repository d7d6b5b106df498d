"""Test that the files which a new Standby had before its first copy are kept without a warning, and no others."""

import os
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest

from hasys.cli.commands.doctor import _check_quarantine
from hasys.config.state.quarantine import Origin, Quarantine
from hasys.directories import control_protocol
from hasys.directories.storage.resync_backup_quarantine_indexer import register_backups
from hasys.directories.worker.first_copy import FirstCopy
from hasys.directories.worker.process import Worker
from hasys.model.in_sync_set import CopySet, ReplicaMetadata
from hasys.node.doctor.host_checks import GOOD, WARN
from hasys.reconciler.cluster.quarantine_events import QuarantineReporter
from hasys.reconciler.replicas.directory.worker_supervisor import WorkerSupervisor
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio

NEW = ReplicaMetadata("c/shop")
IN_SYNC = replace(NEW, line="7f3a", copies=CopySet({"n1": "1", "n2": "2"}, "n1", line="7f3a"))
MODIFIED = replace(IN_SYNC, line="")
BACKUP = ".hasys/kept-own-b5aa13f8"


async def list_warnings(directory: Path, history: list[ReplicaMetadata], note: str = "") -> list[str]:
    """Return what warns after a resync has kept files. ``history`` is the metadata since the replica was opened."""
    (directory / BACKUP).mkdir(parents=True)
    data = SimpleNamespace(name="data", path=str(directory))
    settings = SimpleNamespace(group="shop", directories=[data], data_dir=directory)
    file, root = SimpleNamespace(metadata=history[0]), os.open(directory, os.O_RDONLY)
    worker = MagicMock(_opened=SimpleNamespace(settings=settings), _first_copy=FirstCopy(file))
    worker._receiver.lost_bits.take_report.return_value = note
    for file.metadata in history:
        worker._first_copy.update()
    Worker._on_resync_backup_created(worker, [f"data/{BACKUP}"])
    try:
        assert not register_backups(settings, {"data": root}, worker._first_copy.backups)
    finally:
        os.close(root)

    supervisor, report = MagicMock(), AsyncMock()
    supervisor.directories.return_value = [pb.ReplicatedDirectory(metadata={"name": "data", "group": "shop"})]
    event = worker._agent.send.call_args.args[0]
    assert isinstance(event, control_protocol.Event)
    await WorkerSupervisor._on_message(supervisor, event)
    cache = SimpleNamespace(synced=True, stale=False, cluster_generation=0)
    await QuarantineReporter("n2", Quarantine(directory / "quarantine"), cache, report).report_new_entries()
    (quarantined,) = report.call_args.args[0].events
    assert BACKUP in quarantined.message
    (finding,) = _check_quarantine(SimpleNamespace(quarantine_index_dir=directory / "quarantine"))
    warnings = [call.args[0] for call in supervisor._context.reporter.record_event.call_args_list]
    return warnings + [quarantined.reason] * (quarantined.type == "Warning") + ["doctor"] * (finding.state == WARN)


async def test_first_copy_raises_no_warning(tmp_path: Path) -> None:
    assert await list_warnings(tmp_path, [NEW, replace(NEW, joining=True, copies=IN_SYNC.copies)]) == []


@pytest.mark.parametrize("history", [[IN_SYNC], [MODIFIED], [NEW, IN_SYNC, MODIFIED]])
async def test_files_of_a_former_replica_raise_warnings(tmp_path: Path, history: list[ReplicaMetadata]) -> None:
    assert await list_warnings(tmp_path, history) == ["FilesSetAside", "DataQuarantined", "doctor"]


async def test_lost_setuid_bit_is_reported_after_a_first_copy_too(tmp_path: Path) -> None:
    assert await list_warnings(tmp_path, [NEW], "; a bit is missing") == ["FilesSetAside"]


def test_expected_entry_does_not_hide_another_from_doctor(tmp_path: Path) -> None:
    origin, states = Origin("PostgreSQL", "shop", "db", "/srv/db", "a test"), []
    for is_expected in (True, False):
        Quarantine(tmp_path).register(replace(origin, is_expected=is_expected), tmp_path / str(is_expected))
        states += [finding.state for finding in _check_quarantine(SimpleNamespace(quarantine_index_dir=tmp_path))]
    assert states == [GOOD, WARN]
