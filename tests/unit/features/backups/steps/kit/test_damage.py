"""Put a tree into a kit, damage it, and bring it back."""

import hashlib
import os
import shutil
import time
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.features.backups.steps.kit import contents
from hasys.features.backups.steps.kit.damage import Damage, find_damage
from hasys.features.backups.steps.kit.layout import KitIndex
from hasys.features.backups.steps.kit.repair import Copies
from hasys.features.protect.steps.preparation import inventory
from hasys.features.protect.steps.preparation.blueprint import Blueprint, Package, Software
from hasys.features.protect.steps.preparation.file_copy import copy_files
from hasys.features.protect.steps.preparation.file_survey import FileSurvey
from hasys.features.protect.steps.preparation.inventory import Inventory
from hasys.model.preparation import Needs
from tests.support.messages import has_message, is_message
from tests.support.surveyed_files import NO_PACKAGES, open_files, write

pytestmark = pytest.mark.anyio

FILES = {"site.conf": "listen 80", "lib/code.php": "<?php", "lib/empty": ""}
INDEX = KitIndex(1000.0, "n2", "", "", "")


class Saved:
    """A tree with its kit."""

    def __init__(self, directory: Path) -> None:
        self.root, self.copies = write(directory / "app", FILES), directory / "kit"
        self.survey()
        assert self.update() == []

    def survey(self) -> None:
        survey = FileSurvey(open_files("n2"), NO_PACKAGES)
        survey.add_tree(str(self.root))
        entries = tuple(entry for _, entry in sorted(survey.entries.items()))
        self.blueprint = Blueprint(Needs("web", "n2"), entries=entries, mirrored=(str(self.root),))

    def update(self) -> list[str]:
        return list(contents.update_files(self.copies, self.blueprint.entries))

    def copy_of(self, name: str) -> Path:
        return Path(f"{self.copies}{self.root}", name)

    async def restore(self, index: KitIndex = INDEX, shared: tuple[str, ...] = ()) -> Damage:
        damage = find_damage(self.blueprint, index, open_files("n1"), NO_PACKAGES, shared)
        await copy_files(damage.files, Copies(self.copies), print)
        return damage

    def read(self) -> dict[str, str]:
        return {str(path.relative_to(self.root)): path.read_text() for path in self.root.rglob("*") if path.is_file()}


@pytest.fixture
def saved(tmp_path: Path) -> Saved:
    return Saved(tmp_path)


async def test_overwritten_deleted_and_added_files_are_undone(saved: Saved) -> None:
    before = (saved.root / "site.conf").stat()
    write(saved.root, {"site.conf": "encrypted", "ransom.txt": "pay"})
    os.utime(saved.root / "site.conf", ns=(before.st_atime_ns, before.st_mtime_ns))
    shutil.rmtree(saved.root / "lib")
    damage = await saved.restore()
    assert saved.read() == FILES
    assert (damage.files.replaced, damage.files.removed) == ([f"{saved.root}/site.conf"], [f"{saved.root}/ransom.txt"])
    assert list((await saved.restore()).describe()) == []


async def test_edit_from_before_the_backup_that_the_standby_lacked_stays(saved: Saved) -> None:
    write(saved.root, edits := {"site.conf": "listen 443", "other.conf": "new"})
    (warning,) = (await saved.restore(replace(INDEX, time=time.time() + 3600))).warnings
    assert saved.read() == FILES | edits
    assert has_message(warning, "kit.older_files", names=f"{saved.root}/site.conf")


async def test_code_that_was_added_to_a_program_stays_and_is_named(saved: Saved) -> None:
    saved.blueprint = replace(saved.blueprint, mirrored=(), programs=(str(saved.root),))
    write(saved.root, added := {"lib/new.jar": "1"})
    (warning,) = (await saved.restore()).warnings
    assert saved.read() == FILES | added
    assert has_message(warning, "kit.added_files")


async def test_file_of_another_group_stays(saved: Saved) -> None:
    write(saved.root, edits := {"site.conf": "listen 443"})
    (warning,) = (await saved.restore(shared=(f"{saved.root}/site.conf",))).warnings
    assert saved.read() == FILES | edits
    assert has_message(warning, "kit.kept_files")


