"""``hasys renew``: processes are replaced one after the other, each only when nothing is lost by it."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click
import pytest

from hasys.cli import renew
from hasys.cli.renew import TURN, Watched, installed, trouble, until_turn
from hasys.config import NodeConfig
from hasys.config.reading import load
from hasys.files import alone
from hasys.model.errors import Refused, TimedOut, Unreached
from hasys.processes import RoleLock
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.unit.cli.conftest import Run
from tests.unit.cli.systemctl import FakeSystemctl


def _status(**states: str) -> api.StatusResponse:
    """A cluster whose members are Ready but for these, with the group web on n1."""
    nodes = [api.NodeView(name=name, state=states.get(name, "Ready")) for name in ("n1", "n2", "w")]
    groups = [api.GroupView(name="web", active="n1", redundant="n2" not in states)]
    return api.StatusResponse(cluster=api.ClusterView(quorum=True, voters=3), nodes=nodes, groups=groups)


class Days:
    """A wall clock that only sleeping moves, and a cluster that follows a script."""

    def __init__(self, *answers: api.StatusResponse | Exception) -> None:
        self.now, self.answers, self.start, self.lease = 0.0, list(answers), 0.1, 1.1

    def ask(self, config: object) -> api.StatusResponse:
        answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if isinstance(answer, Exception):
            raise answer
        return answer

    def sleep(self, seconds: float) -> None:
        self.now += seconds

    def watched(self, folders: Path) -> Watched:
        config = load(folders / "n1")
        return Watched(config, self.ask, self.sleep, lambda: self.now, lambda: self.start, lambda *_: self.lease)


def test_members_begin_their_steps_at_different_times() -> None:
    names = ["w", "n2", "n1"]
    for second in range(200):
        assert sum(until_turn(names, name, float(second)) == 0 for name in names) <= 1
    for name in names:
        wait = until_turn(names, name, 1000.0)
        assert wait <= TURN * 3
        assert until_turn(names, name, 1000.0 + wait) == 0


@pytest.mark.parametrize("answer", [_status(n2="Lost"), _status(w="NotReady"), Unreached("nobody")])
def test_a_step_waits_until_every_member_is_there(folders: Path, answer: api.StatusResponse | Exception) -> None:
    days = Days(*[answer] * 30, _status())
    days.watched(folders).wait("store")
    assert days.now >= 30


def test_a_step_waits_until_the_groups_are_redundant_as_before(folders: Path) -> None:
    before, after = _status(), _status()
    after.groups[0].redundant = False
    assert trouble(after, {"web"}) == "web is not redundant"
    after.groups[0].stopped = True
    assert trouble(after, {"web"}) == "", "its operator stopped it meanwhile"
    after.groups[0].stopped = False
    days = Days(before)
    watched = days.watched(folders)
    watched.wait("store")
    begun = days.now
    days.answers = [after] * 20 + [before]
    watched.wait("guard")
    assert days.now > begun + 20


def test_a_cluster_that_does_not_get_well_keeps_the_version_before(folders: Path) -> None:
    with pytest.raises(TimedOut, match="store is still that of the version before: n2 is Lost; type 'hasys renew'"):
        Days(_status(n2="Lost")).watched(folders).wait("store")


def test_the_start_time_of_the_guard_is_compared_with_the_current_lease(folders: Path) -> None:
    cluster = Days(_status())
    cluster.start, cluster.lease = 0.25, 0.5
    with pytest.raises(TimedOut, match=r"lease of 0.5 s \(apply a Cluster with 'timing: \{ttl: 2s\}'"):
        cluster.watched(folders).wait("guard")
    cluster.start, cluster.lease = 0.5, 2.0
    cluster.watched(folders).wait("guard")


def test_a_guard_that_would_be_back_after_its_lease_is_not_ended_where_groups_run(folders: Path) -> None:
    busy = Days(_status())
    busy.start = 0.8
    busy.watched(folders).wait("store")
    with pytest.raises(TimedOut, match=r"'systemctl restart hasys-demo-n1\.service', which moves the groups first"):
        busy.watched(folders).wait("guard")
    elsewhere = _status()
    elsewhere.groups[0].active = "n2"
    busy.answers = [elsewhere]
    busy.watched(folders).wait("guard")


def test_the_only_voter_is_not_restarted_under_its_groups(folders: Path) -> None:
    alone = _status()
    alone.cluster.voters = 1
    with pytest.raises(Refused, match=r"systemctl restart hasys-demo-n1\.service"):
        Days(alone).watched(folders).wait("store")


@pytest.fixture
def units(hasys: Run, folders: Path, tmp_path: Path) -> Path:
    """Where the units of n1 are, with command files."""
    unit_dir = tmp_path / "units"
    unit_dir.mkdir()
    words = ["--context", folders / "client" / "client.yaml", "--command-files", tmp_path / "in"]
    assert hasys("install", "--config", folders / "n1", "--unit-dir", unit_dir, "--apply", *words).exit_code == 0
    return unit_dir


def test_units_are_written_anew_and_each_process_restarts_alone(
    hasys: Run, units: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    written = {path.name: path.read_text() for path in units.iterdir()}
    (units / "hasys-demo-n1-guard.service").write_text(written["hasys-demo-n1-guard.service"] + "# of an old version\n")
    waited: list[str] = []
    monkeypatch.setattr(Watched, "wait", lambda self, role: waited.append(role))
    monkeypatch.setattr(renew, "_try_to_start", lambda: None)
    systemctl = FakeSystemctl(tmp_path, monkeypatch)

    stood: list[str] = []

    @contextmanager
    def stand_in(config: NodeConfig) -> Iterator[None]:
        before = len(systemctl.asked)
        yield
        stood.extend(systemctl.asked[before:])

    monkeypatch.setattr(renew, "_stand_in", stand_in)

    result = hasys("renew", "--unit-dir", units)

    assert result.exit_code == 0, result.output
    assert {path.name: path.read_text() for path in units.iterdir()} == written
    assert waited == ["store", "guard", "agent"]
    restarts = [f"restart hasys-demo-n1-{role}.service" for role in (*waited, "command-files")]
    assert systemctl.asked == ["daemon-reload", "is-active --quiet hasys-demo-n1.service", *restarts]
    assert stood == ["restart hasys-demo-n1-guard.service"], "what runs is never without one who could end it"


def test_a_node_that_does_not_run_is_not_started(
    hasys: Run, units: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    systemctl = FakeSystemctl(tmp_path, monkeypatch)
    systemctl.fails_at("is-active")
    assert "n1 does not run" in hasys("renew", "--unit-dir", units).output
    assert [word for word in systemctl.asked if word.startswith("restart")] == []


def test_services_of_another_installation_are_left_alone_and_it_says_how_to_change_them(
    hasys: Run, units: Path, folders: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert [one.config.name for one in installed(units)] == ["n1"]
    monkeypatch.setattr(sys, "executable", "/usr/lib/hasys/bin/python")
    assert installed(units) == []
    said = hasys("renew", "--unit-dir", units).output
    assert said.count(f"hasys install --config {folders / 'n1/node.yaml'} --apply && hasys renew") == 1


def test_one_renewal_at_a_time(hasys: Run, units: Path, folders: Path) -> None:
    with alone(folders / "n1" / "node.yaml", ""):
        result = hasys("renew", "--unit-dir", units)
    assert (result.exit_code, "another 'hasys renew' replaces n1 now" in result.stderr) == (1, True)
    assert hasys("renew", "--unit-dir", units).exit_code == 0


def test_what_was_changed_by_hand_is_kept_beside_the_keys(hasys: Run, units: Path, folders: Path) -> None:
    store = units / "hasys-demo-n1-store.service"
    written = store.read_text()
    assert "systemctl edit hasys-demo-n1-store.service" in written.splitlines()[0]
    store.write_text(changed := written.replace("OOMScoreAdjust=-500", "OOMScoreAdjust=-900"))
    said = hasys("renew", "--unit-dir", units).stderr
    assert store.read_text() == written
    assert (folders / "n1" / f"{store.name}.changed").read_text() == changed
    assert said.count(".changed: 'systemctl edit hasys-demo-n1-store.service' keeps it") == 1
    assert hasys("renew", "--unit-dir", units).stderr == ""


def test_a_member_whose_package_was_removed_and_is_here_again_is_told_with_the_line_that_starts_it(
    hasys: Run, units: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes = ["--node", "n1=192.0.2.11", "--node", "n2=192.0.2.12", "--witness", "w=192.0.2.13"]
    assert hasys("init", "--cluster", "shop", *nodes, "--out", tmp_path / "base/shop").exit_code == 0
    monkeypatch.setattr("hasys.cli.context.BASE", tmp_path / "base")
    monkeypatch.setattr(renew, "present", lambda addresses: "192.0.2.12" in addresses)
    assert "--start" not in hasys("renew", "--unit-dir", units).output
    for unit in units.iterdir():
        unit.unlink()
    said = hasys("renew", "--unit-dir", units).output.splitlines()
    line = f"hasys install --config {tmp_path / 'base/shop/n2/node.yaml'} --start"
    assert [text for text in said if "--start" in text] == [f"to start the node that was set up here before: {line}"]


def test_nothing_of_this_installation_is_left_when_its_package_goes(
    hasys: Run, units: Path, folders: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert hasys("install", "--config", folders / "n2", "--unit-dir", units, "--apply").exit_code == 0
    (folders / "n2" / "node.yaml").unlink()
    (units / "hasys-other.service").write_text("[Service]\nExecStart=/usr/bin/other\n")
    systemctl = FakeSystemctl(tmp_path, monkeypatch)

    assert hasys("renew", "--remove", "--unit-dir", units).exit_code == 0

    assert [path.name for path in units.iterdir()] == ["hasys-other.service"]
    stopped = [words.split()[-1] for words in systemctl.asked if words.startswith("disable --now")]
    assert stopped[:2] == ["hasys-demo-n1.service", "hasys-demo-n2.service"]


class _AtLevel3:
    """A client of a cluster whose members all understand level 3."""

    def __init__(self, context: object) -> None:
        pass

    async def __aenter__(self) -> _AtLevel3:
        return self

    async def __aexit__(self, *_: object) -> None:
        pass

    async def list(self, kind: str, *, stale: bool) -> api.ListResponse:
        status = pb.ClusterStatus(level=3)
        return api.ListResponse(objects=[pb.Object(cluster=pb.Cluster(status=status))])


@pytest.mark.parametrize(("level", "exit_code"), [(2, 1), (3, 0), (4, 0)])
def test_a_version_that_would_not_open_the_data_is_refused(
    hasys: Run, units: Path, monkeypatch: pytest.MonkeyPatch, level: int, exit_code: int
) -> None:
    monkeypatch.setattr("hasys.api.client.Client", _AtLevel3)
    result = hasys("renew", "--unit-dir", units, "--for-level", level)
    assert result.exit_code == exit_code
    assert ("needs level 3, that version understands 2" in result.stderr) == bool(exit_code)


@pytest.mark.slow
def test_what_a_start_needs_is_tried_before_anything_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    renew._try_to_start()
    monkeypatch.setattr(renew, "_STARTS", "import hasys.nowhere")
    with pytest.raises(Refused, match=r"what runs goes on: ModuleNotFoundError: No module named 'hasys\.nowhere'"):
        renew._try_to_start()


@pytest.fixture
def store_runs(folders: Path) -> Iterator[None]:
    """The test itself is the store of n1."""
    lock = RoleLock(load(folders / "n1").run_dir, "store")
    lock.take()
    yield
    os.close(lock._descriptor)


@pytest.mark.usefixtures("store_runs")
@pytest.mark.parametrize("dry", [True, False])
def test_needed_replaces_only_what_began_before_the_installed_version(
    hasys: Run, units: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, dry: bool
) -> None:
    """An upgrade that ended half-way goes on where it was, and one that is done does nothing."""
    monkeypatch.setattr(Watched, "wait", lambda self, role: None)
    monkeypatch.setattr(renew, "_try_to_start", lambda: None)
    systemctl = FakeSystemctl(tmp_path, monkeypatch)
    words = ["renew", "--unit-dir", units, "--needed", "-o", "json", *(["--dry-run"] if dry else [])]

    monkeypatch.setattr(renew.hasys, "__file__", click.__file__)  # files that were there before this process
    assert json.loads(hasys(*words).stdout) == {"replaced": {"n1": []}}
    assert systemctl.asked == []

    (tmp_path / "program").mkdir()
    (tmp_path / "program/store.py").touch()
    monkeypatch.setattr(renew.hasys, "__file__", str(tmp_path / "program/__init__.py"))
    assert json.loads(hasys(*words).stdout) == {"replaced": {"n1": ["store"]}}
    restarted = [word.removeprefix("restart hasys-demo-n1-") for word in systemctl.asked if "restart" in word]
    assert restarted == ([] if dry else ["store.service", "command-files.service"])
