"""Test that a Standby with a slow disk keeps its event loop free, and reports the progress of its checkpoint."""

import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from hasys.directories import control_protocol
from tests.support.directories.environment import TIMEOUT_SECONDS, wait_until
from tests.support.directories.slow_disk import SlowPrimary, slow_primary
from tests.support.directories.worker_overrides import WITHOUT_TIMERS

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
PAGE = b"x" * 4096


@pytest.fixture
def rig(tmp_path: Path) -> Iterator[SlowPrimary]:
    """Two workers, of which the one with the slow disk has handed the group over."""
    with slow_primary(tmp_path) as slow:
        standby, active = slow.env.nodes
        active.command_prefix = WITHOUT_TIMERS
        (standby.path / "file").write_bytes(PAGE * 1024)
        slow.env.start()
        slow.env.wait_in_sync(standby, active)
        standby.stop()
        standby.start()
        active.promote()
        slow.env.wait_in_sync(standby, active)
        yield slow


def test_worker_responds_while_a_change_waits_for_the_disk(rig: SlowPrimary) -> None:
    standby, active = rig.env.nodes
    assert standby.settings is not None
    with (active.path / "file").open("r+b", buffering=0) as file, ThreadPoolExecutor(1) as client:
        for change in (lambda: os.pwrite(file.fileno(), b"part", 9000), lambda: file.truncate(9002)):
            rig.drop_pages()
            file.truncate(len(PAGE) * 1024)  # These two log the records, for which the change would wait first.
            os.pwrite(file.fileno(), PAGE, 0)
            wait_until(lambda: not rig.pending_reads(), "no earlier read can be mistaken for that of the change")
            rig.disk.set_speed(3600)
            try:
                applied = client.submit(change)
                wait_until(lambda: rig.pending_reads() > 0, "the disk is read", standby)
                state = standby.state
                standby.send(standby.settings)
                wait_until(lambda: standby.state is not state, "the worker responds", standby)  # noqa: B023
                assert not applied.done()
            finally:
                rig.disk.set_speed()
            applied.result(TIMEOUT_SECONDS)
    assert (standby.path / "file").read_bytes() == b"x" * 9000 + b"pa"
    rig.env.assert_identical()


def test_stopping_primary_sees_the_checkpoint_advance(rig: SlowPrimary) -> None:
    standby, active = rig.env.nodes
    assert active.worker is not None
    (active.path / "new").write_bytes(PAGE)
    rig.disk.set_speed(2.0)
    active.send(control_protocol.Stop())
    wait_until(lambda: active.state.nodes[standby.name].progress > 0, "the Standby reports progress", active)
    rig.disk.set_speed()
    assert active.worker.wait(TIMEOUT_SECONDS) == 0
