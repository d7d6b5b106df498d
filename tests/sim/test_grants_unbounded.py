"""A node that may write for an unbounded time keeps its successor waiting until it is known to have stopped."""

from dataclasses import dataclass, replace

import pytest

from hasys.lease.assignments import Assignments
from tests.proofs import proves
from tests.sim.grants.scripts import START_TIME, Script
from tests.sim.grants.shared_disks import DiskState, SharedDiskSimulation
from tests.sim.grants.state import ALL_NODES, Assign, ClusterState, ConfirmFenced, WithdrawConfirmation
from tests.sim.seeds import seed_range

LINKS = (("n2", "n1"), ("n2", "w"))


@dataclass(frozen=True)
class UnboundedState(DiskState):
    def __post_init__(self) -> None:
        super().__post_init__()
        groups = {name: replace(each, unbounded=ALL_NODES) for name, each in self.groups.items()}
        object.__setattr__(self, "groups", groups)
        object.__setattr__(self, "assignments", Assignments(groups, self.fenced))


class Guests(Script):
    state_class: type[ClusterState] = UnboundedState

    def initial_state(self) -> ClusterState:
        return self.state_class(timing=self.timing, ttl_max=self.ttl)

    def find_active_after(self, seconds: float) -> str | None:
        self.world.run(self.world.now + seconds)
        return self.world.active_node("web")


class RandomGuests(SharedDiskSimulation):
    def initial_state(self) -> ClusterState:
        return UnboundedState(timing=self.timing, ttl_max=self.ttl)


def lose_the_active() -> Guests:
    cluster = Guests(0)
    assert cluster.find_active_after(START_TIME) == "n2"
    cluster.cut_off(*LINKS)
    return cluster


@proves("S1b")
@pytest.mark.parametrize("has_election", [False, True])
def test_silence_never_frees_the_group(has_election: bool) -> None:
    cluster = lose_the_active()
    assert not cluster.find_active_after(8)
    if has_election:
        cluster.restart_store("n1")
    assert not cluster.find_active_after(15)
    (leader,) = (store for store in cluster.leaders() if store is not cluster.store("n2"))
    assert leader.state.groups["web"].node == "n1"
    assert "n2" in leader.grantor.possible_holders("web", leader.time())


def test_silence_frees_a_group_without_the_hazard(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Guests, "state_class", DiskState)
    assert lose_the_active().find_active_after(8) == "n1"


@pytest.mark.parametrize("event", ["confirmed", "back", "rebooted"])
def test_group_starts_once_the_node_is_known_to_have_stopped(event: str) -> None:
    cluster = lose_the_active()
    assert not cluster.find_active_after(8)
    if event == "confirmed":
        cluster.store("n1").propose(ConfirmFenced("n2", cluster.machines["n2"].guard.holder.boot))
    else:
        if event == "rebooted":
            cluster.reboot("n2")
        cluster.reconnect(*LINKS)
    assert cluster.find_active_after(6) == "n1"


def test_switchover_works_after_a_restart_of_the_guard() -> None:
    cluster = Guests(0)
    cluster.find_active_after(START_TIME)
    cluster.restart_guard("n2")
    source = cluster.find_active_after(6)
    target, store = "n1" if source == "n2" else "n2", cluster.store("n1")
    store.propose(Assign("web", store.state.groups["web"].epoch, target, False))
    assert cluster.find_active_after(6) == target


@pytest.mark.parametrize("seed", seed_range(12))
def test_cluster_serves_again_when_every_node_has_returned(seed: int) -> None:
    RandomGuests(seed).run()


def test_successor_keeps_the_group_when_the_confirmation_is_withdrawn() -> None:
    cluster = lose_the_active()
    cluster.find_active_after(8)
    cluster.store("n1").propose(ConfirmFenced("n2", cluster.machines["n2"].guard.holder.boot))
    assert cluster.find_active_after(6) == "n1"
    cluster.store("n1").propose(WithdrawConfirmation("n2"))
    assert cluster.find_active_after(8) == "n1"
    cluster.store("w").campaign()
    assert cluster.find_active_after(8) == "n1"
    assert cluster.store("w") in cluster.leaders()
