"""Test random placement rules under random faults, commands and lost writes.

After every step, groups that must be apart run on different nodes, and no follower begins to start while its anchor
runs elsewhere. Once all is repaired, placement comes to rest, obeys the rules, and leaves no group out that could run.
A failing seed replays exactly: ``pytest -k 'seed17'``.
"""

import random
from collections.abc import Iterator
from dataclasses import replace

import pytest

from hasys.model.cluster_view import ClusterView
from hasys.model.placement_records import Phase
from hasys.placement import what_if
from hasys.placement.decide import decide
from hasys.placement.decision import Decision
from hasys.placement.group_redundancy_check import explain_not_redundant
from tests.proofs import proves
from tests.scenarios import world as world_module
from tests.scenarios.language import Interpreter
from tests.scenarios.world import STEP_SECONDS, World
from tests.sim.seeds import seed_range

pytestmark = proves("K4")

SEEDS = seed_range(2)
NODES = ("n1", "n2", "n3")
GROUPS = ("a", "b", "c", "d")
COMMANDS = (
    "do switchover {g}", "do switchover {g} to {n}", "do failover {g} to {n}", "do drain on {n}", "do stop {g}",
    "do start {g}",
)  # fmt: skip
FAULTS = (
    *COMMANDS, *COMMANDS, "do drain on {n} because shutdown", "do undrain on {n}", "do pause {g}", "do resume {g}",
    "do retry {g}", "do resolve {g} on {n} as standby", "power-off {n}", "power-on {n}", "isolate {n}",
    "drop-incoming {n}", "heal {n}", "kill-agent {n}", "start-agent {n}", "freeze {n}", "lose leader",
    "break {g}-app on {n}: exit code 1", "block-stop {g}-app on {n}", "network {n} gateway", "network {n} healthy",
)  # fmt: skip


def random_cluster(rng: random.Random) -> Interpreter:
    """Return a running cluster whose groups have random nodes and random rules without cycles or contradictions."""
    interpreter = Interpreter()
    interpreter.execute("cluster n1 n2 n3 w:Witness v:Witness")
    for node in NODES:
        interpreter.execute(f"watchdog {node} 2s")
    roots: dict[str, str] = {}
    for name in rng.sample(GROUPS, len(GROUPS)):
        nodes = " ".join(f"{node}:{rng.randrange(3)}" for node in rng.sample(NODES, rng.choice([2, 3, 3])))
        interpreter.execute(f"group {name} {nodes} stop=2s {rng.choice(['', 'failback=2s'])} with {name}-app")
        anchor = rng.choice(list(roots)) if roots and rng.random() < 0.4 else ""
        root = roots.get(anchor, name)
        kinds = ["apart", "", ""] if anchor else ["apart", "apart", "prefer", "avoid", ""]
        chosen = {other: rng.choice(kinds) for other in roots if roots[other] != root} | {anchor: "with"}
        rules = (
            f"{kind}={','.join(other for other in chosen if chosen[other] == kind)}"
            for kind in dict.fromkeys(kind for other, kind in chosen.items() if other and kind)
        )
        interpreter.execute(f"rules of {name} {' '.join(rules)}")
        roots[name] = root
    interpreter.execute("advance 2.5s")
    return interpreter


