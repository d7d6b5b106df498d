"""``hasys renew``: after an upgrade the installed version replaces this machine's processes, with the service up.

What the groups run belongs to no process of hasys, so store, guard and agent are restarted one after the other, each
only when the whole cluster is well again. Members that are upgraded at the same moment take turns by the clock.
"""

from __future__ import annotations

import asyncio
import math
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, nullcontext, redirect_stdout, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import click

import hasys
from hasys.cli import context, systemd, unitfiles
from hasys.cli.home import present
from hasys.cli.install import UNIT_DIR, node_unit, remove_service, units
from hasys.cli.output import output_option, print_json
from hasys.cli.run import roles_of
from hasys.cli.serving import command_of
from hasys.config import NodeConfig
from hasys.config.reading import load
from hasys.files import alone
from hasys.guard.standin import BACK, READY
from hasys.model.errors import ConfigRefused, HasysError, Refused, TimedOut
from hasys.model.level import FIRST
from hasys.processes import RoleLock
from hasys.v1 import api_pb2 as api

TURN = 15.0
"""Seconds in which one member of a cluster may begin to replace a process; then it is the next one's turn."""
ROOM = 4.0
"""Seconds of its turn that must be left for that: all of its processes fit into one turn."""
PATIENCE = 120.0
"""Seconds until the cluster must be well before each step."""
_START = 0.3
"""Part of a lease that the import of the guard may take where groups are held: systemd needs as long again, and the
lease was renewed some time ago. Who is away longer loses them."""
_TRIES = 3
_LOOK = 1.0
_TWICE = 2
"""Looks in a row at which all is well: the first one may come before anybody noticed the step before."""
_ANSWER = 3.0
_STARTS = "import hasys.api.server.main, hasys.guard.main, hasys.reconciler.main"
"""What a start needs: tried before anything is stopped, and then in the memory of the machine."""
_LOADS = "import sys; sys.argv[1:] = ['guard', 'run']; import hasys.__main__, hasys.cli.serving, hasys.guard.main"
"""What a guard does before it is there."""


@dataclass(frozen=True, slots=True)
class Installed:
    """A member of a cluster whose units run this installation."""

    config: NodeConfig
    command_files: str = ""
    """The content of its unit for command files."""


@click.command()
@click.option("--unit-dir", type=click.Path(path_type=Path), default=UNIT_DIR, hidden=True)
@click.option("--for-level", type=int, hidden=True, help="Refuse where a cluster needs a higher level; change nothing.")
@click.option(
    "--remove", is_flag=True, hidden=True, help="Stop every service of this installation and remove its units."
)
@click.option("--needed", is_flag=True, help="Only processes that began before this version was installed.")
@click.option("--dry-run", is_flag=True, help="Say which processes would be replaced; change nothing.")
@output_option("text", "json")
def renew(unit_dir: Path, for_level: int | None, remove: bool, needed: bool, dry_run: bool, output: str) -> None:
    """Replace hasys's own processes on this machine by the installed version (root).

    Units are written anew; then store, guard and agent restart one after the other, each when all members are Ready and
    groups redundant again. What the groups run is not touched. The packages do this by themselves after an upgrade.
    """
    if remove:
        remove_all(unit_dir)
        return
    if for_level is not None:
        for one in installed(unit_dir):
            _refuse_above(for_level, one.config)
        return
    with redirect_stdout(sys.stderr) if output == "json" else nullcontext():
        replaced = {one.config.name: roles for one, roles in _replace(unit_dir, needed=needed, dry_run=dry_run)}
    if output == "json":
        print_json({"replaced": replaced})


def _replace(unit_dir: Path, *, needed: bool, dry_run: bool) -> Iterator[tuple[Installed, Sequence[str]]]:
    """Every member here, with those of its processes that were replaced, or would be."""
    found = installed(unit_dir)
    if not found:
        click.echo(f"no node here is a service of this installation ({sys.executable}): nothing to replace")
        for path in _of_others(unit_dir):
            click.echo(f"to change a node to it: hasys install --config {path} --apply && hasys renew")
        for idle in _without_service(unit_dir):
            click.echo(f"to start the node that was set up here before: hasys install --config {idle} --start")
    for one in found:
        under_way = f"another 'hasys renew' replaces {one.config.name} now, as after an installation: wait for it"
        with alone(one.config.path, under_way):  # two restarts of a guard in a row would cost its lease
            roles: Sequence[str] = _outdated(one.config) if needed else roles_of(one.config)
            if dry_run:
                for role in roles:
                    click.echo(f"{one.config.name}: {role} would be replaced")
            elif not roles:
                click.echo(f"{one.config.name} runs the installed version")
            else:
                roles = _renew(one, unit_dir, roles)
        yield one, roles


