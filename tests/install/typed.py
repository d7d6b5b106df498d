"""The lines that a page tells its reader to type, as they stand there.

In a block ``console`` each begins with the machine and the prompt of root: ``n1# hasys status``. What is printed
there stands below without a prompt and is not compared. ``TOKEN`` is what an earlier line printed for that machine.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
_COMMAND_PATTERN = re.compile(r"^(\w+)# +(.+)$", re.MULTILINE)
_BLOCK_PATTERN = re.compile(r"^```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True, slots=True)
class DocCommand:
    """One command."""

    machine: str
    text: str


def read_commands(page: str) -> list[DocCommand]:
    """What the first such block of a page of this repository has to type."""
    block = _BLOCK_PATTERN.search((ROOT / page).read_text("utf-8"))
    assert block, f"{page} has no block of console"
    return [DocCommand(*line) for line in _COMMAND_PATTERN.findall(block[1])]


def substitute_token(command: DocCommand, output: str) -> str:
    """The command with the token that was printed for its machine: ``on n2:  hasys join 192.0.2.11-...``."""
    if "TOKEN" not in command.text:
        return command.text
    printed = re.search(rf"\b{command.machine}\b.*hasys join (\S+)", output)
    assert printed, f"no token for {command.machine} in:\n{output}"
    return command.text.replace("TOKEN", printed[1])
