"""Damage every file that hasys stores in four ways, and check that its reader repairs or refuses, and never guesses."""

from pathlib import Path

import pytest

from tests.integration.damage.table import list_files
from tests.support.damage import Damage, Outcome, StoredFile, damaged_contents, put

FILES = list_files()


def _save(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def _restore(directory: Path, saved: dict[Path, bytes]) -> None:
    """Undo the damage, and whatever the reader did about it."""
    present = _save(directory)
    for path in present.keys() - saved.keys():
        path.unlink()
    for path, content in saved.items():
        if present.get(path) != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.name)
def test_intact_file_is_accepted(file: StoredFile, tmp_path: Path) -> None:
    assert file.prepare(tmp_path).read() is Outcome.UNAFFECTED


@pytest.mark.parametrize("damage", Damage, ids=lambda damage: damage.name.lower())
@pytest.mark.parametrize("file", FILES, ids=lambda file: file.name)
def test_damaged_file_is_repaired_or_refused(file: StoredFile, damage: Damage, tmp_path: Path) -> None:
    specimen = file.prepare(tmp_path)
    saved = _save(tmp_path)
    for description, content in damaged_contents(damage, saved[specimen.path], specimen.older):
        put(specimen.path, content)
        try:
            assert specimen.read() in file.expected[damage]
        except BaseException as error:
            error.add_note(f"{specimen.path.name}: {description}")
            raise
        _restore(tmp_path, saved)
