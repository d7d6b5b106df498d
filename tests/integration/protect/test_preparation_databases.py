"""Apply the source's settings to a cluster in Debian's layout, with the real pg_conftool."""

import shutil
from pathlib import Path

import pytest

from hasys.features.protect.steps.preparation import databases
from hasys.features.protect.steps.preparation.blueprint import Database


@pytest.mark.skipif(not shutil.which("pg_conftool"), reason="needs postgresql-common")
def test_only_a_new_installation_is_configured_and_its_old_file_is_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(databases, "_DEBIAN_CLUSTERS", tmp_path)
    monkeypatch.setenv("PG_CLUSTER_CONF_ROOT", str(tmp_path))
    file, database = tmp_path / "15/shop/postgresql.conf", Database({"port": "5433"})
    file.parent.mkdir(parents=True)
    file.write_text("port = 5432\n")
    assert not list(databases.plan_database("15/shop", database, ()))

    for _, action in databases.plan_database("15/shop", database, ["postgresql-15"]):
        action()
    assert file.read_text() == "port = 5433\n"
    assert file.with_suffix(".conf.bak").read_text() == "port = 5432\n"


def test_directory_with_files_is_never_initialized(tmp_path: Path) -> None:
    database = Database({}, "/usr/bin/initdb")
    assert len(list(databases.plan_database(str(tmp_path), database, ()))) == 1
    (tmp_path / ".hidden").touch()
    assert not list(databases.plan_database(str(tmp_path), database, ()))
