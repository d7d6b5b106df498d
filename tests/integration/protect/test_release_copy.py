"""Copy a new release beside the old one, and install it later without the source."""

import os
import shutil
from pathlib import Path

import pytest

from hasys.features.protect.steps.preparation.blueprint import FILE, Blueprint, Entry
from hasys.features.protect.steps.preparation.file_copy import copy_files
from hasys.features.protect.steps.preparation.release_copy import (
    CopiedFiles,
    is_upgrade,
    with_local_owners,
    without_settings,
)
from hasys.model.errors import Refused
from hasys.model.preparation import Needs
from hasys.util.offers import MAX_READ_BYTES
from tests.support.messages import pattern
from tests.support.offered_tree import Source
from tests.support.surveyed_files import write

pytestmark = pytest.mark.anyio

OLD = {"main.js": "1", "same.js": "same", "app.conf": "same", "obsolete.txt": ""}
NEW = {"main.js": "2", "same.js": "same", "app.conf": "same", "lib/big.so": "x" * (MAX_READ_BYTES + 5), "state": "a"}


def read_tree(root: Path) -> dict[str, str]:
    return {str(path.relative_to(root)): path.read_text() for path in root.rglob("*") if path.is_file()}


def offer(tmp_path: Path) -> tuple[Path, Source, CopiedFiles]:
    source = Source(root := write(tmp_path / "app", NEW), mirrored=(str(root),))
    return write(root, OLD), source, CopiedFiles(tmp_path / "copy")


async def test_copy_changes_nothing_until_it_is_installed(tmp_path: Path) -> None:
    root, source, files = offer(tmp_path)
    await files.fetch(source.blueprint, source.plan(), source)
    assert read_tree(root) == OLD
    source.contents.clear()
    await copy_files(files.restrict(source.plan()), files, print)
    assert read_tree(root) == NEW


async def test_interrupted_installation_can_be_finished(tmp_path: Path) -> None:
    root, source, files = offer(tmp_path)
    await files.fetch(source.blueprint, source.plan(), source)
    write(root, {"main.js": "2", "lib/big.so": ""})
    await copy_files(files.restrict(source.plan()), files, print)
    assert read_tree(root) == NEW


async def test_later_settings_stay(tmp_path: Path) -> None:
    root, source, files = offer(tmp_path)
    await files.fetch(source.blueprint, source.plan(), source)
    write(root, later := {"app.conf": "edited", "added.conf": ""})
    plan = files.restrict(source.plan())
    assert plan.replaced == [f"{root}/main.js"]
    await copy_files(plan, files, print)
    assert read_tree(root) == NEW | later


async def test_directory_that_was_deleted_later_is_created_for_the_copied_files(tmp_path: Path) -> None:
    source = Source(root := write(tmp_path / "app", new := {"main.js": "2", "pages/en/a.html": "2"}))
    write(root, dict.fromkeys(new, "1"))
    await (files := CopiedFiles(tmp_path / "copy")).fetch(source.blueprint, source.plan(), source)
    shutil.rmtree(root / "pages")
    await copy_files(files.restrict(source.plan()), files, print)
    assert read_tree(root) == new


async def test_later_code_prevents_the_installation(tmp_path: Path) -> None:
    root, source, files = offer(tmp_path)
    await files.fetch(source.blueprint, source.plan(), source)
    write(root, {"same.js": "3"})
    with pytest.raises(Refused, match=pattern("release_copy.incomplete")):
        files.restrict(source.plan())


async def test_only_code_must_stay_as_it_was_offered(tmp_path: Path) -> None:
    root, source, files = offer(tmp_path)
    source.contents[f"{root}/state"] = b"b"
    await files.fetch(source.blueprint, source.plan(), source)
    source.contents[f"{root}/main.js"] = b"3"
    with pytest.raises(Refused, match=pattern("release_copy.incomplete")):
        await CopiedFiles(tmp_path / "other").fetch(source.blueprint, source.plan(), source)


def test_files_of_an_unknown_account_belong_to_root_without_its_privileges() -> None:
    entries = (
        Entry("/a", FILE, mode=0o4755, user="hasys-test-absent", group="daemon"),
        Entry("/b", FILE, mode=0o4755, user="1234", group="root"),
    )
    local = with_local_owners(Blueprint(Needs("web", "n1"), entries=entries)).entries
    assert local == (Entry("/a", FILE, mode=0o755, user="root", group="daemon"), entries[1])


@pytest.mark.parametrize(("modified", "expected"), [(1, True), (2**32, False)])
def test_only_older_code_is_upgraded_without_a_version(tmp_path: Path, modified: int, expected: bool) -> None:
    root, source, _ = offer(tmp_path)
    os.utime(root / "main.js", (modified, modified))
    os.utime(root / "obsolete.txt", (1, 1))
    assert is_upgrade(source.plan()) == expected


@pytest.mark.parametrize("name", ["app.conf", "app.yaml", "app.toml", "config.json", "config/db.xml", "app.service"])
def test_code_without_a_version_brings_no_settings(tmp_path: Path, name: str) -> None:
    source = Source(root := write(tmp_path / "app", NEW | {name: "a"}), mirrored=(str(root),))
    write(root, OLD | {name: "this node's own"})
    source.blueprint = without_settings(source.blueprint)
    assert (source.plan().replaced, source.plan().removed) == ([f"{root}/main.js"], [])


@pytest.mark.parametrize(("modified", "expected"), [(1, True), (2**32, False)])
def test_later_code_under_another_name_is_not_reverted(tmp_path: Path, modified: int, expected: bool) -> None:
    source = Source(root := write(tmp_path / "app", {"lib/shop-a.jar": "a"}), programs=(str(root),))
    os.utime(write(root, {"lib/shop-b.jar": "b"}) / "lib/shop-b.jar", (modified, modified))
    source.blueprint = without_settings(source.blueprint)
    assert is_upgrade(source.plan()) == expected


@pytest.mark.parametrize(("modified", "expected"), [(1, True), (2**32, False)])
def test_link_to_later_code_is_not_turned_back(tmp_path: Path, modified: int, expected: bool) -> None:
    (link := write(root := tmp_path / "app", {"a/main.js": "a"}) / "current").symlink_to("a")
    source = Source(root)
    write(root, {"b/main.js": "b"})
    link.symlink_to("b")
    os.utime(link, (modified, modified), follow_symlinks=False)
    assert is_upgrade(source.plan()) == expected
