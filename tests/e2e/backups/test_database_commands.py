"""``hasys data backup`` for a group with PostgreSQL, in a directory and in a bucket of MinIO."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab import database
from hasys.lab.shell import until
from hasys.util.backup_secrets import database_config
from tests.support.backups.servers import MINIO
from tests.support.lab import booted, replicated_directory
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(900)]

SECRET_KEY = "not-for-the-history"
LOCKS = "/tmp/pgbackrest"
"""Labs that run at the same time would otherwise share the lock of the stanza."""
DIRECTORY = """
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: uploads, group: db}
spec: {path: /srv}
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    if not (database.version() and shutil.which("pgbackrest")):
        pytest.skip("needs PostgreSQL and pgBackRest")
    with lab_or_skip() as lab:
        lab.record.data.chmod(0o711)
        booted.start(cluster := Cluster(lab, witness=None, profile="wan"), whole=True)
        replicated_directory.mount_node_disks(cluster)
        for name in cluster.nodes:
            database.install(cluster.machine(name), starts=False)
            cluster.machine(name).run("install", "-d", "-o", "postgres", "-g", "postgres", LOCKS)
            cluster.machine(name).run("mount", "-t", "tmpfs", "tmpfs", LOCKS)
        first = cluster.machine("n1")
        first.run("pg_ctlcluster", "--skip-systemctl-redirect", database.version(), "main", "start", timeout=60)
        cluster.wait_ready(60)
        options = ("--address", "10.77.0.101/24", "--out", str(lab.record.data / "db.yaml"), "--apply")
        first.run("env", f"HOME={first.disk}", *cluster.command("new", "postgresql", *options), timeout=120)
        wait_for_standby(cluster)
        yield cluster


def wait_for_standby(cluster: Cluster) -> None:
    command = ("switchover", "db", "--to", "n2", "--dry-run")
    until(lambda: not cluster.on_node("n1", *command).returncode, 90, "the replicas to be in sync", every=2)


def run(cluster: Cluster, command: str, status: int = 0) -> str:
    argv = cluster.machine("n1").command(*cluster.command(*command.split()))
    result = subprocess.run(argv, capture_output=True, text=True, timeout=400, check=False, stdin=subprocess.DEVNULL)
    print(f"n1# hasys {command}\n{result.stdout}{result.stderr}")
    assert result.returncode == status
    return result.stdout + result.stderr


def sql(cluster: Cluster, statement: str) -> str:
    return cluster.machine("n1").run("runuser", "-u", "postgres", "--", "psql", "-qXtAc", statement).strip()


def test_a_database_is_restarted_only_with_consent(cluster: Cluster) -> None:
    setup = f"data backup db --repository {cluster.lab.record.data}/repository"
    assert "hasys postgresql restart" in run(cluster, setup, status=1)
    run(cluster, f"{setup} --yes")
    listing = json.loads(run(cluster, "data backups db -o json"))
    assert listing["backups"][-1]["directories"] == []
    assert listing["databases"]["db"]["backups"][0]["type"] == "full"


@pytest.mark.skipif(not shutil.which(MINIO), reason="needs MinIO: sh tools/minio.sh")
def test_a_database_and_a_directory_share_an_encrypted_bucket(cluster: Cluster) -> None:
    server, files = cluster.lab.client, cluster.lab.record.data
    server.run(
        "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={server.address()}", "-addext",
        f"subjectAltName=IP:{server.address()},DNS:{server.address()}",
        "-keyout", f"{files}/private.key", "-out", f"{files}/public.crt",
    )  # fmt: skip
    settings = (
        f"HOME={files}",
        "MINIO_ROOT_USER=shop",
        f"MINIO_ROOT_PASSWORD={SECRET_KEY}",
        "MINIO_UPDATE=off",
        "MINIO_BROWSER=off",
    )
    server.spawn("env", *settings, MINIO, "server", "--certs-dir", str(files), f"{files}/s3")
    keys = f"AWS_ACCESS_KEY_ID=shop\nAWS_SECRET_ACCESS_KEY={SECRET_KEY}\n{(files / 'public.crt').read_text()}"
    (files / "keys").write_text(keys)
    cluster.apply(DIRECTORY)
    wait_for_standby(cluster)
    until((files / "s3/.minio.sys/config/iam").exists, 60, "MinIO to start")

    sql(cluster, "create table t as select 1 as n")
    cluster.machine("n1").run("touch", "/srv/upload")
    repository = f"s3:https://{server.address()}:9000/backups/shop"
    run(cluster, f"data backup db --repository {repository} --secret-file {files}/keys --yes")

    listing = json.loads(run(cluster, "data backups db -o json"))
    assert listing["backups"][-1]["directories"] == ["/srv"]
    assert listing["databases"]["db"]["backups"][0]["type"] == "full"
    assert not Path(database_config(repository, "db")).exists(), "the file is on the host"
    assert b"Salted__" in (files / "s3/backups/shop/pgbackrest/backup/db/backup.info/xl.meta").read_bytes()
    assert SECRET_KEY not in cluster.hasys("get", "operations", "-o", "json")
    doctor = cluster.on_node("n2", "doctor", "--config", str(cluster.folder / "n2/node.yaml"))
    assert has_message(doctor.stdout, "doctor.backups_deletable")

    sql(cluster, "drop table t")
    cluster.machine("n1").run("rm", "/srv/upload")
    run(cluster, "data restore db --latest --yes")
    assert sql(cluster, "select n from t") == "1"
    assert "upload" in cluster.machine("n1").run("ls", "/srv").split()

    run(cluster, "data backup db --off --yes")
    assert has_message(run(cluster, "data backups db", status=1), "data_backup.not_set_up")
