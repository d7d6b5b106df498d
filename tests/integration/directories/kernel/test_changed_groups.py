"""Test adding and removing directories and nodes: each replica matches its status and no file is lost."""

import os
from pathlib import Path

import pytest

from hasys.directories.storage import local_replica, standby_read_only_mount
from tests.proofs import proves
from tests.support.directories.environment import Environment, Node, create_environment, wait_until
from tests.support.files import read_if_exists

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def restart(env: Environment, *names: str) -> None:
    """Restart all workers gracefully with the named directories, and make the first node the primary."""
    for node in env.nodes:
        node.configure([other for other in env.nodes if other is not node], {name: {} for name in names})
        assert node.settings is not None
        node.send(node.settings)
        node.stop()
    for node in env.nodes:
        node.start()
    env.nodes[0].promote()


def directory_path(node: Node, name: str) -> Path:
    return node.path.with_name(name)


def quarantined_contents(directory: Path) -> set[bytes]:
    """Return the contents of the files that were quarantined in a directory."""
    return {file.read_bytes() for file in (directory / ".hasys").glob("kept-*/**/*") if file.is_file()}


@proves("D2")
def test_initial_sync_quarantines_existing_files_of_the_secondary(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        for node in env.nodes:
            (node.path / "file").write_text(f"of {node.name}")
        env.start()
        env.wait_in_sync(n1, n2)
        assert (n2.path / "file").read_text() == "of n1"
        assert quarantined_contents(n2.path) == {b"of n2"}


def test_new_replica_is_recorded_on_its_node_before_it_is_in_sync(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        env.start()
        env.wait_in_sync(*env.nodes)
        for node in env.nodes:
            assert node.settings is not None
            assert local_replica.marker_file(Path(node.settings.data_dir), "shop").exists(), node.name


@proves("D2")
def test_added_directory_quarantines_existing_files_and_replicas_stay_in_sync(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        incarnations = dict(env.store.replica_set.members)
        for node in env.nodes:
            directory_path(node, "more").mkdir()
            (directory_path(node, "more") / "file").write_text(f"of {node.name}")
        restart(env, "data", "more")
        replicated = directory_path(n2, "more") / "file"
        wait_until(lambda: read_if_exists(replicated) == "of n1", "n2 has the files of the writer", n2)
        env.wait_in_sync(n1, n2)
        assert dict(env.store.replica_set.members) == incarnations, "an orderly restart ends no life"
        assert quarantined_contents(directory_path(n2, "more")) == {b"of n2"}


def test_group_continues_after_removing_the_directory_that_held_its_metadata(tmp_path: Path) -> None:
    with create_environment(tmp_path, directories={"data": {}, "more": {}}) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        (directory_path(n1, "more") / "file").write_text("stays")
        timeline = env.store.replica_set.line
        restart(env, "more")
        env.wait_in_sync(n1, n2)
        assert env.store.replica_set.line == timeline
        assert (directory_path(n2, "more") / "file").read_text() == "stays"
        assert not (n2.path / ".hasys" / "notes").exists(), "they would be taken for newer ones when it comes back"


def test_standby_with_a_new_directory_replicates_before_the_primary_has_it(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        for node in env.nodes:
            node.configure([other for other in env.nodes if other is not node], {"data": {}, "more": {}})
            assert node.settings is not None
            node.send(node.settings)
        n2.kill()
        n2.start()  # n2 now has both directories, but the primary does not.
        env.wait_in_sync(n1, n2)
        (n1.path / "file").write_text("continues")
        assert set(env.assert_identical()) == {"file"}


def test_standby_resyncs_when_it_returns_without_a_removed_directory(tmp_path: Path) -> None:
    with create_environment(tmp_path, directories={"data": {}, "more": {}}) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        (directory_path(n1, "more") / "file").write_text("no longer replicated")
        for node in env.nodes:
            node.configure([other for other in env.nodes if other is not node], {"data": {}})
            assert node.settings is not None
            node.send(node.settings)
        n2.kill()
        (n1.path / "file").write_text("continues")
        n2.start()
        env.wait_in_sync(n1, n2)
        assert set(env.assert_identical()) == {"file"}


def test_replica_gets_a_new_incarnation_after_its_node_left_the_group(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        before = n2.state.life
        n2.kill()
        assert n2.settings is not None
        local_replica.mark_replica_unmanaged(Path(n2.settings.data_dir), n2.run_dir, "shop", [str(n2.path)])
        standby_read_only_mount.unmount(str(n2.path))
        (n2.path / "mine").write_text("written meanwhile")
        n2.start()
        wait_until(lambda: n2.state.life not in ("", before), "another life", n2)
        env.wait_in_sync(n1, n2)
        assert set(env.assert_identical()) == set()
        assert quarantined_contents(n2.path) == {b"written meanwhile"}
