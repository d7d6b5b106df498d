"""Test how a major upgrade derives the new instance from the old one, and how it explains obstacles."""

import getpass
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.model.database_replica_record import MajorVersionChange
from hasys.model.major_upgrade_steps import Step, StepRequest
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.upgrade import checks, configuration, locations, new_instance, old_instance, pg_upgrade
from hasys.resources.postgresql.upgrade.catalog_facts import CatalogFacts, Slot
from hasys.resources.postgresql.upgrade.locations import Locations
from hasys.resources.postgresql.upgrade.marker import Stage, UpgradeMarker
from tests.support.messages import has_message, pattern

FACTS = CatalogFacts("admin", "EUC_KR", "C", "ko_KR.euckr", False, 1 << 22, 1 << 30, ("postgres",), 0, (), ())


def make_cluster(name: str, data: Path, config_dir: Path) -> PostgresCluster:
    config, hba, ident = (config_dir / file for file in ("postgresql.conf", "pg_hba.conf", "pg_ident.conf"))
    return PostgresCluster(
        name, 15, Path("/none"), data, config, hba, ident, getpass.getuser(), 5432, (Path("/none"),), None
    )


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("/var/lib/postgresql/15/main", "/var/lib/postgresql/17/main"),
        ("/var/lib/pgsql/15/data", "/var/lib/pgsql/17/data"),
        ("/srv/pg15/data", "/srv/pg17/data"),
        ("/srv/15/data-15", "/srv/15/data-17"),
        ("/mnt/disk15/data", "/mnt/disk15/data-17"),
    ],
)
def test_new_directory_has_the_new_version_in_its_path(old: str, new: str) -> None:
    assert locations.with_version(Path(old), 15, 17) == Path(new)


def test_only_paths_and_names_of_the_old_instance_change_in_the_configuration(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(locations, "separate_wal_dir", lambda data: None)  # This host may have that instance.
    old = make_cluster("15/main", Path("/var/lib/postgresql/15/main"), Path("/etc/postgresql/15/main"))
    changed = """data_directory = '/var/lib/postgresql/{0}/main'
hba_file = '/etc/postgresql/{0}/main/pg_hba.conf'
external_pid_file = '/var/run/postgresql/{0}-main.pid'
cluster_name = '{0}/main'
"""
    kept = """archive_command = 'cp %p /backup/15/main/%f && cp %p /nfs/var/lib/postgresql/15/main/%f'
log_directory = '/var/lib/postgresql/15/main-logs'
"""
    result = configuration.with_new_paths(changed.format(15) + kept, old, locations.derive(old, 17))
    assert result == changed.format(17) + kept


def test_plain_layout_carries_over_the_files_of_the_user_but_not_of_the_server(tmp_path: Path) -> None:
    old, new = tmp_path / "data", tmp_path / "data-17"
    carried = {"postgresql.conf", "postgresql.auto.conf", "pg_hba.conf", "conf.d/a.conf", "tls/server.key", "notes"}
    left = {"PG_VERSION", "base/1/1259", "pg_wal/x", "standby.signal", "postmaster.opts", "zz-hasys.conf", "log/a.log"}
    for name in carried | left:
        (old / name).parent.mkdir(parents=True, exist_ok=True)
        (old / name).write_text(f"include = '{old}/conf.d/a.conf'\n")
    (old / "tls/server.key").chmod(0o600)
    new.mkdir()
    cluster = make_cluster(str(old), old, old)
    configuration.copy_files(cluster, locations.derive(cluster, 17))
    assert {str(file.relative_to(new)) for file in new.rglob("*") if file.is_file()} == carried
    assert (new / "postgresql.conf").read_text() == f"include = '{new}/conf.d/a.conf'\n"
    assert (new / "tls/server.key").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("auto_conf", "kept"), [("work_mem = '7MB'\n", set()), ("port = '6543'\n", {"postgresql.auto.conf"})]
)
def test_releasing_the_linked_files_keeps_the_files_of_the_user_and_the_settings_of_the_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, auto_conf: str, kept: set[str]
) -> None:
    old = make_cluster("15/main", tmp_path / "15", tmp_path / "etc")
    users = {"pg_log/a.log", "pg_archive/000000010000000000000001", "pg_backup", "log/a.log"}
    servers = {"PG_VERSION", "base/1/1259", "pg_wal/x", "pg_xact/0000", "pg_stat_tmp/x", "postgresql.auto.conf"}
    for name in users | servers:
        (old.data / name).parent.mkdir(parents=True, exist_ok=True)
        (old.data / name).write_text(auto_conf)
    state = UpgradeMarker(Stage.RETIRED, locations.derive(old, 17), linked=True)
    monkeypatch.setattr(old_instance, "find_previous", lambda change: (old, state))
    old_instance.release_shared_files(MajorVersionChange("17/main", 1, "15/main"))
    assert {str(file.relative_to(old.data)) for file in old.data.rglob("*") if file.is_file()} == users | kept


