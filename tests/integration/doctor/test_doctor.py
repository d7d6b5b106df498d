"""Tests for ``hasys doctor``. Every finding names its check, and every problem comes with a fix."""

import json
import re
import shutil
import socket
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.cli.commands.doctor import has_directory_replica
from hasys.config.node_yaml_parser import load
from hasys.guard import arbiter_disk
from hasys.guard.nft import NftError
from hasys.linux import cgroup
from hasys.model.errors import ConfigRefused
from hasys.node import paths as node_paths
from hasys.node.doctor import host_checks
from hasys.node.doctor.async_replica_free_space import check_batch_space
from hasys.node.doctor.dns import check_dns_names
from hasys.node.doctor.host_checks import BAD, GOOD, WARN, Finding
from hasys.node.doctor.uid_gid_consistency import check_file_owners
from hasys.reconciler.cluster import persistent_object_cache
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.messages import english, has_message


def test_every_problem_comes_with_a_fix(hasys: Run, cluster_dir: Path) -> None:
    findings = json.loads(hasys("doctor", "--config", cluster_dir / "n1", "-o", "json").stdout)
    assert {"root", "kernel", "nftables", "cgroup v2", "ports", "node certificate", "durable writes"} <= {
        finding["check"] for finding in findings
    }
    for finding in findings:
        assert finding["state"] == GOOD or finding["mend"], finding


def test_members_own_config_is_checked_by_default(hasys: Run, cluster_dir: Path) -> None:
    shutil.copytree(cluster_dir / "n1", node_paths.CLUSTERS_DIR / "demo" / "n1")
    findings = json.loads(hasys("doctor", "-o", "json").stdout)
    assert english("cli_doctor.config_summary", node="n1", cluster="demo", count=3, en_s="s") in [
        finding["found"] for finding in findings
    ]