def _outdated(config: NodeConfig) -> Sequence[str]:
    """Processes that run, and are older than the program on the disk. A clock that was set since may deceive."""
    changed = max(file.stat().st_ctime for file in Path(hasys.__file__).parent.rglob("*.py"))
    installed = time.clock_gettime(time.CLOCK_BOOTTIME) - (time.time() - changed)
    began = {role: RoleLock(config.run_dir, role).holder() for role in roles_of(config)}
    ticks = os.sysconf("SC_CLK_TCK")
    return [role for role, runs in began.items() if runs is not None and runs.start_time / ticks < installed]


def installed(unit_dir: Path) -> list[Installed]:
    """Every member that 'hasys install' made a service of, with the program that runs now."""
    found: dict[Path, Installed] = {}
    for unit in sorted(unit_dir.glob("hasys-*.service")):
        words = _command(unit.read_text("utf-8"))
        if words[:1] == [sys.executable] and "--config" in words:
            path = Path(words[words.index("--config") + 1])
            if path not in found:
                try:
                    found[path] = Installed(load(path))
                except ConfigRefused as fault:
                    click.echo(f"left as it is: {unit.name}: {fault}", err=True)
    return [replace(one, command_files=_command_files(one.config, unit_dir)) for one in found.values()]


def _of_others(unit_dir: Path) -> list[str]:
    """The node.yaml of every member that another installation runs."""
    commands = [_command(unit.read_text("utf-8")) for unit in unit_dir.glob("hasys-*.service")]
    return sorted({words[words.index("--config") + 1] for words in commands if "--config" in words[:-1]})


def _without_service(unit_dir: Path) -> list[Path]:
    """The node.yaml of every member that this machine is, and that neither runs nor has units: the package was removed
    and is here again."""
    found = []
    for path in sorted(context.BASE.glob("*/*/node.yaml")):
        with suppress(ConfigRefused):  # told where it is used
            config = load(path)
            runs = any(RoleLock(config.run_dir, role).held() for role in roles_of(config))
            if not runs and not (unit_dir / node_unit(config)).exists() and present(config.me.addresses):
                found.append(path)
    return found


def remove_all(unit_dir: Path) -> None:
    """Stop every node that runs this installation, which hands its groups over, and remove its units: its program is
    about to go. Raises ``Refused``, ``TimedOut``; then what is left goes on."""
    for one in installed(unit_dir):
        remove_service(one.config, unit_dir)
    for unit in sorted(unit_dir.glob("hasys-*.service"), key=lambda path: len(path.name)):  # the whole node first
        if f"={sys.executable} " in unit.read_text("utf-8"):  # its node.yaml is gone
            if systemd.runs():
                systemd.stop_and_disable(unit.name, [unit.name], systemd.PATIENCE)
            unit.unlink()


def _command(unit: str) -> list[str]:
    line = next((line for line in unit.splitlines() if line.startswith("ExecStart=")), "ExecStart=")
    return shlex.split(line.removeprefix("ExecStart=").replace("%%", "%"))


def _command_files(config: NodeConfig, unit_dir: Path) -> str:
    unit = unit_dir / f"hasys-{config.instance}-command-files.service"
    return unit.read_text("utf-8") if unit.exists() else ""


def _renew(one: Installed, unit_dir: Path, roles: Sequence[str]) -> Sequence[str]:
    """Returns the processes that were replaced: none of a node that does not run."""
    config, made = one.config, units(one.config, one.command_files)
    unitfiles.write(made, unit_dir, config.path.parent)
    if systemd.runs():
        systemd.reload()
    if not systemd.is_active(node_unit(config)):
        click.echo(f"{config.name} does not run: it starts with the installed version")
        return []
    _try_to_start()
    cluster = Watched(config)
    for role in roles:
        cluster.wait(role)
        replace_process(config, role)
        click.echo(f"{config.name}: {role} replaced")
    if one.command_files:
        systemd.restart(f"hasys-{config.instance}-command-files.service")
    return roles


def replace_process(config: NodeConfig, role: str) -> None:
    """Restart it; what the node runs never outlives its lease meanwhile. Of two nodes none takes over that soon."""
    with _stand_in(config) if role == "guard" and not config.policy else nullcontext():
        systemd.restart(f"hasys-{config.instance}-{role}.service")


@contextmanager
def _stand_in(config: NodeConfig) -> Iterator[None]:
    """Somebody who ends what runs here if no guard is back before its lease is over: others may start it then."""
    command = command_of(config, "guard", "stand-in")
    standing = subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
    )
    assert standing.stdout is not None
    if standing.stdout.readline().strip() != READY:
        raise Refused(f"{config.name}: guard is still that of the version before: nobody could stand in for it")
    yield
    standing.communicate(BACK)  # else it goes on alone for a while


def _try_to_start() -> None:
    tried = subprocess.run([sys.executable, "-P", "-c", _STARTS], capture_output=True, text=True, check=False)
    if tried.returncode:
        why = (tried.stderr.strip().splitlines() or ["no reason given"])[-1]
        raise Refused(f"the installed version does not start, what runs goes on: {why}")


def _slowest_start() -> float:
    """Seconds that the guard's program takes to be there, as urgent as it is; at worst of a few times."""
    took = []
    for _ in range(_TRIES):
        begun = time.monotonic()
        subprocess.run([sys.executable, "-P", "-c", _LOADS], check=False)
        took.append(time.monotonic() - begun)
    return max(took)


