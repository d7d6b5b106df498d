"""Fixtures that give each test its own manager database, cloned from a template that is created once."""

import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from argon2 import PasswordHasher

from hasys.manager.auth import accounts
from hasys.manager.database import Database

__all__ = ["cheap_hashes", "database", "template_database"]


@pytest.fixture(scope="package", autouse=True)
def cheap_hashes() -> Iterator[None]:
    """Run Argon2 at its lowest cost. The browser tests use the production parameters."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(accounts, "PasswordHasher", partial(PasswordHasher, time_cost=1, memory_cost=8, parallelism=1))
        yield


@pytest.fixture(scope="session")
def template_database(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the path of an empty SQLite database with all migrations applied."""
    path = tmp_path_factory.mktemp("manager") / "manager.db"
    Database(f"sqlite:///{path}").close()
    return path


@pytest.fixture
def database(template_database: Path, tmp_path: Path) -> Iterator[Database]:
    path = shutil.copy(template_database, tmp_path / "manager.db")
    database = Database(f"sqlite:///{path}")
    yield database
    database.close()
