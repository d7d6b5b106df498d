"""Test the life of the clone that backups keep: what it reuses, what it survives, and when it gives way."""

import os
import random
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import anyio
import pytest
from anyio import to_thread

from hasys.directories import control_protocol
from hasys.directories.clone import location, messages, spare_disk
from hasys.directories.clone.location import BACKUP_SUBDIR
from hasys.directories.clone.worker_link import DirectLink
from hasys.directories.paths import BACKUP_WORKSPACE, DRILL_CLONE, RESTORE_MARKER
from hasys.directories.storage.bypassing_writer_detection import describe_bypassing_writers
from hasys.model.errors import Refused
from hasys.reconciler.replicas.directory.clones import clone_for_backup
from hasys.reconciler.replicas.interfaces import ReplicaChangedDuringFreeze
from hasys.resources.replicated_directory.mount_points import revert_to_plain_directories
from hasys.v1 import objects_pb2 as pb
from tests.support.directories.clones import describe_exactly, make_clone, open_on_disk, read_result, start_clone
from tests.support.directories.environment import (
    GROUP,
    NEVER_DROPPED,
    Environment,
    Node,
    create_environment,
    wait_until,
)
from tests.support.directories.worker_overrides import override_prefix
from tests.support.messages import has_message, pattern

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
MIB = 1 << 20
BLOCK = random.Random(0).randbytes(MIB)


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Environment]:
    """Yield two nodes with small ext4 disks, whose freezes and waits no busy machine can end."""
    with create_environment(tmp_path, direct=True, has_backups=True, **NEVER_DROPPED) as env:
        for node in env.nodes:
            node.create_disk(64)
            limits = "clone.messages.MAX_FREEZE_SECONDS", "clone.keeper.RECLAIM_SECONDS"
            node.command_prefix = override_prefix(dict.fromkeys(limits, "100"))
        shell(env.nodes[0].path, "mkdir site; echo old >site/page; echo same >site/logo; truncate -s 20M sparse")
        env.start()
        env.wait_in_sync(*env.nodes)
        yield env


def shell(directory: Path, script: str) -> None:
    subprocess.run(["sh", "-ec", script], cwd=directory, check=True)


def assert_cloned(node: Node) -> None:
    with open_on_disk(node.path) as replica:
        assert describe_exactly(replica / BACKUP_SUBDIR) == describe_exactly(replica)


def wait_until_removed(node: Node) -> None:
    with open_on_disk(node.path) as replica:
        wait_until(lambda: not (replica / BACKUP_WORKSPACE).exists(), "the clone is removed")


def identify(path: Path) -> tuple[int, int]:
    """Return what restic compares besides the size and the modification time."""
    return path.stat().st_ino, path.stat().st_ctime_ns


def test_clone_with_a_damaged_index_is_rebuilt(pair: Environment) -> None:
    _, n2 = pair.nodes
    make_clone(n2)
    with open_on_disk(n2.path) as replica:
        index = replica / BACKUP_WORKSPACE / "index"
        index.write_bytes(index.read_bytes().replace(b"logo", b"lngo"))
    before = identify(n2.path / BACKUP_SUBDIR / "site/page")
    make_clone(n2)
    assert_cloned(n2)
    assert identify(n2.path / BACKUP_SUBDIR / "site/page") != before


def test_only_changed_files_look_changed_and_a_drill_changes_none(pair: Environment) -> None:
    n1, n2 = pair.nodes
    clone = n2.path / BACKUP_SUBDIR
    make_clone(n2)
    logo, page = identify(clone / "site/logo"), identify(clone / "site/page")
    make_clone(n2, is_backup=False)
    with open_on_disk(n2.path) as replica:
        shell(replica / DRILL_CLONE, "grep -q same site/logo; echo drill >site/logo")
    shell(n1.path, "touch -r site/page time; echo new >site/page; touch -r time site/page; chmod -R u+r site")
    shell(n1.path, "mv site www")
    make_clone(n2)
    assert_cloned(n2)
    assert identify(clone / "www/logo") == logo
    assert identify(clone / "www/page") != page
    assert ((clone / "sparse").stat().st_blocks, os.listxattr(clone / "sparse")) == (0, [])

    shell(n1.path, f"mkdir -p {'/'.join(['n' * 255] * 20)}")
    os.setxattr(n1.path, RESTORE_MARKER, b"1")
    with pytest.raises(Refused, match=pattern("directory_clone.restoring")):
        make_clone(n2)
    shell(clone, "find . -mindepth 20 | grep -q .")
    assert n2.settings is not None
    n2.send(replace(n2.settings, has_backups=False))
    wait_until_removed(n2)


