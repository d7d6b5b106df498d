"""``hasys doctor``: every finding names what it looked at, and each that is not fine says how to mend it."""

from __future__ import annotations

import json
import shutil
import socket
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys import cgroup
from hasys.cli import context, machine
from hasys.cli.doctor import keeps_copies
from hasys.cli.farroom import rounds
from hasys.cli.machine import BAD, GOOD, WARN, Finding
from hasys.cli.nameservers import names
from hasys.cli.owners import owners
from hasys.config.reading import load
from hasys.guard import arbiter
from hasys.guard.nft import NftError
from hasys.model.errors import ConfigRefused
from hasys.reconciler import lastknown
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.unit.cli.conftest import Run


def test_every_finding_that_is_not_fine_says_how_to_mend_it(hasys: Run, folders: Path) -> None:
    findings = json.loads(hasys("doctor", "--config", folders / "n1", "-o", "json").stdout)
    assert {"root", "kernel", "nftables", "cgroup v2", "ports", "node certificate", "durable writes"} <= {
        finding["check"] for finding in findings
    }
    for finding in findings:
        assert finding["state"] == GOOD or finding["mend"], finding


def test_on_a_member_its_own_settings_are_checked_without_naming_them(hasys: Run, folders: Path) -> None:
    shutil.copytree(folders / "n1", context.BASE / "demo" / "n1")
    findings = json.loads(hasys("doctor", "-o", "json").stdout)
    assert "n1 of demo, 3 members" in [finding["found"] for finding in findings]