def _ask(config: NodeConfig) -> api.StatusResponse:
    async def ask() -> api.StatusResponse:
        from hasys.api.client import Client, from_node_config

        async with Client(replace(from_node_config(config), patience=_ANSWER)) as client:
            return await client.status()

    return asyncio.run(ask())


def _current_lease(config: NodeConfig, cluster: str) -> float:
    """Return the lease duration in the Cluster object; node.yaml has only the one with which the cluster began."""

    async def ask() -> float:
        from hasys.api.client import Client, from_node_config
        from hasys.api.schema.convert import timing_of

        async with Client(replace(from_node_config(config), patience=_ANSWER)) as client:
            return timing_of((await client.get("Cluster", cluster)).cluster.spec).ttl

    return asyncio.run(ask())


class Watched:
    """The cluster of a member, as it is before each step."""

    def __init__(
        self,
        config: NodeConfig,
        ask: Callable[[NodeConfig], api.StatusResponse] = _ask,
        sleep: Callable[[float], None] = time.sleep,
        clock: Callable[[], float] = time.time,
        start: Callable[[], float] = _slowest_start,
        lease: Callable[[NodeConfig, str], float] = _current_lease,
    ) -> None:
        self._config, self._ask, self._sleep, self._clock, self._start = config, ask, sleep, clock, start
        self._lease = lease
        self._redundant: frozenset[str] = frozenset()
        """Groups that were redundant when this began, or became it since."""
        self._names: list[str] = []

    def wait(self, role: str) -> None:
        """Return when this process may be replaced. Raises ``TimedOut`` with what is in the way, ``Refused`` where that
        would end groups."""
        end, well, told = self._clock() + PATIENCE, 0, ""
        while True:
            why = self._in_the_way(role)
            well = 0 if why else well + 1
            if well >= _TWICE and not until_turn(self._names, self._config.name, self._clock()):
                return
            if self._clock() > end:
                raise TimedOut(
                    f"{self._config.name}: {role} is still that of the version before: "
                    f"{why or told or 'other members restart'}; "
                    "type 'hasys renew' when all is well"
                )
            if why and not told:
                click.echo(f"{self._config.name}: {role} waits: {why}")
            told = told or why
            self._sleep(_LOOK)

    def _in_the_way(self, role: str) -> str:
        """Why no process may be away now; empty: one may."""
        try:
            now = self._ask(self._config)
        except HasysError as fault:
            return str(fault)
        me, unit = self._config.name, node_unit(self._config)
        serves = any(group.active == me for group in now.groups)
        if now.cluster.voters == 1 and serves:
            raise Refused(f"{me} is alone, a restart interrupts its groups: 'systemctl restart {unit}' when it suits")
        self._names = [node.name for node in now.nodes]
        why = trouble(now, self._redundant)
        self._redundant |= {group.name for group in now.groups if group.redundant}
        if why or not serves or role != "guard":
            return why
        try:
            lease = self._lease(self._config, now.cluster.name)
        except HasysError as fault:
            return str(fault)
        if (load_time := self._start()) > _START * lease:
            return (
                f"it needs {load_time:.2f} s to start, too long for the lease of {lease:g} s (apply a Cluster with "
                f"'timing: {{ttl: {math.ceil(2 * load_time / _START)}s}}', or run 'systemctl restart {unit}', which "
                "moves the groups first)"
            )
        return ""


def trouble(now: api.StatusResponse, redundant: Collection[str]) -> str:
    """What a cluster lacks: a majority, a member, or the second node of one of these groups."""
    if not now.cluster.quorum:
        return "no majority"
    absent = [f"{node.name} is {node.state}" for node in now.nodes if node.state not in ("Ready", "Drained")]
    alone = [
        f"{group.name} is not redundant"
        for group in now.groups
        if group.name in redundant and not (group.redundant or group.stopped)
    ]
    return ", ".join(absent + alone)


def until_turn(names: Sequence[str], name: str, now: float) -> float:
    """Seconds until this member may begin a step; 0: now. By the wall clock, so that nobody needs to be asked."""
    period = TURN * len(names)
    into = (now - TURN * sorted(names).index(name)) % period
    return 0.0 if into <= TURN - ROOM else period - into


def _refuse_above(level: int, config: NodeConfig) -> None:
    """An older version must not be installed where the cluster uses what it does not know. A cluster that does not
    answer refuses nothing: the older store itself ends when it reads that."""

    async def ask() -> int:
        from hasys.api.client import Client, from_node_config

        async with Client(replace(from_node_config(config), patience=_ANSWER)) as client:
            (one,) = (await client.list("Cluster", stale=True)).objects
            return one.cluster.status.level or FIRST

    try:
        needed = asyncio.run(ask())
    except HasysError:
        return
    if needed > level:
        raise Refused(
            f"{config.name}: the cluster {config.cluster} needs level {needed}, that version understands {level}: "
            "it would not open the data here"
        )
