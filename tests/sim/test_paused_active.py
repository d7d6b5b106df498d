"""Test what holds in a pair when the Active is paused past a takeover, and resumes with the clock that it had.

This violates the assumption about clocks, so both nodes can acknowledge writes. The tests show which node
keeps the group, and that the other one reports and quarantines its writes (docs/development/architecture/writes.md).
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import anyio
import pytest

from hasys.api.server.in_sync_set_updates import _change_from_request
from hasys.config import ARBITER, GATEWAY
from hasys.conversion.records import in_sync_set_message
from hasys.directories.control_protocol import Role, State, StoreRequest
from hasys.directories.protocol.environment_interfaces import StoreResponse
from hasys.lease.wire import KeepAlive
from hasys.model.errors import Refused
from hasys.model.in_sync_set import Change, resolve_divergence
from hasys.reconciler.replicas.directory.store_requests import StoreRequestHandler
from hasys.v1 import api_pb2
from tests.sim.directories.scripted import ScriptedWorld
from tests.sim.grants.paused import (
    Pair,
    allow_two_holders,
    assert_keeps_the_group,
    find_serving_nodes,
    pause_past_takeover,
    resume_before_the_takeover_is_reported,
    start_pair,
)
from tests.sim.seeds import seed_range

SEEDS = seed_range(6)

# ---------------------------------------------------------------------- Which node keeps the group


def find_reported_losers(scenario: Pair) -> set[str]:
    return {event.loser for event in scenario.split_brains}


@pytest.mark.parametrize("policy", [ARBITER, GATEWAY])
@pytest.mark.parametrize(("leader", "store_delay"), [("n1", 0.0), ("n1", 1.0), ("n2", 0.0)])
def test_takeover_stands_and_the_split_brain_is_reported(policy: str, leader: str, store_delay: float) -> None:
    for seed in SEEDS:
        scenario = start_pair(policy, seed, leader)
        pause_past_takeover(scenario, has_tiebreaker=True, store_delay=store_delay)
        assert_keeps_the_group(scenario, "n2", 1.0)
        assert find_reported_losers(scenario) == {"n1"}


@pytest.mark.parametrize("freezes", [False, True])
def test_takeover_stands_if_the_resumed_active_cannot_read_the_arbiter(freezes: bool) -> None:
    for seed in SEEDS:
        scenario = start_pair(ARBITER, seed)
        scenario.world.freezes_groups = freezes
        pause_past_takeover(scenario, has_tiebreaker=False)
        assert_keeps_the_group(scenario, "n2", 5.2)


@pytest.mark.parametrize("policy", [ARBITER, GATEWAY])
def test_takeover_stands_if_the_resumed_leader_learns_of_it_late(policy: str) -> None:
    for seed in SEEDS:
        resume_before_the_takeover_is_reported(policy, seed)


def test_delayed_report_from_before_the_takeover_does_not_restart_the_resumed_leader() -> None:
    for seed in SEEDS:
        scenario, delayed = start_pair(ARBITER, seed), []
        deliver = scenario.send_keepalive

        def record(node: str, store: str, report: KeepAlive, deliver=deliver, delayed=delayed) -> None:
            if (node, store) == ("n2", "n1") and not (report.overrides or report.retained):
                delayed.append(report)
            deliver(node, store, report)

        scenario.send_keepalive = record
        pause_past_takeover(scenario, has_tiebreaker=True)
        scenario.unheard_guards.add("n2")
        scenario.later(0.7, scenario.unheard_guards.clear)

        def arrive(report: KeepAlive, scenario=scenario, deliver=deliver) -> None:
            scenario.unheard_guards.clear()
            deliver("n2", "n1", report)
            scenario.unheard_guards.add("n2")

        for number, report in enumerate(delayed[:4]):
            scenario.later(0.15 + 0.1 * number, partial(arrive, report))
        assert_keeps_the_group(scenario, "n2", 1.0)


def test_resumed_active_keeps_the_group_if_it_reaches_only_the_router_for_a_while() -> None:
    for seed in SEEDS:
        scenario = start_pair(GATEWAY, seed)
        pause_past_takeover(scenario, has_tiebreaker=True, store_delay=99)
        scenario.split_network()
        scenario.later(6, scenario.repair_everything)
        scenario.active_after(12)
        assert find_serving_nodes(scenario) == ["n1"]


def test_resumed_active_keeps_the_group_if_it_has_echoes_but_no_heartbeats() -> None:
    """The router's assumption is violated as well, and the leader sees the same reports as without a pause."""
    for seed in SEEDS:
        scenario = start_pair(GATEWAY, seed)
        pause_past_takeover(scenario, has_tiebreaker=False)
        assert_keeps_the_group(scenario, "n1", 3.5)


