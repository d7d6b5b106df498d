"""Test the verdict on an episode of lasting faults, with scripted clients and in virtual time."""

import json
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from random import Random
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests.e2e.randomized.lifecycle import checks, episodes, faults, series, steps
from tests.e2e.randomized.lifecycle.topologies import TOPOLOGIES
from tests.e2e.randomized.lifecycle.workloads import INITIAL, Write
from tests.e2e.randomized.lifecycle.world import AnnouncedLoss, World
from tests.support.lab.commands import CommandResult

PLAN = json.dumps({"steps": [{"group": "", "risks": [{"kind": "UnknownLoss", "group": "db"}]}]})
Serves = Callable[[int], bool]
"""Whether a service answers in the given second after the fault."""


def always(second: int) -> bool:
    return True


def never(second: int) -> bool:
    return False


@pytest.fixture
def play(monkeypatch: pytest.MonkeyPatch) -> Callable[..., World]:
    clock = SimpleNamespace(now=0)
    clock.time = clock.monotonic = lambda: clock.now

    def attempts(timeout: float, interval: float):
        for _ in range(int(timeout)):
            clock.now += 1
            yield

    def client(serves: Serves) -> Mock:
        return Mock(acknowledgements=lambda *_: [t for t in range(-30, clock.now + 1) if t <= 0 or serves(t)])

    monkeypatch.setattr(episodes, "time", clock)
    monkeypatch.setattr(episodes, "Attempts", attempts)
    monkeypatch.setattr(steps, "restore", lambda *_: None)
    monkeypatch.setattr(checks, "check_status", lambda _: {"db": []})
    monkeypatch.setattr(faults, "away", lambda *_: nullcontext())
    monkeypatch.setattr(World, "leading_status", lambda _: None)
    monkeypatch.setattr(World, "active", lambda *_: "n1")
    monkeypatch.setattr(World, "_run", lambda *_, **__: CommandResult(0, PLAN, ""))

    def run(fault: str, serves: Serves, twin_serves: Serves = always) -> World:
        for each in faults.parse_episode(fault):
            monkeypatch.setitem(faults.FAULTS, each.name, replace(each.fault, inject=lambda *_: nullcontext()))
        workload = client(serves)
        workload.configure_mock(name="db", is_tracked=False, addresses={"home": ""}, serving_sites=lambda _: [])
        cluster = Mock(nodes=("n1", "n2"), members=("n1", "n2"), folder=Path(), wait_settled=lambda _, **__: "n1")
        world = World(cluster, TOPOLOGIES["gateway"], [workload], Mock(), print, watch=Mock(unsafe=True))
        world.watch.asked.return_value = {}
        world.controls = {"n1": client(twin_serves), "n2": client(always)}
        episodes.Episode(world, Random(1), faults.parse_episode(fault)).run()
        return world

    return run


@pytest.mark.parametrize(
    ("fault", "serves", "twin_serves", "is_violation"),
    [
        pytest.param("away", lambda t: t > 25, never, False, id="timely failover"),
        pytest.param("away", lambda t: t > 35, never, True, id="late failover"),
        pytest.param("stun-2s", lambda t: t % 20 > 8, always, True, id="repeated restarts"),
        pytest.param("full-system-disk", lambda t: not 60 < t < 100, always, True, id="late effect"),
        pytest.param("full-data-disk", lambda t: t > 85, lambda t: t > 85, False, id="control is down too"),
        pytest.param("failing-postgres", lambda t: t > 50, never, False, id="failed service moves"),
        pytest.param("failing-postgres", never, never, True, id="failed service stays"),
        pytest.param("lone-boot", lambda t: t > 45, always, False, id="recovery works"),
        pytest.param("lone-boot", never, always, True, id="recovery fails"),
    ],
)
def test_verdict(play, fault: str, serves: Serves, twin_serves: Serves, is_violation: bool) -> None:
    world = play(fault, serves, twin_serves)
    assert bool(world.outages) == is_violation
    assert [loss.group for loss in world.accepted_losses] == ["db"] * (fault == "lone-boot")


@pytest.mark.parametrize(("fault", "is_listed"), [("away", True), ("failing-worker", False), ("failing-agent", False)])
def test_missing_tiebreaker_excuses_only_an_active_that_is_silent(play, fault: str, is_listed: bool) -> None:
    assert bool(play(f"away:tiebreaker,{fault}", lambda t: not 16 < t < 60).outages) != is_listed


def test_repaired_cluster_must_heal_without_a_command(play, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(steps, "restore", lambda world, _: world.command("n1", "retry", "db"))
    (outage,) = play("reboot", always).outages
    assert "retry db" in outage


def test_series_goes_on_with_a_new_cluster_after_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    def run(world: Mock, seed: int, script: list[str], records: Path) -> None:
        for episode in script:
            if episode == "away":
                raise checks.Violation("lost")
            world.outages.append(f"{episode} on {records}")
        raise series.Outages

    worlds = [TimeoutError("boot"), nullcontext(Mock(outages=[])), nullcontext(Mock(outages=[]))]
    monkeypatch.setattr(series, "running_world", Mock(side_effect=worlds))
    monkeypatch.setattr(series, "run", run)
    subject = series.Series(TOPOLOGIES["gateway"], ["directory"], 1, print)
    subject.run(["stun-1s", "reboot", "away", "blackout"], 0, Path())
    assert subject.violations == [
        "--fault stun-1s  # during the setup: TimeoutError('boot')",
        "--fault away  # Violation('lost')",
        "reboot on cluster-2",
        "blackout on cluster-3",
    ]


def test_series_continues_where_an_earlier_one_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(series, "running_world", lambda *_, **__: nullcontext(Mock(outages=[])))
    monkeypatch.setattr(series, "run", lambda *_, script, records: list(script))

    def run(skip: int, count: int) -> list[str]:
        subject = series.Series(TOPOLOGIES["witness"], ["directory"], 1, print, skip)
        monkeypatch.setattr(series, "time", SimpleNamespace(monotonic=lambda: len(subject.episodes)))
        subject.run([], count, Path())
        assert subject.position == skip + count
        return subject.episodes

    assert run(0, 3) + run(3, 4) == run(0, 7)


def test_quarantine_excuses_only_an_announced_loss(play, monkeypatch: pytest.MonkeyPatch) -> None:
    world = play("reboot", always)
    world.workloads[0].configure_mock(writes=lambda: {1000: Write(5, 6)}, served=lambda _: set(INITIAL))
    monkeypatch.setattr(World, "quarantined", lambda *_: {1000})
    with pytest.raises(checks.Violation, match="1 acknowledged"):
        checks.check_data(world, {"db": ["home"]})
    world.accepted_losses.append(AnnouncedLoss("db", 0, 10))
    checks.check_data(world, {"db": ["home"]})
