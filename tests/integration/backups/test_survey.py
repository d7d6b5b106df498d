"""Test which changes to real files count as a mass change."""

import os
import random
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from hasys.features.backups.restic.jobs import Summary
from hasys.features.backups.restic.survey import DAY_SECONDS, Survey, take_survey
from hasys.util import dataclass_json

START = 1_800_000_000
noise = random.Random(1).randbytes


class Group:
    """A small directory that changes, and a larger one that is idle."""

    def __init__(self, root: Path) -> None:
        self.site, self.idle, self.time = root / "site", root / "idle", START
        self.surveys: list[Survey] = []
        self.pages = fill(self.site, 50)
        fill(self.idle, 200)

    def survey(self, *others: Survey, after: int = 3600) -> Summary:
        self.time += after
        survey, summary = take_survey([str(self.site), str(self.idle)], self.time, [*self.surveys[-1:], *others])
        self.surveys.append(survey)
        return summary


def fill(directory: Path, count: int, content: bytes = b"<?php echo 'hello';\n" * 9) -> list[Path]:
    directory.mkdir(exist_ok=True)
    files = [directory / f"{number}.php" for number in range(count)]
    for file in files:
        file.write_bytes(content)
        os.utime(file, (0, START - 30 * DAY_SECONDS))
    return files


def encrypt(file: Path) -> None:
    """Overwrite a file, and keep its size and its time."""
    info = file.stat()
    file.write_bytes(noise(info.st_size))
    os.utime(file, (0, info.st_mtime))


@pytest.fixture
def group(tmp_path: Path) -> Group:
    return Group(tmp_path)


@pytest.mark.parametrize(
    "damage",
    [
        encrypt,
        Path.unlink,
        lambda file: file.rename(f"{file}.locked"),
        lambda file: file.write_bytes(b""),
        lambda file: file.write_bytes(file.read_bytes() + b"injected"),
    ],
    ids=["encrypted", "removed", "renamed", "emptied", "infected"],
)
def test_damage_is_found_beside_an_idle_directory(group: Group, damage: Callable[[Path], object]) -> None:
    group.survey()
    for file in group.pages:
        damage(file)
    summary = group.survey()
    assert (summary.mass_changes, summary.changed_share) == ({str(group.site): 1.0}, 0.2)
    assert not group.survey().mass_changes


def test_removed_subdirectory_is_found_unless_it_is_a_cache(group: Group) -> None:
    for name in ("uploads", "cache"):
        fill(group.idle / name, 25)
    group.survey()
    for name in ("uploads", "cache"):
        shutil.rmtree(group.idle / name)
    assert list(group.survey().mass_changes) == [str(group.idle / "uploads")]


def test_busy_tables_are_no_mass_change_until_they_are_encrypted(group: Group) -> None:
    for pages in (1, 2):
        fill(group.site, 50, noise(4) + bytes(12) + noise(8) + bytes(30) + noise(4096 * pages))
        for file in group.pages:
            file.with_suffix(".MYD").write_bytes(noise(100))
        assert not group.survey().mass_changes
    for file in group.pages:
        encrypt(file)
    assert group.survey().mass_changes


def test_slow_damage_adds_up_and_points_to_its_beginning(group: Group) -> None:
    group.survey()
    for step in range(3):
        for file in group.pages[6 * step : 6 * step + 6]:
            file.unlink()
        summary = group.survey()
        assert bool(summary.mass_changes) == (step == 2)
    assert summary.intact_time == group.surveys[0].time


def test_restore_is_no_mass_change_but_a_second_attack_is(group: Group) -> None:
    group.survey()
    for _ in range(2):
        fill(group.site, 50, b"pay us")
        assert group.survey(group.surveys[0]).mass_changes
        fill(group.site, 50)
        assert not group.survey(group.surveys[0]).mass_changes


def test_nightly_job_becomes_routine_only_at_its_time(group: Group) -> None:
    group.survey()
    for night in range(4):
        fill(group.site, 50, b"export %d" % night)
        assert bool(group.survey().mass_changes) == (night < 3)
        for hours in (5, 5, 5, 8):
            group.survey(after=hours * 3600)
    group.survey(after=6 * 3600)
    fill(group.site, 50, b"pay us")
    assert group.survey().mass_changes


def test_survey_with_an_undecodable_name_can_be_stored(group: Group) -> None:
    fill(group.site / os.fsdecode(b"\xc0\xda"), 20)
    group.survey()
    assert dataclass_json.decode(Survey, dataclass_json.encode(group.surveys[0])) == group.surveys[0]


def test_data_with_several_names_counts_once(tmp_path: Path) -> None:
    (tmp_path / "mail").write_bytes(bytes(100))
    (tmp_path / "copy").hardlink_to(tmp_path / "mail")
    _, summary = take_survey([str(tmp_path)], 0.0, [])
    assert (*summary.files.values(), *summary.sizes.values()) == (2, 100)
