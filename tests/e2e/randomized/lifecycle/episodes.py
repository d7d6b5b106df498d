"""An episode: faults that stay are added one by one and then repaired, and hasys is compared with the control."""

import json
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from random import Random

from hasys.util.waiting import Attempts
from tests.e2e.randomized.lifecycle import availability, checks, evidence, faults, steps
from tests.e2e.randomized.lifecycle.availability import DEFICIT_SECONDS, RECOVERY_SECONDS, Damage, Situation
from tests.e2e.randomized.lifecycle.faults import Injection
from tests.e2e.randomized.lifecycle.topologies import DR_NODE, DR_SITE
from tests.e2e.randomized.lifecycle.workloads import Workload
from tests.e2e.randomized.lifecycle.world import AnnouncedLoss, World

OBSERVATION_SECONDS = 15.0
"""The shortest observation of a fault. A fence that follows the agent's grace time falls within it."""
ABSENCE_SECONDS = 80.0
"""The time after which three voters have adapted to the loss of one. An earlier second loss counts as simultaneous."""
SERVICE_FAILOVER_SECONDS = 90.0
"""The limit for a service that fails on a healthy node. hasys first restarts it there, as a single server would."""
_STEADY_SECONDS, _STEADY_AFTER_OUTAGE_SECONDS = 4.0, 20.0
_MAX_OBSERVATION_SECONDS = 150.0


