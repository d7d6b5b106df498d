"""``init``, ``join`` and ``doctor`` on a machine that cannot run groups. A witness can still run there."""

import errno
import json
import os
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.config.node_yaml_parser import load
from hasys.linux import cgroup, syscalls
from hasys.node.doctor import host_checks
from hasys.util.role_lock import RoleLock
from tests.support.cli.fixtures import Run
from tests.support.cli.join_servers import JoinableCluster, join_server_pids, joinable
from tests.support.messages import has_message

__all__ = ["join_server_pids", "joinable"]

pytestmark = pytest.mark.slow


@pytest.fixture
def unsupported(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(pid: int) -> int:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))

    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(syscalls, "pidfd_open", fail)
    monkeypatch.setattr(cgroup, "mount_point", lambda: None)


@pytest.mark.usefixtures("unsupported")
def test_init_names_everything_that_is_missing_and_writes_nothing(hasys: Run, tmp_path: Path) -> None:
    command = "init", "--cluster", "shop", "--node=n1=127.0.0.1", "--node=n2=240.0.0.2"
    result = hasys(*command)
    assert result.exit_code == 1
    assert has_message(result.stderr, "doctor.no_pidfd")
    assert has_message(result.stderr, "doctor.cgroup_not_mounted")
    assert not (tmp_path / "etc").exists()
    assert hasys(*command, "--save-to", tmp_path / "out").exit_code == 0


def test_only_a_witness_can_join(
    hasys: Run, joinable: JoinableCluster, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    node_token, witness_token = joinable.invite("n2", "w")
    request.getfixturevalue("unsupported")
    result = hasys("join", node_token, "--base-dir", tmp_path / "second")
    assert (result.exit_code, has_message(result.stderr, "doctor.no_pidfd")) == (1, True)
    assert not (tmp_path / "second").exists()
    assert (joinable.base_dir / "n2" / "node.key").exists()
    assert hasys("join", witness_token, "--base-dir", tmp_path / "third").exit_code == 0


@pytest.mark.parametrize(("member", "expected"), [("n1", {"kernel", "cgroup v2"}), ("w", set())])
def test_doctor_requires_kernel_features_only_of_a_node(
    hasys: Run, cluster_dir: Path, unsupported: None, member: str, expected: set[str]
) -> None:
    findings = json.loads(hasys("doctor", "--config", cluster_dir / member, "-o", "json").stdout)
    assert {f["check"] for f in findings if f["state"] == host_checks.BAD} & {"kernel", "cgroup v2"} == expected


def test_old_version_number_alone_is_no_problem(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("platform.release", lambda: "4.18.0-553.el8_10.x86_64")
    assert host_checks.check_kernel().state == host_checks.GOOD


def test_doctor_warns_of_a_guard_without_real_time_priority(
    cluster_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = replace(load(cluster_dir / "n1"), run_dir=tmp_path)
    monkeypatch.setattr(host_checks, "_RT_BUDGET_FILE", tmp_path / "cpu.rt_runtime_us")
    assert not list(host_checks.check_guard_priority(config))
    (tmp_path / "cpu.rt_runtime_us").touch()
    assert has_message(next(iter(host_checks.check_guard_priority(config))).detail, "doctor.rt_group_sched")
    lock = RoleLock(tmp_path, "guard")
    lock.acquire()
    try:
        assert has_message(next(iter(host_checks.check_guard_priority(config))).detail, "doctor.guard_not_real_time")
        monkeypatch.setattr(os, "sched_getscheduler", lambda pid: os.SCHED_FIFO | os.SCHED_RESET_ON_FORK)
        assert not list(host_checks.check_guard_priority(config))
    finally:
        lock.release()