@pytest.mark.parametrize("has_heartbeats", [False, True])
@pytest.mark.parametrize("leader", ["n1", "n2"])
def test_former_active_keeps_the_group_if_it_has_served_all_along(leader: str, has_heartbeats: bool) -> None:
    for seed in SEEDS:
        scenario = start_pair(GATEWAY, seed, leader)
        allow_two_holders(scenario)
        scenario.split_network()
        scenario.active_after(10.0)
        assert find_serving_nodes(scenario) == ["n1", "n2"]
        if has_heartbeats:
            scenario.network.repair()
        scenario.world.cuts.clear()
        assert_keeps_the_group(scenario, "n1", 1.0 if has_heartbeats else 6.0)
        assert find_reported_losers(scenario) == ({"n2"} if has_heartbeats else set())


# ---------------------------------------------------------------------- What becomes of the writes to a directory


class ResumedAgent:
    """Passes the requests of n1's primary through the real handler. A leader exists, and the guard refuses the flag."""

    def __init__(self, world: ScriptedWorld, data_dir: Path) -> None:
        self._store, self._node = world.store, world.nodes["n1"]
        context = SimpleNamespace(
            local=SimpleNamespace(node="n1", is_two_node=True, can_take_over=True, data_dir=data_dir, run_dir=data_dir),
            cache=SimpleNamespace(groups={}, cluster_generation=0),
            store=self,
            is_overridden=lambda group: False,
            is_thawed_to_stop=lambda group: False,
            has_leader=lambda: True,
            set_standalone=self.set_standalone,
        )
        self._handler = StoreRequestHandler(context, "shop", list, lambda state: False)

    async def set_standalone(self, group: str, standalone: bool) -> bool:
        raise Refused("the arbiter is unusable")

    async def change_copy_set(
        self, request: api_pb2.ChangeCopySetRequest, timeout: float
    ) -> api_pb2.ChangeCopySetResponse:
        change = _change_from_request(request)
        response = self._store.commit(self._node.process, request.node, request.epoch, change, request.generation)
        return api_pb2.ChangeCopySetResponse(copies=in_sync_set_message(response.record), refused=response.refusal)

    def request(self, change: Change, generation: int, on_response: Callable[[StoreResponse], None]) -> None:
        node = self._node
        state = State(Role.WRITING, node.incarnation, copies=node.primary.in_sync_set.record)
        reply = anyio.run(self._handler.handle, StoreRequest(1, change, generation), state, node.epoch)
        node.process.later(0.01, partial(on_response, StoreResponse(reply.copies, reply.refused)))


def write_on(world: ScriptedWorld, node: str) -> None:
    """Overwrite the common file, and create one that only this node has. Everything must be acknowledged."""
    assigned, world.store.node = world.store.node, node  # The script writes on the assigned node.
    assert world.write("common", f"{node}a")
    assert world.create(node)
    assert world.write(node, f"{node}b")
    assert world.flush("common")
    assert world.flush(node)
    world.store.node = assigned


