"""Repair a program whose tree also holds data that is not replicated, and check that none of it is lost."""

import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.features.protect.steps.preparation.file_copy import copy_files
from hasys.features.protect.steps.preparation.file_plan import check_space
from hasys.model.errors import Refused
from hasys.model.preparation import Needs
from tests.support.messages import has_message, pattern
from tests.support.offered_tree import Source
from tests.support.surveyed_files import write

pytestmark = pytest.mark.anyio

DAY = 86400


def read_tree(root: Path) -> dict[str, str]:
    return {str(path.relative_to(root)): path.read_text() for path in root.rglob("*") if path.is_file()}


def write_on_day(root: Path, day: int, files: dict[str, str]) -> Path:
    write(root, files)
    for name in files:
        os.utime(root / name, (day * DAY, day * DAY))
    return root


@pytest.mark.parametrize(
    ("theirs", "ours", "kept"),
    [
        ({"data/CURRENT": "1", "data/1.sst": "1"}, {"data/CURRENT": "2", "data/2.sst": "2"}, "data"),
        ({"server/uploads/a": "1"}, {"server/uploads/b": "2"}, "server/uploads"),
        ({"app.db": "1", "app.db-wal": "1"}, {"app.db": "2"}, "app.db"),
        ({"orders": "1"}, {"orders": "SQLite format 3\0pages"}, "orders"),
        ({"a.sqlite": "1", "a.sqlite-wal": "1"}, {"a.sqlite": "1", "a.sqlite-wal": "2"}, "a.sqlite"),
    ],
)
async def test_data_of_a_former_active_stays_although_the_new_one_has_written_since(
    tmp_path: Path, theirs: dict[str, str], ours: dict[str, str], kept: str
) -> None:
    program = {"main.py": "2", "views/a.html": "2", "lib/data/table.csv": "2"}
    source = Source(root := write_on_day(tmp_path / "app", 9, program | theirs))
    write_on_day(root, 8, dict.fromkeys(program, "1") | ours)
    plan = source.plan()
    await copy_files(plan, source, print)
    assert read_tree(root) == program | ours
    assert plan.data == [f"{root}/{kept}"]
    assert list(source.plan().describe()) == []


@pytest.mark.parametrize(("installed", "expected"), [(1, "ours"), (8, "theirs")])
async def test_newer_file_stays_unless_it_came_with_the_program(tmp_path: Path, installed: int, expected: str) -> None:
    source = Source(root := write_on_day(tmp_path / "app", 2, {"main.py": "2", "state": "theirs", "a.conf": "a=2"}))
    write_on_day(root, installed, {"main.py": "1"})
    write_on_day(root, 8, {"state": "ours", "a.conf": "a=1"})
    await copy_files(source.plan(), source, print)
    assert read_tree(root) == {"main.py": "2", "state": expected, "a.conf": "a=2"}


async def test_interrupted_first_copy_of_data_is_completed(tmp_path: Path) -> None:
    files = {"main.py": "1", "data/a": "1", "data/b": "1", "app.db": "1", "app.db-wal": "1"}
    source = Source(root := write(tmp_path / "app", files))
    write(root, {"data/a": "1", "data/.b.hasys-new": ""})
    await copy_files(source.plan(), source, print)
    assert read_tree(root) == files


async def test_file_with_a_breaking_difference_is_replaced_even_among_data(tmp_path: Path) -> None:
    source = Source(root := write(tmp_path / "app", {"data/env": "2", "data/orders": "old"}))
    source.blueprint = replace(source.blueprint, needs=Needs("web", "n1", differences=(f"file:{root}/data/env",)))
    write(root, {"data/env": "1", "data/orders": "current"})
    await copy_files(source.plan(), source, print)
    assert read_tree(root) == {"data/env": "2", "data/orders": "current"}


@pytest.mark.parametrize("name", ["replaced", "missing", "extra", "directory/inner"])
async def test_file_that_is_written_after_the_quarantine_got_its_copy_stays(tmp_path: Path, name: str) -> None:
    root = write(tmp_path / "app", dict.fromkeys(("replaced", "missing", "directory"), "theirs"))
    source = Source(root, mirrored=(str(root),))
    write(root, dict.fromkeys(("replaced", "extra", "directory/inner"), "ours"))
    plan = source.plan()
    write(root, {name: "written meanwhile"})
    with pytest.raises(Refused, match=pattern("preparation.path_changed")):
        await copy_files(plan, source, print)
    assert (root / name).read_text() == "written meanwhile"


async def test_file_that_is_written_while_its_replacement_arrives_stays(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = Source(root := write(tmp_path / "app", {"large": "x" * (8 << 20)}))
    write(root, {"large": "ours"})
    read = source.read

    async def read_and_write(ranges: Sequence[tuple[str, int, int]]) -> list[bytes | None]:
        write(root, {"large": "written meanwhile"} if ranges[0][1] else {})
        return await read(ranges)

    monkeypatch.setattr(source, "read", read_and_write)
    with pytest.raises(Refused, match=pattern("preparation.path_changed")):
        await copy_files(source.plan(), source, print)
    assert read_tree(root) == {"large": "written meanwhile"}


def test_plan_needs_space_for_the_quarantine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    source = Source(root := write(tmp_path / "app", {"a.jar": "2"}))
    write(root, {"a.jar": "1" * 100_000})
    monkeypatch.setattr(f"{check_space.__module__}.has_space", lambda _, size: size < 50_000)
    (obstacle,) = check_space(source.plan(), 0, tmp_path / "replaced-files")
    assert has_message(obstacle, "preparation.no_space")


@pytest.mark.parametrize(
    ("target", "differences", "expected"),
    [("1", (), "2"), ("../../replica", (), "../../replica"), ("1", ("file:{}/data/current/env",), "1")],
)
async def test_link_that_selects_the_current_data_stays_with_it(
    tmp_path: Path, target: str, differences: tuple[str, ...], expected: str
) -> None:
    root = write(tmp_path / "app", {"main.py": "2", "data/1/orders": "old"})
    (link := root / "data/current").symlink_to(target)
    source, keys = Source(root), tuple(key.format(root) for key in differences)
    source.blueprint = replace(source.blueprint, needs=Needs("web", "n1", differences=keys))
    write(root, {"main.py": "1", "data/2/orders": "current"})
    link.symlink_to("2")
    await copy_files(source.plan(), source, print)
    assert str(link.readlink()) == expected
