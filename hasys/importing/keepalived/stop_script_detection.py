"""Detect scripts that give up an address by stopping keepalived. After a migration they no longer cause a failover."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TypeAlias

from hasys.importing.result import MAX_INPUT_CHARS

ScriptReader: TypeAlias = Callable[[str], str | None]
"""Returns the text of a file on this machine, "" for a compiled program, or None if the file cannot be read."""

_STOP = re.compile(r"\b(stop|kill|pkill|killall|killproc)\b")
_MAX_FILES = 8


@dataclass(frozen=True, slots=True)
class ScriptInspectionResult:
    """The result of reading a command and the script files that it names."""

    stops_keepalived: bool
    unreadable: tuple[str, ...]


def null_script_reader(path: str) -> str | None:
    """Implement :data:`ScriptReader` for a caller without access to the machine's files."""
    return None


def read_script_file(path: str) -> str | None:
    """Implement :data:`ScriptReader` with the files of this machine. Devices and pipes are never opened."""
    try:
        if not Path(path).is_file():
            return None
        with Path(path).open("rb") as file:
            data = file.read(MAX_INPUT_CHARS)
    except (OSError, ValueError):
        return None
    return "" if b"\0" in data else data.decode("utf-8", "replace")


def inspect_command(command: Sequence[str], read: ScriptReader) -> ScriptInspectionResult:
    """Look for a statement that stops keepalived, in the command itself and in its script files."""
    paths = [word for position, word in enumerate(command) if _is_script(word, position)][:_MAX_FILES]
    texts = {path: read(path) for path in paths}
    stops = any(_stops_keepalived(text) for text in (" ".join(command), *filter(None, texts.values())))
    return ScriptInspectionResult(stops, tuple(path for path, text in texts.items() if text is None))


def _is_script(word: str, position: int) -> bool:
    return word.startswith("/") and (position == 0 or word.endswith((".sh", ".py", ".pl")))


def _stops_keepalived(text: str) -> bool:
    lines = (line for line in text.splitlines() if not line.lstrip().startswith("#"))
    statements = (statement for line in lines for statement in re.split(r";|&&|\|\|", line))
    # A path below /etc/keepalived names a script or a log, not the daemon; signal 0 only tests for a process.
    about_daemon = (s for s in statements if re.search(r"\bkeepalived\b(?!/)", s) and " -0 " not in s)
    return any(_STOP.search(statement) for statement in about_daemon)
