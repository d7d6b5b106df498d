"""Check that the quarantine preserves data through crashes, full disks and corrupt records."""

import errno
import json
import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.config.state import quarantine as quarantine_module
from hasys.config.state.quarantine import NoSpace, Origin, Quarantine, disk_usage
from hasys.model.errors import NotFound, Unavailable
from hasys.reconciler.cluster.quarantine_events import QuarantineReporter

ORIGIN = Origin("PostgreSQL", "shop", "db", "/srv/db", "its timeline diverged")


@pytest.fixture
def quarantine(tmp_path):
    return Quarantine(tmp_path / "index")


@pytest.fixture
def data(tmp_path):
    directory = tmp_path / "data"
    (directory / "base").mkdir(parents=True)
    (directory / "base" / "table").write_text("rows")
    (directory / "wal").write_text("commits")
    return directory


def contents(directory):
    return {str(path.relative_to(directory)): path.read_text() for path in directory.rglob("*") if path.is_file()}


def children(directory):
    return {f"data/{path.name}": path for path in sorted(directory.iterdir())}


def simulate_full_disk(monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda path: shutil._ntuple_diskusage(1 << 30, 1 << 30, 0))


def test_move_lists_entry_and_empties_source_directory(quarantine, data, tmp_path):
    entry = quarantine.move(ORIGIN, children(data), tmp_path / "kept")
    assert contents(entry.location) == {"data/base/table": "rows", "data/wal": "commits"}
    assert (list(data.iterdir()), entry.complete) == ([], True)
    assert Quarantine(tmp_path / "index").entries() == [entry]


def test_move_interrupted_by_crash_resumes_in_same_entry(quarantine, data, tmp_path, monkeypatch):
    rename = Path.rename

    def crash_on_second_file(path, target):
        if path.name == "wal":
            raise KeyboardInterrupt
        return rename(path, target)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", crash_on_second_file)
        with pytest.raises(KeyboardInterrupt):
            quarantine.move(ORIGIN, children(data), tmp_path / "kept")
    (interrupted,) = quarantine.entries()
    assert (interrupted.complete, quarantine.unreported()) == (False, [])
    entry = quarantine.move(ORIGIN, children(data), tmp_path / "kept")
    assert [listed.id for listed in quarantine.entries()] == [interrupted.id]
    assert contents(entry.location) == {"data/base/table": "rows", "data/wal": "commits"}


def test_resumed_entry_does_not_overwrite_its_files(quarantine, data, tmp_path):
    (quarantine.begin(ORIGIN, tmp_path / "kept").location / "wal").write_text("earlier commits")
    entry = quarantine.move(ORIGIN, {"wal": data / "wal"}, tmp_path / "kept")
    assert contents(entry.location) == {"wal": "earlier commits", "wal.1": "commits"}


def test_move_across_file_systems_copies_before_removing(quarantine, data, tmp_path, monkeypatch):
    rename = Path.rename

    def fail_across_devices(path, target):
        if path.is_relative_to(data):
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        return rename(path, target)

    monkeypatch.setattr(Path, "rename", fail_across_devices)
    entry = quarantine.move(ORIGIN, children(data), tmp_path / "kept")
    assert (contents(entry.location), contents(data)) == ({"data/base/table": "rows", "data/wal": "commits"}, {})


def test_copy_preserves_modes_links_and_holes(quarantine, data, tmp_path):
    (data / "wal").chmod(0o640)
    (data / "link").symlink_to("nowhere")
    os.link(data / "wal", data / "second-name")
    with (data / "sparse").open("wb") as file:
        file.truncate(1 << 30)
    copied = quarantine.copy(ORIGIN, {"data": data}, tmp_path / "kept").location / "data"
    assert ((copied / "wal").stat().st_mode & 0o777, (copied / "wal").stat().st_nlink) == (0o640, 2)
    assert os.readlink(copied / "link") == "nowhere"
    assert ((copied / "sparse").stat().st_size, disk_usage(copied) < 1 << 20) == (1 << 30, True)
    assert (data / "wal").read_text() == "commits"


def test_copy_without_free_space_is_refused_before_any_change(quarantine, data, tmp_path, monkeypatch):
    simulate_full_disk(monkeypatch)
    with pytest.raises(NoSpace, match="hasys data quarantine delete"):
        quarantine.copy(ORIGIN, {"data": data}, tmp_path / "kept")
    assert (quarantine.entries(), (tmp_path / "kept").exists()) == ([], False)


