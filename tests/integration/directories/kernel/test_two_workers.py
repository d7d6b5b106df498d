"""Test that data written on one node appears on the other."""

import os
from pathlib import Path

import pytest

from tests.support.directories.environment import create_environment

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


@pytest.mark.parametrize("fastpath", ["on", "off"])
def test_secondary_gets_an_initial_sync_and_live_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fastpath: str
) -> None:
    monkeypatch.setenv("HASYS_FASTPATH", fastpath)
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        (n1.path / "before").write_bytes(b"lay there before hasys")
        env.start()
        (n1.path / "during").write_bytes(b"x" * 300_000)
        env.wait_in_sync(n1, n2)
        (n1.path / "folder").mkdir()
        (n1.path / "folder" / "after").write_bytes(b"y" * 5000)
        os.rename(n1.path / "during", n1.path / "folder" / "moved")
        assert set(env.assert_identical()) == {"before", "folder", "folder/after", "folder/moved"}
