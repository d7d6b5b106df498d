"""Detect scripts that stop keepalived or look for it, which no longer runs after a migration, or replicate Redis."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from hasys.features.migration.importing.result import MAX_INPUT_CHARS
from hasys.model.coded_messages import msg

type ScriptReader = Callable[[str], str | None]
"""Returns the text of a file on this machine, "" for a compiled program, or None if the file cannot be read."""

_STOP = re.compile(r"\b(stop|restart|kill|pkill|killall|killproc)\b")
_PROBE = re.compile(r"\b(pidof|pgrep|ps|is-active|kill|killall|pkill)\b|\bstatus keepalived|keepalived status\b")
_DAEMON = re.compile(r"\bkeepalived(\.service|\.pid)?(?![\w/.-])")
"""The name of the daemon, as opposed to that of a script or a log."""
_MESSAGE = re.compile(r"\s*(?:(?:then|else|do|\S+\))\s+)?(?:(?:echo|printf|logger|log|mail)\b|\w+=[\"'][^$`])")
_REPLICATION = re.compile(r"^[^#\n]*\b(?:slaveof|replicaof)\s+(?!no\s+one\b)", re.IGNORECASE | re.MULTILINE)
_MAX_FILES = 8


@dataclass(frozen=True, slots=True)
class ScriptInspectionResult:
    """The result of reading a command and the script files that it names."""

    stops_keepalived: bool
    unreadable: tuple[str, ...]
    needs_keepalived: bool
    replicates_redis: bool

    @property
    def blocker(self) -> str:
        """Why the script cannot work without keepalived, or ""."""
        if self.stops_keepalived:
            return msg(
                "keepalived.script_stops_keepalived",
                "this script stops or restarts keepalived, which would no longer move the address; remove that "
                "statement, and let a track_script without a weight exit with status 1 instead (add nopreempt if "
                "the address must not return)",
            )
        if self.needs_keepalived:
            return msg(
                "keepalived.script_needs_keepalived",
                "this script looks for the keepalived process, which will not run; remove that test",
            )
        return ""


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
    except OSError, ValueError:
        return None
    return "" if b"\0" in data else data.decode("utf-8", "replace")


def inspect_command(command: Sequence[str], read: ScriptReader) -> ScriptInspectionResult:
    """Look for a statement that stops keepalived, in the command itself and in its script files."""
    paths = [word for position, word in enumerate(command) if _is_script(word, position)][:_MAX_FILES]
    texts = {path: read(path) for path in paths}
    code = " ".join(command), *filter(None, texts.values())
    statements = [s for text in code for s in _find_daemon_statements(text)]
    stops = any(_STOP.search(s) and " -0 " not in s for s in statements)  # Signal 0 only tests for a process.
    unreadable = tuple(path for path, text in texts.items() if text is None)
    needs_keepalived = any(map(_PROBE.search, statements))
    return ScriptInspectionResult(stops, unreadable, needs_keepalived, any(map(_REPLICATION.search, code)))


def _is_script(word: str, position: int) -> bool:
    return word.startswith("/") and (position == 0 or word.endswith((".sh", ".py", ".pl")))


def _find_daemon_statements(text: str) -> list[str]:
    lines = (line.partition(" #")[0] for line in text.splitlines() if not line.lstrip().startswith("#"))
    statements = (statement for line in lines for statement in re.split(r";|&&|\|\||\| *sudo ", line))
    return [s for s in statements if _DAEMON.search(s.replace("-v keepalived", "")) and not _MESSAGE.match(s)]
