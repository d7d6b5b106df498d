"""Test the manifest that ``hasys new mariadb`` generates against a real MariaDB server."""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.api.schema.kinds import ref_of
from hasys.api.schema.manifest import load
from hasys.api.schema.validation import check_object
from hasys.node.new_services.mariadb import init_database
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.new_services import mariadb
from hasys.workflows.per_site_virtual_ips import GroupAddresses, parse_virtual_address
from hasys.workflows.volumes.lookup import VolumeInfo
from tests.proofs import proves

HOST = "127.0.77.1"
PASSWORD = "not-a-secret"


@pytest.fixture
def data_dir() -> Iterator[Path]:
    """Yield a path that the database user can reach, which is not true of pytest's temporary directories."""
    with tempfile.TemporaryDirectory(prefix="hasys-mariadb-") as parent:
        os.chmod(parent, 0o755)
        yield Path(parent) / "mysql"


@proves("B4")
@pytest.mark.skipif(not mariadb.MARIADBD.exists() or os.geteuid() != 0, reason="needs root and MariaDB: make databases")
def test_b4_generated_mariadb_manifest_starts_the_server_admits_its_user_and_stops(data_dir: Path) -> None:
    addresses = GroupAddresses(parse_virtual_address("192.0.2.120/24"))
    init_database(data_dir, HOST, PASSWORD)
    volume = VolumeInfo("data", "db", pb.ReplicatedVolumeSpec(mount_point=str(data_dir.parent)), ("n1", "n2"))
    objects = load([("db.yaml", mariadb.render_manifest(Path("db.yaml"), volume, data_dir, addresses))]).objects
    assert [fault for obj in objects for fault in check_object(obj)] == []
    assert [ref_of(obj).kind for obj in objects] == ["VirtualIP", "Database"]
    spec = objects[1].database.spec
    assert list(spec.after) == ["data", "db-ip"]

    def run(*command: str) -> subprocess.CompletedProcess[str]:
        user = ("setpriv", "--reuid=mysql", "--regid=mysql", "--init-groups", "--")
        return subprocess.run(
            [*user, *command], cwd=data_dir, stdout=subprocess.PIPE, text=True, timeout=60, check=False
        )

    assert run(*spec.status).returncode != 0
    log = data_dir / "started"
    with log.open("w") as output:  # Not a pipe, because the server keeps it open.
        command = ["setpriv", "--reuid=mysql", "--regid=mysql", "--init-groups", "--", *spec.start]
        subprocess.run(command, cwd=data_dir, stdout=output, stderr=output, timeout=60, check=True)
    try:
        assert run(*spec.status).returncode == 0
        client = (
            "mariadb",
            "--no-defaults",
            "-h",
            HOST,
            "-u",
            "admin",
            f"-p{PASSWORD}",
            "-NBe",
            "select current_user()",
        )
        assert run(*client).stdout == "admin@%\n"
    finally:
        assert run(*spec.stop).returncode == 0
    assert not (data_dir / "pid").exists()


@pytest.mark.skipif(not mariadb.MARIADBD.exists() or os.geteuid() != 0, reason="needs root and MariaDB: make databases")
def test_failed_start_prints_the_error_of_the_server(data_dir: Path) -> None:
    init_database(data_dir, HOST, PASSWORD)
    with (data_dir / "my.cnf").open("a") as settings:
        settings.write("no-such-setting = 1\n")
    command = ["setpriv", "--reuid=mysql", "--regid=mysql", "--init-groups", "--", "sh", str(data_dir / "start")]
    result = subprocess.run(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=60, check=False
    )
    assert result.returncode == 1
    assert "no-such-setting" in result.stdout.splitlines()[-1]
