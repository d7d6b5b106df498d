"""An administrator who does whatever hasys advises, while power fails and the servers boot in any order.

The administrator knows only the output of hasys, and never confirms that a running machine is off. ``ledger`` has the
rule that hasys must keep.
"""

import math
import re
import signal
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, nullcontext
from functools import partial
from pathlib import Path
from random import Random

from hasys.lab.cluster import runs
from hasys.lab.shell import LabError, until
from hasys.util.waiting import Attempts, wait_until
from tests.e2e.randomized.lifecycle import advice, checks, evidence, steps
from tests.e2e.randomized.lifecycle.advice import Command, PowerOn
from tests.e2e.randomized.lifecycle.checks import Violation
from tests.e2e.randomized.lifecycle.ledger import Consent, Ledger
from tests.e2e.randomized.lifecycle.topologies import Topology
from tests.e2e.randomized.lifecycle.workloads import INITIAL, Cache, Workload
from tests.e2e.randomized.lifecycle.world import World, running_world
from tests.support.lab.faults import network
from tests.support.messages import pattern

PATIENCE_SECONDS = 15.0
"""The time for which the administrator waits for the services after each step."""
REPAIR_SECONDS = 300.0
"""The time within which the advice must lead to full redundancy, once every machine is on."""
BATTERY_SECONDS = 180.0
DATE_TOLERANCE_SECONDS = 5.0
"""The time by which the date in a prompt may be later than the first write that is lost."""
_DARK_SECONDS, _ALONE_SECONDS, _CHOICE_SECONDS = 5.0, 10.0, 10.0
_MAX_COMMANDS_IN_A_ROW = 3
_FLAGS = re.compile(pattern("recover.not_confirmed", flags=re.compile(r"(--yes(?: --accept-loss)?)")))
_UNSAVED = re.compile(pattern("recover.frozen_programs"))
_QUESTION = "[y/N]"

STEPS = {
    "cut": "cut the power of the named members",
    "shutdown": "shut down the named members one after the other",
    "ups": "shut down all members at once",
    "dark-ups": "the same, after the switch has lost its power",
    "boot": "power on the named members in this order",
    "outdate": "let the others write without the named node, cut the power, and boot only that node",
    "advice": "do what the status advises",
    "recover": "run hasys recover on the named node, whatever else the status advises",
    "abandon": "cut the power of the running members, and boot the others",
    "put-back": "put a whole quarantine entry of the named groups, or of one group, back into service",
    "repair": "power on everything, and follow the advice until hasys reports no problem",
}


