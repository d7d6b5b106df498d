"""Test that objects which return to a replica with the IDs of their replacements are replicated as new ones."""

import os
import subprocess
from pathlib import Path

import pytest

from hasys.directories.storage import standby_read_only_mount
from tests.support.directories.environment import create_environment

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


@pytest.mark.parametrize("becomes_primary", [True, False])
def test_quarantined_objects_return_beside_their_replacements(tmp_path: Path, becomes_primary: bool) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        for name in ("books/2026", "restored"):
            (n1.path / name).mkdir(parents=True)
        files = "books/ledger", "books/2026/large", "books/linked"
        for name in files:
            (n1.path / name).write_bytes(b"old" * (1 if "linked" in name else 100_000))
        os.link(n1.path / "books/linked", n1.path / "books/2026/link")
        env.start()
        env.wait_in_sync(n1, n2)
        n2.stop()
        standby_read_only_mount.unmount(str(n2.path))
        kept = (n2.path / "books").rename(n2.path / ".hasys/kept-earlier")
        for name in files:
            (n1.path / name).write_bytes(b"new" * 100_000)
        n2.start()
        before = env.assert_identical()
        for node in env.nodes:
            node.stop()
        standby_read_only_mount.unmount(str(n2.path))
        subprocess.run(["cp", "-a", kept, n2.path / "restored/copy"], check=True)
        (kept / "ledger").rename(n2.path / "books/ledger.old")
        kept.rename(n2.path / "restored/books")
        for node in env.nodes:
            node.start()
        if becomes_primary:
            env.store.replica_set = env.store.replica_set.force_primary("n2")
        (n2 if becomes_primary else n1).promote()
        after = env.assert_identical()
        quarantined = [
            file.read_bytes()[:3]
            for node in env.nodes
            for file in node.path.glob(".hasys/kept-*/**/*")
            if file.is_file()
        ]
        assert [(n1.path / name).read_bytes() for name in files] == [b"new" * 100_000] * 3
        if becomes_primary:
            assert {"books/ledger.old", "restored/books/2026/large", "restored/copy/ledger"} <= after.keys()
            assert (n1.path / "restored/books/linked").samefile(n1.path / "restored/books/2026/link")
            assert not quarantined
        else:
            assert after == before
            assert quarantined == [b"old"] * 8
