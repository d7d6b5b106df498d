"""The files of the agent and of its drivers."""

import getpass
import json
import shutil
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, MagicMock, patch

import anyio
import pytest

from hasys.comparison.group_records import GroupRecords
from hasys.comparison.machine import Machine
from hasys.comparison.software.digests import SoftwareDigests
from hasys.config.state import damage_notices, records, shutdown_record
from hasys.config.state.divergences import Divergence, DivergenceIndex
from hasys.config.state.quarantine import Origin, Quarantine, QuarantineEntry
from hasys.features.backups.restore.records import Copy, read_record, write_record
from hasys.features.drills.agent.coordinator import DrillCoordinator
from hasys.features.protect.agent import copies
from hasys.features.protect.steps.preparation.release_copy import CopiedFiles
from hasys.model.data_restore import DatabaseStamp
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.scheduled_jobs import CONFFILE_DIR
from hasys.model.two_node_replica_record import LocalRecord
from hasys.reconciler.cluster import event_outbox, persistent_object_cache
from hasys.reconciler.groups.local_stops import LocalStops
from hasys.reconciler.replicas import two_node_record_file
from hasys.reconciler.upgrades import rpm_files
from hasys.resources.ocf.leftovers import Leftovers
from hasys.resources.ocf_promotable import term_note
from hasys.resources.postgresql import control_data
from hasys.resources.postgresql import unlogged_table_preservation as unlogged
from hasys.resources.postgresql.backup.ownership import StanzaOwnership
from hasys.resources.postgresql.configuration.sharing_state import SharingState, read_state, write_state
from hasys.resources.postgresql.control_data import ReplicaMarkerKind
from hasys.resources.postgresql.handover.state import Handover, read_handover, write_handover
from hasys.resources.postgresql.restore.staging_area import (
    RecoveryResult,
    RecoveryTarget,
    RestoreJournal,
    RestorePhase,
    StagingArea,
)
from hasys.resources.postgresql.restore.stamp import read_stamp, write_stamp
from hasys.resources.postgresql.upgrade import marker as upgrade_marker
from hasys.resources.postgresql.upgrade.locations import Locations
from hasys.resources.scheduled_jobs.conffiles import Conffiles
from hasys.resources.systemd_unit.upgrades import notes
from hasys.resources.volume import watch as volume_watch
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.integration.damage.places import postgres_cluster
from tests.support.damage import Damage, Outcome, Specimen, StoredFile, is_refused, outcomes, record_files
from tests.support.offered_tree import Source
from tests.support.rpm_nodes import RpmSite
from tests.support.surveyed_files import write

_REPLICA_RECORD = "data/replica-record.web.db.1.json"


def _write_cache(root: Path, count: int) -> None:
    listing = api_pb2.ListResponse()
    for number in range(3 * count):
        listing.objects.add().group.metadata.name = f"group{number}"
    persistent_object_cache._write_file(root / "data/last-known", listing.SerializeToString())


def _write_replica_record(root: Path, version: int) -> None:
    record = ReplicaRecord("7", "n1", 5, line=version, number=version, generation=version, owner="n1")
    two_node_record_file.write(root / _REPLICA_RECORD, LocalRecord(record, is_pending=version == 2))


def _local_stops(root: Path) -> tuple[LocalStops, set[str]]:
    context: Any = SimpleNamespace(local_stops=set())
    return LocalStops(root / "data/stopped", context, context, lambda: None), context.local_stops


async def _stop_group(root: Path) -> None:
    await _local_stops(root)[0].add("web")


async def _load_stops(root: Path) -> set[str]:
    return _local_stops(root)[1]


def _write_quarantine_entry(root: Path, version: int) -> None:
    index = Quarantine(root / "data/quarantine")
    entry = QuarantineEntry("e1", 1.0, Origin("PostgreSQL", "web", "db", "/srv/db", "diverged"), root / "kept", False)
    index.mark_reported(index._write_record(replace(entry, complete=version == 2)))


