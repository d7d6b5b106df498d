"""Test that changes made while hasys does not protect a replica are detected, quarantined and repaired."""

import os
import subprocess
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.config.state.quarantine import Quarantine
from hasys.directories import control_protocol
from hasys.directories.fs.tree import ID_XATTR
from hasys.directories.storage import ctime_watermark, local_replica, standby_read_only_mount
from hasys.directories.storage.offline_change_scan import HEARTBEAT_LAG_NS
from hasys.directories.storage.scratch_layers import OfferedDirectory
from hasys.reconciler.replicas.directory import boot_views
from tests.integration.directories.kernel.remote_replica import make_last_node_remote
from tests.support.directories.environment import GROUP, Environment, Node, create_environment, wait_until
from tests.support.messages import has_message

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
ORIGINAL, STRAY = b"original" * 50_000, b"stray"


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Environment]:
    with create_environment(tmp_path, directories={"data": {"exclude": ("cache",)}}) as env:
        populate(env)
        yield env


def populate(env: Environment) -> None:
    env.start()
    (env.nodes[0].path / "books").mkdir()
    (env.nodes[0].path / "books/ledger").write_bytes(ORIGINAL)
    (env.nodes[0].path / "note").write_bytes(b"note")
    env.assert_identical()


def shut_down(env: Environment) -> None:
    """Stop the workers and remove the views, as a reboot does."""
    for node in env.nodes:
        node.stop()
        standby_read_only_mount.unmount(str(node.path))


def overwrite(node: Node) -> None:
    """Change the contents of a file, but neither its size nor its mtime."""
    file = node.path / "books/ledger"
    before = file.stat()
    with file.open("r+b") as opened:
        opened.write(STRAY)
        opened.flush()
        os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
        os.fsync(opened.fileno())


def data_dir(node: Node) -> Path:
    assert node.settings is not None
    return Path(node.settings.data_dir)


def quarantined_contents(node: Node) -> set[bytes]:
    """Return the contents of the files that the node's quarantine index refers to."""
    index = Quarantine(data_dir(node) / "quarantine")
    wait_until(lambda: bool(index.entries()), "the quarantine has an entry", node)
    return {file.read_bytes() for entry in index.entries() for file in entry.location.rglob("*") if file.is_file()}


def is_modified(node: Node) -> bool:
    assert node.state.notes is not None
    return node.state.notes.modified


def protect_at_boot(node: Node, *paths: Path, hidden: bool = False) -> None:
    directories = [OfferedDirectory(GROUP, path.name, str(path), hidden) for path in (*paths, node.path)]
    node.run_dir.chmod(0o700)
    boot_views.mount_all(data_dir(node), node.run_dir, directories)


def test_change_right_after_the_final_watermark_has_a_later_ctime(tmp_path: Path) -> None:
    directory = os.open(tmp_path, os.O_RDONLY)
    try:
        for number in range(20):
            ctime_watermark.advance(directory, 1, final=True)
            (file := tmp_path / str(number)).touch()
            mark = ctime_watermark.read(directory)
            assert mark is not None
            assert file.stat().st_ctime_ns > mark.highest
    finally:
        os.close(directory)


@pytest.mark.parametrize("hidden", [False, True])
def test_boot_view_stops_writes_and_conceals_no_earlier_change(pair: Environment, hidden: bool) -> None:
    n1, n2 = pair.nodes
    shut_down(pair)
    overwrite(n2)
    for node in pair.nodes:
        protect_at_boot(node, hidden=hidden)
        with pytest.raises(OSError, match="Read-only"):
            (node.path / "log").touch()
        node.start()
    assert (is_modified(n1), is_modified(n2)) == (False, True)


@pytest.mark.usefixtures("instant_waits")
def test_boot_covers_neither_an_empty_mount_point_nor_a_released_replica(pair: Environment, tmp_path: Path) -> None:
    n1, n2 = pair.nodes
    shut_down(pair)
    (tmp_path / "unmounted").mkdir()
    protect_at_boot(n1, tmp_path / "unmounted")
    local_replica.mark_replica_unmanaged(data_dir(n2), n2.run_dir, GROUP, [str(n2.path)])
    protect_at_boot(n2)
    assert [os.access(path, os.W_OK) for path in (n1.path, tmp_path / "unmounted", n2.path)] == [False, True, True]
    boot_views.release(n1.run_dir, [str(n1.path)])
    protect_at_boot(n1)  # A restart of the node's units runs the hook again.
    assert os.access(n1.path, os.W_OK)


