"""Test that a resync ends while the application keeps renaming what the other replica still needs."""

import os
from pathlib import Path

import pytest

from tests.support.directories.environment import create_environment, wait_until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def test_resync_ends_during_endless_renames(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        (n1.path / "a/old").mkdir(parents=True)
        (n1.path / "a/old/file").write_bytes(b"1" * 400_000)
        env.start()
        env.wait_in_sync(n1, n2)
        n2.kill()
        (n1.path / "a/new").mkdir()
        for name in ("a/old/file", "a/new/file"):
            (n1.path / name).write_bytes(b"2" * 400_000)
        env.wait_in_sync(n1)
        moves = [("a/old/file", "a/old/FILE"), ("a/new/file", "a/new/FILE"), ("a/new", "a/NEW"), ("a", "A")]

        def rename_and_check() -> bool:
            for old, new in moves:
                (n1.path / old).rename(n1.path / new)
            moves[:] = [(new, old) for old, new in reversed(moves)]
            return "n2" in env.store.replica_set.members

        n2.launch()
        wait_until(rename_and_check, "n2 is in sync", n1, n2)
        env.assert_identical()