class ConflictingStore:
    """Drops some transactions of each decision, as conflicts with other writers do."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._conflict_at = -1.0

    def decide(self, view: ClusterView) -> Decision:
        if view.now == self._conflict_at:
            return Decision((), view.now + STEP_SECONDS / 2)  # The agents see the partial result first.
        decision = decide(view)
        written = tuple(change for change in decision.changes if self._rng.random() > 0.3)
        if written == decision.changes:
            return decision
        self._conflict_at = view.now
        return Decision(written, view.now + STEP_SECONDS / 2)


def advance(world: World, seconds: float) -> None:
    """Advance the time, and check that no follower begins to start while its anchor still runs on another node."""
    for _ in range(round(seconds / STEP_SECONDS)):
        before = set(_running(world))
        assigned = {name: group.assignment.node for name, group in world.groups.items()}
        world.advance(STEP_SECONDS)
        for name, node in set(_running(world)) - before:
            anchor = world.groups[name].rules.with_group
            elsewhere = [other for group, other in _running(world) if group == anchor and other != node]
            # An anchor that has just been assigned elsewhere takes its follower along in the next write.
            assert not elsewhere or assigned[anchor] != node, f"{world.now}: {name} starts on {node} without {anchor}"


def _running(world: World) -> Iterator[tuple[str, str]]:
    return ((name, m.name) for m in world.machines.values() for name, states in m.running.items() if states)


def active_nodes(interpreter: Interpreter) -> dict[str, str]:
    return dict(_running(interpreter.world))


def inject(interpreter: Interpreter, line: str) -> None:
    world, command = interpreter.world, line.split()[0]
    if command in ("power-off", "power-on", "freeze", "kill-agent", "start-agent"):
        machine = world.machines[line.split()[1]]
        if machine.up == (command == "power-on") or (command == "freeze" and machine.reset_at is not None):
            return
    elif command == "do" and not world.has_leader:
        return
    world.log(f">>> {line}")
    interpreter.execute(line)


def repair_all(interpreter: Interpreter) -> None:
    world = interpreter.world
    for machine in world.machines.values():
        machine.unreachable = machine.drops_incoming = False
        machine.broken.clear()
        machine.stuck.clear()
        machine.networks.clear()
        if not machine.up or machine.reset_at is not None:
            world.boot(machine.name)
        machine.agent_running, machine.agent_gone_at = True, None
    for lines in ([f"undrain on {n}" for n in NODES], *([f"{op} {g}" for g in GROUPS] for op in ("resume", "start"))):
        advance(world, 1.5)
        for line in lines:
            inject(interpreter, f"do {line}")
    advance(world, 3)
    for line in (f"do {op} {name}" for name in GROUPS for op in ("start", "retry")):
        inject(interpreter, line)


def allowed_nodes(world: World, name: str) -> list[str]:
    """Return the nodes that the group's rules allow, given where the other groups are."""
    group, nodes = world.groups[name], {other: group.assignment.node for other, group in world.groups.items()}
    return [
        node
        for node in group.nodes_by_priority
        if nodes.get(group.rules.with_group, node) == node and all(nodes[g] != node for g in group.rules.apart_from)
    ]


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS, ids=[f"seed{s}" for s in SEEDS])
def test_rules_hold_under_faults_and_placement_comes_to_rest(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(seed)
    interpreter = random_cluster(rng)
    world = interpreter.world
    monkeypatch.setattr(world_module, "decide", ConflictingStore(rng).decide)
    try:
        for _ in range(20):
            inject(interpreter, rng.choice(FAULTS).format(g=rng.choice(GROUPS), n=rng.choice(NODES)))
            advance(world, rng.choice([0.01, 0.05, 0.3, 1, 2]))
        repair_all(interpreter)
        advance(world, 12)
        settled = {name: group.assignment for name, group in world.groups.items()}
        advance(world, 6)
        assert {name: group.assignment for name, group in world.groups.items()} == settled
        assert world.operations == {}
        for name, group in world.groups.items():
            if allowed := allowed_nodes(world, name):
                assert (group.phase, group.record.placement_wait) == (Phase.RUNNING, ""), name
                assert active_nodes(interpreter)[name] in allowed
            else:
                assert name not in active_nodes(interpreter)
                assert group.assignment.stopped or "must run" in group.record.reason
    except AssertionError as error:
        rules = {name: group.rules for name, group in world.groups.items()}
        error.add_note("\n".join([*world.output[-80:], str(rules)]))
        raise


@pytest.mark.parametrize("seed", SEEDS, ids=[f"seed{s}" for s in SEEDS])
def test_prediction_and_redundancy_match_a_node_loss(seed: int) -> None:
    rng = random.Random(1000 + seed)
    interpreter = random_cluster(rng)
    world, lost = interpreter.world, rng.choice(NODES)
    world.groups = {name: replace(group, failback=None) for name, group in world.groups.items()}
    view, before = world.view(), active_nodes(interpreter)
    expected = before | {name: prediction.node for name, prediction in what_if.predict_node_loss(lost, view).items()}
    redundant = {g for g, node in before.items() if node == lost and not explain_not_redundant(view.groups[g], view)}
    world.power_off(lost)
    advance(world, 4)
    after = {name: node for name, node in active_nodes(interpreter).items() if name in before}
    assert after == {name: node for name, node in expected.items() if node}, "\n".join(world.output[-40:])
    assert redundant <= after.keys(), "\n".join(world.output[-40:])


@pytest.mark.parametrize("seed", SEEDS, ids=[f"seed{s}" for s in SEEDS])
def test_planned_move_stops_no_other_group_and_is_predicted(seed: int) -> None:
    rng = random.Random(2000 + seed)
    interpreter = random_cluster(rng)
    world = interpreter.world
    world.groups = {name: replace(group, failback=None) for name, group in world.groups.items()}
    line = rng.choice(["do switchover {g}", "do switchover {g} to {n}", "do drain on {n}"])
    line, before = line.format(g=rng.choice(GROUPS), n=rng.choice(NODES)), active_nodes(interpreter)
    _, predictions = what_if.predict_operation(interpreter.parse_operation(line), world.view())
    inject(interpreter, line)
    advance(world, 1)
    expected = before | {name: prediction.node for name, prediction in predictions.items()}
    assert active_nodes(interpreter) == {g: node for g, node in expected.items() if node}, "\n".join(world.output[-40:])
    assert before.keys() <= active_nodes(interpreter).keys(), "\n".join(world.output[-40:])
    assert world.operations == {}
