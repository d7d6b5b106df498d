"""List the Compose projects and the programs for which ``hasys protect`` offers a unit.

Until its unit is written, an offer is represented by a made-up :class:`UnitStatus`, so that it is linked to other
services and inspected like them.
"""

import os
import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache

from hasys.features.protect.steps.services import processes
from hasys.features.protect.steps.services.generated import (
    program_unit,
    project_unit,
    restart_loops,
    running_programs,
    start_lines,
)
from hasys.features.protect.steps.services.generated.running_programs import RC_LOCAL_UNIT, Program
from hasys.features.protect.steps.services.generated.start_lines import EXACT, Expansion
from hasys.features.protect.steps.services.generated.unit_files import GeneratedUnit, Origin, read_origin
from hasys.linux import local_sockets, procfs
from hasys.model.coded_messages import concat, msg
from hasys.model.compose import fenced_cgroups_of, unit_of
from hasys.model.errors import Refused
from hasys.model.service_protection import Listener
from hasys.model.unit_status import UnitStatus
from hasys.node.compose.containers import Container, list_containers
from hasys.node.programs import show_unit
from hasys.util import docker, systemd
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty

_GENERIC_NAMES = frozenset(
    "app bin build current dist etc home html lib local opt root run sbin src srv target tmp usr var www".split()  # noqa: SIM905
)
_COMPOSE_START = re.compile(r"^(?>.*?docker[- ]compose\b).*\b(up|start)\b")


@dataclass(frozen=True, slots=True)
class Offer:
    """A running program, or the containers of a running project."""

    name: str
    unit: str
    listeners: tuple[Listener, ...]
    starts: Sequence[Expansion] = ()
    program: Program | None = None
    containers: Sequence[Container] = ()
    replaced: Sequence[UnitStatus] = ()
    """The user's units that run Compose for the project."""

    @property
    def is_service(self) -> bool:
        """Whether it may join an application unasked. A one-time import under nohup must not."""
        if self.program is None or self.listeners or self.starts:
            return True
        return (
            not local_sockets.read_unix_listeners()
            .keys()
            .isdisjoint(local_sockets.read_socket_inodes(self.program.pid))
        )

    @property
    def runs_in(self) -> tuple[str, ...]:
        return () if self.program else fenced_cgroups_of(self.name)

    @property
    def status(self) -> UnitStatus:
        """What systemd would report if the unit were running."""
        if program := self.program:
            pids = (*procfs.process_tree(program.pid), *running_programs.list_wrappers(program.pid))
            description = msg("generated.program", t"Process {program.pid}, which has no unit")
            own = {"Type": "simple", "MainPID": str(program.pid), processes.PIDS_PROPERTY: " ".join(map(str, pids))}
            variables = [f"{name}={value}" for name, value in program_unit.select_environment(program).items()]
            seconds = 90, 90
            pause = restart_loops.find_pause(program)
            own |= {"Restart": "always", "RestartUSec": f"{pause}s"} if pause else {"Restart": "on-failure"}
        else:
            description = msg("compose.project", t"Docker Compose project {self.name}")
            own, seconds = {"Type": "notify"}, (project_unit.START_SECONDS, project_unit.stop_seconds(self.containers))
            own["Restart"], variables = "always", []
        return UnitStatus(
            {
                "Id": self.unit,
                "Description": description,
                "LoadState": "loaded",
                "ActiveState": "active",
                "UnitFileState": "generated",
                "Environment": " ".join(variables),
                "TimeoutStartUSec": f"{seconds[0]}s",
                "TimeoutStopUSec": f"{seconds[1]}s",
                "Offered": "yes",
                **own,
            }
        )


@cache
def list_offers() -> Mapping[str, Offer]:
    """Return the offers by unit. They are found once, so that the whole command works with the same ones."""
    if not systemd.is_running():
        return {}
    lines = [start_lines.expand(line) for line in start_lines.list_lines()]
    return {offer.unit: offer for offer in (*_offer_projects(lines), *_offer_programs(lines))}


