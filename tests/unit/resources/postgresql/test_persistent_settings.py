"""Tests that the persistent file carries over only the settings that it really had."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.resources.postgresql.settings import ManagedConfig


@pytest.mark.parametrize("name", ["wal_level", "max_wal_senders", "listen_addresses", "ssl_cert_file"])
def test_setting_name_inside_a_path_is_not_a_setting(tmp_path: Path, name: str) -> None:
    (tmp_path / "main").mkdir()
    (tmp_path / "postgresql.conf").write_text("include_dir = 'conf.d'\n")
    cluster = SimpleNamespace(
        name="15/main", data=tmp_path / "main", config=tmp_path / "postgresql.conf", hba=tmp_path / "pg_hba.conf",
        ident=tmp_path / "pg_ident.conf", is_debian_layout=True, user=tmp_path.owner(), port=5432,
        listen_addresses="192.0.2.1", ssl=True, wal_level="logical", max_wal_senders=50, version=15,
    )  # fmt: skip
    settings = ManagedConfig(cluster, tmp_path / name / "db.conf")
    settings.write_persistent()
    first = settings.persistent_file.read_text()
    settings.write_persistent()
    assert settings.persistent_file.read_text() == first
