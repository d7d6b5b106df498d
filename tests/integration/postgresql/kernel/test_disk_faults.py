"""Test a primary whose disk hangs or fills up: another replica takes over, and the old one rejoins later."""

import shutil
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress

import anyio
import pytest

from hasys.model.errors import HasysError
from hasys.resources.driver import TemporaryError
from hasys.resources.postgresql import hung_disk_probe
from hasys.resources.postgresql.interfaces import ReplicaState
from tests.integration.postgresql.kernel.backup_helpers import Repository, write_segments
from tests.integration.postgresql.kernel.environment import (
    SKIP_REASON,
    BackgroundWrite,
    Environment,
    Node,
    create_environment,
)
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]


def _run(*argv: object) -> None:
    subprocess.run([str(arg) for arg in argv], check=True, stdout=subprocess.DEVNULL)


@pytest.fixture
async def pair(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Environment]:
    """Yield a primary with its data on a dedicated disk, and its synchronous standby."""
    monkeypatch.setattr(hung_disk_probe, "PROBE_SECONDS", 0.2)
    monkeypatch.setattr(hung_disk_probe, "HUNG_AFTER_SECONDS", 1.5)
    async with create_environment(2) as env:
        first, second = env.nodes
        image, mount_point = first.directory / "disk.img", first.data.parent
        _run("truncate", "-s", "400M", image)
        _run("mkfs.ext4", "-q", image)
        mount_point.rename(original := mount_point.with_name("whole"))
        mount_point.mkdir()
        try:
            _run("mount", "-o", "loop", image, mount_point)
        except subprocess.CalledProcessError:
            pytest.skip("needs loop devices")
        _run("cp", "-a", *original.iterdir(), mount_point)
        _run("chown", "postgres:postgres", mount_point)
        try:
            await env.promote(first)
            await second.start_standby()
            await env.wait_for_sync_standby(first, second)
            await first.query("create table r (n int primary key)")
            yield env
        finally:
            with anyio.CancelScope(shield=True):
                await first.power_off()
            _run("umount", mount_point)


@contextmanager
def frozen_disk(node: Node) -> Iterator[None]:
    """Block all writes to the node's disk."""
    _run("fsfreeze", "-f", node.data.parent)
    try:
        yield
    finally:
        _run("fsfreeze", "-u", node.data.parent)


async def test_primary_with_a_hung_disk_fails_over_at_once_and_rejoins_after_recovery(pair: Environment) -> None:
    first, second = pair.nodes
    with frozen_disk(first):
        write = BackgroundWrite(first, 1)
        await pair.wait_until(lambda: first.replica.is_disk_hung)
        assert has_message(first.replica.status.message, "postgresql.disk_hung")
        with anyio.fail_after(10):
            await first.stop()
        await pair.promote(second)
        await second.query("insert into r values (2)")
        await first.start_standby()
        await pair.wait_until(lambda: has_message(first.replica.status.message, "application.survived_kill"))
    await pair.wait_until(lambda: first.state is ReplicaState.IN_SYNC)
    assert write.confirmed is False
    assert await first.rows() == [2]


@pytest.mark.deep
async def test_primary_continues_when_its_disk_recovers_before_the_failover(pair: Environment) -> None:
    first = pair.nodes[0]
    with frozen_disk(first):
        write = BackgroundWrite(first, 1)
        await pair.wait_until(lambda: first.replica.is_disk_hung)
    await pair.wait_until(lambda: write.confirmed is True)
    await pair.wait_until(lambda: not first.replica.is_disk_hung and not first.replica.status.message)
    assert ReplicaState.CRASHED not in first.states


@pytest.mark.deep
async def test_slow_disk_is_not_reported_as_hung(pair: Environment, monkeypatch: pytest.MonkeyPatch) -> None:
    """The probe's write exceeds its timeout, but other writes to the device complete."""
    first = pair.nodes[0]
    count = iter(range(1_000_000))
    monkeypatch.setattr(hung_disk_probe, "completed_writes", lambda device: str(next(count)))
    with frozen_disk(first):
        with suppress(TimeoutError):
            await pair.wait_until(lambda: first.replica.is_disk_hung, 2 * hung_disk_probe.HUNG_AFTER_SECONDS)
        assert not first.replica.is_disk_hung


@pytest.mark.deep
async def test_primary_with_a_full_disk_fails_over_without_a_restart_loop(pair: Environment) -> None:
    first, second = pair.nodes
    await first.query("insert into r values (1)")
    filler = first.data.parent / "filler"
    await anyio.run_process(["dd", "if=/dev/zero", f"of={filler}", "bs=1M"], check=False)
    with anyio.fail_after(60):
        while not first.exits:
            with suppress(HasysError):
                await first.query("select pg_logical_emit_message(false, '', repeat('x', 3000000))")
            await anyio.sleep(0.01)  # A failed connection attempt does not yield to other tasks.
    assert isinstance(first.exits[0], TemporaryError)
    assert has_message(str(first.exits[0]), "postgresql.disk_full")
    await pair.promote(second)
    assert await second.rows() == [1]
    await first.start_standby()
    filler.unlink()
    await pair.wait_until(lambda: first.state is ReplicaState.IN_SYNC)


@pytest.mark.deep
@pytest.mark.timeout(300)
@pytest.mark.parametrize("fails_over", [False, True])
async def test_full_wal_disk_recovers_when_the_archive_returns(pair: Environment, fails_over: bool) -> None:
    first, second = pair.nodes
    repository = Repository(pair)
    repository.enable()
    await repository.wait_for_event(first, "BackupCompleted")
    with repository.unmounted():
        await write_segments(first, range(90))
        await first.query("checkpoint")
        await pair.wait_for_sync_standby(first, second)
        await first.power_off()
        _run("fallocate", "-l", shutil.disk_usage(first.data).free, first.data.parent / "filler")
        if not fails_over:
            await first.start_primary()
            await pair.wait_until(lambda: not first.has_role)
            assert has_message(str(first.exits[-1]), "postgresql.wal_archive_unavailable")
            assert first.replica.has_failed_on_full_disk
            assert not await first.replica.try_to_free_disk()
            await first.stop(force=True)
    primary, standby = (second, first) if fails_over else (first, second)
    await pair.promote(primary)
    await repository.wait_until_archived()
    await primary.query("checkpoint")
    await standby.start_standby()
    await pair.wait_for_sync_standby(primary, standby)
    assert await repository.restore_rows() == list(range(90))
