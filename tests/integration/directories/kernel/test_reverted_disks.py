"""Test that real workers expose a replica whose disks were reverted to a snapshot."""

import os
import time
from pathlib import Path

import pytest

from hasys.config.state.divergences import DivergenceIndex
from hasys.directories import control_protocol
from hasys.directories.protocol.counter_exchange import INTERVAL_SECONDS
from hasys.model.progress_counters import find_reverted
from tests.support.directories.environment import NEVER_DROPPED, create_environment, fsync_files, wait_until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def keep_writing(file: Path, text: str) -> None:
    end = time.monotonic() + 4 * INTERVAL_SECONDS
    while time.monotonic() < end:
        file.write_text(text)
        fsync_files(file.parent)


def test_reverted_primary_shows_in_its_report_and_makes_the_standby_ask(tmp_path: Path) -> None:
    with create_environment(tmp_path, **NEVER_DROPPED) as env:
        n1, n2 = env.nodes
        for node in env.nodes:
            node.create_disk(40)
        env.start()
        env.wait_in_sync(n1, n2)
        keep_writing(n1.path / "file", "old")
        snapshot = n1.take_snapshot()
        keep_writing(n1.path / "file", "new")
        for node in env.nodes:
            node.lose_power()
        n1.revert(snapshot)
        for node in env.nodes:
            node.start()

        env.store.reachable = False  # After a blackout, the group's node is told to start before the leader has chosen.
        env.permit(n1)
        env.store.epoch = n1.epoch = env.store.epoch + 1
        n1.send(control_protocol.Promote(env.store.replica_set, n1.epoch))
        wait_until(lambda: n1.state.role != control_protocol.Role.RECEIVING, "n1 asks to begin", n1)
        assert find_reverted({node.name: node.state.counts for node in env.nodes}) == {"n1": "n2"}
        assert n1.state.checkpoint

        env.store.reachable = True
        env.assert_identical()
        (divergence,) = DivergenceIndex(Path(n2.settings.data_dir)).entries()
        assert 0 < divergence.since < divergence.found
        assert "new" in {file.read_text() for file in n2.path.glob(".hasys/kept-*/**/file")}
