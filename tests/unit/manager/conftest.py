"""A database of the manager for each test: a copy of one that was made once."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from argon2 import PasswordHasher

from hasys.manager import accounts
from hasys.manager.database import Database


@pytest.fixture(scope="package", autouse=True)
def cheap_hashes() -> Iterator[None]:
    """Argon2 at its lowest cost. The tests in a browser have the real one."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(accounts, "PasswordHasher", partial(PasswordHasher, time_cost=1, memory_cost=8, parallelism=1))
        yield


@pytest.fixture(scope="session")
def template_database(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("manager") / "manager.db"
    Database(f"sqlite:///{path}").close()
    return path


@pytest.fixture
def database(template_database: Path, tmp_path: Path) -> Iterator[Database]:
    path = shutil.copy(template_database, tmp_path / "manager.db")
    database = Database(f"sqlite:///{path}")
    yield database
    database.close()
