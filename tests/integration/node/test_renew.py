"""Tests for ``hasys renew``, which restarts the processes one at a time, each only when that is safe."""

import json
import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import click
import pytest

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.guard import agent_restart
from hasys.model.errors import Refused, TimedOut, Unreached
from hasys.node.installation import upgrade_restart
from hasys.node.installation.upgrade_restart import (
    TURN_SECONDS,
    RestartPreconditions,
    describe_degradation,
    find_installed_members,
    seconds_until_restart_slot,
)
from hasys.util import commands, systemd, waiting
from hasys.util.files import exclusive_lock
from hasys.util.role_lock import RoleLock
from hasys.v1 import api_pb2 as api
from tests.support.cli.fake_systemctl import FakeSystemctl
from tests.support.cli.fixtures import Run
from tests.support.cli.simulated_cluster import Process, SimulatedCluster
from tests.support.messages import english, has_message, pattern


def _status(**states: str) -> api.StatusResponse:
    """Return a status with the group web on n1. Members are Ready unless ``states`` gives another state."""
    nodes = [api.NodeView(name=name, state=states.get(name, "Ready")) for name in ("n1", "n2", "w")]
    groups = [api.GroupView(name="web", active="n1", redundant="n2" not in states)]
    return api.StatusResponse(cluster=api.ClusterView(quorum=True, voters=3), nodes=nodes, groups=groups)


@pytest.fixture(autouse=True)
def _skip_pauses(instant_waits: object) -> None:
    """Let the simulations run in virtual time."""


class Simulation:
    """A cluster that returns scripted statuses, and a wall clock that only the waits advance."""

    def __init__(self, *responses: api.StatusResponse | Exception) -> None:
        self.responses, self.guard_start_seconds, self.lease_seconds = list(responses), 0.1, 1.1

    def query_status(self, config: object) -> api.StatusResponse:
        response = self.responses.pop(0) if len(self.responses) > 1 else self.responses[0]
        if isinstance(response, Exception):
            raise response
        return response

    @property
    def now(self) -> float:
        return waiting.clock.now()

    def preconditions(self, cluster_dir: Path) -> RestartPreconditions:
        config = load(cluster_dir / "n1")
        return RestartPreconditions(
            config,
            self.query_status,
            lambda: self.now,
            lambda: self.guard_start_seconds,
            lambda *_: self.lease_seconds,
        )


def test_members_take_turns_at_different_times() -> None:
    names = ["w", "n2", "n1"]
    for second in range(200):
        assert sum(seconds_until_restart_slot(names, name, float(second)) == 0 for name in names) <= 1
    for name in names:
        wait = seconds_until_restart_slot(names, name, 1000.0)
        assert wait <= TURN_SECONDS * 3
        assert seconds_until_restart_slot(names, name, 1000.0 + wait) == 0


@pytest.mark.parametrize("response", [_status(n2="Lost"), _status(w="NotReady"), Unreached("unreachable")])
def test_restart_waits_until_every_member_is_ready(cluster_dir: Path, response: api.StatusResponse | Exception) -> None:
    simulation = Simulation(*[response] * 30, _status())
    simulation.preconditions(cluster_dir).wait("store")
    assert simulation.now >= 30


def test_restart_waits_until_groups_are_redundant_again(cluster_dir: Path) -> None:
    before, after = _status(), _status()
    after.groups[0].redundant = False
    assert describe_degradation(after, {"web"}) == english("renew.group_not_redundant", group="web")
    after.groups[0].stopped = True
    assert describe_degradation(after, {"web"}) == "", "its operator stopped it meanwhile"
    after.groups[0].stopped = False
    simulation = Simulation(before)
    preconditions = simulation.preconditions(cluster_dir)
    preconditions.wait("store")
    started = simulation.now
    simulation.responses = [after] * 20 + [before]
    preconditions.wait("guard")
    assert simulation.now > started + 20


def test_old_version_keeps_running_when_cluster_stays_degraded(cluster_dir: Path) -> None:
    with pytest.raises(TimedOut, match=pattern("renew.timed_out", role="store", reason="n2 is Lost")):
        Simulation(_status(n2="Lost")).preconditions(cluster_dir).wait("store")


