"""The faults and operator commands of the life-cycle test.

A step declares when it is possible and how often it is drawn. Faults stay in force until ``restore``, so later steps
meet a degraded cluster. A command may be refused; it may never lose data.
"""

import re
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from random import Random

from hasys.cli.output.site_takeover_forecast import LOST_AFTER
from hasys.lab.cluster import runs
from hasys.lab.feed import Status
from hasys.lab.shell import LabError, until
from tests.e2e.randomized.lifecycle import checks, fileserver, reports
from tests.e2e.randomized.lifecycle.checks import Violation, eventually
from tests.e2e.randomized.lifecycle.topologies import DR_NODE, DR_SITE
from tests.e2e.randomized.lifecycle.workloads import Directory, PostgreSQL, Volume, Workload
from tests.e2e.randomized.lifecycle.world import AnnouncedLoss, World
from tests.support.messages import pattern

BOOT_SECONDS = 2.0
"""The time between a power-off and the first program of the next boot.

A lab machine would need none, but hasys uses timestamps to distinguish the changes of other programs from its own last
ones.
"""
FAULT_SECONDS = 5.0
"""The time before and after a fault in which asynchronous replication may lose writes."""
_OFFLINE_NUMBERS = 9 * 10**9
_STARTS = re.compile(
    pattern("takeover_forecast.starts_here") + "|" + pattern("takeover_forecast.starts_on", node=re.compile(r"\S+"))
)
_KNOWN_LOSS = pattern(
    "takeover_forecast.loses_writes", starts=_STARTS, en_phrase=LOST_AFTER, time=re.compile(r"(\S+ \S+)")
)
_UNKNOWN_LOSS = pattern("takeover_forecast.unknown_loss", starts=_STARTS)
_ANNOUNCED = re.compile(rf"(\w+) (?:{_KNOWN_LOSS}|{_UNKNOWN_LOSS})")
_PROGRAMS = ("store", "agent", "guard", "hasys.directories", "postgres", "redis-server", fileserver.__file__)
HEALTHY_REPLICAS = {"Primary", "Writing", "InStep", "Following"}


@dataclass(frozen=True, slots=True)
class Step:
    """A named fault or command, with its weight in the random choice and its precondition."""

    name: str
    weight: int
    is_possible: Callable[[World], bool]
    run: Callable[[World, Random], None]


STEPS: dict[str, Step] = {}


def _step(weight: int, when: Callable[[World], object] = lambda world: True) -> Callable:
    """Register a function as a step. The name of the function, with hyphens, is the name that ``--steps`` accepts."""

    def register(function: Callable[[World, Random], None]) -> Callable[[World, Random], None]:
        name = function.__name__.replace("_", "-")
        STEPS[name] = Step(name, weight, lambda world: bool(when(world)), function)
        return function

    return register


def choose_step(world: World, rng: Random) -> Step:
    """Choose the next step among those that are possible now."""
    possible = [step for step in STEPS.values() if step.name not in world.unsupported and step.is_possible(world)]
    return rng.choices(possible, [step.weight for step in possible])[0]


def _is_intact(world: World) -> bool:
    return len(world.powered()) == len(world.cluster.members) and not world.isolated


def _has_terminal(world: World) -> bool:
    return bool(world.powered(world.cluster.nodes))


def _terminal(world: World, rng: Random) -> str:
    """Choose the node on which the administrator types."""
    return rng.choice(world.powered(world.cluster.nodes))


# Faults.


@_step(4, World.powered)
def power_loss(world: World, rng: Random) -> None:
    power_off(world, [rng.choice(world.powered())])


@_step(2, _has_terminal)
def shutdown(world: World, rng: Random) -> None:
    _shut_down(world, _terminal(world, rng))


@_step(4, lambda world: len(world.powered()) < len(world.cluster.members) and not world.isolated)
def power_on(world: World, rng: Random) -> None:
    _power_on(world, [rng.choice([name for name in world.cluster.members if name not in world.powered()])])