def test_rename_needs_no_free_space(quarantine, data, tmp_path, monkeypatch):
    simulate_full_disk(monkeypatch)
    assert quarantine.move(ORIGIN, children(data), tmp_path / "kept").complete


def test_failed_copy_leaves_no_partial_data_that_appears_complete(quarantine, data, tmp_path, monkeypatch):
    def fail(path):
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(quarantine_module, "_sync_file_system", fail)
    with pytest.raises(OSError, match="Input/output error"):
        quarantine.copy(ORIGIN, {"data": data}, tmp_path / "kept")
    (entry,) = quarantine.entries()
    assert (entry.complete, contents(entry.location)) == (False, {})


def test_register_is_idempotent(quarantine, data):
    assert quarantine.register(ORIGIN, data) == quarantine.register(ORIGIN, data)
    assert len(quarantine.entries()) == 1


def test_delete_removes_one_entry_and_does_not_follow_links(quarantine, data, tmp_path):
    (tmp_path / "link").symlink_to(data)
    retained = quarantine.copy(ORIGIN, {"wal": data / "wal"}, tmp_path / "kept")
    deleted = quarantine.move(ORIGIN, {"link": tmp_path / "link"}, tmp_path / "kept")
    quarantine.delete(deleted)
    assert (quarantine.entries(), deleted.location.exists(), len(contents(data))) == ([retained], False, 2)
    with pytest.raises(NotFound):
        quarantine.get(deleted.id)


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"origin": 1}', "\udcff"])
def test_corrupt_record_is_reported_and_does_not_hide_other_entries(quarantine, data, tmp_path, text):
    entry = quarantine.register(ORIGIN, data)
    (tmp_path / "index" / "bad.json").write_text(text, errors="surrogateescape")
    assert (quarantine.entries(), list(quarantine.damaged())) == ([entry], [tmp_path / "index" / "bad.json"])


def test_original_record_format_is_readable_and_unknown_fields_are_ignored(quarantine, tmp_path):
    origin = {"kind": "PostgreSQL", "group": "shop", "resource": "db", "path": "/srv/db", "reason": ORIGIN.reason}
    record = {"id": "x", "created": 1.5, "origin": origin, "location": "/srv/x", "complete": True, "covered_by": ""}
    (tmp_path / "index").mkdir()
    (tmp_path / "index" / "x.json").write_text(json.dumps({**record, "later": 1}))
    assert quarantine.entries() == [quarantine_module.QuarantineEntry("x", 1.5, ORIGIN, Path("/srv/x"), True)]


@pytest.mark.anyio
@pytest.mark.parametrize("anyio_backend", ["asyncio"])
async def test_entry_emits_one_event_across_store_outages_and_agent_restarts(quarantine, data):
    accepted, outages = [], [Unavailable("no leader")]

    async def report(request):
        if outages:
            raise outages.pop()
        accepted.extend(request.events)
        return []

    entry, cache = quarantine.register(ORIGIN, data), SimpleNamespace(synced=True, stale=False, cluster_generation=0)
    with pytest.raises(Unavailable):
        await QuarantineReporter("n1", quarantine, cache, report).report_new_entries()
    for _ in range(2):
        await QuarantineReporter("n1", quarantine, cache, report).report_new_entries()
    (event,) = accepted
    assert (event.reason, event.type, event.regarding.group) == ("DataQuarantined", "Warning", "shop")
    assert entry.id in event.message
    assert str(data) in event.message


@pytest.mark.anyio
@pytest.mark.parametrize("anyio_backend", ["asyncio"])
async def test_event_is_emitted_again_after_another_site_takes_over(quarantine, data):
    """A returning site still accepts events for a few seconds before it abandons its log."""
    accepted, cache = [], SimpleNamespace(synced=True, stale=False, cluster_generation=0)

    async def report(request):
        accepted.extend(cache.cluster_generation for _ in request.events)
        return []

    quarantine.register(ORIGIN, data)
    reporter = QuarantineReporter("n1", quarantine, cache, report)
    for cache.cluster_generation in (0, 0, 1, 1):
        await reporter.report_new_entries()
    assert accepted == [0, 1]