@pytest.fixture(params=[1, 30], ids=["short takeover", "long takeover"])
def world(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ScriptedWorld:
    """Return a world in which n1 has just resumed. The store does not know that n2 has taken over and written."""
    world = ScriptedWorld(policy=ARBITER)
    store, n1, n2 = world.store, world.nodes["n1"], world.nodes["n2"]
    world.placement_enabled = False
    assert store.node == "n1"
    assert world.create("common")
    world.run(8)
    monkeypatch.setattr(world.history, "check", lambda *_: None)  # It assumes a single history.
    monkeypatch.setattr(world.history, "_guarantee", partial(count_confirmation, world))
    n1.process.suspended_until = world.clock.now + 20 + request.param
    store.alone, store.token_holder = True, "n1"
    store.taken_over_by, store.override_epoch = "n2", store.epoch + 1
    n2.start_worker(store.override_epoch, store.copy_set, won_arbitration=True)
    world.run(1)
    write_on(world, "n2")
    n1.primary.in_sync_set._store = ResumedAgent(world, tmp_path)
    world.run(n1.process.suspended_until - world.clock.now)
    return world


def count_confirmation(world: ScriptedWorld, *_: object) -> None:
    world.history.confirmations += 1


def assert_quarantined_and_reported(world: ScriptedWorld, loser: str, winner: str, *, reboots: bool) -> None:
    """Make ``loser`` a receiver, and check the result of its resync."""
    node, diverged_from, whole_copies = world.nodes[loser], [], []

    def keep_whole(is_ahead: bool, on_done: Callable[[], None]) -> None:
        whole_copies.append(is_ahead)
        on_done()

    if reboots:
        node.crash()
        node.boot()
    else:
        node.start_worker()
    node.receiver.on_divergence, node.receiver.keep_whole = diverged_from.append, keep_whole
    acknowledged_since: list[int] = []
    node.receiver.on_acknowledged_alone = acknowledged_since.append
    world.store.alone = False
    world.run(10)
    world.wait_until_in_sync()
    assert world.compare_replicas()
    assert (world.read_text(loser, loser), world.read_text("common", loser) == f"{loser}a") == ("", False)
    assert {f"{loser}a", f"{loser}b"} <= set(world.backup_text(loser).split())
    assert (set(diverged_from), any(whole_copies)) == ({winner}, True)
    assert len(set(acknowledged_since)) == 1, "a user is asked about the writes, once"


def test_resumed_active_acknowledges_writes_to_a_directory_while_a_takeover_is_unpublished(
    world: ScriptedWorld,
) -> None:
    write_on(world, "n1")
    assert world.members().keys() == {"n1"}
    assert [world.read_text("common", node) for node in world.nodes] == ["n1a", "n2a"]


@pytest.mark.parametrize("reboots", [False, True])
@pytest.mark.parametrize("has_written", [False, True])
def test_writes_of_the_takeover_are_quarantined_if_the_resumed_active_keeps_the_group(
    world: ScriptedWorld, has_written: bool, reboots: bool
) -> None:
    if has_written:
        write_on(world, "n1")
    assert_quarantined_and_reported(world, "n2", "n1", reboots=reboots)


@pytest.mark.parametrize("reboots", [False, True])
def test_writes_of_the_resumed_active_are_quarantined_if_the_takeover_stands(
    world: ScriptedWorld, reboots: bool
) -> None:
    write_on(world, "n1")
    world.store.node, world.store.epoch = "n2", world.store.override_epoch
    assert_quarantined_and_reported(world, "n1", "n2", reboots=reboots)


@pytest.mark.parametrize("reboots", [False, True])
def test_stored_drop_outranks_the_takeover_if_both_nodes_stop(world: ScriptedWorld, reboots: bool) -> None:
    write_on(world, "n1")
    store, metadata = world.store, [node.metadata_dir.current.metadata for node in world.nodes.values()]
    assert resolve_divergence(store.copy_set, metadata) is store.copy_set
    store.alone, store.taken_over_by = False, ""
    store.epoch += 1
    world.nodes["n1"].start_worker(store.epoch)
    assert_quarantined_and_reported(world, "n2", "n1", reboots=reboots)