def test_the_status_is_1_exactly_when_something_is_bad(hasys: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    for state, status in ((GOOD, 0), (WARN, 0), (BAD, 1)):
        finding = Finding(state, "kernel", "Linux", "mend it")
        monkeypatch.setattr("hasys.cli.doctor.examine", lambda _path, finding=finding: [finding])
        result = hasys("doctor")
        assert result.exit_code == status
        assert "mend it" in result.stdout


def test_of_several_cgroup_mounts_the_one_that_guard_and_agent_use_is_looked_at(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    mounts = tmp_path / "mounts"
    mounts.write_text(f"none /srv/chroot/cgroup cgroup2 rw 0 0\nnone {cgroup.USUAL} cgroup2 rw 0 0\n")
    used = cgroup.mount(mounts)
    monkeypatch.setattr(cgroup, "mount", lambda: used)
    assert machine.cgroups().found.startswith(cgroup.USUAL)


@pytest.mark.parametrize(("name", "state"), [("root", GOOD), ("mysql", BAD)])
def test_files_that_would_belong_to_somebody_else_after_a_failover_are_found(
    folders: Path, name: str, state: str
) -> None:
    config = load(folders / "n1")
    assert owners(config) is None
    copies = {"n2": pb.CopyStatus(directory=pb.DirectoryCopy(owners={"user 0": name}))}
    data = pb.ReplicatedDirectory(status=pb.ResourceStatus(copies=copies))
    kept = api_pb2.ListResponse(objects=[pb.Object(replicated_directory=data)])
    path = lastknown.path_of(config)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(kept.SerializeToString())
    found = owners(config)
    assert found is not None
    assert found.state == state
    assert name in found.found


def test_a_name_that_this_node_could_not_write_is_found(folders: Path) -> None:
    config = load(folders / "n1")
    spec = pb.DnsNameSpec(name="shop.example.com", servers=["127.0.0.1"], key_file=str(folders / "none.key"))
    group = pb.Group(metadata=pb.Metadata(name="web"), spec=pb.GroupSpec(nodes=[pb.GroupNode(name="n1")]))
    kept = [pb.Object(group=group), pb.Object(dns_name=pb.DnsName(metadata=pb.Metadata(group="web"), spec=spec))]
    path = lastknown.path_of(config)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(api_pb2.ListResponse(objects=kept).SerializeToString())
    (found,) = names(config)
    assert (found.state, found.found) == (WARN, f"{folders}/none.key: No such file or directory")


def test_on_another_site_the_room_for_a_round_is_looked_at(
    folders: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config, directory = load(folders / "n1"), pb.ReplicatedDirectory()
    directory.spec.path = str(tmp_path)
    writer = directory.status.copies["n2"].directory.others["n1"]
    path = lastknown.path_of(config)
    path.parent.mkdir(parents=True, exist_ok=True)
    for far, free, state in ((False, 1, None), (True, 10, WARN), (True, 100, GOOD)):
        writer.far = far
        path.write_bytes(api_pb2.ListResponse(objects=[pb.Object(replicated_directory=directory)]).SerializeToString())
        monkeypatch.setattr(shutil, "disk_usage", lambda _, free=free: SimpleNamespace(free=free << 30, used=100 << 30))
        assert [found.state for found in rounds(config)] == ([state] if state else [])


def test_a_port_that_another_program_has_is_found(folders: Path) -> None:
    config = load(folders / "n1")
    with socket.create_server(("127.0.0.1", config.me.api_port)):
        finding = machine.ports(config)
    assert finding.state == BAD
    assert f"127.0.0.1:{config.me.api_port}" in finding.found
    assert machine.ports(config).state == GOOD


def test_a_proxy_that_cannot_listen_on_the_standby_is_told_of_the_setting(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    setting, process = tmp_path / "ip_nonlocal_bind", tmp_path / "17"
    process.mkdir()
    monkeypatch.setattr(machine, "_NONLOCAL_BIND", setting)
    monkeypatch.setattr(machine, "_PROCESSES", tmp_path)
    setting.write_text("0\n")
    assert machine.binding().state == GOOD
    (process / "comm").write_text("haproxy\n")
    (process / "cgroup").write_text("0::/system.slice/haproxy.service\n")
    found = machine.binding()
    assert (found.state, "haproxy" in found.found, "net.ipv4.ip_nonlocal_bind = 1" in found.mend) == (WARN, True, True)
    (process / "cgroup").write_text("0::/hasys.shop-n1/groups/web/proxy\n")
    assert machine.binding().state == GOOD
    (process / "cgroup").write_text("0::/system.slice/haproxy.service\n")
    setting.write_text("1\n")
    assert machine.binding().state == GOOD


def test_an_address_of_another_machine_is_found(hasys: Run, tmp_path: Path) -> None:
    hasys("init", "--cluster", "c", "--node", "n1=192.0.2.77", "--out", tmp_path / "c")
    assert machine.addresses(load(tmp_path / "c" / "n1")).state == BAD


def test_settings_that_cannot_be_read_are_a_finding_not_an_accident(hasys: Run, folders: Path) -> None:
    (folders / "n1" / "node.key").chmod(0o644)
    result = hasys("doctor", "--config", folders / "n1")
    assert result.exit_code == 1
    assert "chmod 600" in result.stdout


@pytest.mark.parametrize(("release", "state"), [("6.1.0-13-amd64", GOOD), ("5.15.0", WARN), ("4.19.0", BAD)])
def test_kernels_without_the_hooks_are_told(release: str, state: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("platform.release", lambda: release)
    assert machine.kernel().state == state


def test_a_kernel_that_refuses_the_guards_rules_is_bad(monkeypatch: pytest.MonkeyPatch) -> None:
    """Before Linux 5.16 there is no egress hook, and the guard takes no address."""

    class Old:
        def run(self, commands: str) -> str:
            assert "hook egress" in commands
            raise NftError("Could not process rule: Operation not supported")

        def close(self) -> None: ...

    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setattr(machine, "Nft", Old)
    finding = machine.nftables()
    assert (finding.state, "not supported" in finding.found, "5.16" in finding.mend) == (BAD, True, True)


def test_a_slow_disk_is_told_with_its_figures(tmp_path: Path) -> None:
    assert machine.disk(tmp_path, bound=0.0).state == WARN
    assert "worst" in machine.disk(tmp_path, bound=60.0).found


def test_the_arbiters_disk_is_read_and_what_is_wrong_with_it_is_said(hasys: Run, tmp_path: Path) -> None:
    disk, out = tmp_path / "disk", tmp_path / "c"
    disk.write_bytes(bytes(arbiter.SIZE))
    made = hasys(
        "init", "--cluster", "c", "--node", "n1=127.0.0.1", "--node", "n2=127.0.0.2", "--policy", "arbiter",
        "--arbiter", disk, "--out", out,
    )  # fmt: skip
    assert made.exit_code == 0, made.output
    config = load(out / "n1")
    assert (config.policy, config.arbiter) == ("arbiter", disk)
    seat = arbiter.seat_of(config)
    assert seat is not None
    good = machine.arbiter(seat, 5.0)
    assert good.state in (GOOD, WARN)
    assert "n1 has not written yet, n2 has not written yet" in good.found
    disk.write_bytes(b"x" * arbiter.SIZE)
    bad = machine.arbiter(seat, 5.0)
    assert bad.state == BAD
    assert "holds something else" in bad.found
    listed = json.loads(hasys("doctor", "--config", out / "n1", "-o", "json").stdout)
    assert ("arbiter's disk", BAD) in [(finding["check"], finding["state"]) for finding in listed]


@pytest.mark.parametrize(
    ("line", "says"),
    [("", "arbiter: policy arbiter needs the disk"), ("arbiter: sdx", "arbiter: 'sdx': write the whole path")],
)
def test_an_arbiter_without_its_disk_is_refused_on_load(hasys: Run, tmp_path: Path, line: str, says: str) -> None:
    hasys("init", "--cluster", "c", "--node", "n1=127.0.0.1", "--node", "n2=127.0.0.2", "--out", tmp_path / "c")
    file = tmp_path / "c" / "n1" / "node.yaml"
    file.write_text(file.read_text().replace("policy: safe", "policy: arbiter\n" + line))
    with pytest.raises(ConfigRefused, match=says):
        load(file.parent)


def test_ports_of_directories_are_looked_at_before_the_first_copy_has_come(folders: Path, tmp_path: Path) -> None:
    config = replace(load(folders / "n1"), data_dir=tmp_path / "data", run_dir=tmp_path / "run")
    assert not keeps_copies(config)
    (tmp_path / "run" / "directories").mkdir(parents=True)  # its worker waits for a writer
    assert keeps_copies(config)


def test_a_cgroup_hierarchy_that_systemd_does_not_use_is_pointed_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.cgroup.mount", lambda: tmp_path)
    monkeypatch.setattr("hasys.cli.systemd.BOOTED", tmp_path)
    assert machine.cgroups().state == machine.WARN
    (tmp_path / "init.scope").mkdir()
    assert machine.cgroups().state == machine.GOOD
