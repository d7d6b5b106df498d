"""Test the search for the programs of a PostgreSQL version."""

from pathlib import Path

import pytest

from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import program_directories
from hasys.resources.postgresql.program_directories import find_bin_dir


@pytest.fixture(autouse=True)
def _search_below_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program_directories, "LINK_PATTERN", f"{tmp_path}/link-{{}}")
    monkeypatch.setattr(program_directories, "BIN_DIR_PATTERNS", (f"{tmp_path}/pgsql-{{}}/bin", f"{tmp_path}/bin"))
    monkeypatch.setattr(program_directories, "program_version", lambda path: int((path / "postgres").read_text()))


def _install(directory: Path, version: int) -> Path:
    directory.mkdir(parents=True)
    for name in ("postgres", "pg_rewind"):
        (directory / name).write_text(str(version))
    return directory


def test_directory_without_a_version_in_its_name_is_used_only_for_the_version_that_it_holds(tmp_path: Path) -> None:
    system = _install(tmp_path / "bin", 13)
    assert find_bin_dir(13) == system
    with pytest.raises(PermanentError, match=f"PostgreSQL 16 is not installed.*ln -s DIRECTORY {tmp_path}/link-16"):
        find_bin_dir(16)


def test_preferred_directory_of_the_same_version_precedes_the_package(tmp_path: Path) -> None:
    packaged = _install(tmp_path / "pgsql-16/bin", 16)
    older, custom = _install(tmp_path / "older", 15), _install(tmp_path / "custom", 16)
    assert find_bin_dir(16, [older]) == packaged
    assert find_bin_dir(16, [older, custom]) == custom


@pytest.mark.parametrize("target", ["custom", "custom/bin"])
def test_link_precedes_every_other_directory(tmp_path: Path, target: str) -> None:
    packaged, custom = _install(tmp_path / "pgsql-16/bin", 16), _install(tmp_path / "custom/bin", 16)
    (tmp_path / "link-16").symlink_to(tmp_path / target)
    assert find_bin_dir(16, [packaged]) == custom


@pytest.mark.parametrize("target", ["older", "missing"])
def test_wrong_link_is_an_error_even_if_the_package_is_installed(tmp_path: Path, target: str) -> None:
    _install(tmp_path / "pgsql-16/bin", 16)
    _install(tmp_path / "older", 15)
    (tmp_path / "link-16").symlink_to(tmp_path / target)
    with pytest.raises(PermanentError, match=f"points to {tmp_path / target}; correct or remove the link"):
        find_bin_dir(16)