@pytest.mark.parametrize("directory", ["15/main/new", "link/new", "other/../15/main/new", "etc/15/main/new"])
def test_new_data_directory_is_refused_where_finishing_would_delete_it(tmp_path: Path, directory: str) -> None:
    old = make_cluster("15/main", tmp_path / "15/main", tmp_path / "etc/15/main")
    for path in (old.data, old.config.parent, tmp_path / "other"):
        path.mkdir(parents=True)
    (tmp_path / "link").symlink_to(old.data)
    request = StepRequest(Step.CHECK, 17, str(tmp_path / directory))
    checks.check_directories(old, locations.derive(old, 17), request)  # The default directory is accepted.
    with pytest.raises(PermanentError, match=pattern("major_upgrade.other_file_system")):
        checks.check_directories(old, locations.derive(old, 17, request.data_directory), request)


def test_separate_configuration_directory_is_refused_outside_debian(tmp_path: Path) -> None:
    old = make_cluster(str(tmp_path / "pgsql"), tmp_path / "pgsql/data", tmp_path / "pgsql")
    with pytest.raises(PermanentError, match=pattern("major_upgrade.separate_configuration")):
        checks.check_directories(old, locations.derive(old, 17), StepRequest(Step.CHECK, 17))


def test_removed_setting_is_disabled_only_in_the_files_of_the_new_instance(tmp_path: Path) -> None:
    new, shared = Locations("17/main", 17, tmp_path / "data", tmp_path / "etc"), tmp_path / "shared.conf"
    new.config_dir.mkdir()
    files = [new.config_dir / "postgresql.conf", shared, new.config_dir / "link.conf"]
    files[2].symlink_to(shared)
    for file in files[:2]:
        file.write_text("work_mem = 7MB\nold_snapshot_threshold = 60\n")
    output = "".join(
        f'LOG:  unrecognized configuration parameter "old_snapshot_threshold" in file "{file}" line 2\n'
        for file in files
    )
    [note] = configuration.disable_unknown_settings(output, getpass.getuser(), new)
    assert has_message(note, "major_upgrade.setting_disabled", name="old_snapshot_threshold", file="postgresql.conf")
    assert [line[0] for line in files[0].read_text().splitlines()] == ["w", "#"]
    assert "#" not in shared.read_text()


@pytest.mark.parametrize(
    ("version", "has_checksums", "expected"),
    [(17, False, []), (17, True, ["--data-checksums"]), (18, False, ["--no-data-checksums"])],
)
def test_new_instance_matches_the_old_one(version: int, has_checksums: bool, expected: list[str]) -> None:
    new = Locations("x", version, Path("/data"), Path("/data"))
    args = new_instance.initdb_arguments(new, replace(FACTS, has_checksums=has_checksums))
    assert [arg for arg in args if "checksums" in arg] == expected
    assert {"--username=admin", "--encoding=EUC_KR", "--lc-ctype=ko_KR.euckr", "--wal-segsize=4"} <= set(args)


@pytest.mark.parametrize(
    ("facts", "version", "code"),
    [
        (replace(FACTS, prepared_transactions=1), 15, "major_upgrade.prepared_transactions"),
        (replace(FACTS, slots=(Slot("feed", True, True),)), 16, "major_upgrade.accept_slot_loss"),
        (replace(FACTS, slots=(Slot("feed", True, False),)), 17, "major_upgrade.idle_slots"),
    ],
)
def test_obstacle_on_the_primary_is_refused(facts: CatalogFacts, version: int, code: str) -> None:
    with pytest.raises(PermanentError, match=pattern(code)):
        checks.check_primary(facts, version, accept_slot_loss=False)


def test_state_that_is_not_carried_over_is_noted() -> None:
    facts = replace(FACTS, slots=(Slot("feed", True, True), Slot("barman", False, True)), subscriptions=("shop",))
    notes = checks.check_primary(facts, 16, accept_slot_loss=True)
    expected = {"slots_lost": "feed", "physical_slots": "barman", "subscriptions": "shop"}
    for note, (code, names) in zip(notes, expected.items(), strict=True):
        assert has_message(note, f"major_upgrade.{code}", names=names)
    assert len(checks.check_primary(facts, 17, accept_slot_loss=False)) == 1


def test_failure_names_the_objects_instead_of_a_temporary_file() -> None:
    output = """Checking cluster versions                 ok
Checking for tables WITH OIDS             fatal

Your installation contains tables declared WITH OIDS.
A list of tables with the problem is in the file:
    /tmp/tables_with_oids.txt
Failure, exiting
"""
    summary = pg_upgrade.explain_failure(output, "In database: shop\n  public.old\n\n==========\nERROR: harmless\n")
    assert " ".join(summary.split()) == (
        "Checking for tables WITH OIDS Your installation contains tables declared WITH OIDS. In database: shop "
        "public.old"
    )


def test_failure_of_one_parallel_job_is_not_hidden_by_the_shutdown_of_the_others() -> None:
    stopped = "pg_restore: error: FATAL:  terminating connection due to administrator command\n"
    details = "\n==========\npg_restore: error: ERROR:  function f() does not exist\n" + stopped * 3
    assert pg_upgrade.explain_failure("", details).endswith("function f() does not exist")