class Administrator:
    """Runs steps such as ``cut:n1+w`` on one cluster. Each raises :class:`Violation` if hasys breaks the rule."""

    def __init__(self, world: World, rng: Random) -> None:
        self._world, self._rng, self._members = world, rng, list(world.cluster.members)
        self._ledgers = {workload.name: Ledger() for workload in world.workloads}
        self._began = time.monotonic()
        self._is_serving = self._is_healthy = False
        self._is_split = False
        """Whether a recovery has left members behind that may not have learned of it yet."""
        self._interrupted: set[str] = set()
        """The groups for which a node has gone down since their last audit."""
        self._holders: dict[str, list[str]] = {}
        self._last_served: dict[tuple[str, str], set[int]] = {}
        """By group and node, the writes that the node had at its last audit."""
        self.put_back_count = 0
        self._stopped_alone = False
        """Whether the last shutdown may have found no replica to which the programs could save their state."""

    def draw_step(self) -> str:
        rng, on = self._rng, self._world.powered()
        off = [name for name in self._members if name not in on]

        def some(names: Sequence[str]) -> str:
            return "+".join(rng.sample(names, rng.randint(1, len(names))))

        weights = {f"boot:{some(off)}": 3} if off else {}
        if on:
            weights |= {f"cut:{some(on)}": 2, f"shutdown:{rng.choice(on)}": 1, "ups": 1, "dark-ups": 1}
        if self._is_healthy:
            weights |= {f"outdate:{rng.choice(self._world.cluster.nodes)}": 4, "put-back": 2}
        elif on:
            weights |= {"advice": 4 if self._is_serving else 12, "repair": 2}
            weights |= {"abandon": 6} if self._is_split and off else {}
        return rng.choices([*weights], [*weights.values()])[0]

    def run(self, step: str) -> None:
        name, _, targets = step.partition(":")
        self._is_healthy = False
        getattr(self, f"_{name.replace('-', '_')}")(*filter(None, targets.split("+")))
        self._audit()

    # Power.

    def _cut(self, *names: str) -> None:
        world = self._world
        if on := world.powered(names):
            self._audit_unseen_service()
            steps.power_off(world, on)
        if self._note_down(on) and Cache.name in self._ledgers:  # A single server would lose its memory too.
            self._ledgers[Cache.name].consents.append(Consent(-math.inf, time.time()))

    def _shutdown(self, *names: str) -> None:
        for name in self._world.powered(names):
            self._halt([name])

    def _ups(self) -> None:
        self._halt(self._world.powered())

    def _dark_ups(self) -> None:
        self._halt(self._world.powered(), is_dark=True)

    def _halt(self, names: Sequence[str], *, is_dark: bool = False) -> None:
        world = self._world
        roles = {name: "node" if name in world.cluster.nodes else "witness" for name in names}
        machines = {name: world.cluster.machine(name) for name in names}
        last = {"node": "agent", "witness": "witness"}
        until(lambda: all(machines[n].processes(last[roles[n]]) for n in names), 180, f"{names} to have booted")
        self._audit_unseen_service()
        if self._stopped_alone and set(world.powered(world.cluster.nodes)) - {*self._holders.get(Cache.name, ())}:
            self._holders.pop(Cache.name, None)  # The other server may have started first, too briefly for an audit.
        self._stopped_alone |= len(world.powered()) - len(names) < len(self._members) - 1
        self._note_down(names)
        with network.switch_off(world.lab) if is_dark else nullcontext():
            time.sleep(_DARK_SECONDS * is_dark)
            for machine in machines.values():
                (machine.root / "run/halt").touch()
            processes = [Path(f"/proc/{pid}") for n in names for pid in machines[n].kill(roles[n], signal.SIGTERM)]
            until(lambda: not any(map(Path.exists, processes)), BATTERY_SECONDS, f"{names} to shut down")
            for name in names:
                world.lab.power_off(name)

    def _note_down(self, names: Sequence[str]) -> bool:
        """Return whether one of these members is a server."""
        if has_node := not set(names).isdisjoint(self._world.cluster.nodes):
            self._interrupted.update(self._ledgers)
        return has_node

    def _boot(self, *names: str) -> None:
        time.sleep(steps.BOOT_SECONDS)
        for index, name in enumerate(name for name in names if name not in self._world.powered()):
            time.sleep(self._rng.choice((0, 0, 3, 10)) if index else 0)
            self._world.log(f"    power on {name}")
            self._world.lab.power_on(name)

    def _outdate(self, node: str) -> None:
        self._cut(node)
        self._audit()
        time.sleep(_ALONE_SECONDS)
        self._audit()
        self._cut(*self._members)
        self._boot(node)

    def _abandon(self) -> None:
        on = self._world.powered()
        self._cut(*on)
        self._boot(*self._shuffled([name for name in self._members if name not in on]))

    def _shuffled(self, names: Sequence[str]) -> list[str]:
        return self._rng.sample(names, len(names))

    # Advice.

    def _advice(self) -> None:
        world = self._world
        if not (terminals := world.powered(world.cluster.nodes)):
            return
        node = self._rng.choice(terminals)
        output = world.output(node, "status")
        world.log(f"    {node}# hasys status: {' '.join(output.split())[:700]}")
        for _ in range(_MAX_COMMANDS_IN_A_ROW):
            if not (possible := [item for item in advice.find_advice(output, self._members) if self._can_follow(item)]):
                return
            chosen = self._rng.choice(possible)
            if isinstance(chosen, PowerOn):
                self._boot(*self._shuffled(chosen.members))
                return
            node = chosen.node or node
            choice = self._rng.choice(world.cluster.nodes)
            output = self._type(node, [choice if word == advice.ANY_NODE else word for word in chosen.arguments])

    def _recover(self, node: str) -> None:
        checks.eventually(lambda: self._type(node, ["recover"]), "the recovery did not succeed", REPAIR_SECONDS, 2.0)

    def _can_follow(self, item: PowerOn | Command) -> bool:
        on = self._world.powered()
        if isinstance(item, PowerOn):
            return not set(item.members) <= set(on)
        if item.arguments[:3] == ("data", "quarantine", "resolve"):  # It only lists the choices.
            return False
        return item.node in ("", *on) and "--standalone" not in item.arguments  # These machines have no systemd.

    def _type(self, node: str, arguments: Sequence[str]) -> str:
        """Run a command and agree to its questions. Return its output if it has failed, because that has advice too."""
        world = self._world
        arguments = [*arguments, *(("--config", world.config(node)) if arguments[0] == "recover" else ())]
        self._audit_unseen_service()
        result = world.command(node, *arguments, feed="y\n", timeout=700)
        if flags := _FLAGS.search(result.err):
            if presumed_off := advice.find_presumed_off(result.out + result.err, self._members):
                if world.powered(presumed_off) and self._rng.random() < 0.5:
                    return ""
                self._cut(*presumed_off)
                self._is_split = True
            result = world.command(node, *arguments, *flags[1].split(), timeout=700)
            if not result.status:  # hasys has had the chance to ask, so it owes nothing that is missing now.
                self._interrupted.clear()
        output = result.out + result.err
        if flags or _QUESTION in output:
            world.log(f"    the whole dialog: {' '.join(output.split())}")
            self._record_consents(arguments, output)
        return output if result.status else ""

    def _record_consents(self, arguments: Sequence[str], prompt: str) -> None:
        """Note what a prompt has announced. A side that is discarded can have writes from before both of its dates."""
        chosen = advice.find_chosen_node(arguments, self._world.cluster.nodes)
        durable = _UNSAVED.sub("", prompt)  # Only the cache has unsaved writes.
        for group, ledger in self._ledgers.items():
            if not (dates := advice.find_loss_dates(prompt if group == Cache.name else durable, group)):
                continue
            if "--quarantine" in arguments:
                ledger.consents += [Consent(-math.inf, time.time())] if group in arguments else []
            elif chosen:
                kept = self._last_served.get((group, chosen), set())
                ledger.consents.append(Consent(-math.inf, time.time() + _CHOICE_SECONDS, kept))
            else:
                ledger.consents.append(Consent(min(dates) - DATE_TOLERANCE_SECONDS, time.time()))

    def _put_back(self, *groups: str) -> None:
        self._repair()
        workloads = {workload.name: workload for workload in self._world.workloads}
        for name in groups:
            if not self._put_back_entry(workloads[name]):
                raise Violation(f"no quarantine has an entry of {name} that can be put back")
        if not groups:
            any(self._put_back_entry(workloads[name]) for name in self._shuffled([*workloads]))

    def _put_back_entry(self, workload: Workload) -> bool:
        """Put the newest whole entry of a node back, and return whether there is one."""
        world = self._world
        for node in self._shuffled(world.cluster.nodes):
            for entry in reversed(world.list_quarantine(node)):
                command = ("data", "restore", workload.name, "--quarantine", entry["id"], "--node", node)
                if entry["group"] != workload.name or world.command(node, *command, "--dry-run").status:
                    continue
                numbers = world.export_entry(workload, node, entry["id"])
                if failure := self._type(node, command):
                    raise Violation(f"the quarantined data did not return into service: {failure}")
                self._repair()
                checks.eventually(partial(_describe_absent, workload, numbers), "the entry was not served")
                self.put_back_count += 1
                return True
        return False

    def _repair(self) -> None:
        self._boot(*self._shuffled(self._members))
        for _ in Attempts(REPAIR_SECONDS, 0):
            self._audit()
            if wait_until(lambda: not self._find_problem(), PATIENCE_SECONDS, 2.0):
                break
            self._advice()
            self._boot(*self._shuffled(self._members))
        else:
            raise Violation(f"the advice did not repair the cluster in {REPAIR_SECONDS:g} s: {self._find_problem()}")
        checks.eventually(lambda: "" if self._audit() else "a group does not answer", "the services did not return")
        for workload in self._world.workloads:
            self._check(workload, self._ledgers[workload.name].settle(), "never returned into service")
        self._last_served = {
            (name, node): served
            for (name, holder), served in self._last_served.items()
            for node in self._world.cluster.nodes
            if [holder] == self._holders[name]
        }
        self._is_split, self._is_healthy = False, True

    def _find_problem(self) -> str:
        status = self._world.leading_status()
        if problem := steps.members_not_ready(status):
            return problem
        assert status
        if status["cluster"]["rival"] or status["cluster"]["behind"]:
            return f"the members disagree: {status['cluster']}"
        for workload in self._world.workloads:
            states = {*workload.replicas(status).values()}
            if not runs(status, workload.name) or "InStep" not in states or states - steps.HEALTHY_REPLICAS:
                return f"{workload.name} is not redundant: {states}"
        return ""

    # The rule.

    def _audit(self) -> bool:
        """Apply the rule to each group that serves, and return whether all do."""
        world, since = self._world, time.time()
        patience = PATIENCE_SECONDS if world.powered(world.cluster.nodes) else 0
        wait_until(lambda: all(workload.serving_sites(since) for workload in world.workloads), patience, 0.2)
        self._is_serving = all([*(bool(w.serving_sites(since)) and self._audit_group(w) for w in world.workloads)])
        checks.check_one_holder(world, self._began)
        return self._is_serving

    def _audit_unseen_service(self) -> None:
        """Audit the groups that have come back since the last step, before the next fault hides what they serve."""
        for workload in self._world.workloads:
            if workload.name in self._interrupted and workload.serving_sites(time.time() - PATIENCE_SECONDS):
                self._audit_group(workload)

    def _audit_group(self, workload: Workload) -> bool:
        name, ledger = workload.name, self._ledgers[workload.name]
        acknowledged = dict.fromkeys(INITIAL, 0.0) | {n: write.acknowledged for n, write in workload.writes().items()}
        holders = self._find_holders(workload)
        if (served := workload.served("home")) is None:
            return False
        previous, self._holders[name] = self._holders.get(name), self._find_holders(workload)
        if name == Cache.name:
            # What a program has saved without a majority is only on its own server, and the other may start first.
            if self._stopped_alone and previous != self._holders[name]:
                ledger.consents.append(Consent(-math.inf, time.time()))
            self._stopped_alone = False
        # A server that was left behind cannot know of the writes on one that is off.
        left = ledger.audit(acknowledged, served, time.time(), may_owe=self._is_split and name in self._interrupted)
        self._interrupted.discard(name)
        if len(holders) == 1 and holders == self._holders[name]:
            self._last_served[name, holders[0]] = served
        self._world.log(f"    {name} serves {len(served)} writes on {self._holders[name]}, and owes {len(ledger.owed)}")
        self._check(workload, left + sorted(set(INITIAL) - served), "left the service")
        return True

    def _find_holders(self, workload: Workload) -> list[str]:
        cluster, address = self._world.cluster, f" {workload.addresses['home']}/"
        return [n for n in self._world.powered(cluster.nodes) if address in cluster.machine(n).run("ip", "-o", "addr")]

    def _check(self, workload: Workload, numbers: Sequence[int], fate: str) -> None:
        if numbers:
            writes = workload.writes()
            times = sorted(time.strftime("%T", time.gmtime(writes[n].acknowledged)) for n in numbers if n in writes)
            raise Violation(
                f"{len(numbers)} acknowledged writes of {workload.name} {fate}, and no prompt had said so with a date: "
                f"{times[:1] + times[-1:]}"
            )


