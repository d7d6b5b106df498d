"""Test the rounds of two nodes on a file and on a bucket: late writes, caches, restarts and the child process."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

import psutil
import pytest

from hasys.config.arbiter import CREDENTIALS_FILE, parse_location
from hasys.guard.arbiter_disk import AREA_BYTES
from hasys.guard.arbiter_process import StorageRoundRunner
from hasys.guard.arbiter_share import FILE_BYTES, create_file
from hasys.guard.arbiter_storage import StorageSlot
from hasys.guard.arbiter_worker import ChildRoundRunner, release_share
from hasys.lab.shell import until
from hasys.lease.arbiter_records import CHECKS_TO_RECOVER
from hasys.lease.disk_lock import ClaimBlock, DiskRound, LockClaim
from hasys.linux import procfs
from hasys.model.coded_messages import iter_coded_messages
from hasys.model.errors import Refused
from hasys.node.doctor import arbiter as doctor
from hasys.node.doctor.host_checks import BAD, GOOD
from tests.support.arbiter.bucket_mock import BUCKET, SECRET_KEY, BucketMock, serving, write_credentials
from tests.support.arbiter.fake_mount import NFS_MOUNT, SMB_MOUNT, mounter
from tests.support.waiting import LIMIT_SECONDS

CLAIMS = {"web": LockClaim(1, owned=True, standalone=True)}


class Node:
    """One node's side of the storage."""

    def __init__(self, slot: StorageSlot) -> None:
        self.slot, self.runner = slot, StorageRoundRunner(slot, LIMIT_SECONDS)
        self.block = ClaimBlock(slot.node, 0, 1, 5.0, CLAIMS)

    def attempt(self) -> DiskRound | Refused:
        self.block = replace(self.block, seq=self.block.seq + 1)
        return self.runner(self.block)

    def run(self) -> DiskRound:
        result = self.attempt()
        assert isinstance(result, DiskRound), result
        return result

    def close(self) -> None:
        self.runner.close()


def error_codes(result: DiskRound | Refused) -> list[str]:
    return [text.code for text in iter_coded_messages(str(result))] if isinstance(result, Refused) else []


@pytest.fixture
def bucket() -> Iterator[BucketMock]:
    with serving(BucketMock()) as server:
        yield server