def offer_of(status: UnitStatus) -> Offer | None:
    return list_offers()[status["Id"]] if status["Offered"] else None


def resolve(name: str) -> list[UnitStatus]:
    """Return the offers that an argument of ``hasys protect`` stands for. A running unit of that name comes first."""
    return [offer.status for offer in _find_named(name)]


def _find_named(name: str) -> list[Offer]:
    unit = name if name.endswith(".service") else f"{name}.service"
    offers = list_offers().values()
    if unit == RC_LOCAL_UNIT:
        if found := [
            item
            for item in offers
            if any(start.line.file.endswith("/rc.local") for start in item.starts)
            or (item.program and item.program.cgroup == unit)
        ]:
            return found
        raise Refused(
            msg("generated.empty_rc_local", "no program that rc.local starts is running; see 'hasys protect --list'")
        )
    found = [item for item in offers if unit in (item.unit, *(status["Id"] for status in item.replaced))]
    return found or [item for item in offers if item.name == name and not show_unit(unit).is_active]


def generate(offers: Sequence[Offer], skipped: Collection[str]) -> list[GeneratedUnit]:
    """Return the units of offers that are protected together. Raises :class:`Refused`."""
    lines = {start.line for offer in offers for start in offer.starts}
    for other in list_offers().values() if offers else ():
        if other not in offers and (shared := [start.line for start in other.starts if start.line in lines]):
            raise Refused(
                msg(
                    "generated.shared_line",
                    "{location} also starts {name}; name it too, or give each program a line of its own",
                    location=shared[0].location,
                    name=other.name,
                )
            )
    return [
        program_unit.derive(offer.unit, offer.program, offer.starts)
        if offer.program
        else project_unit.derive(offer.containers, offer.starts, offer.replaced, skipped)
        for offer in offers
    ]


def find_origin(unit: str, text: str) -> Origin:
    """Find what else starts the program or project of a unit that another node has generated."""
    lines = [start_lines.expand(line) for line in start_lines.list_lines() if not line.is_periodic]
    if directory := project_unit.read_directory(text):
        starts = [line for line in lines if _starts_project(line, os.path.realpath(directory))]
        origin = project_unit.describe_origin(starts, [*_find_compose_units(unit, os.path.realpath(directory))])
    else:
        argv, directory = program_unit.read_command(unit, text)
        starts = find_starts(Program(0, argv, "", directory), lines)
        twins = (
            (item.pid, procfs.started_at(item.pid) or 0)
            for item in running_programs.list_programs()
            if (item.find_command(), *item.argv[1:]) == argv and item.directory == directory
        )
        origin = Origin(tuple(start.line for start in starts), process=next(twins, ()))
    if reason := next(program_unit.check_lines(starts), ""):
        raise Refused(concat(unit, ": ", reason))
    return origin


def _is_unused(unit: str) -> bool:
    """Return whether a name is free. A unit that a killed command has left behind may be replaced."""
    status = show_unit(unit)
    return status["LoadState"] == "not-found" or (read_origin(unit) is not None and not status.is_active_or_pending)


def _offer_projects(lines: Sequence[Expansion]) -> Iterator[Offer]:
    containers: list[Container] = []
    with suppress(OSError):  # A broken Docker must not keep other services from being protected.
        containers = list_containers() if docker.is_available() and systemd.is_active("docker.service") else []
    for name in sorted({item.label("project") for item in containers if item.is_running and not item.is_confined}):
        own = [item for item in containers if item.label("project") == name]
        directory = os.path.realpath(own[-1].label("project.working_dir") or "/")
        hosted = [item.pid for item in own if item.is_running and item.details["HostConfig"]["NetworkMode"] == "host"]
        listeners = {*(port for item in own for port in item.published_ports), *_find_listeners(hosted)}
        starts = [line for line in lines if not line.line.is_periodic and _starts_project(line, directory)]
        if re.fullmatch(r"[\w-]+", name, re.ASCII) and _is_unused(unit_of(name)):
            units = [*_find_compose_units(unit_of(name), directory)]
            yield Offer(name, unit_of(name), tuple(sorted(listeners)), starts, containers=own, replaced=units)