def _describe_absent(workload: Workload, numbers: set[int]) -> str:
    absent = numbers - (workload.served("home") or set())
    return f"{workload.name} lacks {len(absent)} of its {len(numbers)} writes" if absent else ""


def run_administrator(
    topology: Topology,
    kinds: Sequence[str],
    seed: int,
    *,
    script: Sequence[str],
    seconds: float,
    records: Path,
    log: Callable[[str], None],
) -> list[str]:
    """Run ``script``, then random steps for ``seconds``. Return the options that repeat each violation.

    A violation ends only its cluster, and the run goes on with a new one.
    """
    rng, end, violations, count = Random(seed), time.monotonic() + seconds, list[str](), 0
    put_back_count = 0

    def schedule(administrator: Administrator, steps: Sequence[str]) -> Iterator[str]:
        yield "repair"
        yield from steps
        while time.monotonic() < end:
            yield administrator.draw_step()
        yield "repair"

    for _ in Attempts(seconds, 0):
        with ExitStack() as stack:
            try:
                world = stack.enter_context(running_world(topology, kinds, log))
            except (LabError, TimeoutError) as error:
                log(f"the cluster did not start: {traceback.format_exc()}")
                violations.append(f"--steps repair  # {error!r:.300}")
                continue
            administrator, taken = Administrator(world, rng), list[str]()
            try:
                for step in schedule(administrator, () if count else script):
                    log(f"step {(count := count + 1)}: {step}")
                    taken.append(step)
                    administrator.run(step)
            except Exception as error:  # An error of the test itself must not cost the remaining time either.
                log(f"VIOLATION: {traceback.format_exc()}")
                violations.append(f"--steps {','.join(taken)}  # {error!r:.300}")
                try:
                    evidence.save(world, records / f"violation-{len(violations)}")
                except LabError, OSError:
                    log(f"the evidence is incomplete: {traceback.format_exc()}")
            else:
                break
            finally:
                put_back_count += administrator.put_back_count
    log(f"{topology.name}: {count} steps, {put_back_count} entries put back, {len(violations)} violations")
    return violations