def test_exit_status_is_1_only_when_a_finding_is_bad(hasys: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    for state, status in ((GOOD, 0), (WARN, 0), (BAD, 1)):
        finding = Finding(state, "kernel", "Linux", "fix it")
        monkeypatch.setattr("hasys.cli.commands.doctor.run_checks", lambda _path, finding=finding: [finding])
        result = hasys("doctor")
        assert result.exit_code == status
        assert "fix it" in result.stdout


def test_cgroup_check_uses_the_same_mount_as_guard_and_agent(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    mounts = tmp_path / "mounts"
    mounts.write_text(f"none /srv/chroot/cgroup cgroup2 rw 0 0\nnone {cgroup.DEFAULT_MOUNT_POINT} cgroup2 rw 0 0\n")
    used = cgroup.mount_point(mounts)
    monkeypatch.setattr(cgroup, "mount_point", lambda: used)
    assert host_checks.check_cgroups().detail.startswith(cgroup.DEFAULT_MOUNT_POINT)


@pytest.mark.parametrize(("name", "state"), [("root", GOOD), ("mysql", BAD)])
def test_files_whose_owner_would_change_after_failover_are_reported(cluster_dir: Path, name: str, state: str) -> None:
    config = load(cluster_dir / "n1")
    assert check_file_owners(config) is None
    replicas = {"n2": pb.CopyStatus(directory=pb.DirectoryCopy(owners={"user 0": name}))}
    data = pb.ReplicatedDirectory(status=pb.ResourceStatus(copies=replicas))
    cached = api_pb2.ListResponse(objects=[pb.Object(replicated_directory=data)])
    path = persistent_object_cache.cache_path(config)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(cached.SerializeToString())
    finding = check_file_owners(config)
    assert finding is not None
    assert finding.state == state
    assert name in finding.detail


def test_dns_name_that_this_node_cannot_update_is_reported(cluster_dir: Path) -> None:
    config = load(cluster_dir / "n1")
    spec = pb.DnsNameSpec(name="shop.example.com", servers=["127.0.0.1"], key_file=str(cluster_dir / "none.key"))
    group = pb.Group(metadata=pb.Metadata(name="web"), spec=pb.GroupSpec(nodes=[pb.GroupNode(name="n1")]))
    cached = [pb.Object(group=group), pb.Object(dns_name=pb.DnsName(metadata=pb.Metadata(group="web"), spec=spec))]
    path = persistent_object_cache.cache_path(config)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(api_pb2.ListResponse(objects=cached).SerializeToString())
    (finding,) = check_dns_names(config)
    assert (finding.state, finding.detail) == (WARN, f"{cluster_dir}/none.key: No such file or directory")


def test_free_space_for_a_batch_is_checked_at_remote_site(
    cluster_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config, directory = load(cluster_dir / "n1"), pb.ReplicatedDirectory()
    directory.spec.path = str(tmp_path)
    peer_status = directory.status.copies["n2"].directory.others["n1"]
    path = persistent_object_cache.cache_path(config)
    path.parent.mkdir(parents=True, exist_ok=True)
    for remote, free_gib, state in ((False, 1, None), (True, 10, WARN), (True, 100, GOOD)):
        peer_status.far = remote
        path.write_bytes(api_pb2.ListResponse(objects=[pb.Object(replicated_directory=directory)]).SerializeToString())
        monkeypatch.setattr(
            shutil, "disk_usage", lambda _, free_gib=free_gib: SimpleNamespace(free=free_gib << 30, used=100 << 30)
        )
        assert [finding.state for finding in check_batch_space(config)] == ([state] if state else [])


def test_port_in_use_by_another_program_is_reported(cluster_dir: Path) -> None:
    config = load(cluster_dir / "n1")
    with socket.create_server(("127.0.0.1", config.me.api_port)):
        finding = host_checks.check_ports_available(config)
    assert finding.state == BAD
    assert f"127.0.0.1:{config.me.api_port}" in finding.detail
    assert host_checks.check_ports_available(config).state == GOOD


def test_nonlocal_bind_is_suggested_when_proxy_cannot_listen_on_standby(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    setting, process = tmp_path / "ip_nonlocal_bind", tmp_path / "17"
    process.mkdir()
    monkeypatch.setattr(host_checks, "_NONLOCAL_BIND", setting)
    monkeypatch.setattr(host_checks, "_PROC_DIR", tmp_path)
    setting.write_text("0\n")
    assert host_checks.check_nonlocal_bind().state == GOOD
    (process / "comm").write_text("haproxy\n")
    (process / "cgroup").write_text("0::/system.slice/haproxy.service\n")
    finding = host_checks.check_nonlocal_bind()
    assert (finding.state, "haproxy" in finding.detail, "net.ipv4.ip_nonlocal_bind = 1" in finding.fix) == (
        WARN,
        True,
        True,
    )
    (process / "cgroup").write_text("0::/hasys.shop-n1/groups/web/proxy\n")
    assert host_checks.check_nonlocal_bind().state == GOOD
    (process / "cgroup").write_text("0::/system.slice/haproxy.service\n")
    setting.write_text("1\n")
    assert host_checks.check_nonlocal_bind().state == GOOD


def test_address_of_another_machine_is_reported(hasys: Run, tmp_path: Path) -> None:
    hasys("init", "--cluster", "c", "--node", "n1=192.0.2.77", "--save-to", tmp_path / "c")
    assert host_checks.check_node_addresses_present(load(tmp_path / "c" / "n1")).state == BAD


def test_unloadable_config_is_a_finding_and_not_a_crash(hasys: Run, cluster_dir: Path) -> None:
    (cluster_dir / "n1" / "node.key").chmod(0o644)
    result = hasys("doctor", "--config", cluster_dir / "n1")
    assert result.exit_code == 1
    assert "chmod 600" in result.stdout


@pytest.mark.parametrize(
    ("unsupported", "state", "code"),
    [
        ("no such rule", GOOD, "doctor.nftables_accepted"),
        ("hook egress", GOOD, "doctor.nftables_without_egress_hook"),
        ("hook ingress", BAD, "doctor.nftables_rejected"),
    ],
)
def test_kernel_is_judged_by_the_rules_that_it_accepts(
    monkeypatch: pytest.MonkeyPatch, unsupported: str, state: str, code: str
) -> None:
    class OldKernelNft:
        def run(self, commands: str) -> str:
            if unsupported in commands:
                raise NftError("Could not process rule: Operation not supported")
            return ""

        def close(self) -> None: ...

    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setattr(host_checks, "Nft", OldKernelNft)
    finding = host_checks.check_nftables()
    assert finding.state == state
    assert has_message(finding.detail, code)


def test_slow_disk_is_reported_with_its_latency(tmp_path: Path) -> None:
    assert host_checks.check_fsync_latency(tmp_path, limit=0.0).state == WARN
    assert has_message(host_checks.check_fsync_latency(tmp_path, limit=60.0).detail, "doctor.fsync_latency")


def test_arbiter_disk_is_read_and_its_problems_are_reported(hasys: Run, tmp_path: Path) -> None:
    disk, out = tmp_path / "disk", tmp_path / "c"
    disk.write_bytes(bytes(arbiter_disk.MIN_DISK_BYTES))
    result = hasys(
        "init", "--cluster", "c", "--node", "n1=127.0.0.1", "--node", "n2=127.0.0.2", "--policy", "arbiter",
        "--arbiter", disk, "--save-to", out,
    )  # fmt: skip
    assert result.exit_code == 0, result.output
    config = load(out / "n1")
    assert (config.policy, str(config.arbiter)) == ("arbiter", str(disk))
    slot = arbiter_disk.slot_from_config(config)
    assert slot is not None
    good = host_checks.check_arbiter_disk(slot, 5.0)
    assert good.state in (GOOD, WARN)
    assert ", ".join(english("doctor.arbiter_not_written", node=node) for node in ("n1", "n2")) in good.detail
    disk.write_bytes(b"x" * arbiter_disk.MIN_DISK_BYTES)
    bad = host_checks.check_arbiter_disk(slot, 5.0)
    assert bad.state == BAD
    assert has_message(bad.detail, "arbiter_disk.other_data")
    findings = json.loads(hasys("doctor", "--config", out / "n1", "-o", "json").stdout)
    assert ("arbiter's disk", BAD) in [(finding["check"], finding["state"]) for finding in findings]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("", english("node_config.arbiter_required")),
        ("arbiter: sdx", english("node_config.arbiter_not_absolute", path="'sdx'")),
    ],
    ids=["missing", "relative path"],
)
def test_arbiter_policy_without_valid_disk_is_refused_on_load(
    hasys: Run, tmp_path: Path, line: str, message: str
) -> None:
    hasys("init", "--cluster", "c", "--node", "n1=127.0.0.1", "--node", "n2=127.0.0.2", "--save-to", tmp_path / "c")
    file = tmp_path / "c" / "n1" / "node.yaml"
    file.write_text(file.read_text().replace("policy: safe", "policy: arbiter\n" + line))
    with pytest.raises(ConfigRefused, match=re.escape(f"arbiter: {message}")):
        load(file.parent)


def test_directory_replication_ports_are_checked_before_first_resync(cluster_dir: Path, tmp_path: Path) -> None:
    config = replace(load(cluster_dir / "n1"), data_dir=tmp_path / "data", run_dir=tmp_path / "run")
    assert not has_directory_replica(config)
    (tmp_path / "run" / "directories").mkdir(parents=True)  # The worker waits for a primary.
    assert has_directory_replica(config)


def test_cgroup_hierarchy_not_used_by_systemd_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.linux.cgroup.mount_point", lambda: tmp_path)
    monkeypatch.setattr("hasys.util.systemd.RUNTIME_DIR", tmp_path)
    assert host_checks.check_cgroups().state == host_checks.WARN
    (tmp_path / "init.scope").mkdir()
    assert host_checks.check_cgroups().state == host_checks.GOOD
