"""Tests for matching the paths and patterns of ``exclude``."""

import os

import pytest

from hasys.model.directory_exclusions import (
    EXCLUDED,
    EXCLUDED_ROOT,
    RENAME_PREFIX,
    child_exclusion,
    directory_exclusion,
    parse_exclusions,
)


def is_excluded_file(item: str, path: str) -> bool:
    parent, _, name = path.rpartition("/")
    return child_exclusion(directory_exclusion(parse_exclusions([item]), parent), os.fsencode(name), False) is EXCLUDED


@pytest.mark.parametrize(
    ("item", "excluded", "replicated"),
    [
        ("debian.cnf", ["debian.cnf"], ["a/debian.cnf", "debian.cnf~", "debianxcnf", "debian.cnf\n"]),
        ("a/log", ["a/log", "a/log/x", "a/log/x/y"], ["log", "a/logs", "b/a/log"]),
        ("*.pid", ["x.pid", ".pid", "a/b/x.pid", "x.pid/y", "\udcff.pid"], ["x.pids", "x.PID"]),
        ("./*.log", ["x.log"], ["a/x.log"]),
        ("log/*", ["log/x", "log/x/y"], ["log", "a/log/x"]),
        ("log/**", ["log/x", "log/x/y"], ["log"]),
        ("*/cache", ["a/cache", "a/cache/x"], ["cache", "a/b/cache"]),
        ("a/**/**/tmp", ["a/tmp", "a/b/c/tmp/x"], ["tmp", "b/a/tmp"]),
        ("임시?.[0-9]", ["임시본.1"], ["임시.1", "임시본.x"]),
        ("[*]", ["*"], ["x"]),
        (".*", [".x"], [f"{RENAME_PREFIX.decode()}1"]),
    ],
)
def test_item_excludes_exactly_the_matching_files(item: str, excluded: list[str], replicated: list[str]) -> None:
    assert [path for path in (*excluded, *replicated) if is_excluded_file(item, path)] == excluded


def test_directory_named_by_path_exists_on_every_node_and_one_matched_by_pattern_does_not() -> None:
    root = parse_exclusions(["log", "**/cache"])
    assert directory_exclusion(root, "log") is EXCLUDED_ROOT
    assert directory_exclusion(root, "cache") is EXCLUDED


def test_directories_have_equal_states_only_if_they_exclude_the_same() -> None:
    root = parse_exclusions(["*.pid", "a/*.log"])
    assert directory_exclusion(root, "b") == directory_exclusion(root, "c/d")
    assert directory_exclusion(root, "b") != directory_exclusion(root, "a")
