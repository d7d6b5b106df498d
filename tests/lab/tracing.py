"""Which functions of hasys the processes of a lab call, when, and from where."""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import CodeType, FrameType
from typing import NamedTuple

ROOT = Path(__file__).parents[2]
_SITECUSTOMIZE = """\
import sys
sys.path.insert(0, {root!r})
from tests.lab.tracing import record
sys.path.remove({root!r})
record({folder!r}, {wanted!r})
"""


class TracedCall(NamedTuple):
    """Places are spelled ``hasys/cli/apply.py:_apply``."""

    at: float
    """Monotonic clock of the computer."""
    location: str
    callers: tuple[str, ...]
    """The nearest first."""


def tracing_environment(directory: Path, locations: Sequence[str]) -> dict[str, str]:
    """Environment under which every Python writes its calls of the ``locations`` places below ``directory``."""
    (directory / "calls").mkdir()
    script = _SITECUSTOMIZE.format(root=str(ROOT), folder=str(directory / "calls"), wanted=tuple(locations))
    (directory / "sitecustomize.py").write_text(script, "utf-8")
    return {"PYTHONPATH": str(directory)}


def record(directory: str, locations: Sequence[str]) -> None:
    """In the traced process: from now on, in every thread."""
    traced, cache = frozenset(locations), dict[CodeType, str]()
    out = open(f"{directory}/{os.getpid()}", "a", buffering=1, encoding="utf-8")  # noqa: SIM115  to the process's end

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
    """What was written, by time."""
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
    """Empty for what is not hasys's own. A function inside another one counts as that one."""
    path = code.co_filename
    if not path.startswith(f"{ROOT}/hasys/"):
        return ""
    return f"{path.removeprefix(f'{ROOT}/')}:{code.co_qualname.split('.<locals>')[0]}"