def _write_divergence(root: Path, version: int) -> None:
    index, divergence = DivergenceIndex(root / "data"), Divergence("d1", "web", "PostgreSQL", ("db",), 1, 2)
    (index.add if version == 1 else index.mark_reported)(divergence)


def _write_volume_notes(root: Path, version: int) -> None:
    (root / "data").mkdir(exist_ok=True)
    volume_watch.write_notes(root / "data", "v1", volume_watch.ReplicaNotes(pulse=version))


def _write_comparison(root: Path, version: int) -> None:
    groups = GroupRecords(root / "data/comparison.json")
    groups.get("1").epoch = version
    groups.save(["1"])


def _prepare_software_digests(root: Path) -> Specimen:
    (program := root / "program").mkdir()

    def summarize() -> str:
        summary = SoftwareDigests(root / "cache", lambda: 0.0).summarize(str(program), ())
        assert summary is not None
        return summary.digest

    (program / "a.py").write_text("1")
    summarize()
    (path,) = (root / "cache").iterdir()
    older = path.read_bytes()
    (program / "b.py").write_text("2")
    digest, intact = summarize(), path.read_bytes()

    def read() -> Outcome:
        is_intact = path.exists() and path.read_bytes() == intact
        assert summarize() == digest
        return Outcome.UNAFFECTED if is_intact else Outcome.REDONE

    return Specimen(path, older, read)


def _prepare_release_copy(root: Path, *, is_listing: bool) -> Specimen:
    source, files = Source(write(root / "program", {"page.html": "new"})), CopiedFiles(root / "files")
    anyio.run(files.fetch, source.blueprint, source.plan(), source)
    (path,) = (file for file in (root / "files").iterdir() if (file.name == "listing") == is_listing)

    def read() -> Outcome:
        if is_refused(lambda: files.restrict(source.plan()), path):
            return Outcome.REFUSED
        assert (files.read_blueprint(), files.restrict(source.plan())) == (source.blueprint, source.plan())
        assert anyio.run(files.read, [(f"{root}/program/page.html", 0, 9)]) == [b"new"]
        return Outcome.UNAFFECTED

    return Specimen(path, None, read)


def _prepare_rpm_file(root: Path) -> Specimen:
    """rpm does not check the obsolete fields at the beginning of a file, and does not use them either."""
    if not all(map(shutil.which, ("rpmbuild", "createrepo_c"))):
        pytest.skip("it needs rpmbuild and createrepo_c")
    file, group = RpmSite(root).publish_other("ledger", 2), pb.Group(metadata=pb.Metadata(name="web"))
    kept, original = rpm_files.KeptFiles(root / "data", group), file.read_bytes()
    kept.keep({"ledger": str(file)}, ["ledger"])
    path = root / "data/rpm-files/web" / file.name

    def read() -> Outcome:
        if not rpm_files.find_copies({"ledger": "2-1"}, path.parent)[0]:
            return Outcome.REJECTED
        start = original.index(b"\x8e\xad\xe8\x01", 100)  # The header that follows the signatures.
        assert path.read_bytes()[start:] == original[start:]
        return Outcome.UNAFFECTED

    return Specimen(path, None, read)


def _write_package_notes(root: Path, version: int) -> None:
    with notes.editing(root / "data", "1") as own:
        own.downgraded = {"ledger": str(version)}


def _leftovers(root: Path) -> list[bool]:
    runtime: Any = SimpleNamespace(boot_id="this boot")
    leftovers = Leftovers(root / "data", runtime)
    return [leftovers.take("web", name) for name in ("r1", "r2")]


def _write_restore_journal(root: Path, epoch: int) -> None:
    journal = RestoreJournal(RestorePhase.INSTALLING, RecoveryTarget(), RecoveryResult("7", "full", 1, "0/1"), epoch)
    StagingArea(postgres_cluster(root), "restore").write_journal(journal)


