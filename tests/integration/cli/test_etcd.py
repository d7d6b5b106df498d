"""Tests that create, change, back up and restore a cluster on a real etcd, using only the CLI."""

import asyncio
import re
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from hasys.config.node_yaml_parser import load
from tests.support.certs import CertificateFiles, issue, make_ca
from tests.support.cli.fixtures import Run
from tests.support.cli.groups import apply_group, group_names
from tests.support.cli.real_cluster import RealCluster
from tests.support.etcd_server import EtcdServer, delete_cluster_keys
from tests.support.messages import has_message

CLUSTER_ARGS = ("--cluster", "c", "--node", "n1=127.0.0.1:21411", "--node", "n2=127.0.0.1:21421")


def etcd_args(files: CertificateFiles, *endpoints: str) -> tuple[object, ...]:
    """Return the ``hasys init`` arguments that select an etcd as the store."""
    servers = [arg for endpoint in endpoints for arg in ("--etcd", endpoint)]
    tls = ("--etcd-ca", files.ca, "--etcd-cert", files.certificate, "--etcd-key", files.key)
    return ("--store", "etcd", *servers, *tls)


@pytest.fixture
def tls_files(tmp_path: Path) -> CertificateFiles:
    return issue(make_ca("etcd"), tmp_path / "tls", "hasys")


def test_every_member_gets_etcd_endpoints_and_credentials(
    hasys: Run, tmp_path: Path, tls_files: CertificateFiles
) -> None:
    out = tmp_path / "c"
    result = hasys(
        "init", *CLUSTER_ARGS, *etcd_args(tls_files, "10.0.0.1:2379", "https://10.0.0.2:2379"), "--save-to", out
    )
    assert result.exit_code == 0, result.output
    assert has_message(result.stdout, "cli_init.etcd_summary", names="10.0.0.1:2379, 10.0.0.2:2379")
    config = load(out / "n2")
    assert config.etcd is not None
    assert config.etcd.servers == ("10.0.0.1:2379", "10.0.0.2:2379")
    assert config.etcd.space == f"/hasys/{config.cluster_id}/", "several clusters may share one etcd"
    assert config.etcd.key.read_text() == tls_files.key.read_text()
    assert stat.S_IMODE(config.etcd.key.stat().st_mode) == 0o600
    written = yaml.safe_load((out / "n2" / "node.yaml").read_text())
    assert written["profile"] == "wan"
    assert "policy" not in written, "two nodes need none: etcd has the majority"


@pytest.mark.parametrize(
    ("changed", "code"),
    [
        (("--etcd", "nowhere"), "etcd_options.invalid_server"),
        (("--etcd", "http://10.0.0.3:2379"), "etcd_options.tls_required"),
        (("--etcd", "10.0.0.1:2379"), "etcd_options.duplicate_server"),
        (("--profile", "fast"), "etcd_options.profile_unsupported"),
        (("--profile", "fastest"), "etcd_options.profile_unsupported"),
        (("--policy", "safe"), "etcd_options.policy_unsupported"),
        (("--site", "n1=busan"), "etcd_options.sites_unsupported"),
        (("--etcd-key", "{ca}"), "etcd_options.invalid_key"),
        (("--etcd-key", "{other}"), "etcd_options.key_mismatch"),
        (("--etcd-cert", "{old}"), "etcd_options.certificate_expired"),
        (("--etcd-ca", "{none}"), None),
    ],
)
def test_invalid_etcd_settings_are_refused_before_anything_is_written(
    hasys: Run, tmp_path: Path, tls_files: CertificateFiles, changed: tuple[str, str], code: str | None
) -> None:
    other = issue(make_ca("etcd"), tmp_path / "other", "hasys")
    expired = issue(make_ca("etcd"), tmp_path / "old", "hasys", valid_days=-1)
    paths = {"ca": tls_files.ca, "other": other.key, "old": expired.certificate, "none": tmp_path / "none"}
    extra_args = [str(arg).format(**paths) for arg in changed]
    if "{old}" in changed:
        extra_args += ["--etcd-key", str(expired.key)]
    result = hasys(
        "init", *CLUSTER_ARGS, *etcd_args(tls_files, "10.0.0.1:2379"), *extra_args, "--save-to", tmp_path / "c"
    )
    assert result.exit_code == 1
    assert has_message(result.stderr, code) if code else "No such file" in result.stderr
    assert result.stderr.count("\n") == 1
    assert not (tmp_path / "c").exists()


def test_etcd_options_without_etcd_store_are_a_usage_error(hasys: Run, tmp_path: Path) -> None:
    result = hasys("init", *CLUSTER_ARGS, "--etcd", "10.0.0.1:2379", "--save-to", tmp_path / "c")
    assert result.exit_code == 2
    assert has_message(result.stderr, "cli_init.etcd_options_need_store")


# ---------------------------------------------------------------- Tests with a real etcd.
@pytest.fixture
def cluster(hasys: Run, tmp_path: Path) -> Iterator[RealCluster]:
    server = EtcdServer(tmp_path)
    asyncio.run(server.start())
    real_cluster = RealCluster(hasys, tmp_path / "c", init_options=etcd_args(server.issue("hasys"), server.endpoint))
    try:
        real_cluster.init()
        yield real_cluster
    finally:
        real_cluster.close()
        asyncio.run(server.stop())


@pytest.mark.slow
def test_members_can_be_added_and_removed_online(cluster: RealCluster) -> None:
    cluster.run_ok(*cluster.add_args("n4"))
    assert load(cluster.directory / "n4").etcd is not None
    cluster.start(["n4"])
    cluster.wait_until_voter("n4")
    apply_group(cluster, "before", "n4")
    leader = cluster.leader()
    assert leader != "n4", "it came last"
    cluster.run_ok("node", "remove", leader)
    assert leader not in cluster.states()
    cluster.wait_until(
        lambda: f"{leader} is no longer a member" in cluster.log(leader), "the removed leader to log its removal"
    )
    assert group_names(cluster) == {"before"}
    _, *others = sorted({"n1", "n2", "w"} - {leader})
    cluster.kill("n4", *others)  # etcd provides the quorum, so one member is enough.
    cluster.wait_until(cluster.states, "a leader")
    apply_group(cluster, "after", "n4")


@pytest.mark.slow
def test_backup_is_restored_only_into_empty_namespace(cluster: RealCluster) -> None:
    apply_group(cluster, "kept")
    file = cluster.directory / "backup"
    cluster.run_ok("cluster", "backup", file, "--no-encryption")
    apply_group(cluster, "lost")
    restore = ("cluster", "restore", file, "--config", cluster.directory / "n1" / "node.yaml")
    assert has_message(cluster.run_refused(*restore), "backup_restore.member_running")
    cluster.kill("n1", "n2", "w")
    assert has_message(cluster.run_refused(*restore), "etcd_engine.state_exists", prefix=re.compile(r"/hasys/\S*"))
    config = load(cluster.directory / "n1").etcd
    assert config is not None
    asyncio.run(delete_cluster_keys(config))
    assert has_message(cluster.run_ok(*restore), "cli_restore.start_all")
    cluster.start(["n1", "n2", "w"])
    cluster.wait_until(cluster.states, "a leader")
    assert group_names(cluster) == {"kept"}
