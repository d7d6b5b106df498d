"""Test that real workers resume a verification inside a large file after a pause, a power loss and a switchover."""

import os
import random
import shutil
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest

from hasys.directories.control_protocol import PeerStatus, VerificationStatus, Verify
from hasys.directories.fuse import mount
from hasys.model.message_codes import DIFFERENT
from hasys.model.weekly_hours import WeeklyHours
from tests.support.directories.environment import NEVER_DROPPED, Node, create_environment, wait_until
from tests.support.directories.verdicts import SAME_VERDICT

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def _configure(node: Node, **settings: object) -> None:
    node.settings = replace(node.settings, **settings)
    node.send(node.settings)


def _status(node: Node) -> VerificationStatus:
    return next(iter(node.state.nodes.values()), PeerStatus()).verification or VerificationStatus()


def test_position_survives_the_end_of_the_window_a_switchover_and_a_power_loss(tmp_path: Path) -> None:
    closed = (WeeklyHours(((datetime.now(UTC) + timedelta(days=3)).isoweekday(),)),)
    with create_environment(tmp_path, compare_every=3600.0, compare_hours=closed, **NEVER_DROPPED) as env:
        n1, n2 = env.nodes
        n1.create_disk(100)
        (n1.path / "large").write_bytes(os.urandom(40 << 20))
        env.start()
        env.wait_in_sync(n1, n2)
        _configure(n1, compare_every=0.1, compare_hours=(), compare_limit=2 << 20)
        wait_until(lambda: _status(n1).seconds_left > 0 and _status(n1).bytes_done > 0, "it makes progress", n1)
        assert _status(n1).bytes_total == 40 << 20
        _configure(n1, compare_every=3600.0, compare_hours=closed, compare_limit=0)
        wait_until(lambda: _status(n1).paused, "it pauses", n1)
        done = _status(n1).bytes_done

        n1.stop()
        n1.lose_power()
        n1.start()
        n2.promote()
        wait_until(lambda: _status(n2).bytes_done >= done, "n2 has the position", n2)
        env.wait_in_sync(n1, n2)
        n2.stop()
        n2.start()
        n2.promote()
        env.wait_in_sync(n1, n2)
        wait_until(lambda: _status(n2).bytes_done >= done, "the next worker has the position", n2)
        _configure(n2, compare_hours=())
        wait_until(lambda: SAME_VERDICT in n2.event_log(), "it ends", n2)
        wait_until(lambda: n2.state.nodes["n1"].verification is None, "the progress disappears", n2)


@pytest.mark.parametrize("write_back", [(), ("data",)])
def test_files_that_change_during_verifications_are_no_mismatch(tmp_path: Path, write_back: tuple[str, ...]) -> None:
    with create_environment(tmp_path, compare_every=0.01, write_back=write_back, **NEVER_DROPPED) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        rng = random.Random(1)

        def change_files() -> bool:
            for _ in range(50):
                path, other = (n1.path / str(rng.randrange(3)) / str(rng.randrange(60)) for _ in range(2))
                path.parent.mkdir(exist_ok=True)
                path.write_bytes(rng.randbytes(rng.choice((0, 10, 10, 10, 10, 300_000))))
                with suppress(FileNotFoundError):
                    rng.choice((other.unlink, other.stat, partial(path.rename, other)))()
            shutil.rmtree(n1.path / "0", ignore_errors=True)
            return sum(bool(event.verdict) for event in n1.events) >= 5

        wait_until(change_files, "five verifications end", n1)
        assert [event.text for event in n1.events if event.verdict == DIFFERENT] == []


def test_file_that_the_kernel_forgets_during_its_verification_is_no_mismatch(tmp_path: Path) -> None:
    with create_environment(tmp_path, compare_limit=1 << 20, **NEVER_DROPPED) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        (n1.path / "large").write_bytes(os.urandom(30 << 20))
        n1.send(Verify())
        wait_until(lambda: _status(n1).bytes_done > 0, "it is inside the file", n1)
        mount.remount(str(n1.path))  # This evicts the unused inodes.
        _configure(n1, compare_limit=0)
        wait_until(lambda: any(event.verdict for event in n1.events), "it ends", n1)
        assert SAME_VERDICT in n1.event_log()