def test_clone_survives_a_power_loss_only_if_it_was_complete(pair: Environment) -> None:
    n1, n2 = pair.nodes
    make_clone(n2)
    logo = identify(n2.path / BACKUP_SUBDIR / "site/logo")
    shell(n2.path / BACKUP_WORKSPACE, f"sync {location.COMPLETE}")
    n2.stop()
    with open_on_disk(n2.path) as replica:  # A clone process may outlive the worker's last watermark.
        shell(replica / BACKUP_SUBDIR, "touch site; sync site")
    n2.lose_power()
    n2.start()
    pair.wait_in_sync(n1, n2)
    make_clone(n2)
    assert_cloned(n2)
    assert identify(n2.path / BACKUP_SUBDIR / "site/logo") == logo
    assert "ReplicaModified" not in [event.kind for event in n2.events]

    with open_on_disk(n2.path) as replica:
        shell(replica / BACKUP_WORKSPACE, f"echo torn >files/site/logo; rm {location.COMPLETE}")
    make_clone(n2)
    assert_cloned(n2)
    n2.stop()
    revert_to_plain_directories([str(n2.path)])
    wait_until_removed(n2)


def test_neither_a_stop_nor_a_promotion_waits_for_a_clone(pair: Environment) -> None:
    n1, n2 = pair.nodes
    with start_clone(n1) as process, closing(DirectLink(n1.run_dir, GROUP)) as link:
        read_result(process)
        assert not link.request(messages.FREEZE, {}).refusal
        n1.stop()
        assert not describe_bypassing_writers({str(n1.path): ()})
        n1.start()
    with closing(DirectLink(n2.run_dir, GROUP)) as link:
        assert not link.request(messages.FREEZE, {}).refusal
        assert n2.settings is not None
        n2.state = control_protocol.State("")
        n2.send(n2.settings)
        wait_until(lambda: bool(n2.state.role), "the worker answers")
        assert has_message(link.request(messages.THAW, {}).refusal, "directory_clone.freeze_ended")
        assert not link.request(messages.FREEZE, {}).refusal
        n2.promote()
        with pytest.raises(Refused, match=pattern("directory_clone.worker_gone")):
            link.request(messages.THAW, {})


def supervise(node: Node, **state: Any) -> Any:
    """Return a stand-in for the agent's supervisor, whose first freeze ends too early."""
    failures = [ReplicaChangedDuringFreeze("too slow")]

    async def get_state() -> control_protocol.State:
        return replace(node.state, **state)

    @asynccontextmanager
    async def freeze_replica() -> AsyncIterator[float]:
        yield 0.0
        if failures:
            raise failures.pop()

    return SimpleNamespace(
        group=GROUP,
        state=node.state,
        is_member=True,
        directories=lambda: [pb.ReplicatedDirectory(spec={"path": str(node.path)})],
        require_consistent_secondary=get_state,
        freeze_replica=freeze_replica,
    )


def test_write_that_needs_the_space_of_a_clone_succeeds_and_aborts_the_backup(pair: Environment) -> None:
    n1, n2 = pair.nodes
    (n1.path / "large").write_bytes(BLOCK * 18)
    make_clone(n2)
    generation = pair.store.replica_set.generation

    async def back_up(context: Any) -> None:
        async with clone_for_backup(context, supervise(n1)):
            context.tasks.start_soon(to_thread.run_sync, shell, n1.path, "fallocate -l 25M more")
            try:
                await anyio.sleep(60)
            finally:
                with open_on_disk(n1.path) as replica:
                    assert (replica / BACKUP_SUBDIR / "large").read_bytes() == BLOCK * 18

    async def run_agent() -> None:
        async with anyio.create_task_group() as tasks:
            with pytest.raises(Refused, match=pattern("directory_clone.disk_full")):
                await back_up(SimpleNamespace(local=n1, tasks=tasks))

    anyio.run(run_agent)
    assert (n2.path / "more").stat().st_size == 25 * MIB
    assert pair.store.replica_set.generation == generation
    with pytest.raises(Refused, match=pattern("drill_sandbox.no_space_for_copy")):
        make_clone(n2)


