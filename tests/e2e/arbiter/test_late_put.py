"""Test that a real S3 server rejects a node's write that arrives after the node has written again."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from http import HTTPStatus
from pathlib import Path

import pytest

from hasys.config.arbiter import CREDENTIALS_FILE, parse_location
from hasys.guard.arbiter_bucket import Bucket
from hasys.guard.arbiter_process import StorageRoundRunner
from hasys.guard.arbiter_s3 import S3Connection
from hasys.guard.arbiter_storage import StorageSlot, encode_record
from hasys.lab.shell import run, until
from hasys.lease.disk_lock import ClaimBlock, DiskRound, LockClaim
from tests.e2e.arbiter.storage_servers import START_TIMEOUT, SeaweedServer, seaweed_command
from tests.support.arbiter.bucket_mock import BUCKET, write_credentials
from tests.support.ports import free_ports

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


@pytest.fixture
def slot(tmp_path: Path) -> Iterator[StorageSlot]:
    """Yield n1's slot in a bucket of SeaweedFS on the loopback address."""
    if not shutil.which(SeaweedServer.PROGRAM):
        pytest.skip(f"needs {SeaweedServer.PROGRAM}")
    names = [f"{part}.port{suffix}" for part in ("master", "volume", "filer", "s3") for suffix in ("", ".grpc")]
    ports = dict(zip(names, free_ports(len(names)), strict=True))
    options = [f"-{name}={port}" for name, port in ports.items()]
    write_credentials(tmp_path / CREDENTIALS_FILE)
    with subprocess.Popen([*seaweed_command(tmp_path, "127.0.0.1"), *options], cwd=tmp_path) as server:
        try:
            until(lambda: (tmp_path / "s3.sock").exists(), START_TIMEOUT, "the server to start")
            master = f"-master=127.0.0.1:{ports['master.port']}.{ports['master.port.grpc']}"
            run(SeaweedServer.PROGRAM, "shell", master, feed=f"s3.bucket.create -name {BUCKET}\n")
            location = parse_location(f"s3://{BUCKET}", f"http://127.0.0.1:{ports['s3.port']}")
            yield StorageSlot(location, "id", "n1", "n2", tmp_path)
        finally:
            server.kill()


def test_late_put_does_not_remove_a_claim(slot: StorageSlot) -> None:
    before = ClaimBlock("n1", 1, 0, 5.0)
    after = replace(before, seq=3, claims={"web": LockClaim(1)})
    with (
        closing(StorageRoundRunner(slot, START_TIMEOUT)) as node,
        closing(Bucket(slot, START_TIMEOUT)) as bucket,
        closing(S3Connection(slot.location, slot.directory, START_TIMEOUT)) as late,
    ):
        assert isinstance(result := node(before), DiskRound), result
        record, etag = bucket.read("n1")
        assert record is not None
        body = encode_record("id", replace(record, version=record.version + 1))
        late.send("PUT", f"{slot.entry_name}/n1", body, etag, withheld=1)
        assert isinstance(result := node(after), DiskRound), result
        late.send_rest(body[-1:])
        assert late.receive().status == HTTPStatus.PRECONDITION_FAILED
        record, _ = bucket.read("n1")
        assert record is not None
        assert record.block == after
