"""Tests that a removed node leaves no runtime state behind, unless part of a group may still be present."""

from dataclasses import replace
from pathlib import Path

import pytest

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.guard.fence_plan_entries import CgroupEntry, FuseEntry, MountEntry
from hasys.guard.protocol import Plan
from hasys.guard.state_file import PersistentState, StateFile
from hasys.node.installation import runtime_cleanup
from hasys.resources.systemd_unit import start_blocker
from hasys.resources.systemd_unit.unit_checks_and_drop_in import DROP_IN_NAME, render_drop_in
from hasys.util import systemd
from hasys.util.role_lock import RoleLock


@pytest.fixture
def removed_node(cluster_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[NodeConfig, list[str]]:
    """Return the configuration of a node whose guard has saved its state, and a list that records nftables commands."""
    nft_commands: list[str] = []
    monkeypatch.setattr(
        runtime_cleanup, "Nft", lambda: type("Nft", (), {"run": lambda _, command: nft_commands.append(command)})()
    )
    monkeypatch.setattr("hasys.linux.cgroup.mount_point", lambda: tmp_path / "cgroup")
    config = replace(load(cluster_dir / "n1"), run_dir=tmp_path / "run" / "demo-n1")
    (tmp_path / "cgroup/hasys.demo-n1/groups").mkdir(parents=True)
    StateFile(config.run_dir).save(PersistentState())
    return config, nft_commands


def test_address_filter_cgroup_and_run_directory_are_removed(
    removed_node: tuple[NodeConfig, list[str]], tmp_path: Path
) -> None:
    config, nft_commands = removed_node
    assert runtime_cleanup.clean_up(config)
    assert nft_commands == [
        "delete table netdev hasys_demo_n1",
        "delete table inet hasys_demo_n1.out",
        "delete table arp hasys_demo_n1.out",
        "delete table inet hasys_demo_n1.hold",
    ]
    assert not (tmp_path / "cgroup/hasys.demo-n1").exists()
    assert not (tmp_path / "run").exists()


@pytest.mark.parametrize("blocker", ["a group", "the guard"])
def test_nothing_is_removed_while_group_or_guard_may_be_active(
    removed_node: tuple[NodeConfig, list[str]], blocker: str
) -> None:
    config, nft_commands = removed_node
    if blocker == "a group":
        StateFile(config.run_dir).save(PersistentState().with_plan(Plan("web", 1, 1, ())))
    else:
        RoleLock(config.run_dir, "guard").acquire()
    assert not runtime_cleanup.clean_up(config)
    assert nft_commands == []
    assert config.run_dir.exists()


@pytest.mark.parametrize("blocker", ["", "a process", "a disk", "the guard"])
def test_removal_frees_the_service_of_a_group_that_stopped_without_a_handover(
    removed_node: tuple[NodeConfig, list[str]], blocker: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config, units, service = removed_node[0], tmp_path / "units", tmp_path / "cgroup/web.service"
    monkeypatch.setattr(systemd, "RUNTIME_DIR", units)
    monkeypatch.setattr(systemd, "reload", lambda: None)
    for name, instance in (("web", config.instance), ("mail", "other-n1")):
        text = render_drop_in(name, "link", f"hasys-{instance}.service", ())
        systemd.write_drop_in(units / f"{name}.service.d" / DROP_IN_NAME, text)
    service.mkdir()
    (service / "cgroup.events").write_text(f"populated {int(blocker == 'a process')}\n")
    data = MountEntry("/dev/sdz", "/srv/web", "data") if blocker == "a disk" else FuseEntry("/srv/web", "data")
    plan = Plan("web", 1, 1, (CgroupEntry(str(service), "unit"), data))
    StateFile(config.run_dir).save(PersistentState().with_plan(plan))
    if blocker == "the guard":
        RoleLock(config.run_dir, "guard").acquire()
    runtime_cleanup.clean_up_after_removal(config)
    assert config.run_dir.exists() == (units / "web.service.d").exists() == bool(blocker)
    assert (units / "mail.service.d").exists()


def test_removal_connects_the_volumes_that_wait_for_the_agent(
    removed_node: tuple[NodeConfig, list[str]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config, calls = removed_node[0], []
    monkeypatch.setattr(systemd, "RUNTIME_DIR", tmp_path / "units")
    monkeypatch.setattr(runtime_cleanup.drbd, "HOLD_DIRECTORY", str(tmp_path))
    monkeypatch.setattr(runtime_cleanup.commands, "output_or_empty", lambda argv, timeout: calls.append(argv))
    for resource, instance in (("r0", config.instance), ("r1", "other-n1")):
        (tmp_path / f"hasys-postponed-{resource}").write_text(f"{instance}\n")
    runtime_cleanup.clean_up_after_removal(config)
    assert calls == [("drbdadm", "connect", "r0")]
    assert [mark.name for mark in tmp_path.glob("hasys-postponed-*")] == ["hasys-postponed-r1"]


def test_cleanup_unblocks_the_units_that_the_package_hook_has_blocked(
    removed_node: tuple[NodeConfig, list[str]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config, units = removed_node[0], tmp_path / "units"
    monkeypatch.setattr(systemd, "RUNTIME_DIR", units)
    start_blocker.block(units, "web.service", config.instance)
    start_blocker.block(units, "mail.service", "other-n1")
    assert runtime_cleanup.clean_up(config)
    assert [directory.name for directory in units.iterdir()] == ["mail.service.d"]