def _write_upgrade_marker(root: Path, generation: int) -> None:
    new = Locations("16/main", 16, root / "new", root / "new")
    marker = upgrade_marker.UpgradeMarker(upgrade_marker.Stage.RETIRED, new, generation=generation)
    upgrade_marker.write(postgres_cluster(root), marker)


def _read_upgrade_marker(root: Path) -> object:
    with patch.object(Path, "lstat", lambda path: SimpleNamespace(st_uid=0)):  # The test need not run as root.
        return upgrade_marker.read(postgres_cluster(root))


def _replica_marker_files(kind: ReplicaMarkerKind, removal: Outcome) -> list[StoredFile]:
    files = record_files(
        "postgresql/main.hasys",
        ("resources/postgresql/control_data.py:write_marker",),
        lambda root, timeline: control_data.set_marker(postgres_cluster(root), kind, timeline),
        lambda root: control_data.read_marker(postgres_cluster(root)),
        removal,
    )
    return [replace(file, name=f"{file.name} ({kind})") for file in files]


def _prepare_term_note(root: Path) -> Specimen:
    term_note.write(path := root / "1.term", "kept 5")
    older = path.read_bytes()
    term_note.write(path, "promoted 7")

    def read() -> Outcome:
        if (note := term_note.read(path)) == "promoted 7":
            return Outcome.UNAFFECTED
        assert note == term_note.ABOVE_ANY_TERM, "the data is quarantined, and comes again from the primary"
        assert damage_notices.find([root])
        return Outcome.REPAIRED

    return Specimen(path, older, read)


def _write_term_note(root: Path, term: int) -> None:
    term_note.write(root / "data/promotable/1.term", f"promoted {term}")


def _ownership(root: Path) -> StanzaOwnership:
    return StanzaOwnership(postgres_cluster(root), "password", MagicMock())


def _stopped_primary(root: Path) -> Any:
    return SimpleNamespace(**vars(postgres_cluster(root)), version=15)


def _hide_forks(root: Path, _: int) -> None:
    cluster = _stopped_primary(root)
    (cluster.data / "base/1").mkdir(parents=True, exist_ok=True)
    for name in ("7", "7_init"):
        (cluster.data / "base/1" / name).touch()
    control = SimpleNamespace(was_primary=True, is_clean_shutdown=True)
    with patch.object(control_data, "read_control", lambda _: control), patch.object(unlogged, "restore_init_forks"):
        unlogged.hide_init_forks(cluster)


def _prepare_put_back(root: Path) -> Specimen:
    (data := postgres_cluster(root).data).mkdir(parents=True)
    control_data.record_put_back(postgres_cluster(root), 5)

    def read() -> Outcome:
        names = [file.name for file in data.iterdir()]
        assert [control_data.precedes_put_back(names, timeline) for timeline in (5, 6)] == [True, False]
        return Outcome.UNAFFECTED

    return Specimen(data / "hasys_put_back.5", None, read)


def _conffiles(root: Path) -> Conffiles:
    return Conffiles(Machine(str(root)), pytest.fail)


async def _list_clone(root: Path, version: int) -> None:
    coordinator = MagicMock(_clone_list=root / "data/drill.json")
    await DrillCoordinator._list_clones(coordinator, MagicMock(clones=[]), [f"/srv/{version}"])


async def _remove_clones(root: Path) -> object:
    """Return the request to the process that removes the clones."""
    coordinator = MagicMock(_clone_list=root / "data/drill.json", _cgroup=AsyncMock())
    coordinator._spawn.return_value.__aenter__.return_value.wait.return_value = 0
    with patch.object(records, "remove"):
        await DrillCoordinator.clean_up(coordinator)
    return coordinator._spawn.call_args


