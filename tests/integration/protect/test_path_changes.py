"""Examine real directories before they join a group."""

import os
import subprocess
from pathlib import Path

from hasys.features.protect.steps.services.path_changes import (
    SAMPLE_SIZE,
    check_paths,
    count_lacking,
    find_refusals,
    sample_files,
)
from hasys.model.group_change import PathCheck
from tests.support.messages import has_message


def test_sample_reveals_missing_and_older_files_but_not_newer_ones(tmp_path: Path) -> None:
    for number in range(500):
        (file := tmp_path / str(number)).touch()
        os.utime(file, (number, number))
    (tmp_path / "replicated").mkdir()
    (tmp_path / "replicated" / "file").touch()
    theirs = sample_files(str(tmp_path), [str(tmp_path / "replicated")])
    assert len(theirs) <= 2 * SAMPLE_SIZE
    assert count_lacking(str(tmp_path), theirs) == 0
    assert str(tmp_path) not in repr(theirs)
    for name in ("499", "replicated/file"):
        (tmp_path / name).unlink()
    os.utime(tmp_path / "498", (0, 0))
    (tmp_path / "497").touch()
    assert count_lacking(str(tmp_path), theirs) == 2


def test_working_directory_of_another_program_is_an_obstacle(tmp_path: Path) -> None:
    request = PathCheck((str(tmp_path),))
    with subprocess.Popen(["cat"], cwd=tmp_path, stdin=subprocess.PIPE):
        assert has_message("\n".join(check_paths(request).obstacles), "group_change.path_in_use")
    assert not has_message("\n".join(check_paths(request).obstacles), "group_change.path_in_use")


def test_refusals_are_those_of_the_worker_except_for_a_missing_directory(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to(tmp_path)
    (tmp_path / "data").mkdir()
    paths = [str(tmp_path / name) for name in ("missing", "file", "link", "data")]
    findings = find_refusals([str(tmp_path / "data" / "hasys")], paths)
    (missing,), (file, link, data) = findings.warnings, findings.obstacles
    assert has_message(missing, "directory_replica.path_missing")
    assert has_message(file, "directory_replica.is_a_file")
    assert has_message(link, "directory_replica.not_a_directory")
    assert has_message(data, "directory_replica.contains_hasys")
    assert has_message(*find_refusals((), ["/"]).obstacles, "directory_replica.nested_mount")


def test_missing_directory_needs_only_enough_space(tmp_path: Path) -> None:
    paths = (str(tmp_path / "new" / "data"),)
    assert check_paths(PathCheck(paths, size=1)).obstacles == ()
    assert has_message(*check_paths(PathCheck(paths, size=1 << 60)).obstacles, "group_change.no_space")
