"""Test that real workers repair or refuse a replica whose own files are damaged, and lose no acknowledged write."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.directories.control_protocol import Role
from hasys.directories.storage import local_replica, standby_read_only_mount
from hasys.directories.storage.replica_reset import reset_replica
from tests.support.damage import flip_bit
from tests.support.directories.environment import GROUP, Environment, Node, create_environment, wait_until
from tests.support.messages import has_message

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


@pytest.fixture
def env(tmp_path: Path) -> Iterator[Environment]:
    """Yield a pair whose stopped Standby lacks the last write of the stopped Active."""
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        env.start()
        (n1.path / "books").mkdir()
        (n1.path / "books/ledger").write_text("balance 100")
        env.assert_identical()
        shut_down(n1)
        shut_down(n2)
        for name in ("lists", "notes"):
            (tmp_path / f"older-{name}").write_bytes((n1.path / ".hasys" / name).read_bytes())
        n1.start()
        env.permit(n1)
        n1.promote(absent=("n2",))
        (n1.path / "books/ledger").write_text("balance 250")
        shut_down(n1)
        yield env


def shut_down(node: Node) -> None:
    node.stop()
    standby_read_only_mount.unmount(str(node.path))


def marker_of(node: Node) -> Path:
    assert node.settings is not None
    return local_replica.marker_file(Path(node.settings.data_dir), GROUP)


def damage_reports(node: Node) -> list[str]:
    return [event.text for event in node.events if event.kind == "ReplicaDamaged"]


@pytest.mark.parametrize("damage", ["flip", "older"])
def test_damaged_log_of_the_active_hides_no_write_from_the_standby(
    env: Environment, tmp_path: Path, damage: str
) -> None:
    n1, n2 = env.nodes
    log = n1.path / ".hasys/lists"
    content, older = log.read_bytes(), (tmp_path / "older-lists").read_bytes()
    log.write_bytes(older if damage == "older" else flip_bit(content, len(older.rstrip(b"\0")) + 20))
    n1.start()
    n2.start()
    env.permit(n1)
    n1.promote()
    env.assert_identical()
    assert (n2.path / "books/ledger").read_text() == "balance 250"
    assert [has_message(text, "directory_replica.damage_compared") for text in damage_reports(n1)] == [True]
    assert not damage_reports(n2)


def test_outdated_metadata_is_refused_until_an_administrator_accepts_the_files(
    env: Environment, tmp_path: Path
) -> None:
    n1, n2 = env.nodes
    (n1.path / ".hasys/notes").write_bytes((tmp_path / "older-notes").read_bytes())
    n1.launch()
    wait_until(lambda: n1.state.is_broken, "the worker refuses the replica", n1)
    assert has_message(n1.state.trouble, "directory_replica.metadata_damaged")
    assert (n1.state.notes, n1.state.life, damage_reports(n1)) == (None, "", [n1.state.trouble])
    marker_of(n1).unlink()
    wait_until(lambda: n1.state.role == Role.RECEIVING, "the worker opens the replica as a new one", n1)
    env.store.replica_set = env.store.replica_set.force_primary("n1")
    n1.promote()
    n2.start()
    env.assert_identical()
    assert (n2.path / "books/ledger").read_text() == "balance 250"


def test_rebuild_repairs_a_standby_whose_metadata_was_cut(env: Environment) -> None:
    n1, n2 = env.nodes
    os.truncate(n2.path / ".hasys/notes", 40_000)
    n2.launch()
    wait_until(lambda: n2.state.is_broken, "the worker refuses the replica", n2)
    n2.kill()
    assert n2.settings is not None
    reset_replica(n2.settings, n2.run_dir)
    n2.start()
    n1.start()
    env.permit(n1)
    n1.promote()
    env.assert_identical()
    assert (n2.path / "books/ledger").read_text() == "balance 250"


def test_new_replica_is_not_in_sync_while_its_marker_cannot_be_written(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        obstacle = marker_of(n2).with_name(f".{marker_of(n2).name}.hasys-new")
        obstacle.parent.mkdir(mode=0o700, parents=True)
        obstacle.mkdir()
        env.start()
        wait_until(lambda: has_message(n2.state.trouble, "directory_replica.marker_failed"), "a new worker refuses", n2)
        assert any(has_message(event.text, "directory_replica.marker_failed") for event in n2.events)
        env.wait_in_sync(n1)
        obstacle.rmdir()
        env.wait_in_sync(n1, n2)
        assert marker_of(n2).exists()