def test_guard_start_time_is_compared_with_current_lease(cluster_dir: Path) -> None:
    cluster = Simulation(_status())
    cluster.guard_start_seconds, cluster.lease_seconds = 0.25, 0.5
    with pytest.raises(TimedOut, match=pattern("renew.guard_start_too_slow", ttl="0.5", setting="timing.ttl=2s")):
        cluster.preconditions(cluster_dir).wait("guard")
    cluster.guard_start_seconds, cluster.lease_seconds = 0.5, 2.0
    cluster.preconditions(cluster_dir).wait("guard")


def test_guard_that_starts_too_slowly_is_not_restarted_while_groups_run(cluster_dir: Path) -> None:
    busy = Simulation(_status())
    busy.guard_start_seconds = 0.8
    busy.preconditions(cluster_dir).wait("store")
    with pytest.raises(TimedOut, match=pattern("renew.guard_start_too_slow", unit="hasys-demo-n1.service")):
        busy.preconditions(cluster_dir).wait("guard")
    elsewhere = _status()
    elsewhere.groups[0].active = "n2"
    busy.responses = [elsewhere]
    busy.preconditions(cluster_dir).wait("guard")


def test_only_voter_is_not_restarted_while_groups_run(cluster_dir: Path) -> None:
    single_voter = _status()
    single_voter.cluster.voters = 1
    with pytest.raises(Refused, match=pattern("renew.single_voter", unit="hasys-demo-n1.service")):
        Simulation(single_voter).preconditions(cluster_dir).wait("store")


@pytest.fixture
def unit_dir(hasys: Run, cluster_dir: Path, tmp_path: Path) -> Path:
    """Install the units of n1, including the unit for command files, and return their directory."""
    directory = tmp_path / "units"
    directory.mkdir()
    args = ["--context", cluster_dir / "client" / "client.yaml", "--command-files", tmp_path / "in"]
    assert hasys("install", "--config", cluster_dir / "n1", "--unit-dir", directory, "--apply", *args).exit_code == 0
    return directory