def test_a_modified_standby_is_repaired_and_its_changes_are_quarantined(pair: Environment) -> None:
    n1, n2 = pair.nodes
    before = pair.assert_identical()
    shut_down(pair)
    overwrite(n2)
    (n2.path / "new").write_bytes(b"new")
    (n2.path / "note").rename(n2.path / "renamed")
    n1.start()
    n2.start()
    assert (is_modified(n1), is_modified(n2)) == (False, True)
    assert [event.kind for event in n2.events].count("ReplicaModified") == 1
    n1.promote()
    assert pair.assert_identical() == before
    assert quarantined_contents(n2) == {STRAY + ORIGINAL[len(STRAY) :], b"new"}
    wait_until(lambda: not is_modified(n2), "the replica counts again", n2)


def test_change_from_a_system_whose_clock_is_behind_is_repaired(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        _, n2 = env.nodes
        n2.create_disk(20)
        populate(env)
        n2.stop()
        n2.unmount_disk()
        n2.mount_disk()  # An ordinary reboot.
        n2.start()
        before = env.assert_identical()
        assert "ReplicaModified" not in [event.kind for event in n2.events]
        n2.stop()
        n2.unmount_disk()
        n2.mount_disk()
        overwrite(n2)
        n2.unmount_disk()
        request = f"set_inode_field /books/ledger ctime @{int(time.time()) - 9 * 3600}"
        subprocess.run(["debugfs", "-w", "-R", request, tmp_path / "n2/disk.img"], check=True, capture_output=True)
        n2.mount_disk()
        n2.start()
        assert env.assert_identical() == before
        assert has_message(n2.event_log(), "directory_replica.mounted_offline")
        assert quarantined_contents(n2) == {STRAY + ORIGINAL[len(STRAY) :]}


def test_check_of_every_disk_neither_blocks_the_start_nor_quarantines_a_file(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        for node in env.nodes:
            node.create_disk(20)
        populate(env)
        before = env.assert_identical()
        for node in env.nodes:
            node.stop()
            node.unmount_disk()
            subprocess.run(["tune2fs", "-C0", "-T20200101", node.path.with_name("disk.img")], check=True)
            node.mount_disk()
        for node in env.nodes:
            node.start()
            assert has_message(node.event_log(), "directory_replica.mounted_offline")
            assert not is_modified(node)
            if node is n1:  # It starts alone.
                env.permit(n1)
                n1.promote()
        assert env.assert_identical() == before
        assert not [file for node in (n1, n2) for file in node.path.glob(".hasys/kept-*/*")]


def test_untouched_replica_stays_in_sync_despite_changes_in_excluded_directories(pair: Environment) -> None:
    n1, _ = pair.nodes
    (n1.path / "cache").mkdir(exist_ok=True)
    pair.assert_identical()
    incarnations = dict(pair.store.replica_set.members)
    shut_down(pair)
    for node in pair.nodes:
        (node.path / "cache/local").write_bytes(b"local")
        node.start()
    assert {node.name: node.state.life for node in pair.nodes} == incarnations
    assert all(node.state.notes is not None and node.state.notes.line for node in pair.nodes)


def test_a_modified_replica_serves_only_when_a_user_chooses_it(pair: Environment) -> None:
    n1, n2 = pair.nodes
    shut_down(pair)
    overwrite(n1)
    n1.start()
    assert has_message(n1.state.trouble, "directory_replica.changed_offline", path="books/ledger")
    n1.kill()
    n1.start()
    assert is_modified(n1), "the finding outlives the worker"
    lag = local_replica.read_lag(data_dir(n1), GROUP)
    assert lag is not None
    assert lag.mixed, "'hasys cluster site recover' does not start it"

    n1.send(control_protocol.Promote(replace(pair.store.replica_set, permitted="n1"), 7))
    n1.send(
        control_protocol.Freeze(0)
    )  # The worker answers this only after the previous command, and only as a secondary.
    wait_until(lambda: any(event.kind == "GoesOn" for event in n1.events), "the order is handled", n1)
    assert any(event.kind == "Holds" for event in n1.events)

    n2.start()
    pair.store.replica_set = pair.store.replica_set.force_primary("n1")
    n1.promote()
    pair.assert_identical()
    assert not is_modified(n1)
    assert (n2.path / "books/ledger").read_bytes().startswith(STRAY)
    assert quarantined_contents(n2) == {ORIGINAL}

    shut_down(pair)
    kept = next(n2.path.glob(".hasys/kept-*/books/ledger"))
    assert ID_XATTR not in os.listxattr(kept), "only its replacement has the ID"
    kept.rename(n2.path / "books/ledger.old")
    n1.start()
    n2.start()
    pair.store.replica_set = pair.store.replica_set.force_primary("n2")
    n2.promote()
    assert "books/ledger.old" in pair.assert_identical(), "a file from the quarantine is replicated as a new one"


def test_external_change_after_power_loss_is_detected_but_worker_writes_are_not(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        for node in env.nodes:
            node.create_disk(64)
        populate(env)
        with (n1.path / "note").open("ab", buffering=0) as note:
            note.write(b" of the last moment")
            os.fsync(note.fileno())
        for node in env.nodes:
            node.kill()
        for node in env.nodes:
            node.lose_power()
        n1.start()  # Like any reboot, this takes longer than the watermark can lag.
        assert n1.state.notes is not None
        assert n1.state.notes.line, n1.event_log()
        env.permit(n1)
        n1.promote()
        wait_until(lambda: is_past_the_watermark(n2), "the time of a reboot has passed")
        overwrite(n2)
        n2.start()
        env.assert_identical()
        assert (n2.path / "books/ledger").read_bytes() == ORIGINAL
        assert STRAY + ORIGINAL[len(STRAY) :] in quarantined_contents(n2)


def is_past_the_watermark(node: Node) -> bool:
    metadata = os.open(node.path / ".hasys", os.O_RDONLY)
    try:
        recorded = ctime_watermark.read(metadata)
    finally:
        os.close(metadata)
    assert recorded is not None
    return time.time_ns() > recorded.highest + 2 * HEARTBEAT_LAG_NS


def test_replica_of_the_previous_release_is_checked_against_its_metadata_time(pair: Environment) -> None:
    n1, n2 = pair.nodes
    before = pair.assert_identical()
    shut_down(pair)
    for node in pair.nodes:
        os.removexattr(node.path / ".hasys", "trusted.hasys.watermark")
    n1.start()
    assert n1.state.notes is not None
    assert n1.state.notes.line, n1.event_log()
    overwrite(n2)
    n2.start()
    n1.promote()
    assert pair.assert_identical() == before
    assert quarantined_contents(n2) == {STRAY + ORIGINAL[len(STRAY) :]}


def test_a_modified_replica_at_another_site_is_repaired(tmp_path: Path) -> None:
    with create_environment(tmp_path, round_every=0.5) as env:
        make_last_node_remote(env)
        primary, remote = env.nodes
        (primary.path / "books").mkdir()
        (primary.path / "books/ledger").write_bytes(ORIGINAL)
        env.start()
        wait_until(lambda: is_consistent(remote), "the remote replica is consistent", remote)
        remote.stop()
        standby_read_only_mount.unmount(str(remote.path))
        overwrite(remote)
        remote.start()
        wait_until(
            lambda: has_message(remote.event_log(), "directory_replica.changed_offline") and is_consistent(remote),
            "it is repaired",
            remote,
        )
        assert (remote.path / "books/ledger").read_bytes() == ORIGINAL
        assert quarantined_contents(remote) == {STRAY + ORIGINAL[len(STRAY) :]}


def is_consistent(remote: Node) -> bool:
    metadata = remote.state.notes
    return (
        metadata is not None
        and bool(metadata.until and metadata.line)
        and not metadata.joining
        and not metadata.modified
    )


def test_a_protected_replica_is_not_inspected(pair: Environment) -> None:
    """The change bypasses the read-only view, which no program can do by accident. An inspection would find it."""
    _, n2 = pair.nodes
    for node in pair.nodes:
        node.stop()
    n2.corrupt("books/ledger")
    n2.start()
    assert not is_modified(n2)


def test_process_that_predates_the_view_keeps_the_replica_out_of_the_in_sync_set(pair: Environment) -> None:
    _, n2 = pair.nodes
    shut_down(pair)
    with subprocess.Popen(["sh", "-c", "read _; echo late > note"], cwd=n2.path, stdin=subprocess.PIPE) as service:
        n2.launch()
        wait_until(
            lambda: has_message(n2.state.trouble, "directory_bypass.in_use", processes=f"process {service.pid}"),
            "the process is named",
            n2,
        )
        assert not n2.state.life
    wait_until(lambda: n2.state.role == control_protocol.Role.RECEIVING, "the replica is taken", n2)
    assert is_modified(n2)