@pytest.fixture
def mount(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    return mounter(tmp_path, monkeypatch)


@pytest.fixture
def slot(request: pytest.FixtureRequest, tmp_path: Path, mount: Callable[[str], None]) -> StorageSlot:
    """Return n1's slot on the kind of storage that the test's parameter names."""
    if request.param == "s3":
        write_credentials(tmp_path / CREDENTIALS_FILE)
        location = parse_location(f"s3://{BUCKET}", request.getfixturevalue("bucket").endpoint)
        return StorageSlot(location, "id", "n1", "n2", tmp_path)
    mount(NFS_MOUNT if request.param == "nfs" else SMB_MOUNT)
    slot = StorageSlot(parse_location(f"{request.param}:{tmp_path}/lock"), "id", "n1", "n2", tmp_path)
    create_file(slot)
    return slot


@pytest.fixture
def nodes(slot: StorageSlot) -> Iterator[list[Node]]:
    with ExitStack() as stack:
        yield [stack.enter_context(closing(Node(s))) for s in (slot, replace(slot, node="n2", peer="n1"))]


def on(*kinds: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("slot", kinds, indirect=True)


@on("nfs", "smb", "s3")
def test_each_node_reads_the_block_of_the_other_also_after_a_restart(nodes: list[Node]) -> None:
    n1, n2 = nodes
    assert (n1.run().own, n1.run().peer) == (replace(n1.block, seq=1), None)
    for _ in range(5):
        assert n2.run().peer == n1.block
        assert n1.run().peer == n2.block
    with closing(Node(n1.slot)) as restarted:
        first = restarted.runner(None)
        assert isinstance(first, DiskRound)
        assert (first.own, first.peer) == (n1.block, n2.block)
        assert restarted.run().own == n2.run().peer == restarted.block


@on("nfs")
@pytest.mark.parametrize("area", [0, 1])
@pytest.mark.parametrize("length", [AREA_BYTES, 30], ids=["late", "torn"])
def test_late_or_torn_write_to_a_share_does_not_replace_the_newest_block(
    nodes: list[Node], tmp_path: Path, area: int, length: int
) -> None:
    n1, n2 = nodes
    n1.run()
    late = (tmp_path / "lock").read_bytes()[:length]
    n1.run()
    with (tmp_path / "lock").open("r+b") as file:
        os.pwrite(file.fileno(), late, area * AREA_BYTES)
    assert n2.run().peer == n1.block


@on("s3")
@pytest.mark.parametrize("lands_first", [False, True])
def test_late_put_does_not_replace_the_newest_block(nodes: list[Node], bucket: BucketMock, lands_first: bool) -> None:
    n1, n2 = nodes
    n1.run()
    bucket.delays_next_put = True
    assert "arbiter_bucket.advice_server" in error_codes(n1.attempt())
    if lands_first:
        assert bucket.execute_delayed_put() == 200
    assert n1.run().own == n1.block
    if not lands_first:
        assert bucket.execute_delayed_put() == 412
    assert n2.run().peer == n1.block


@on("s3")
def test_cache_is_refused_by_both_nodes_until_it_is_gone(nodes: list[Node], bucket: BucketMock) -> None:
    n1, n2 = nodes
    for node in (*nodes, *nodes):
        node.run()
    stored = dict(bucket.objects)
    for node in nodes * 4:
        peer_key = f"hasys-id/{node.slot.peer}"
        bucket.cached = {peer_key: stored[peer_key]}
        node.run()
    bucket.cached = {}
    for node in nodes:
        assert error_codes(node.attempt()) == ["arbiter_storage.stale_read"]
    for node in nodes * (CHECKS_TO_RECOVER + 3):
        node.attempt()
    assert n1.run().peer == n2.block


@on("s3")
def test_guard_refuses_bucket_that_ignores_if_match_and_writes_no_block(nodes: list[Node], bucket: BucketMock) -> None:
    bucket.ignored_header = "if-match"
    for _ in range(2):
        assert error_codes(nodes[0].attempt()) == ["arbiter_bucket.condition_ignored"]
    assert [*bucket.objects] == ["hasys-id/n1.guard"]


@on("s3")
def test_server_that_requires_unquoted_etags_is_usable_also_after_errors(nodes: list[Node], bucket: BucketMock) -> None:
    bucket.rejects_quotes = True
    nodes[0].run()
    bucket.delays_next_put = True
    assert error_codes(nodes[0].attempt())
    assert nodes[0].run().own == nodes[0].block
    assert bucket.execute_delayed_put() == 412


@on("s3")
def test_deleted_object_makes_the_node_drop_its_claims_and_write_again(nodes: list[Node], bucket: BucketMock) -> None:
    n1, n2 = nodes
    n1.run()
    bucket.objects.clear()
    assert "arbiter_bucket.advice_conflict" in error_codes(n1.attempt())
    assert n1.run().own is None
    assert n1.run().own == n2.run().peer == n1.block


@on("smb")
def test_guard_uses_no_local_directory_and_no_replaced_file(
    nodes: list[Node], mount: Callable[[str], None], tmp_path: Path
) -> None:
    n1, file = nodes[0], tmp_path / "lock"
    mount("ext4 /dev/sda1 rw")
    assert error_codes(n1.attempt()) == ["arbiter_share.not_mounted"]
    assert file.read_bytes() == bytes(FILE_BYTES)
    mount(SMB_MOUNT)
    n1.run()
    file.unlink()
    for _ in range(2):
        assert error_codes(n1.attempt())[0] == "arbiter_share.file_missing"
    assert not file.exists()
    create_file(n1.slot)
    assert n1.run().own is None


@on("nfs")
@pytest.mark.parametrize("is_cached", [False, True])
def test_doctor_checks_that_running_nodes_read_each_other(
    nodes: list[Node], monkeypatch: pytest.MonkeyPatch, is_cached: bool
) -> None:
    def run_rounds(_seconds: float) -> None:
        for node in nodes:
            node.attempt()

    run_rounds(0)
    if is_cached:
        nodes[1].runner._rounds.detector.on_stale_read()
    monkeypatch.setattr("hasys.util.waiting.clock.sleep", run_rounds)
    assert doctor.check_sharing(nodes[0].slot, LIMIT_SECONDS).state == (BAD if is_cached else GOOD)


@on("s3")
def test_child_process_is_replaced_and_passes_errors_with_their_codes(slot: StorageSlot, tmp_path: Path) -> None:
    block = ClaimBlock("n1", 1, 1, 5.0, CLAIMS)
    with closing(ChildRoundRunner(slot, tmp_path, LIMIT_SECONDS)) as runner:
        result = runner(block)
        assert isinstance(result, DiskRound)
        assert (result.written, result.own, result.peer) == (block, block, None)
        (child,) = [p for p in psutil.Process().children() if "hasys.guard.arbiter_process" in p.cmdline()]
        assert SECRET_KEY not in str([child.cmdline(), child.environ()])
        child.kill()
        assert error_codes(runner(block)) == ["arbiter_worker.child_lost"]
        (tmp_path / CREDENTIALS_FILE).unlink()
        assert error_codes(runner(block)) == ["arbiter_s3.credentials_unreadable"]
        release_share(tmp_path, 0)
        for _ in range(2):
            assert error_codes(runner(block)) == ["arbiter_worker.released"]


_PARENT_SCRIPT = """
import pathlib, sys
from hasys.config.arbiter import parse_location
from hasys.guard.arbiter_storage import StorageSlot
from hasys.guard.arbiter_worker import ChildRoundRunner
import hasys.guard.main
assert "http.client" not in sys.modules
runner = ChildRoundRunner(StorageSlot(parse_location("nfs:/"), "id", "n1", "n2", pathlib.Path("/")), "/", 1)
print(runner(None), flush=True)
input()
"""


def test_stuck_child_dies_with_the_guard() -> None:
    with subprocess.Popen(
        [sys.executable, "-c", _PARENT_SCRIPT], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as guard:
        assert guard.stdout is not None
        assert guard.stdout.readline()
        (child,) = psutil.Process(guard.pid).children()
        child.send_signal(signal.SIGSTOP)
        guard.kill()
    until(lambda: procfs.started_at(child.pid) is None, LIMIT_SECONDS, "the child to exit")
