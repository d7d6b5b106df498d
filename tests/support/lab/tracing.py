"""Trace which hasys functions the processes of a lab call, when, and from where."""

import os
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import CodeType, FrameType
from typing import NamedTuple

from tests import ROOT

_SITECUSTOMIZE = """\
import sys
sys.path.insert(0, {root!r})
from tests.support.lab.tracing import record
sys.path.remove({root!r})
record({folder!r}, {wanted!r})
"""


class TracedCall(NamedTuple):
    """One call of a traced function. A location has the form ``hasys/cli/commands/apply.py:_apply``."""

    at: float
    """The monotonic time of the host."""
    location: str
    callers: tuple[str, ...]
    """The locations of the callers, innermost first."""


def tracing_environment(directory: Path, locations: Sequence[str]) -> dict[str, str]:
    """Return environment variables that make every Python process log its calls of ``locations`` below
    ``directory``.
    """
    (directory / "calls").mkdir()
    script = _SITECUSTOMIZE.format(root=str(ROOT), folder=str(directory / "calls"), wanted=tuple(locations))
    (directory / "sitecustomize.py").write_text(script, "utf-8")
    return {"PYTHONPATH": str(directory)}


def record(directory: str, locations: Sequence[str]) -> None:
    """Start tracing in every thread of this process. The generated sitecustomize.py imports this function by name."""
    traced, cache = frozenset(locations), dict[CodeType, str]()
    # It stays open until the process exits.
    out = open(f"{directory}/{os.getpid()}", "a", buffering=1, encoding="utf-8")  # noqa: SIM115

    def on_profile_event(frame: FrameType, event: str, argument: object) -> None:
        if event != "call":
            return
        code = frame.f_code
        if code not in cache:
            cache[code] = location if (location := _location(code)) in traced else ""
        if cache[code]:
            callers = [location for caller in _callers(frame) if (location := _location(caller))]
            out.write("\t".join((f"{time.monotonic():.6f}", cache[code], *callers)) + "\n")

    threading.setprofile(on_profile_event)
    sys.setprofile(on_profile_event)


def read_calls(directory: Path) -> list[TracedCall]:
    """Return the logged calls of all processes, in chronological order."""
    lines = [
        line.split("\t") for file in (directory / "calls").iterdir() for line in file.read_text("utf-8").splitlines()
    ]
    return sorted(TracedCall(float(at), location, tuple(callers)) for at, location, *callers in lines)


def _callers(frame: FrameType) -> Iterator[CodeType]:
    caller = frame.f_back
    while caller is not None:
        yield caller.f_code
        caller = caller.f_back


def _location(code: CodeType) -> str:
    """Return the location of a code object, or an empty string outside hasys.

    A nested function has the location of the function that encloses it.
    """
    path = code.co_filename
    if not path.startswith(f"{ROOT}/hasys/"):
        return ""
    return f"{path.removeprefix(f'{ROOT}/')}:{code.co_qualname.split('.<locals>')[0]}"
