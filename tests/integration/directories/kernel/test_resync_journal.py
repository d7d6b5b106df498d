"""Test that a first sync resumes on a real disk after the Standby has lost power."""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.directories.environment import create_environment, snapshot_tree, wait_until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def test_finished_file_is_not_read_again_and_partial_file_is_not_quarantined(tmp_path: Path) -> None:
    with create_environment(tmp_path, join_limit=1 << 20) as env:
        n1, n2 = env.nodes
        for node in env.nodes:
            node.create_disk(150)
        for name, content in (("a", b"a" * 300_000), ("b", b"b" * 300_000), ("c", os.urandom(40 << 20))):
            (n1.path / name).write_bytes(content)
        (n2.path / "own").write_bytes(b"mine")
        env.start()
        log = n2.path / ".hasys/lists"
        wait_until(lambda: b"done" in log.read_bytes(), "the journal has a mark", n1, n2)
        with log.open("rb") as file:
            os.fsync(file.fileno())
        n2.lose_power()
        with (n1.path / "b").open("r+b") as file:
            file.write(b"changed")
        n1.stop()
        n2.start()
        n2.corrupt("a")  # Only reading the file again would reveal this.
        n1.settings = replace(n1.settings, join_limit=0)
        n1.start()
        n1.promote()
        env.wait_in_sync(n1, n2)
        first, second = (snapshot_tree(node.path) for node in env.nodes)
        assert [name for name in "abc" if first[name][-2:] != second[name][-2:]] == ["a"]
        assert [file.stat().st_size for file in n2.path.glob(".hasys/kept-*/*")] == [len(b"mine")]