_POSTGRESQL = "resources/postgresql"
_TERM_NOTE_WRITERS = ("resources/ocf_promotable/term_note.py:write",)
FILES = [
    *record_files(
        "data/last-shutdown",
        ("config/state/shutdown_record.py:write",),
        lambda root, boot: shutdown_record.write(root / "data", f"boot {boot}"),
        lambda root: shutdown_record.read(root / "data"),
    ),
    StoredFile(
        "data/promotable/1.term", _TERM_NOTE_WRITERS, _prepare_term_note, dict.fromkeys(Damage, Outcome.REPAIRED)
    ),
    *record_files(
        "data/promotable/1.term.checked",
        _TERM_NOTE_WRITERS,
        _write_term_note,
        lambda root: term_note.read(root / "data/promotable/1.term"),
    ),
    *record_files(
        "data/uncommitted-events",
        ("reconciler/cluster/event_outbox.py:write",),
        lambda root, count: event_outbox.write(root / "data/uncommitted-events", [pb.Event(id="a", epoch=count)]),
        lambda root: event_outbox.read(root / "data/uncommitted-events"),
    ),
    *record_files(
        "data/last-known",
        ("reconciler/cluster/persistent_object_cache.py:_write_file",),
        _write_cache,
        lambda root: persistent_object_cache.read(root / "data/last-known"),
    ),
    *record_files(
        _REPLICA_RECORD,
        ("reconciler/replicas/two_node_record_file.py:write",),
        _write_replica_record,
        lambda root: two_node_record_file.read(root / _REPLICA_RECORD, is_writer=True),
    ),
    *record_files(
        "data/stopped/web",
        ("reconciler/groups/local_stops.py:add",),
        lambda root, _: anyio.run(_stop_group, root),
        lambda root: anyio.run(_load_stops, root),
        Outcome.DROPPED,
    ),
    *record_files(
        "data/quarantine/e1.json",
        ("config/state/quarantine.py:_write_record",),
        _write_quarantine_entry,
        lambda root: Quarantine(root / "data/quarantine").entries(),
    ),
    *record_files(
        "data/divergences/d1.json",
        ("config/state/divergences.py:_write",),
        _write_divergence,
        lambda root: DivergenceIndex(root / "data").entries(),
    ),
    *record_files(
        "data/volume-v1.json",
        ("resources/volume/watch.py:write_notes",),
        _write_volume_notes,
        lambda root: volume_watch.read_notes(root / "data", "v1"),
    ),
    *record_files(
        "data/comparison.json",
        ("comparison/group_records.py:save",),
        _write_comparison,
        lambda root: GroupRecords(root / "data/comparison.json").get("1"),
    ),
    StoredFile(
        "data/software-digests/*",
        ("comparison/software/digests.py:_save",),
        _prepare_software_digests,
        dict.fromkeys(Damage, Outcome.REDONE),
    ),
    *record_files(
        "data/releases/web/copy/index.json",
        ("features/protect/agent/copies.py:write_index",),
        lambda root, n: copies.write_index(root / "data/releases/web/copy", copies.Index(copies.Lag("1", str(n)))),
        lambda root: copies.read_index(root / "data/releases/web/copy"),
    ),
    *(
        StoredFile(
            f"data/releases/web/copy/files/{name}",
            ("features/protect/steps/preparation/release_copy.py:fetch",),
            partial(_prepare_release_copy, is_listing=name == "listing"),
            dict.fromkeys(Damage, Outcome.REFUSED | Outcome.UNAFFECTED),
        )
        for name in ("listing", "*")
    ),
    StoredFile(
        "data/rpm-files/web/*.rpm",
        ("reconciler/upgrades/rpm_files.py:_store",),
        _prepare_rpm_file,
        dict.fromkeys(Damage, Outcome.REJECTED | Outcome.UNAFFECTED),
    ),
    *record_files(
        "data/packages/1.json",
        ("resources/systemd_unit/upgrades/notes.py:editing",),
        _write_package_notes,
        lambda root: notes.read(root / "data", "1"),
    ),
    *record_files(
        "data/ocf-started.json",
        ("resources/ocf/leftovers.py:save",),
        lambda root, n: records.write(root / "data/ocf-started.json", json.dumps({f"web/r{n}": "earlier"}).encode()),
        _leftovers,
    ),
    *record_files(
        "data/restores/staged.json",
        ("features/backups/restore/records.py:write_record",),
        lambda root, version: write_record(str(root / "data/restores"), "staged", Copy((), notes=(str(version),))),
        lambda root: read_record(str(root / "data/restores"), "staged", Copy),
        Outcome.DROPPED,
    ),
    *_replica_marker_files(ReplicaMarkerKind.PRIMARY, Outcome.DROPPED),
    *_replica_marker_files(ReplicaMarkerKind.REWINDING, Outcome.REFUSED),
    *record_files(
        "postgresql/main.handover",
        ("resources/postgresql/handover/state.py:write_handover",),
        lambda root, n: write_handover(postgres_cluster(root).data, postgres_cluster(root).user, Handover(n == 2)),
        lambda root: read_handover(postgres_cluster(root).data),
        Outcome.REFUSED,
    ),
    *record_files(
        "postgresql/main.hasys-restore/journal.json",
        ("resources/postgresql/restore/staging_area.py:write_journal",),
        _write_restore_journal,
        lambda root: StagingArea(postgres_cluster(root), "restore").read_journal(),
        Outcome.REFUSED,
    ),
    *record_files(
        "postgresql/main*upgrade",
        ("resources/postgresql/upgrade/marker.py:write",),
        _write_upgrade_marker,
        _read_upgrade_marker,
        Outcome.REFUSED,
    ),
    *record_files(
        "postgresql/main/hasys.stanzas",
        (f"{_POSTGRESQL}/backup/ownership.py:_write",),
        lambda root, version: _ownership(root)._write({"/backup:db": {f"owner {version}"}}),
        lambda root: _ownership(root)._read(),
    ),
    *record_files(
        "postgresql/main/hasys_restored",
        (f"{_POSTGRESQL}/restore/stamp.py:write_stamp",),
        lambda root, n: write_stamp(postgres_cluster(root).data, DatabaseStamp("r", "s", n), getpass.getuser()),
        lambda root: read_stamp(postgres_cluster(root).data),
    ),
    *record_files(
        "postgresql/main.hasys-config",
        (f"{_POSTGRESQL}/configuration/sharing_state.py:write_state",),
        lambda root, version: write_state(postgres_cluster(root), "password", SharingState(outdated=str(version))),
        lambda root: read_state(postgres_cluster(root), "password"),
        Outcome.DROPPED,
    ),
    *record_files(
        "postgresql/main.unlogged",
        (f"{_POSTGRESQL}/unlogged_table_preservation.py:hide_complete_relations",),
        _hide_forks,
        lambda root: unlogged.has_hidden_forks(_stopped_primary(root)),
    ),
    StoredFile(
        "postgresql/main/hasys_put_back.5",
        (f"{_POSTGRESQL}/control_data.py:record_put_back",),
        _prepare_put_back,
        outcomes(Outcome.UNAFFECTED),
    ),
    *record_files(
        f"{CONFFILE_DIR[1:]}/cron.d:app",
        ("resources/scheduled_jobs/conffiles.py:_write_record",),
        lambda root, version: _conffiles(root)._write_record("/etc/cron.d/app", 0o644, str(version)),
        lambda root: _conffiles(root)._read_record("/etc/cron.d/app"),
    ),
    *record_files(
        "data/drill.json",
        ("features/drills/agent/coordinator.py:_list_clones",),
        lambda root, version: anyio.run(_list_clone, root, version),
        lambda root: anyio.run(_remove_clones, root),
        Outcome.DROPPED,
    ),
]
