"""Damage the web manager's database where SQLite can notice it. SQLite has no checksum of the rows themselves."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from hasys.manager.database import Database
from hasys.model.errors import Refused
from tests.support.damage import flip_bit
from tests.support.messages import pattern


@pytest.mark.parametrize(
    "damage", [lambda data: data[: len(data) // 2], lambda data: flip_bit(data, 0)], ids=["cut", "flip"]
)
def test_refusal_names_the_file_and_the_way_out(tmp_path: Path, damage: Callable[[bytes], bytes]) -> None:
    file = tmp_path / "manager.db"
    Database(f"sqlite:///{file}").close()
    file.write_bytes(damage(file.read_bytes()))
    with pytest.raises(Refused, match=pattern("manager_database.damaged", path=file)):
        Database(f"sqlite:///{file}")
