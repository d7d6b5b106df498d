"""Test the files that configure the package hook, and the holds that the hook creates. No test runs dpkg."""

import os
import re
import runpy
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest
import yaml

from hasys.config.node_yaml_parser import load
from hasys.node import jobs
from hasys.node.installation import package_hook_files
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.groups import supervision
from hasys.resources.driver import Supervision
from hasys.util.package_holds import PackageHolds
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message


@pytest.fixture
def etc(tmp_path: Path) -> Path:
    for name in ("systemd/system", "dpkg/dpkg.cfg.d", "apt/apt.conf.d"):
        (tmp_path / "etc" / name).mkdir(parents=True)
    return tmp_path / "etc"


def hook_files(etc: Path) -> list[str]:
    return sorted(file.name for directory in ("dpkg", "apt") for file in etc.glob(f"{directory}/*/*"))


def test_install_writes_the_hooks_and_removal_deletes_them(hasys: Run, cluster_dir: Path, etc: Path) -> None:
    for name in ("n1", "w"):
        assert (
            hasys("install", "--config", cluster_dir / name, "--unit-dir", etc / "systemd/system", "--apply").exit_code
            == 0
        )
    assert hook_files(etc) == ["99zz-hasys-demo-n1", "hasys-demo-n1"]
    package_hook_files.remove(load(cluster_dir / "n1/node.yaml"), etc / "systemd/system", print)
    assert hook_files(etc) == []


def test_machine_with_dnf_gets_a_plugin_that_brackets_the_transaction(
    cluster_dir: Path, etc: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    plugins = etc.parent / "usr/lib/python3.6/site-packages/dnf-plugins"
    plugins.mkdir(parents=True)
    config = load(cluster_dir / "n1/node.yaml")
    monkeypatch.setattr(package_hook_files, "detect_package_manager", lambda: "dnf")
    package_hook_files.install(config, etc / "systemd/system", print)
    assert hook_files(etc) == []

    commands: list[str] = []
    monkeypatch.setitem(sys.modules, "dnf", Mock(Plugin=object))
    monkeypatch.setattr("subprocess.call", lambda command, shell=False: commands.append(str(command)))
    plugin = runpy.run_path(str(plugins / "hasys-demo-n1.py"))["Hasys"]()
    for root in ("/mnt", "/"):
        plugin.base = Mock(conf=Mock(installroot=root, downloadonly=False, assumeno=False))
        plugin.base.transaction.install_set = []
        plugin.resolved()
        plugin.transaction()
    assert re.findall(r"(\w+) \$PPID", "".join(commands)) == ["begin", "end"]

    package_hook_files.remove(config, etc / "systemd/system", print)
    assert list(plugins.iterdir()) == []


@pytest.mark.parametrize(("answer", "is_required"), [("Reboot is required to", True), ("No such command", False)])
def test_dnf_decides_whether_an_upgrade_needs_a_reboot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answer: str, is_required: bool
) -> None:
    (tmp_path / "dnf").write_text(f"#!/bin/sh\necho {answer}; exit 1")
    (tmp_path / "dnf").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    monkeypatch.setattr(jobs, "detect_package_manager", lambda: "dnf")
    monkeypatch.setattr(jobs, "REBOOT_REQUIRED_FILES", ())
    assert jobs.is_reboot_required(can_query_dnf=True) is is_required


def test_hook_that_fails_does_not_fail_dpkg(cluster_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    config = replace(load(cluster_dir / "n1/node.yaml"), path=tmp_path / "it is missing.yaml")
    monkeypatch.setattr(type(config), "run_dir", property(lambda _: tmp_path), raising=False)
    commands = re.findall(
        r'(?m)(?:^p\w+-invoke=|\{ ")(.*true)', "".join(package_hook_files.render_files(config).values())
    )
    assert len(commands) == 3
    for command in commands:
        result = subprocess.run(["sh", "-c", command], capture_output=True, text=True, check=False)
        assert result.returncode == 0
        assert has_message(result.stderr, "package_hook.failed")


@pytest.mark.parametrize("action", ["begin", "end"])
def test_hook_works_while_dpkg_replaces_openssl(cluster_dir: Path, tmp_path: Path, action: str) -> None:
    """The upgrade to Debian 13 removes libssl3 several runs of dpkg before it unpacks libssl3t64."""
    file = cluster_dir / "n1/node.yaml"
    settings = yaml.safe_load(file.read_text()) | {"runDir": str(tmp_path), "dataDir": str(tmp_path / "data")}
    file.write_text(yaml.safe_dump(settings))
    script = (
        "import runpy, sys; sys.modules.update(_ssl=None, _hashlib=None);"
        "runpy.run_module('hasys.cli.package_hook', run_name='__main__')"
    )
    command = [sys.executable, "-c", script, str(file), action, str(os.getpid())]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stderr) == (0, "")
    assert PackageHolds(tmp_path).pids() == ([os.getpid()] if action == "begin" else [])


def test_path_that_would_break_the_configuration_of_apt_is_refused(cluster_dir: Path, etc: Path) -> None:
    warnings: list[str] = []
    config = replace(load(cluster_dir / "n1/node.yaml"), path=Path("/srv/kim's/node.yaml"))
    package_hook_files.install(config, etc / "systemd/system", warnings.append)
    assert has_message(warnings[0], "package_hook.unsuitable_path")
    assert hook_files(etc) == []


def test_hold_ends_with_its_process(tmp_path: Path) -> None:
    holds = PackageHolds(tmp_path)
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as dpkg:
        holds.add([dpkg.pid])
        assert holds.age() is not None
        assert not holds.is_abandoned()
        dpkg.kill()
    assert holds.age() is None
    assert holds.is_abandoned()
    holds.release()
    assert holds.pids() == []


def test_hold_suspends_only_groups_with_units_and_only_for_a_limited_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cache, holds = ObjectCache(), PackageHolds(tmp_path)
    unit = pb.Object(systemd_unit=pb.SystemdUnit(metadata=pb.Metadata(name="unit", group="db")))
    cache.apply(WatchBatch([(unit, False)], synced=True))
    tracker = supervision.SupervisionTracker("n1", cache, holds, lambda: None, holds.release)
    holds.add([os.getpid()])
    assert (tracker.get("db"), tracker.get("web")) == (Supervision.PACKAGE_UPGRADE, Supervision.NORMAL)
    monkeypatch.setattr(supervision, "MAX_UPGRADE_SECONDS", 0.0)
    assert tracker.get("db") is Supervision.NORMAL
