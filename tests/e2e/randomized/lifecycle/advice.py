"""Read the output of hasys as an administrator does: what it tells them to do, and what it says will be lost."""

import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from hasys.model.advised_commands import find_commands

ANY_NODE = "NODE"
"""The placeholder for which the administrator chooses a server."""
_DATE = re.compile(r"(\d{4}-\d\d-\d\d)[ T](\d\d:\d\d(?::\d\d)?)(\s?UTC|Z)?")
_LOSS = re.compile(r"\b(lost|loses?|missing|quarantine)\b", re.IGNORECASE)
_NOT_AN_INSTRUCTION = re.compile(r"(?:\bsee|(?:a node fails|lost for good), run) '$", re.IGNORECASE)
"""What precedes a reference, or advice for a case that does not occur: every server returns."""
_ONLY_SHOWS = re.compile(r"'(?: there| on \S+)? (?:shows|lists)\b")


@dataclass(frozen=True, slots=True)
class PowerOn:
    members: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Command:
    arguments: tuple[str, ...]
    node: str = ""
    """The server on which to type it, if the advice names one."""


def find_advice(output: str, members: Sequence[str]) -> list[PowerOn | Command]:
    """Return the instructions in the output, without the commands that need more than the name of a server."""
    name = "|".join(map(re.escape, members))
    starts = re.finditer(rf"(?:\b[Ss]tart(?: or reconnect)?|power them on:) {_names_pattern(name)}", output)
    advice: list[PowerOn | Command] = [PowerOn(tuple(re.findall(name, match[1]))) for match in starts]
    for start, end in find_commands(output):
        if _NOT_AN_INSTRUCTION.search(output[:start]) or _ONLY_SHOWS.match(output, end):
            continue
        if not output.startswith("hasys ", start):
            continue
        arguments = tuple(shlex.split(output[start:end])[1:])
        if not any(word.isupper() and word != ANY_NODE for word in arguments):
            place = re.match(rf"' on ({name})\b", output[end:])
            advice.append(Command(arguments, place[1] if place else ""))
    return list(dict.fromkeys(advice))


def find_presumed_off(output: str, members: Sequence[str]) -> list[str]:
    """Return the machines that a prompt wants to be powered off."""
    name = "|".join(map(re.escape, members))
    match = re.search(rf"are powered off: {_names_pattern(name)}", output)
    return re.findall(name, match[1]) if match else []


def find_loss_dates(output: str, group: str) -> list[float]:
    """Return the dates with which a prompt announces a loss for the group. An undated warning has none.

    A warning about one group needs a date of its own. A choice between two sides dates them in separate lines.
    """
    warnings = [line for line in output.splitlines() if _LOSS.search(line) and "No data will be lost" not in line]
    if any(re.search("All groups|step down", line) for line in warnings):
        return _parse_dates(output)
    return _parse_dates("\n".join(line for line in warnings if re.search(rf"\b{re.escape(group)}\b", line)))


def find_chosen_node(arguments: Sequence[str], nodes: Sequence[str]) -> str:
    """Return the one of two servers whose data a command keeps, or "" if the command names none."""
    if "--to" in arguments:
        return arguments[arguments.index("--to") + 1]
    return next(node for node in nodes if node not in arguments) if "yield" in arguments else ""


def _parse_dates(text: str) -> list[float]:
    times = ((datetime.fromisoformat(f"{day} {clock}"), is_utc) for day, clock, is_utc in _DATE.findall(text))
    return [(time.replace(tzinfo=UTC) if is_utc else time).timestamp() for time, is_utc in times]


def _names_pattern(name: str) -> str:
    return rf"((?:{name})\b(?:(?:, | and )(?:{name})\b)*)"
