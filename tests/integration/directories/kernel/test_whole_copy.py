"""Test that a former primary is copied whole before a resync discards writes that it has acknowledged alone."""

import os
from pathlib import Path

import pytest

from hasys.config.state.quarantine import Quarantine
from hasys.features.backups.restore.entries import summarize_entries
from hasys.features.backups.restore.records import STATE_DIR
from hasys.model.quarantined_data import EntrySummary
from hasys.util.files import lock_directory
from tests.support.directories.environment import Environment, Node, create_environment, wait_until
from tests.support.messages import has_message

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")

_FILES_OF_N2 = {"same": "both", "edited": "n2", "moved": "both"}


def _state_dir(node: Node) -> Path:
    assert node.settings
    return Path(node.settings.data_dir, STATE_DIR, node.settings.group)


def _whole_entries(node: Node) -> list[EntrySummary]:
    assert node.settings
    quarantine = Quarantine(Path(node.settings.data_dir, "quarantine"))
    entries = summarize_entries(quarantine, node.settings.group, str(_state_dir(node)))
    return [entry for entry in entries if entry.is_whole]


def _read_files(directory: Path) -> dict[str, str]:
    return {file.name: file.read_text() for file in directory.iterdir() if file.is_file()}


def _let_both_serve(env: Environment, ballast: int = 0) -> None:
    """Let both nodes write alone, stop n2, and end the partition."""
    n1, n2 = env.nodes
    env.init_replica_set()
    for node in env.nodes:
        node.start()
    n1.promote(keeps=True)
    for name in ("same", "edited", "renamed"):
        (n1.path / name).write_text("both")
    if ballast:
        (n1.path / "ballast").write_bytes(os.urandom(ballast))
    env.wait_in_sync(n1, n2)
    for node in env.nodes:
        node.proxy.unplug()
    env.store.without_quorum = {"n1", "n2"}
    n2.promote(keeps=True, on_oath=True)
    for node in env.nodes:
        (node.path / "edited").write_text(node.name)
    (n1.path / "added").write_text("n1")
    (n2.path / "renamed").rename(n2.path / "moved")
    n2.kill()
    env.store.without_quorum = set()
    for node in env.nodes:
        node.proxy.plug_in()


def _wait_for_resync(env: Environment) -> None:
    n1, n2 = env.nodes
    wait_until(lambda: (n2.path / "added").exists(), "the resync has begun", n1, n2)
    env.wait_in_sync(n1, n2)


def test_resync_waits_for_the_copy_even_if_that_is_interrupted(tmp_path: Path) -> None:
    with create_environment(tmp_path, loss_timeout=1.0) as env:
        n1, n2 = env.nodes
        _let_both_serve(env)
        _state_dir(n2).mkdir(parents=True)
        with lock_directory(_state_dir(n2)):  # The copy cannot begin.
            n2.start()
            wait_until(lambda: has_message(n2.state.trouble, "quarantine_restore.copying"), "the copy is shown", n2)
            assert _read_files(n2.path) == _FILES_OF_N2
            n2.kill()
        assert not _whole_entries(n2)
        n2.start()
        _wait_for_resync(env)
        (n1.path / "same").write_text("later")
        (entry,) = _whole_entries(n2)
        assert _read_files(Path(entry.location)) == _FILES_OF_N2
        assert not _whole_entries(n1)


def test_resync_goes_on_with_an_event_if_the_copy_would_crowd_the_disk(tmp_path: Path) -> None:
    with create_environment(tmp_path, loss_timeout=1.0) as env:
        n2 = env.nodes[1]
        n2.create_disk(32)
        _let_both_serve(env, ballast=10 << 20)
        n2.start()
        _wait_for_resync(env)
        assert not _whole_entries(n2)
        assert has_message(n2.event_log(), "quarantine_restore.no_whole_copy")
        assert [file.read_text() for file in n2.path.glob(".hasys/kept-*/edited")] == ["n2"]


def test_ordinary_failover_makes_no_copy(tmp_path: Path) -> None:
    with create_environment(tmp_path, loss_timeout=1.0) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        (n1.path / "file").write_text("n1")
        n1.kill()
        n2.promote()
        (n2.path / "file").write_text("n2")
        n1.start()
        env.wait_in_sync(n2, n1)
        assert not _state_dir(n1).exists()