class Episode:
    """Runs once. An outage is recorded in ``world.outages``, so that the run goes on. Other violations end it."""

    def __init__(self, world: World, rng: Random, injections: Sequence[Injection], records: Path | None = None) -> None:
        self._world, self._rng, self._injections, self._records = world, rng, injections, records
        self._damage: dict[str, Damage] = {}
        self._holders: dict[str, str] = {}
        """The node that last served each group."""
        self._faults = ExitStack()
        self._injected: tuple[str, ...] = ()

    def run(self) -> None:
        world, began = self._world, time.monotonic()
        assert world.watch
        try:
            self._gather_groups()
            with self._faults:
                self._add_all()
                world.log("  repair")
            self._check_repaired()
        finally:  # No lesser violation may hide these.
            world.watch.assert_never_two(began)
            checks.check_one_holder(world, began)

    def _add_all(self) -> None:
        try:
            for injection in self._injections:
                if not self._add(injection):
                    break
        except Exception:
            self._save_evidence("before-repair")
            raise

    def _check_repaired(self) -> None:
        world = self._world
        self._damage.clear()
        world.unreadable.clear()
        if down := self._compare(time.time(), _STEADY_SECONDS):
            self._report(f"{down} stayed down after the repair")
        # The manager cannot see that writes are slow or fail inside a service that keeps running.
        world.unreportable.update(workload.name for workload in world.workloads)
        world.commands.clear()
        steps.restore(world, self._rng)
        if world.commands:
            self._report(f"the repaired cluster needed commands: {world.commands}")

    def _gather_groups(self) -> None:
        """Bring all groups to one node of the first site, so that the roles have one meaning."""
        world = self._world
        if (status := world.leading_status()) and status["cluster"]["home"] == DR_SITE:
            steps.move_site(world, DR_NODE, "n1")
            steps.restore(world, self._rng)
        actives = {workload.name: world.active(workload.name) for workload in world.workloads}
        node = "n2" if set(actives.values()) == {"n2"} else "n1"
        for group in (group for group, active in actives.items() if active != node):
            world.command(node, "switchover", group, "--to", node, "--timeout", "90s")
            steps.restore(world, self._rng)
        is_redundant = bool(world.topology.tiebreaker)
        self._holders = {group: world.cluster.wait_settled(group, redundant=is_redundant) for group in actives}
        checks.eventually(self._silent_controls, "the controls did not serve")

    def _silent_controls(self) -> str:
        pairs = ((control, w) for control in self._world.controls.values() for w in self._world.workloads)
        return ", ".join(f"{w.name} on {c.machine.name}" for c, w in pairs if not _is_steady(c.acknowledgements(w)))

    def _add(self, injection: Injection) -> bool:
        """Inject one more fault, and return whether hasys has kept the rule."""
        world, fault, holders, before = self._world, injection.fault, dict(self._holders), dict(self._damage)
        active = holders[world.workloads[0].name]
        members = active, availability.other_node(active), world.topology.tiebreaker, DR_NODE
        names = [members[faults.TARGETS.index(target)] for target in injection.targets]
        world.log(f"  {injection} ({', '.join(names)})")
        if fault.prepare:
            fault.prepare(world, names)
        since, pids = time.time(), self._service_pids()
        self._faults.enter_context(fault.inject(world, names))
        self._injected += (injection.name,)
        world.unreadable.update(names if fault.damage and "disk" in injection.name else ())
        self._damage |= {name: max(fault.damage, before.get(name, Damage.NONE)) for name in names}
        self._damage |= {name: Damage.SERVER for name in world.cluster.members if name not in world.powered()}
        is_long = fault.is_gradual or (world.topology.witness and fault.damage)
        expects_failover = fault.needs_failover and names == [active] and not any(before.values())
        if down := self._compare(since, ABSENCE_SECONDS if is_long else OBSERVATION_SECONDS, expects_failover):
            situations = (Situation(world.topology, holders[g], before, self._damage, self._injected) for g in down)
            cases = {fault.listed_case or situation.listed_case() for situation in situations}
            if None in cases or cases & fault.excluded_cases:
                return self._report(f"{down} stayed down while the control served")
            world.log(f"    listed: {', '.join(case.value for case in cases if case)}")
            if problem := self._recover(down):
                return self._report(problem)
        if fault.keeps_processes and self._service_pids() != pids:
            return self._report(f"the services were restarted: {pids} became {self._service_pids()}")
        if all(_is_steady(workload.acknowledgements()) for workload in world.workloads):
            checks.check_data(world, checks.check_status(world))
        return True

    def _compare(self, since: float, seconds: float, expects_failover: bool = False) -> list[str]:
        """Observe for at least ``seconds``, until the outcome is clear. Return the groups that broke the rule."""
        world, earliest_end = self._world, time.time() + seconds
        nodes = {workload.name: self._surviving_node(self._holders[workload.name]) for workload in world.workloads}
        limit = SERVICE_FAILOVER_SECONDS if expects_failover else DEFICIT_SECONDS
        if expects_failover:
            nodes = {group: availability.other_node(node) for group, node in nodes.items()}
        deficits: dict[str, float] = {}

        def is_decided(workload: Workload) -> bool:
            control, own = world.controls[nodes[workload.name]].acknowledgements(workload), workload.acknowledgements()
            deficits[workload.name] = availability.deficit(control, own, since)
            is_control_down = max(control, default=0.0) < time.time() - OBSERVATION_SECONDS and bool(self._damage)
            steady = _STEADY_AFTER_OUTAGE_SECONDS if deficits[workload.name] > 1 else _STEADY_SECONDS
            is_settled = time.time() >= earliest_end and (_is_steady(own, steady) or is_control_down)
            return is_settled or deficits[workload.name] >= limit

        for _ in Attempts(_MAX_OBSERVATION_SECONDS, 1.0):
            if all([*map(is_decided, world.workloads)]):
                break
        self._update_holders()
        for workload in world.workloads:
            state = (
                f"serves on {self._holders[workload.name]}" if _is_steady(workload.acknowledgements()) else "is down"
            )
            world.log(f"    {workload.name} {state}; only the control served for {deficits[workload.name]:.1f} s")
        return [group for group, behind in deficits.items() if behind >= limit]

    def _surviving_node(self, preferred: str, limit: Damage = Damage.SERVER) -> str:
        nodes = (preferred, *self._world.cluster.nodes)
        return next((node for node in nodes if self._damage.get(node, Damage.NONE) < limit), preferred)

    def _update_holders(self) -> None:
        assert self._world.watch
        for workload in self._world.workloads:
            if "dr" in workload.serving_sites(time.time() - _STEADY_SECONDS):
                self._holders[workload.name] = DR_NODE
            for node, probes in self._world.watch.asked(workload.addresses["home"], time.monotonic() - 1).items():
                if any(probe.received for probe in probes):
                    self._holders[workload.name] = node

    def _service_pids(self) -> Mapping[str, list[int]]:
        machine = self._world.cluster.machine
        return {w.name: machine(self._holders[w.name]).processes(w.program) for w in self._world.workloads}

    def _recover(self, groups: Sequence[str]) -> str:
        """Do what an administrator does in a listed case, and describe what has failed."""
        world, usable = self._world, self._surviving_node(self._holders[groups[0]], Damage.HASYS)
        node = self._surviving_node(usable, Damage.VOTE)
        broken = [name for name in world.powered() if self._damage.get(name) and name != node]
        self._faults.enter_context(faults.away(world, broken))  # The command asks to confirm that they are off.
        self._damage |= dict.fromkeys(broken, Damage.SERVER)
        command = ("recover", "--config", world.config(node))
        plan = world.command(node, *command, "--dry-run", "-o", "json")
        if not plan.out.startswith("{"):
            return f"hasys recover has no plan: {plan.err}"
        risks = [(step, risk) for step in json.loads(plan.out)["steps"] for risk in step["risks"]]
        at_risk = {risk.get("group") or step["group"] for step, risk in risks if risk["kind"].endswith("Loss")}
        accept = ["--accept-loss"] if any(risk["kind"] == "DataLoss" for _, risk in risks) else []
        began = time.time()
        # A replica at another site lags by up to two batches.
        losses = [AnnouncedLoss(group, world.in_sync_at - 60, began) for group in at_risk]
        world.losses += losses
        world.accepted_losses += losses
        if (result := world.command(node, *command, "--yes", *accept)).status:
            return f"hasys recover failed: {result.err}"
        self._compare(time.time(), _STEADY_SECONDS)
        for workload in (workload for workload in world.workloads if workload.name in groups):
            times = workload.acknowledgements()
            if not (_is_steady(times) and any(began < moment <= began + RECOVERY_SECONDS for moment in times)):
                return f"{workload.name} did not serve within {RECOVERY_SECONDS:g} s of hasys recover"
            world.log(
                f"    {workload.name} served {min(t for t in times if t > began) - began:.1f} s after the command"
            )
        return ""

    def _report(self, problem: str) -> bool:
        world = self._world
        world.outages.append(f"--fault {','.join(map(str, self._injections))}  # {problem}")
        world.log(f"OUTAGE: {world.outages[-1]}")
        if (node := self._surviving_node("n1", Damage.VOTE)) in world.powered():
            world.log(f"{node}# hasys status\n{world.output(node, 'status')}")
        self._save_evidence(f"outage-{len(world.outages)}")
        return False

    def _save_evidence(self, name: str) -> None:
        if self._records is not None:
            broken = [node for node, damage in self._damage.items() if damage is Damage.SERVER]
            evidence.save(self._world, self._records / name, broken)


def _is_steady(acknowledgements: Sequence[float], seconds: float = _STEADY_SECONDS) -> bool:
    now = time.time()
    return availability.has_served(acknowledgements, now - seconds, now)