def _starts_project(line: Expansion, directory: str) -> bool:
    return directory in line.directories and bool(_COMPOSE_START.search(" ".join(line.words)))


def _find_compose_units(unit: str, directory: str) -> Iterator[UnitStatus]:
    files = (*systemd.UNIT_DIR.glob("*.service"), *systemd.UNIT_DIR.glob("*.wants/*.service"))
    names = {file.name for file in files if re.search(rb"docker|\.sh\b", read_or_empty(file, MAX_TEXT_BYTES))} - {unit}
    for status in map(show_unit, sorted(names)):
        command = "\n".join(re.findall(r"(?m)argv\[\]=(.*?)(?: ; |$)", status["ExecStart"]))
        line = start_lines.StartLine("", 0, "", command, directory=status["WorkingDirectory"].lstrip("!-") or "/")
        is_used = status.is_active or status["UnitFileState"] == "enabled"
        if is_used and _starts_project(start_lines.expand(line), directory):
            yield status


def _find_listeners(roots: Sequence[int]) -> tuple[Listener, ...]:
    facts = processes.inspect_processes(pid for root in roots for pid in procfs.process_tree(root))
    return processes.find_listeners(facts.sockets)


def _offer_programs(lines: Sequence[Expansion]) -> Iterator[Offer]:
    found = []
    for program in running_programs.list_programs():
        listeners, starts = _find_listeners([program.pid]), find_starts(program, lines)
        starts_at_boot = program.cgroup == RC_LOCAL_UNIT or any(not start.line.is_periodic for start in starts)
        if listeners or starts_at_boot or (program.survives_logout and not starts):
            found.append((program, listeners, starts, propose_names(program, listeners)))
    counts = Counter(name for *_, names in found for name in set(names))
    for program, listeners, starts, names in found:
        name = next((name for name in names if counts[name] == 1 and _is_unused(f"{name}.service")), names[-1])
        yield Offer(name, f"{name}.service", listeners, starts, program)


def find_starts(program: Program, lines: Sequence[Expansion]) -> list[Expansion]:
    """Return the lines that start a program. A vague match counts only if it is the only one."""
    rated = [(line.rate(program.argv, program.directory), line) for line in lines]
    best = max((rating for rating, line in rated if not line.line.is_periodic), default=0)
    at_boot = [line for rating, line in rated if rating == best > 0 and not line.line.is_periodic]
    watchdogs = [line for rating, line in rated if rating >= EXACT and line.line.is_periodic]
    return [*(at_boot if best > EXACT or len(at_boot) == 1 else ()), *watchdogs]


def propose_names(program: Program, listeners: Sequence[Listener]) -> list[str]:
    """Return names for a program's unit, from the plainest to one that is unique."""
    word = start_lines.identifying_word(program.argv)
    script = _to_label(os.path.splitext(os.path.basename(word.partition(" ")[0]))[0]) or "program"
    is_installed = word.startswith(("/usr/bin/", "/usr/sbin/", "/bin/")) or "/" not in word
    directory = program.directory if is_installed else os.path.join(program.directory, os.path.dirname(word))
    parts = (_to_label(part) for part in reversed(directory.split("/")) if "env" not in part)
    base = next((part for part in parts if part[:1].isalpha() and part not in _GENERIC_NAMES), script)
    return [base, f"{base}-{script}", *(f"{base}-{item.port}" for item in listeners[:1]), f"{base}-{program.pid}"]


def _to_label(text: str) -> str:
    return re.sub(r"[^a-z0-9]+", "-", text.lower())[:20].strip("-")
