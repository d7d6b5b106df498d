"""Test random faults and commands. The invariants hold after every step, and every group runs once all is repaired.

A failing seed replays exactly: ``pytest -k 'seed17'``.
"""

import random

import pytest

from hasys.model.placement_records import Phase
from tests.proofs import proves
from tests.scenarios.language import Interpreter
from tests.sim.seeds import seed_range

pytestmark = proves("S1b", "S5")

SEEDS = seed_range(3)
NODES = ("n1", "n2", "n3")
FAULTS = (
    "power-off {n}", "power-on {n}", "isolate {n}", "drop-incoming {n}", "heal {n}", "kill-agent {n}",
    "start-agent {n}",
    "break web-app on {n}: exit code 1", "block-stop web-app on {n}", "unblock-stop web-app on {n}", "lose leader",
    "do switchover web", "do switchover web to {n}", "do failover web to {n}", "do drain on {n}",
    "do drain on {n} because shutdown", "do undrain on {n}", "do pause web", "do resume web", "do retry web",
    "do stop web", "do start web", "do stop shop",
    "do resolve web on {n} as active", "do resolve web on {n} as standby", "lose quorum", "regain quorum",
    "fill disk of {n}", "free disk of {n}", "precondition shop on {n} fails: precondition replica: 3",
    "precondition shop on {n} passes", "freeze {n}",
)  # fmt: skip


def run_history(seed: int) -> Interpreter:
    """Run twenty random faults or commands, about one per second on average."""
    rng = random.Random(seed)
    interpreter = Interpreter()
    interpreter.execute("cluster n1 n2 n3 w:Witness")
    for node in NODES:
        interpreter.execute(f"watchdog {node} 4s")
    interpreter.execute("group web n1:100 n2:50 n3:10 stop=3s with web-ip web-app extra~")
    interpreter.execute("group db n2:100 n1:50 with db-app")
    interpreter.execute("group shop n1:100 n3:50 limit=2/10s/15s failback=5s reboots with shop-ip")
    interpreter.execute("group empty n3:100 n1:50")
    for _ in range(20):
        interpreter.execute(f"advance {rng.choice(['50ms', '300ms', '1s', '3s'])}")
        _update_replicas(interpreter, rng)
        line = rng.choice(FAULTS).format(n=rng.choice(NODES))
        if line.split()[0] in ("power-off", "power-on", "freeze", "kill-agent", "start-agent"):
            _execute_if_applicable(interpreter, line)
        elif line.startswith("do ") and not interpreter.world.has_leader:
            continue
        else:
            interpreter.execute(line)
    return interpreter


def _update_replicas(interpreter: Interpreter, rng: random.Random) -> None:
    """Record the Active of ``db`` as the primary, sometimes with a synchronous standby.

    No other node may get the group.
    """
    group = interpreter.world.groups["db"]
    if group.phase is Phase.RUNNING and not group.is_moving:
        standby = next(node for node in ("n1", "n2") if node != group.assignment.node)
        interpreter.execute(f"replicas db {group.assignment.node} {rng.choice([standby, ''])}".strip())


def _execute_if_applicable(interpreter: Interpreter, line: str) -> None:
    """Execute a command only if it fits the machine's power state: ``power-on`` if it is off, any other if it is on."""
    machine = interpreter.world.machines[line.split()[1]]
    if machine.up != line.startswith("power-on"):
        interpreter.execute(line)


def repair_all(interpreter: Interpreter) -> None:
    """Repair every fault and undo every operator command."""
    world = interpreter.world
    for machine in world.machines.values():
        machine.unreachable = machine.drops_incoming = False
        machine.disk_full = False
        machine.broken.clear()
        machine.stuck.clear()
        if not machine.up or machine.reset_at is not None:
            world.power_off(machine.name)
            world.boot(machine.name)
        machine.agent_running, machine.agent_gone_at = True, None
    if not world.quorum:
        world.set_quorum(True)
    world.advance(3)
    undrained = [f"do undrain on {n}" for n in NODES]
    for line in (
        *undrained,
        "do resume web",
        "do start web",
        "do start shop",
        "precondition shop on n1 passes",
        "precondition shop on n3 passes",
    ):
        interpreter.execute(line)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS, ids=[f"seed{s}" for s in SEEDS])
def test_every_group_runs_again_after_all_faults_are_repaired(seed: int) -> None:
    interpreter = run_history(seed)
    repair_all(interpreter)
    interpreter.world.advance(90)

    phases = {name: (group.phase, group.record.reason) for name, group in interpreter.world.groups.items()}
    assert phases == dict.fromkeys(phases, (Phase.RUNNING, "")), "\n".join(interpreter.world.output[-60:])
    assert interpreter.world.operations == {}, "every operation has an end"
    before = {name: group.assignment.previous_node for name, group in interpreter.world.groups.items()}
    assert before == dict.fromkeys(before, ""), "who is out of a group is forgotten: a deletion waits for that"


def test_history_replays_exactly() -> None:
    assert run_history(3).world.output == run_history(3).world.output
