"""Test the removal of a replica's metadata after its group is deleted."""

from pathlib import Path

import pytest

from hasys.config.state.quarantine import Origin, Quarantine
from hasys.directories.storage.local_replica import marker_file
from hasys.directories.storage.metadata_removal import remove_metadata


def write(file: Path, text: str = "") -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Return a replica of the group ``db``, whose node has the data directory ``node``."""
    write(tmp_path / "mysql/ibdata1", "current")
    for name in ("notes", "lists", "gone-1/table"):
        write(tmp_path / "mysql/.hasys" / name)
    write(marker_file(tmp_path / "node", "db"))
    return tmp_path / "mysql"


def test_only_the_files_of_the_service_remain(root: Path, tmp_path: Path) -> None:
    (root / ".hasys/aside").mkdir()
    for _ in range(2):
        remove_metadata(tmp_path / "node", "n1", "db", [str(root), str(tmp_path / "missing")])
    assert sorted(tmp_path.glob("mysql*/**/*")) == [root / "ibdata1"]
    assert not marker_file(tmp_path / "node", "db").exists()


def test_quarantined_and_displaced_files_stay_in_the_quarantine(root: Path, tmp_path: Path) -> None:
    for name in ("kept-listed", "kept-unlisted", "aside"):
        write(root / ".hasys" / name / "shop/orders", name)
    quarantine = Quarantine(tmp_path / "node/quarantine")
    origin = Origin("ReplicatedDirectory", "db", "db-data", str(root), "it diverged")
    quarantine.register(origin, root / ".hasys/kept-listed", covered_by=str(root))
    remove_metadata(tmp_path / "node", "n1", "db", [str(root)])
    entries = {(entry.location / "shop/orders").read_text(): entry for entry in quarantine.entries()}
    assert entries.keys() == {"kept-listed", "kept-unlisted", "aside"}
    assert entries["kept-listed"].origin == origin
    assert all(entry.complete and not entry.covered_by for entry in entries.values())
    assert list(root.iterdir()) == [root / "ibdata1"]


def test_metadata_stays_if_the_quarantined_files_cannot_move(root: Path, tmp_path: Path) -> None:
    write(root / ".hasys/kept-1/orders")
    write(tmp_path / "mysql.quarantine")
    with pytest.raises(FileExistsError):
        remove_metadata(tmp_path / "node", "n1", "db", [str(root)])
    assert (root / ".hasys/notes").exists()
    assert (root / ".hasys/kept-1/orders").exists()
    assert marker_file(tmp_path / "node", "db").exists()


def test_moved_entry_is_reported_only_if_it_never_was(root: Path, tmp_path: Path) -> None:
    for name in ("kept-old", "kept-new", "aside"):
        write(root / ".hasys" / name / "orders", name)
    quarantine = Quarantine(tmp_path / "node/quarantine")
    origin = Origin("ReplicatedDirectory", "db", "db-data", str(root), "it diverged")
    quarantine.mark_reported(quarantine.register(origin, root / ".hasys/kept-old"), 3)
    quarantine.register(origin, root / ".hasys/kept-new")
    remove_metadata(tmp_path / "node", "n1", "db", [str(root)])
    assert {(entry.location / "orders").read_text() for entry in quarantine.unreported(3)} == {"kept-new", "aside"}