@_step(3, _has_terminal)
def kill_process(world: World, rng: Random) -> None:
    node, role = _terminal(world, rng), rng.choice(_PROGRAMS)
    world.log(f"    kill {role} on {node}")
    _note_fault(world)
    with suppress(LabError):  # Not every node runs every program.
        world.cluster.machine(node).kill(role)


@_step(3, _is_intact)
def partition(world: World, rng: Random) -> None:
    _isolate(world, rng.choice(world.cluster.members))


@_step(1, _is_intact)
def blackout(world: World, rng: Random) -> None:
    """Power off every member, then power them on in random order."""
    members = world.cluster.members
    power_off(world, rng.sample(members, len(members)))
    reports.expect_cluster_alert(world)
    time.sleep(BOOT_SECONDS)  # The alert of an earlier step may still be open, and then no time has passed.
    _power_on(world, rng.sample(members, len(members)))
    restore(world, rng)


@_step(1, lambda world: _is_intact(world) and world.topology.witness)
def majority_loss(world: World, rng: Random) -> None:
    restore(world, rng)
    status = world.leading_status()
    voters = list(world.topology.initial_voters)
    if status and status["cluster"]["home"] == DR_SITE:
        voters = [DR_NODE]
    power_off(world, rng.sample(voters, len(voters) - len(voters) // 2))
    reports.expect_cluster_alert(world)


# Commands. Their targets are random, so many of them are mistaken.


@_step(5, _has_terminal)
def switchover(world: World, rng: Random) -> None:
    workload = rng.choice(world.workloads)
    target = rng.choice(workload.nodes)
    world.command(_terminal(world, rng), "switchover", workload.name, "--to", target, "--timeout", "90s")


@_step(2, _has_terminal)
def stop_and_start(world: World, rng: Random) -> None:
    workload, node = rng.choice(world.workloads), _terminal(world, rng)
    if world.command(node, "stop", workload.name).status:
        return
    if world.command(node, "start", workload.name, "--to", rng.choice(workload.nodes)).status:
        world.command(node, "start", workload.name)


@_step(1, _has_terminal)
def drain(world: World, rng: Random) -> None:
    node = rng.choice(world.cluster.nodes)
    world.drained.add(node)
    _note_fault(world)  # Unlike a switchover, a drain does not wait for an asynchronous replica.
    world.command(_terminal(world, rng), "maintenance", "on", "--evacuate", node, "--timeout", "90s")


@_step(1, lambda world: _has_terminal(world) and world.workload(Directory.name))
def compare(world: World, rng: Random) -> None:
    world.command(_terminal(world, rng), "data", "verify", f"{Directory.name}/data", "--timeout", "60s")


@_step(2, lambda world: _has_terminal(world) and world.topology.witness)
def forced_failover(world: World, rng: Random) -> None:
    """Force a failover. Without ``--accept-loss`` the command announces no loss, so it must refuse a stale replica."""
    workload, accepts_loss = rng.choice(world.workloads), rng.random() < 0.5
    target = rng.choice(workload.nodes)
    terminal = next((name for name, status in world.statuses().items() if status["cluster"]["quorum"]), "")
    if terminal not in world.cluster.nodes:
        return  # Without a majority the command would be a mistake that hasys cannot detect.
    options = ("--force", "--yes", "--timeout", "60s", *(("--accept-loss",) if accepts_loss else ()))
    world.command(terminal, "failover", workload.name, "--to", target, *options)
    if accepts_loss:
        world.losses.append(AnnouncedLoss(workload.name, world.in_sync_at - 60, time.time()))


@_step(2, lambda world: _is_intact(world) and not world.topology.tiebreaker)
def manual_failover(world: World, rng: Random) -> None:
    """Power off one of two nodes, and move its groups as the manual describes."""
    restore(world, rng)
    lost, survivor = rng.sample(world.cluster.nodes, 2)
    groups = [workload.name for workload in world.workloads if world.active(workload.name) == lost]
    power_off(world, [lost])
    until(lambda: (s := world.status(survivor)) and not s["cluster"]["quorum"], 30, "the survivor to notice")
    for group in groups:
        world.command(survivor, "failover", group, "--force", "--to", survivor, "--yes")
    observe(world)
    restore(world, rng)


@_step(1, _is_intact)
def delete_and_apply(world: World, rng: Random) -> None:
    """Delete a group and recreate it from the data of its last Active."""
    restore(world, rng)
    workload = rng.choice(world.workloads)
    if (active := world.active(workload.name)) in ("n1", "n2"):
        world.command(active, "config", "delete", "group", workload.name)
        world.command(active, "apply", "-f", "-", feed=workload.manifest(first_replica=active))
        world.unreportable.add(workload.name)  # A group that does not exist has no downtime.
        restore(world, rng)


# Changes made while hasys is stopped.


@_step(3, lambda world: _is_intact(world) and world.workload(Directory.name))
def offline_edit(world: World, rng: Random) -> None:
    """Overwrite an old file on a Standby, as a stray program would, and then move the group there."""
    workload = world.workload(Directory.name)
    assert isinstance(workload, Directory)
    restore(world, rng)
    if not (standby := _standby(world, workload)):
        return
    _shut_down(world, standby)
    time.sleep(BOOT_SECONDS)
    number = _offline_number(workload)
    (workload.on_disk(standby) / f"journal.{rng.choice((0, 1, 2))}").write_text(f"{number}\n")
    workload.offline_writes.add(number)
    restore(world, rng)
    world.command(standby, "switchover", workload.name, "--to", standby)


@_step(2, lambda world: _is_intact(world) and world.workload(PostgreSQL.name))
def offline_promotion(world: World, rng: Random) -> None:
    """Stop hasys on a standby, promote the server manually and write to it, as a DBA might."""
    workload = world.workload(PostgreSQL.name)
    assert isinstance(workload, PostgreSQL)
    restore(world, rng)
    if not (standby := _standby(world, workload)):
        return
    machine, number = world.cluster.machine(standby), _offline_number(workload)
    (machine.root / "run/halt").touch()
    machine.kill("node", signal.SIGTERM)
    until(lambda: not machine.processes("hasys"), 90, f"hasys on {standby} to stop")
    if not machine.processes("postgres"):  # A standby normally outlives hasys.
        workload.control(machine, "start")
    workload.control(machine, "promote")
    workload.sql(machine, f"set synchronous_commit = local; insert into journal values ({number})")
    workload.offline_writes.add(number)
    workload.control(machine, "stop")
    power_off(world, [standby])
    restore(world, rng)


@_step(2, lambda world: _is_intact(world) and world.workload(Volume.name))
def offline_mount(world: World, rng: Random) -> None:
    """Stop hasys on an isolated Standby, mount its DRBD replica manually and write to it."""
    workload = world.workload(Volume.name)
    assert isinstance(workload, Volume)
    restore(world, rng)
    if not (standby := _standby(world, workload)):
        return
    machine, number = world.cluster.machine(standby), _offline_number(workload)
    machine.run("systemctl", "stop", f"hasys-demo-{standby}", timeout=200)
    _isolate(world, standby)
    workload.write_manually(machine, number)
    workload.offline_writes.add(number)
    power_off(world, [standby])
    restore(world, rng)


# Sites.


def _is_primary_site_serving(world: World) -> bool:
    if not (world.topology.has_dr_site and _is_intact(world)):
        return False
    status = world.leading_status()
    return status is not None and status["cluster"]["home"] != DR_SITE


@_step(4, lambda world: world.topology.has_dr_site and _has_terminal(world))
def site_move(world: World, rng: Random) -> None:
    move_site(world, _terminal(world, rng), rng.choice((DR_SITE, "n1", "n2")))


@_step(4, _is_primary_site_serving)
def disaster(world: World, rng: Random) -> None:
    """Lose the first site and let the DR site take over. Move back as soon as the first site returns."""
    restore(world, rng)
    home = world.topology.initial_voters
    power_off(world, rng.sample(home, len(home)))
    reports.expect_cluster_alert(world)
    _recover_at_dr_site(world)
    observe(world)
    # A group that exists only at the first site may serve for some seconds, in a log that the site then abandons.
    world.unreportable.update(workload.name for workload in world.workloads if not workload.is_replicated)
    _power_on(world, rng.sample(home, len(home)))
    eventually(lambda: members_not_ready(world.status(DR_NODE)), "the first site did not rejoin")
    move_site(world, DR_NODE, rng.choice(("n1", "n2")))
    observe(world)
    restore(world, rng)


@_step(3, _is_primary_site_serving)
def mistaken_recovery(world: World, rng: Random) -> None:
    """Declare a disaster although only the WAN link is down. One of the sites then has to yield."""
    restore(world, rng)
    split_and_yield(world, rng, rng.choice((DR_SITE, "n1")))


def split_and_yield(world: World, rng: Random, yielding: str) -> None:
    """Let the DR site take over while the first one still has a majority, then end the site ``yielding``."""
    began, split_at = time.monotonic(), time.time()
    world.split_brains.append((began, float("inf")))
    _isolate(world, DR_NODE)
    _recover_at_dr_site(world)
    since = time.time()
    replicated = [workload for workload in world.workloads if workload.is_replicated]
    eventually(
        lambda: ", ".join(w.name for w in replicated if "dr" not in w.serving_sites(since)), "the DR site did not serve"
    )
    _heal(world)
    eventually(lambda: "" if (s := world.status("n1")) and s["cluster"]["rival"] else "none", "no status named a rival")
    if yielding == DR_SITE:  # The manager cannot learn what only that site served: its log is abandoned.
        world.unreportable.update(w.name for w in replicated if "home" not in w.serving_sites(since))
    world.command("n1", "cluster", "site", "yield", yielding, "--yes", timeout=400)
    world.excuse_asynchronous_writes(split_at, time.time())
    restore(world, rng)
    world.split_brains[-1] = began, time.monotonic()


def _recover_at_dr_site(world: World) -> None:
    eventually(lambda: "a leader" if (s := world.status(DR_NODE)) and s["cluster"]["quorum"] else "", "quorum not lost")
    options = ("--config", world.config(DR_NODE), "--yes", "--others-are-off")
    result = world.command(DR_NODE, "cluster", "site", "recover", *options)
    if result.status:
        raise Violation(f"site recover failed: {result.err}")
    for group, moment in _ANNOUNCED.findall(result.err):
        after = datetime.fromisoformat(f"{moment}+00:00").timestamp() if moment else 0.0
        world.losses.append(AnnouncedLoss(group, after, time.time()))


def move_site(world: World, terminal: str, destination: str) -> None:
    world.command(
        terminal, "cluster", "site", "move", destination, "--yes", "--stop-time", "60s", "--timeout", "90s", timeout=400
    )


# Recovery.


@_step(6, lambda world: not _is_intact(world) or world.drained)
def restore(world: World, rng: Random) -> None:
    """End every fault, follow the advice of the status, and require full redundancy and all data."""
    _heal(world)
    off = [name for name in world.cluster.members if name not in world.powered()]
    _power_on(world, rng.sample(off, len(off)))
    interval = 3.0 if world.controls else 0.5  # Each poll starts commands, which compete with the resync for the CPU.
    eventually(lambda: _repair(world), "the cluster did not become healthy", timeout=240, interval=interval)
    world.in_sync_at = time.time()
    checks.check_nothing_discarded(world)
    checks.check_no_false_divergence(world)
    reports.check_downtime(world)


def _repair(world: World) -> str:
    """Run the repair command from the manual, if one applies, and describe the remaining problem."""
    status = world.leading_status()
    if status is None:
        return "no majority"
    terminal, cluster = "n1", status["cluster"]
    if cluster["rival"] or cluster["heir"]:
        return f"the sites disagree: {cluster}"
    if cluster["behind"]:
        move_site(world, terminal, cluster["home"] or "n1")
        return "some members are behind"
    for node in sorted(world.drained):
        if not world.command(terminal, "maintenance", "off", "--evacuate", node).status:
            world.drained.remove(node)
    if not_ready := members_not_ready(status):
        return not_ready
    for workload in world.workloads:
        group = next((group for group in status["groups"] if group["name"] == workload.name), None)
        if group is None:
            return f"{workload.name} does not exist"
        advises_dr = f"hasys switchover {workload.name} --to {DR_NODE}" in group["reason"]
        if arguments := workload.repair(status):
            world.command(terminal, *arguments, timeout=400)
        elif group["stopped"]:
            world.command(terminal, "start", workload.name)
        elif group["phase"] == "Failed" and not advises_dr:
            world.command(terminal, "retry", workload.name)
        elif not group["active"] and cluster["home"] == DR_SITE and DR_NODE not in workload.nodes:
            world.command(terminal, "switchover", workload.name, "--to", "n1")
        elif group["phase"] in ("Blocked", "Failed") and advises_dr:
            world.command(terminal, "switchover", workload.name, "--to", DR_NODE)
        if not runs(status, workload.name):
            return f"{workload.name} is {group['phase']}: {group['reason']}"
        replicas = workload.replicas(status)
        if workload.is_replicated and (len(replicas) < len(workload.nodes) or {*replicas.values()} - HEALTHY_REPLICAS):
            return f"the replicas of {workload.name} are {replicas}"
        needs_sync = workload.is_replicated and workload.is_lossless and group["active"] != DR_NODE
        if needs_sync and "InStep" not in replicas.values():
            return f"no replica of {workload.name} is in sync: {replicas}"
    return ""


def members_not_ready(status: Status | None) -> str:
    if status is None or not status["cluster"]["quorum"]:
        return "no majority"
    return ", ".join(f"{node['name']} is {node['state']}" for node in status["nodes"] if node["state"] != "Ready")


def observe(world: World) -> None:
    """Check status, data and alerts. This follows every step, and some steps also do it halfway."""
    serving = checks.check_status(world)
    checks.check_data(world, serving)
    reports.check_alerts(world, serving)


def _standby(world: World, workload: Workload) -> str:
    return {"n1": "n2", "n2": "n1"}.get(world.active(workload.name), "")


def _offline_number(workload: Workload) -> int:
    return _OFFLINE_NUMBERS + len(workload.offline_writes)


def _note_fault(world: World) -> None:
    world.excuse_asynchronous_writes(time.time() - FAULT_SECONDS, time.time() + FAULT_SECONDS)


def power_off(world: World, names: list[str]) -> None:
    world.log(f"    power off {', '.join(names)}")
    world.disconnect(names)
    _note_fault(world)
    for name in names:
        world.lab.power_off(name)


def _power_on(world: World, names: list[str]) -> None:
    for name in names:
        world.log(f"    power on {name}")
        world.lab.power_on(name)


def _shut_down(world: World, node: str) -> None:
    world.log(f"    shut down {node}")
    until(lambda: world.cluster.machine(node).processes("agent"), 60, f"{node} to have booted")
    _note_fault(world)
    world.lab.shutdown(node, "node", timeout=180)


def _isolate(world: World, member: str) -> None:
    world.log(f"    isolate {member}")
    world.isolated.add(member)
    _note_fault(world)
    world.lab.partition([member], [name for name in world.cluster.members if name != member])


def _heal(world: World) -> None:
    world.isolated.clear()
    world.lab.heal()
