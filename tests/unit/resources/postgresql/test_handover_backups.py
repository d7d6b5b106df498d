"""Test the copies of the configuration that a reversal makes before Patroni overwrites it."""

import getpass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from hasys.resources.postgresql.handover import common


def test_second_attempt_keeps_the_copy_of_the_first(tmp_path: Path) -> None:
    settings, cluster = SimpleNamespace(without_managed_lines=str), SimpleNamespace(user=getpass.getuser())
    context: Any = SimpleNamespace(settings=settings, cluster=cluster)
    for text in ("edited by the user", "written by Patroni", "written by Patroni", "edited again"):
        (tmp_path / "pg_hba.conf").write_text(text)
        common._save_copy(context, tmp_path / "pg_hba.conf")
    assert {file.name.removeprefix("pg_hba.conf"): file.read_text() for file in tmp_path.glob("*.before-revert*")} == {
        ".before-revert": "edited again",
        ".before-revert.1": "edited by the user",
        ".before-revert.2": "written by Patroni",
    }
