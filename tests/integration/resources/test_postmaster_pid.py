"""Test the removal of a postmaster.pid file that names a process of another machine."""

import os
import subprocess
from pathlib import Path

import pytest

from hasys.resources.application.stale_postmaster_pid_removal import data_directory, remove_if_stale

PG_CTL = "/usr/lib/postgresql/15/bin/pg_ctl"


@pytest.mark.parametrize(
    ("command", "directory"),
    [
        ([PG_CTL, "-D", "/srv/data", "-w", "start"], "/srv/data"),
        (["runuser", "-u", "postgres", "--", PG_CTL, "-D/srv/data", "start"], "/srv/data"),
        (["postgres", "--pgdata=/srv/data"], "/srv/data"),
        ([PG_CTL, "start"], "/from/environment"),
        (["sh", "-c", "pg_ctl -D /srv/data start"], ""),
        (["/opt/start", "-D", "/srv/data"], ""),
    ],
)
def test_data_directory_is_read_from_command(command: list[str], directory: str) -> None:
    assert data_directory(command, {"PGDATA": "/from/environment"}) == directory


@pytest.mark.parametrize("runs_in_data_directory", [True, False])
def test_pid_file_is_removed_only_when_its_process_is_unrelated(tmp_path: Path, runs_in_data_directory: bool) -> None:
    file = tmp_path / "postmaster.pid"
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd=tmp_path if runs_in_data_directory else "/") as other:
        file.write_text(f"{other.pid}\n{tmp_path}\n")
        assert remove_if_stale(str(tmp_path)) != runs_in_data_directory
        assert file.exists() == runs_in_data_directory


@pytest.mark.parametrize("text", ["", "not a number\n", "0\n", f"{2**22 + 1}\n"])
def test_inconclusive_pid_file_is_left_to_postgresql(tmp_path: Path, text: str) -> None:
    (tmp_path / "postmaster.pid").write_text(text)
    assert not remove_if_stale(str(tmp_path))
    assert (tmp_path / "postmaster.pid").exists()
    assert not remove_if_stale(os.devnull)
