"""Runs an agent of Debian's fence-agents package, or one that speaks like them, against the device of a lost node.

The protocol (FenceAgentAPI.md of ClusterLabs/fence-agents): options as lines ``name=value`` on standard input, then its
end; ``action`` is one of them; exit status 0 says done. For ``status``, 0 says on and 2 says off. Secrets come from a
file of this node and are seen on standard input alone: no command line, no environment, no log carries them.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from pathlib import Path

import anyio

from hasys.files import check_private, memory_file
from hasys.model.encodings import decode
from hasys.model.errors import Refused
from hasys.model.lines import one_line
from hasys.resources import settings
from hasys.resources.programs import CommandRunner
from hasys.v1 import objects_pb2 as pb

MAX_ATTEMPTS = 3
"""How often it is tried."""
RETRY_SECONDS = 2.0
"""Seconds between attempts."""
SEARCH_DIRS = ("/usr/sbin", "/usr/bin", "/usr/local/sbin")
"""Where agents are looked for."""
_MAX_SECRET_FILE_BYTES = 64 * 1024
_MAX_OUTPUT_CHARS = 300


class FenceFailed(Exception):
    """Not fenced; one line for people."""


@dataclass(frozen=True, slots=True)
class AgentResult:
    """How one run of the agent ended."""

    code: int
    output: str


async def fence(spec: pb.FencingSpec) -> str:
    """Switch the node off, or off and on again; returns what was done, with the time of each step in seconds. Raises
    :class:`FenceFailed` when every attempt was in vain, naming the last reason."""
    program = find_agent(spec.agent)
    options = dict(spec.options)
    if spec.secret_file:
        options |= await anyio.to_thread.run_sync(read_secrets, Path(spec.secret_file))
    action = pb.FencingSpec.Action.Name(spec.action).lower()
    timeout = settings.seconds(spec, "timeout")
    error = ""
    for attempt in range(1, MAX_ATTEMPTS + 1):
        started_at = time.monotonic()
        result = await run_agent(program, {**options, "action": action}, timeout)
        if result.code == 0:
            steps = [f"{action} {time.monotonic() - started_at:.1f} s"]
            if action == "off":
                started_at = time.monotonic()
                await _verify_power_off(program, options, timeout)
                steps.append(f"status {time.monotonic() - started_at:.1f} s")
            return f"{spec.agent}: {', '.join(steps)}" + (f", attempt {attempt}" if attempt > 1 else "")
        error = f"{spec.agent} {action}: exit status {result.code}" + (f": {result.output}" if result.output else "")
        if attempt < MAX_ATTEMPTS:
            await anyio.sleep(RETRY_SECONDS)
    raise FenceFailed(f"{error} ({MAX_ATTEMPTS} attempts)")


async def _verify_power_off(program: str, options: dict[str, str], timeout: float) -> None:
    """An agent that says that the power is on has not switched it off; one that cannot tell is believed."""
    if (await run_agent(program, {**options, "action": "status"}, timeout)).code == 0:
        raise FenceFailed(f"{program}: off succeeded, and yet the power is on")


async def run_agent(program: str, options: dict[str, str], timeout: float) -> AgentResult:
    """One run of an agent. Its own time is up with ``timeout`` seconds: it is killed then. Raises :class:`FenceFailed`."""
    try:
        lines = "".join(f"{name}={value}\n" for name, value in options.items())
        with memory_file(lines.encode()) as stdin:
            code, output = await CommandRunner().run([program], timeout, stdin=stdin, new_session=True)
    except OSError as e:
        raise FenceFailed(f"{program}: {e.strerror}") from None
    if code is None:
        return AgentResult(124, f"no answer within {timeout:g} s")
    return AgentResult(code, _redact(one_line(output.strip()[-_MAX_OUTPUT_CHARS:]), options))


def _redact(text: str, options: dict[str, str]) -> str:
    """Without any secret that the agent repeats."""
    for name, value in options.items():
        if len(value) > 2 and any(keyword in name for keyword in ("passw", "secret", "token", "community")):
            text = text.replace(value, "***")
    return text


def find_agent(agent: str) -> str:
    """Path of the agent. Raises :class:`FenceFailed`."""
    if agent.startswith("/"):
        return agent
    for directory in SEARCH_DIRS:
        if (Path(directory) / agent).is_file():
            return f"{directory}/{agent}"
    raise FenceFailed(f"{agent} is not installed here: apt-get install fence-agents")


def read_secrets(path: Path) -> dict[str, str]:
    """The lines ``name=value`` of a file that root alone may read. Raises :class:`FenceFailed`."""
    try:
        check_private(path)
        with path.open("rb") as file:
            lines = decode(str(path), file.read(_MAX_SECRET_FILE_BYTES)).splitlines()
    except OSError as e:
        raise FenceFailed(f"{path}: {e.strerror}") from None
    except Refused as e:
        raise FenceFailed(str(e)) from None
    options = {}
    for number, line in enumerate(lines, 1):
        name, equals, value = line.strip().partition("=")
        if name and not name.startswith("#"):
            if not equals or name == "action":
                raise FenceFailed(f"{path}:{number}: expected a line like password=..., and no action")
            options[name] = value
    return options
