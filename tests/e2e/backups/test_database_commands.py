"""``hasys data backup`` for a group with PostgreSQL, in a directory and in a bucket of MinIO."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest

from hasys.lab import database
from hasys.lab.shell import until
from hasys.node.config_discovery import CONFIG_VARIABLE
from hasys.util.backup_secrets import database_config
from tests.support.backups.repositories import PASSPHRASE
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


@contextmanager
def open_servers() -> Iterator[Cluster]:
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
        cluster.wait_ready(60)
        yield cluster


def create_database(cluster: Cluster) -> None:
    first = cluster.machine("n1")
    first.run("pg_ctlcluster", "--skip-systemctl-redirect", database.version(), "main", "start", timeout=60)
    options = ("--address", "10.77.0.101/24", "--save-to", str(cluster.lab.record.data / "db.yaml"), "--apply")
    first.run("env", f"HOME={first.disk}", *cluster.command("new", "postgresql", *options), timeout=120)
    wait_for_standby(cluster)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with open_servers() as servers:
        create_database(servers)
        yield servers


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


def test_the_passphrase_restores_an_encrypted_database_from_a_moved_share(tmp_path: Path) -> None:
    (passphrase := tmp_path / "passphrase").write_text(PASSPHRASE)
    with open_servers() as old:
        create_database(old)
        sql(old, "create table t as select 7 as n")
        shutil.copy(passphrase, files := old.lab.record.data)
        run(old, f"data backup db --repository {files}/repository --passphrase-file {files}/passphrase --yes")
        for node in old.nodes:
            old.lab.power_off(node)
        subprocess.run(["mv", files / "repository", tmp_path], check=True)
    assert not is_readable(tmp_path / "repository")
    with open_servers() as new:
        shutil.copy(passphrase, files := new.lab.record.data)
        subprocess.run(["mv", tmp_path / "repository", files / "moved"], check=True)
        command = f"data restore --repository {files}/moved --passphrase-file {files}/passphrase --yes"
        own = f"{CONFIG_VARIABLE}={new.folder}/n1/node.yaml"
        output = new.machine("n1").run("env", own, *new.command(*command.split()), timeout=400)
        assert has_message(output, "bare_restore.new_stanza"), output
        assert sql(new, "select n from t") == "7"
        wait_for_standby(new)
        run(new, f"data backup db --repository {files}/moved --yes")
        assert not [file for file in files.glob("moved/pgbackrest/*/*/*.info") if b"[backrest]" in file.read_bytes()]


def test_a_database_is_restarted_only_with_consent(cluster: Cluster) -> None:
    setup = f"data backup db --repository {cluster.lab.record.data}/repository"
    assert "hasys postgresql restart" in run(cluster, setup, status=1)
    run(cluster, f"{setup} --yes")
    listing = json.loads(run(cluster, "data backups db -o json"))
    assert listing["backups"][-1]["directories"] == []
    assert listing["databases"]["db"]["backups"][0]["type"] == "full"
    assert not is_readable(cluster.lab.record.data / "repository")


def is_readable(repository: Path) -> bool:
    return b"[backrest]" in (repository / "pgbackrest/backup/db/backup.info").read_bytes()


def turn_off_archiving(cluster: Cluster) -> None:
    run(cluster, "postgresql backup disable db --yes")
    until(lambda: "pgbackrest" not in sql(cluster, "show archive_command"), 60, "the server to reload its settings")


def check_restore(cluster: Cluster) -> None:
    wait_for_standby(cluster)
    sql(cluster, "create table kept as select 1 as n")
    time = datetime.now(UTC).isoformat()
    sql(cluster, "drop table kept")
    run(cluster, f"postgresql restore db --time {time} --yes")
    assert sql(cluster, "select n from kept") == "1"
    sql(cluster, "drop table kept")
    wait_for_standby(cluster)


def test_an_unencrypted_stanza_is_continued_until_another_directory_is_chosen(cluster: Cluster) -> None:
    old, new = cluster.lab.record.data / "old", cluster.lab.record.data / "new"
    turn_off_archiving(cluster)
    cluster.machine("n1").run("install", "-d", "-o", "postgres", f"{old}/pgbackrest")
    setup = f"postgresql backup setup db --repository {old}/pgbackrest"
    assert has_message(run(cluster, setup, status=1), "postgresql_backup.unencrypted")
    run(cluster, f"{setup} --no-encryption")
    turn_off_archiving(cluster)
    assert has_message(run(cluster, f"data backup db --repository {old} --yes"), "data_backup.stanza_unencrypted")
    check_restore(cluster)

    run(cluster, f"data backup db --repository {new} --yes")
    assert (is_readable(old), is_readable(new)) == (True, False)
    check_restore(cluster)

    config = database_config(str(new), "db")
    text = cluster.machine("n1").run("cat", config)
    cluster.machine("n2").run("rm", config)
    run(cluster, "node restart-process n2 agent")
    until(lambda: cluster.machine("n2").run("sh", "-c", f"cat {config} || true") == text, 60, "n2 to write the file")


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
    assert SECRET_KEY not in cluster.hasys("config", "get", "operations", "-o", "json")
    doctor = cluster.on_node("n2", "doctor", "--config", str(cluster.folder / "n2/node.yaml"))
    assert has_message(doctor.stdout, "doctor.backups_deletable")

    sql(cluster, "drop table t")
    cluster.machine("n1").run("rm", "/srv/upload")
    run(cluster, "data restore db --latest --yes")
    assert sql(cluster, "select n from t") == "1"
    assert "upload" in cluster.machine("n1").run("ls", "/srv").split()

    run(cluster, "data backup db --disable --yes")
    assert has_message(run(cluster, "data backups db", status=1), "data_backup.not_set_up")
