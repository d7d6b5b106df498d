"""Test which psql reads the package versions of a group. It needs no server."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.resources.postgresql import distribution_unit, local_instance_discovery
from hasys.resources.postgresql.role_comment import RoleComment


def test_comment_is_read_with_the_program_of_the_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, output in (("postgres", "postgres (PostgreSQL) 99"), ("pg_rewind", ""), ("psql", "the record")):
        (tmp_path / name).write_text(f"#!/bin/sh\necho '{output}'\n")
        (tmp_path / name).chmod(0o755)
    (tmp_path / "PG_VERSION").write_text("99\n")
    (tmp_path / "postgresql.conf").touch()
    (tmp_path / "postmaster.pid").write_text(f"1\n{tmp_path}\n0\n5432\n{tmp_path}\n")
    monkeypatch.setattr(distribution_unit, "find_units", lambda directory: (SimpleNamespace(bin_dir=tmp_path),))
    monkeypatch.setattr(local_instance_discovery, "setpriv_prefix", lambda user: [])
    assert RoleComment(str(tmp_path)).read() == "the record"
    (tmp_path / "postgres").unlink()
    with pytest.raises(OSError, match="99"):
        RoleComment(str(tmp_path)).read()