async def test_link_in_place_of_a_file_is_neither_read_nor_written_through(saved: Saved, tmp_path: Path) -> None:
    other = write(tmp_path, {"other": "private"}) / "other"
    (saved.root / "site.conf").unlink()
    (saved.root / "site.conf").symlink_to(other)
    (omission,) = contents.update_files(tmp_path / "second", saved.blueprint.entries)
    assert has_message(omission, "kit.omitted", name=f"{saved.root}/site.conf")
    await saved.restore()
    assert (saved.read(), other.read_text()) == (FILES, "private")


def test_update_writes_only_what_differs_and_repairs_a_torn_copy(saved: Saved) -> None:
    unchanged = saved.copy_of("site.conf").stat().st_ctime_ns
    saved.copy_of("lib/code.php").write_bytes(bytes(5))
    (saved.root / "lib/empty").unlink()
    write(saved.root, {"lib/empty/file": "now a directory"})
    saved.survey()
    assert saved.update() == []
    assert saved.copy_of("site.conf").stat().st_ctime_ns == unchanged
    assert saved.copy_of("lib/code.php").read_text() == FILES["lib/code.php"]
    assert saved.copy_of("lib/empty/file").is_file()


def test_file_that_does_not_fit_is_reported(saved: Saved) -> None:
    huge = saved.blueprint.entries[-1]._replace(size=1 << 60)
    (omission,) = contents.update_files(saved.copies, [huge])
    assert has_message(omission, "kit.no_space")


@pytest.mark.parametrize("version", ["1", "2"])
def test_packaged_file_comes_only_from_an_archive_of_its_version(tmp_path: Path, monkeypatch, version: str) -> None:
    root = write(tmp_path / "app", {"damaged": "encrypted", "edited": "patched", "intact": "original"})
    paths = [f"{root}/{name}" for name in ("damaged", "deleted", "edited", "intact")]
    digest = hashlib.md5(b"original", usedforsecurity=False).hexdigest()
    write(tmp_path, {"info/app.md5sums": "".join(f"{digest}  {path[1:]}\n" for path in paths)})
    monkeypatch.setattr(inventory, "DPKG_DIR", tmp_path)
    monkeypatch.setattr(inventory, "uses_apt", lambda: True)
    blueprint = Blueprint(Needs("web", "n2"), Software(packages=(Package("app", "1"),), wanted=("app",)))
    index = replace(INDEX, deviations={"app": (paths[2],)}, archives=("app",))
    damage = find_damage(blueprint, index, open_files("n1"), Inventory([Package("app", version)], {"app": paths}))
    assert list(damage.packaged.values()) == ([paths[:2]] if version == "1" else [])
    assert any(has_message(line, "kit.reinstall") for line in damage.warnings) == (version == "2")


async def test_log_that_a_kit_has_without_content_stays(saved: Saved) -> None:
    *others, last = saved.blueprint.entries
    saved.blueprint = replace(saved.blueprint, entries=(*others, last._replace(size=0, content="", is_required=False)))
    await saved.restore()
    assert saved.read() == FILES


async def test_file_that_was_added_beside_the_programs_is_named(saved: Saved) -> None:
    saved.blueprint = replace(saved.blueprint, mirrored=())
    write(saved.root, {"lib/shell.php": "<?php", "server.log": ""})
    (warning,) = (await saved.restore()).warnings
    assert is_message(warning, "kit.added_files", names=f"{saved.root}/lib/shell.php")


async def test_large_file_with_its_old_size_and_time_is_restored(tmp_path: Path, monkeypatch) -> None:
    for module in (
        "hasys.features.protect.steps.preparation.entries",
        "hasys.features.backups.steps.kit.contents",
        "hasys.features.backups.steps.kit.damage",
    ):
        monkeypatch.setattr(f"{module}.MAX_HASHED_BYTES", 8)
    saved = Saved(tmp_path)
    before = (file := saved.root / "site.conf").stat()
    file.write_text("encrypted")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    await saved.restore()
    assert saved.read() == FILES


def test_late_restore_keeps_what_was_written_after_its_request(saved: Saved) -> None:
    write(saved.root, {"site.conf": "deployed", "new.php": "deployed"})
    (saved.root / "lib/code.php").unlink()
    plan = find_damage(saved.blueprint, INDEX, open_files("n1"), NO_PACKAGES, until=INDEX.time + 1).files
    assert ([entry.path for entry in plan.written], plan.removed) == ([f"{saved.root}/lib/code.php"], [])