@pytest.fixture
def spare(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Yield the mount point of a spare disk, whose image is not mounted yet."""
    shell(tmp_path, "mkdir spare; truncate -s 64M spare.img; mkfs.ext4 -q -m 0 spare.img")
    monkeypatch.setattr(spare_disk, "SPARE_DISK", str(tmp_path / "spare"))
    yield tmp_path / "spare"
    shell(tmp_path, "! mountpoint -q spare || umount -l spare")


def test_moment_of_the_clone_lies_within_the_quiescence(pair: Environment) -> None:
    n1, n2 = pair.nodes

    @asynccontextmanager
    async def quiescence() -> AsyncIterator[None]:
        with open_on_disk(n2.path) as replica:
            assert (replica / BACKUP_SUBDIR / "site/page").read_text() == "old\n"  # The long pass is over.
        await to_thread.run_sync(shell, n1.path, "echo frozen >site/page")
        yield
        await to_thread.run_sync(shell, n1.path, "echo thawed >site/page")

    async def back_up() -> str:
        async with anyio.create_task_group() as tasks:
            context: Any = SimpleNamespace(local=SimpleNamespace(run_dir=n2.run_dir, cluster="lab"), tasks=tasks)
            async with clone_for_backup(context, supervise(n2), quiescence()):
                with open_on_disk(n2.path) as replica:
                    return (replica / BACKUP_SUBDIR / "site/page").read_text()

    assert anyio.run(back_up) == "frozen\n"


def test_clone_that_does_not_fit_goes_to_the_spare_disk(pair: Environment, spare: Path) -> None:
    n1, n2 = pair.nodes
    (n1.path / "large").write_bytes(BLOCK * 36)

    async def back_up() -> Path:
        pair.assert_identical()  # Otherwise the exact times of written files may arrive after the clone.
        async with anyio.create_task_group() as tasks:
            context: Any = SimpleNamespace(local=SimpleNamespace(run_dir=n2.run_dir, cluster="lab"), tasks=tasks)
            async with clone_for_backup(context, supervise(n2)) as clone:
                tree = Path(clone.trees[str(n2.path)])
        with open_on_disk(n2.path) as replica:
            assert describe_exactly(tree) == describe_exactly(replica)
        return tree

    with pytest.raises(ExceptionGroup) as refusal:
        anyio.run(back_up)
    assert refusal.group_contains(Refused, match=pattern("directory_clone.add_space"))
    shell(spare.parent, "mount -o loop spare.img spare")
    tree = anyio.run(back_up)
    logo = identify(tree / "site/logo")
    spare_disk.remove_unwanted("lab", [str(n2.path)])
    shell(n1.path, "echo new >site/page")
    assert identify(anyio.run(back_up) / "site/logo") == logo

    spare_disk.remove_unwanted("lab", [])
    assert not tree.exists()
    anyio.run(back_up)
    shell(spare, "! cat /dev/zero >filler")
    spare_disk.remove_unwanted("lab", [str(n2.path)])
    assert not tree.exists()


def test_worker_that_records_no_changes_is_refused(pair: Environment) -> None:
    n2 = pair.nodes[1]

    async def run_agent() -> None:
        async with anyio.create_task_group() as tasks:
            context: Any = SimpleNamespace(local=SimpleNamespace(node="n2"), tasks=tasks)
            with pytest.raises(Refused, match=pattern("directory_clone.older_primary")):
                await clone_for_backup(context, supervise(n2, records_changes=False)).__aenter__()

    anyio.run(run_agent)
