"""Test that the leader's what-if predictions match what then happens."""

import random

import pytest

from hasys.model.placement_records import OperationState, ResourceState
from hasys.placement import what_if
from tests.proofs import proves
from tests.scenarios.language import Interpreter
from tests.sim.seeds import seed_range

pytestmark = proves("J2")

SEEDS = seed_range(2)
NODES = ("n1", "n2", "n3")
SETUP_COMMANDS = (
    "power-off {n}", "do drain on {n}", "do pause web", "do pause db",
    "precondition web on {n} fails: precondition replica: 3", "precondition db on {n} fails: precondition replica: 3",
    "network {n} gateway", "network {n} link", "kill-agent {n}",
    "do switchover web", "do switchover db to {n}", "disarm {n}", "do stop web",
)  # fmt: skip
"""A random subset of these commands runs before the prediction."""


def random_cluster(rng: random.Random) -> Interpreter:
    interpreter = Interpreter()
    interpreter.execute("cluster n1 n2 n3 w:Witness v:Witness")
    interpreter.execute("group web n1:100 n2:50 n3:10 with web-ip web-app")
    interpreter.execute("group db n2:100 n1:50 limit=1/10s/60s with db-app")
    interpreter.execute("group shop n1:100 n3:50 manual with shop-ip")
    interpreter.execute("group pair n3:100 n1:50 with pair-ip")
    interpreter.execute("advance 3s")
    for line in rng.sample(SETUP_COMMANDS, rng.randrange(4)):
        interpreter.execute(line.format(n=rng.choice(NODES)))
        interpreter.execute("advance 11s")
    return interpreter


def active_nodes(interpreter: Interpreter) -> dict[str, str]:
    """Return, for each group, the node on which any of its resources is running."""
    running = {
        (name, m.name): m.running.get(name, {})
        for m in interpreter.world.machines.values()
        for name in interpreter.world.groups
    }
    return {
        name: node
        for (name, node), resources in running.items()
        if any(s is ResourceState.RUNNING for s, _ in resources.values())
    }


@pytest.mark.parametrize("seed", SEEDS, ids=[f"seed{s}" for s in SEEDS])
def test_prediction_of_node_loss_is_correct(seed: int) -> None:
    rng = random.Random(seed)
    interpreter = random_cluster(rng)
    world = interpreter.world
    lost = rng.choice([m.name for m in world.machines.values() if m.up])
    view, before = world.view(), active_nodes(interpreter)
    predictions = what_if.predict_node_loss(lost, view)
    assert world.view() == view, "who asks changes nothing"
    if view.nodes[lost].seen.needed:
        interpreter.execute("lose quorum")
    world.power_off(lost)
    interpreter.execute("advance 3s")
    expected = {**before, **{name: prediction.node for name, prediction in predictions.items()}}
    assert active_nodes(interpreter) == {name: node for name, node in expected.items() if node}, "\n".join(
        world.output[-40:]
    )


@pytest.mark.parametrize("seed", SEEDS, ids=[f"seed{s}" for s in SEEDS])
def test_prediction_of_link_loss_is_correct(seed: int) -> None:
    rng = random.Random(2000 + seed)
    interpreter = random_cluster(rng)
    node = rng.choice([name for name in NODES if interpreter.world.machines[name].up])
    before = active_nodes(interpreter)
    predictions = what_if.predict_link_loss((node, "eth0"), interpreter.world.view())
    interpreter.execute(f"network {node} link")
    interpreter.execute("advance 3s")
    expected = {**before, **{name: prediction.node for name, prediction in predictions.items()}}
    assert active_nodes(interpreter) == {name: node for name, node in expected.items() if node}, "\n".join(
        interpreter.world.output[-40:]
    )


OPERATION_COMMANDS = (
    "switchover web", "switchover db to {n}", "failover web to {n}", "resolve web on {n} as standby", "retry db",
    "drain on {n}", "undrain on {n}", "stop web", "start web", "resume db", "fence-confirm on {n}",
)  # fmt: skip


@pytest.mark.parametrize("seed", SEEDS, ids=[f"seed{s}" for s in SEEDS])
def test_prediction_of_operation_is_correct(seed: int) -> None:
    rng = random.Random(1000 + seed)
    interpreter = random_cluster(rng)
    world, line = interpreter.world, rng.choice(OPERATION_COMMANDS).format(n=rng.choice(NODES))
    before = active_nodes(interpreter)
    record, predictions = what_if.predict_operation(interpreter.parse_operation(f"do {line}"), world.view())
    interpreter.execute(f"do {line}")
    interpreter.execute("advance 3s")
    expected = {**before, **{name: prediction.node for name, prediction in predictions.items()}}
    assert active_nodes(interpreter) == {name: node for name, node in expected.items() if node}, "\n".join(
        world.output[-40:]
    )
    failure_lines = [
        output_line
        for output_line in world.output
        if f"{line.split()[0]}-" in output_line and " FAILED " in output_line
    ]
    assert (record.state is OperationState.FAILED) <= bool(failure_lines), line