def test_units_are_rewritten_and_each_process_restarts_separately(
    hasys: Run, unit_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    written = {path.name: path.read_text() for path in unit_dir.iterdir()}
    (unit_dir / "hasys-demo-n1-guard.service").write_text(
        written["hasys-demo-n1-guard.service"] + "# of an old version\n"
    )
    waited: list[str] = []
    monkeypatch.setattr(RestartPreconditions, "wait", lambda self, role: waited.append(role))
    monkeypatch.setattr(upgrade_restart, "verify_installation", lambda: None)
    systemctl = FakeSystemctl(tmp_path, monkeypatch)

    calls_during_stand_in: list[str] = []

    @contextmanager
    def stand_in(config: NodeConfig) -> Iterator[None]:
        before = len(systemctl.calls)
        yield
        calls_during_stand_in.extend(systemctl.calls[before:])

    monkeypatch.setattr(upgrade_restart, "_fallback_fencing_process", stand_in)

    result = hasys("renew", "--unit-dir", unit_dir)

    assert result.exit_code == 0, result.output
    assert {path.name: path.read_text() for path in unit_dir.iterdir()} == written
    assert waited == ["store", "guard", "agent"]
    restarts = [f"restart hasys-demo-n1-{role}.service" for role in ("store", "guard", "command-files", "agent")]
    assert systemctl.calls == ["daemon-reload", "is-active --quiet hasys-demo-n1.service", *restarts]
    assert calls_during_stand_in == ["restart hasys-demo-n1-guard.service"], (
        "what runs is never without one who could end it"
    )


@pytest.mark.parametrize("command", ["renew", "node upgrade"])
@pytest.mark.parametrize("step", range(1, 7))
def test_killed_command_leaves_nothing_stopped_and_can_be_repeated(
    hasys: Run, unit_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str, step: int
) -> None:
    """The command dies during each call of systemctl in turn. systemd completes a job that it has accepted."""
    systemctl, run, is_fatal = FakeSystemctl(tmp_path, monkeypatch), systemd.control, True

    def control(*arguments: str, **options: Any) -> commands.Result:
        if is_fatal and len(systemctl.calls) == step:  # No cleanup has an effect.
            raise SystemExit(137)
        result = run(*arguments, **options)
        if is_fatal and len(systemctl.calls) == step:
            raise SystemExit(137)
        return result

    def not_restarted(*roles: str) -> list[str]:
        return [role for role in roles if f"restart hasys-demo-n1-{role}.service" not in systemctl.calls]

    monkeypatch.setattr(systemd, "control", control)
    monkeypatch.setattr(RestartPreconditions, "wait", Mock())
    monkeypatch.setattr(upgrade_restart, "verify_installation", Mock())
    monkeypatch.setattr(upgrade_restart, "_fallback_fencing_process", nullcontext)
    monkeypatch.setattr(upgrade_restart, "_roles_running_old_code", lambda _: not_restarted("store", "guard", "agent"))

    assert hasys(*command.split(), "--unit-dir", unit_dir).exit_code == 137
    assert {call.split()[0] for call in systemctl.calls} <= {"daemon-reload", "is-active", "restart"}
    is_fatal = False
    assert hasys(*command.split(), "--unit-dir", unit_dir).exit_code == 0
    assert not_restarted("store", "guard", "agent", "command-files") == []


def test_stopped_node_is_not_started(
    hasys: Run, unit_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    systemctl = FakeSystemctl(tmp_path, monkeypatch)
    systemctl.fail_on("is-active")
    assert has_message(hasys("renew", "--unit-dir", unit_dir).output, "renew.not_running", node="n1")
    assert [call for call in systemctl.calls if call.startswith("restart")] == []


def test_services_of_another_installation_are_skipped_with_advice(
    hasys: Run, unit_dir: Path, cluster_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert [member.config.name for member in find_installed_members(unit_dir)] == ["n1"]
    monkeypatch.setattr(sys, "executable", "/usr/lib/hasys/bin/python")
    assert find_installed_members(unit_dir) == []
    output = hasys("renew", "--unit-dir", unit_dir).output
    assert output.count(english("cli_renew.switch_installation", path=cluster_dir / "n1/node.yaml")) == 1


def test_concurrent_renew_is_refused(hasys: Run, unit_dir: Path, cluster_dir: Path) -> None:
    with exclusive_lock(cluster_dir / "n1" / "node.yaml", ""):
        result = hasys("renew", "--unit-dir", unit_dir)
    assert (result.exit_code, has_message(result.stderr, "renew.already_running", node="n1")) == (1, True)
    assert hasys("renew", "--unit-dir", unit_dir).exit_code == 0


def test_manually_edited_unit_is_backed_up_in_node_directory(hasys: Run, unit_dir: Path, cluster_dir: Path) -> None:
    store = unit_dir / "hasys-demo-n1-store.service"
    written = store.read_text()
    assert "systemctl edit hasys-demo-n1-store.service" in written.splitlines()[0]
    store.write_text(changed := written.replace("OOMScoreAdjust=-500", "OOMScoreAdjust=-900"))
    output = hasys("renew", "--unit-dir", unit_dir).stderr
    assert store.read_text() == written
    assert (cluster_dir / "n1" / f"{store.name}.changed").read_text() == changed
    notice = pattern("install.unit_overwritten", unit="hasys-demo-n1-store.service", path=re.compile(r"\S+\.changed"))
    assert len(re.findall(notice, output)) == 1
    assert hasys("renew", "--unit-dir", unit_dir).stderr == ""


def test_reinstalled_package_prints_command_to_start_existing_member(
    hasys: Run, unit_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes = ["--node", "n1=192.0.2.11", "--node", "n2=192.0.2.12", "--witness", "w=192.0.2.13"]
    assert hasys("init", "--cluster", "shop", *nodes, "--save-to", tmp_path / "base/shop").exit_code == 0
    monkeypatch.setattr("hasys.node.paths.CLUSTERS_DIR", tmp_path / "base")
    monkeypatch.setattr(upgrade_restart, "filter_local_addresses", lambda addresses: "192.0.2.12" in addresses)
    assert "--start" not in hasys("renew", "--unit-dir", unit_dir).output
    for unit in unit_dir.iterdir():
        unit.unlink()
    output = hasys("renew", "--unit-dir", unit_dir).output.splitlines()
    line = english("cli_renew.start_existing_node", path=tmp_path / "base/shop/n2/node.yaml")
    assert [text for text in output if "--start" in text] == [line]


def test_remove_deletes_all_units_of_this_installation(
    hasys: Run, unit_dir: Path, cluster_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert hasys("install", "--config", cluster_dir / "n2", "--unit-dir", unit_dir, "--apply").exit_code == 0
    (cluster_dir / "n2" / "node.yaml").unlink()
    (unit_dir / "hasys-other.service").write_text("[Service]\nExecStart=/usr/bin/other\n")
    systemctl = FakeSystemctl(tmp_path, monkeypatch)

    assert hasys("renew", "--remove", "--unit-dir", unit_dir).exit_code == 0

    assert [path.name for path in unit_dir.iterdir()] == ["hasys-other.service"]
    stopped = [call.split()[-1] for call in systemctl.calls if call.startswith("disable --now")]
    assert stopped[:2] == ["hasys-demo-n1.service", "hasys-demo-n2.service"]


@pytest.mark.parametrize(("level", "exit_code"), [(35, 1), (36, 0), (37, 0)])
def test_version_that_cannot_read_the_data_is_refused(
    hasys: Run, unit_dir: Path, monkeypatch: pytest.MonkeyPatch, level: int, exit_code: int
) -> None:
    def connect(_context: object) -> Process:
        store = SimulatedCluster(is_idle=True)
        store.set_level(36)
        return store.client

    monkeypatch.setattr(upgrade_restart, "Client", connect)
    result = hasys("renew", "--unit-dir", unit_dir, "--for-level", level)
    assert result.exit_code == exit_code
    assert (has_message(result.stderr, "renew.level_unsupported", needed=36, level=35)) == bool(exit_code)


@pytest.mark.slow
def test_installation_is_verified_before_any_process_stops(monkeypatch: pytest.MonkeyPatch) -> None:
    upgrade_restart.verify_installation()
    monkeypatch.setattr(upgrade_restart, "_IMPORT_CHECK_SCRIPT", "import hasys.nowhere")
    with pytest.raises(
        Refused,
        match=pattern("renew.installation_broken", output="ModuleNotFoundError: No module named 'hasys.nowhere'"),
    ):
        upgrade_restart.verify_installation()


def test_restart_of_agent_is_announced_to_guard_first(cluster_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    config, announced = replace(load(cluster_dir / "n1"), run_dir=cluster_dir), list[bool]()
    monkeypatch.setattr(
        "hasys.node.installation.upgrade_restart.systemd.restart",
        lambda unit: announced.append(agent_restart.announced_at(config.run_dir) > 0),
    )
    upgrade_restart.restart_role(config, "store")
    upgrade_restart.restart_role(config, "agent")
    assert announced == [False, True]


@pytest.fixture
def running_store(cluster_dir: Path) -> Iterator[None]:
    """Hold the store's role lock, so that the test process appears to be the store of n1."""
    lock = RoleLock(load(cluster_dir / "n1").run_dir, "store")
    lock.acquire()
    yield
    os.close(lock._descriptor)


@pytest.mark.usefixtures("running_store")
@pytest.mark.parametrize("dry", [True, False])
def test_needed_restarts_only_processes_older_than_installed_version(
    hasys: Run, unit_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, dry: bool
) -> None:
    """An interrupted upgrade resumes where it stopped, and a completed upgrade does nothing."""
    monkeypatch.setattr(RestartPreconditions, "wait", lambda self, role: None)
    monkeypatch.setattr(upgrade_restart, "verify_installation", lambda: None)
    systemctl = FakeSystemctl(tmp_path, monkeypatch)
    args = ["renew", "--unit-dir", unit_dir, "--needed", "-o", "json", *(["--dry-run"] if dry else [])]

    monkeypatch.setattr(upgrade_restart.hasys, "__file__", click.__file__)  # These files are older than this process.
    assert json.loads(hasys(*args).stdout) == {"replaced": {"n1": []}}
    assert systemctl.calls == []

    (tmp_path / "program").mkdir()
    (tmp_path / "program/store.py").touch()
    monkeypatch.setattr(upgrade_restart.hasys, "__file__", str(tmp_path / "program/__init__.py"))
    assert json.loads(hasys(*args).stdout) == {"replaced": {"n1": ["store"]}}
    restarted = [call.removeprefix("restart hasys-demo-n1-") for call in systemctl.calls if "restart" in call]
    assert restarted == ([] if dry else ["command-files.service", "store.service"])
