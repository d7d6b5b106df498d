"""Run a fence agent against the fencing device of a lost node.

The agent comes from Debian's fence-agents package or speaks the same protocol (FenceAgentAPI.md in
ClusterLabs/fence-agents). It reads options, including ``action``, as ``name=value`` lines from standard input until end
of file. Exit status 0 means success. For the ``status`` action, 0 means on and 2 means off.

Secrets are read from a file on this node and passed only on standard input. They never appear in a command line, the
environment or a log.
"""

import os
import time
from pathlib import Path

import anyio

from hasys.api.schema.fence_levels import MAX_ATTEMPTS, RETRY_SECONDS
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused
from hasys.model.log_format import escape_to_one_line
from hasys.model.output_decoding import decode_output
from hasys.model.secret_patterns import redact_lines
from hasys.model.text_file_decoding import decode
from hasys.model.value_class import value_class
from hasys.resources import disk_threads
from hasys.util import async_commands, commands, launcher
from hasys.util.async_commands import MAX_OUTPUT_BYTES
from hasys.util.files import check_private, read_regular
from hasys.util.install_hints import install_command
from hasys.v1 import objects_pb2 as pb

SEARCH_DIRS = ("/usr/sbin", "/usr/bin", "/usr/local/sbin")
"""The directories that are searched for agents."""
_MAX_SECRET_FILE_BYTES = 64 * 1024
_MAX_OUTPUT_CHARS = 300


class FenceFailed(Exception):
    """The node was not fenced. The message is a single line for the user."""


@value_class
class AgentResult:
    """The exit status and output of one run of a fence agent."""

    code: int
    output: str


async def fence(spec: pb.FencingSpec) -> str:
    """Power the node off or power-cycle it with a single agent, and return a summary with the duration of each step.

    Raise :class:`FenceFailed` with the last error if every attempt fails.
    """
    program, secrets = await load(spec.agent, spec.secret_file)
    options = {**spec.options, **secrets}
    action = pb.FencingSpec.Action.Name(spec.action).lower()
    timeout = duration_field_seconds(spec, "timeout")
    error = ""
    for attempt in range(1, MAX_ATTEMPTS + 1):
        started_at = time.monotonic()
        result = await run_agent(program, {**options, "action": action}, timeout)
        if result.code == 0:
            steps = [_format_action_duration(action, started_at)]
            if action == "off":
                started_at = time.monotonic()
                await _verify_power_off(program, options, timeout)
                steps.append(_format_action_duration("status", started_at))
            return concat(spec.agent, ": ", join_texts(", ", steps)) + (
                msg("fence_agent.attempt", t", attempt {attempt}") if attempt > 1 else ""
            )
        error = describe_failure(spec.agent, action, result)
        if attempt < MAX_ATTEMPTS:
            await anyio.sleep(RETRY_SECONDS)
    raise FenceFailed(
        msg("fence_agent.attempts_exhausted", "{error} ({count} attempts)", error=error, count=MAX_ATTEMPTS)
    )


def _format_action_duration(action: str, started_at: float) -> str:
    seconds = time.monotonic() - started_at
    return msg("fence_agent.step_duration", t"{action} {seconds:.1f} s")


async def _verify_power_off(program: str, options: dict[str, str], timeout: float) -> None:
    """Raise :class:`FenceFailed` if the agent reports that the power is on. An agent that cannot tell is trusted."""
    if (await run_agent(program, {**options, "action": "status"}, timeout)).code == 0:
        raise FenceFailed(describe_power_still_on(program))


def describe_power_still_on(program: str) -> str:
    return msg("fence_agent.power_still_on", t"{program}: the off action succeeded, but the power is still on")


def describe_failure(agent: str, action: str, result: AgentResult) -> str:
    failure = msg(
        "fence_agent.action_failed",
        "{agent} {action}: exit status {status}",
        agent=agent,
        action=action,
        status=result.code,
    )
    return concat(failure, ": ", result.output) if result.output else failure


async def read_metadata(program: str, timeout: float) -> str:
    """Return the XML in which the agent describes itself, or "" if it does not."""
    try:
        return (await _run(program, "action=metadata\n", timeout)).check().stdout
    except OSError:
        return ""


async def run_agent(program: str, options: dict[str, str], timeout: float) -> AgentResult:
    """Run an agent once, and kill it after ``timeout`` seconds. Raise :class:`FenceFailed` if it cannot start."""
    try:
        result = await _run(program, "".join(f"{name}={value}\n" for name, value in options.items()), timeout)
    except commands.CommandTimeout:
        return AgentResult(124, msg("fence_agent.timeout", "timed out after {seconds:g} s", seconds=timeout))
    except OSError as e:
        raise FenceFailed(f"{program}: {e.strerror}") from None
    if len(output := result.stdout_bytes) >= MAX_OUTPUT_BYTES:
        output = output.rpartition(b"\n")[0]  # The last line was cut off, possibly in the middle of a secret.
    # Mask first, because a secret no longer matches once it has been decoded, cut or escaped.
    text = redact_lines(decode_output(_redact(output, options)))
    return AgentResult(result.status, escape_to_one_line(text.strip()[-_MAX_OUTPUT_CHARS:]))


async def _run(program: str, stdin: str, timeout: float) -> commands.Result:
    argv = await disk_threads.access(program, launcher.command_for, program)
    # Debian's agents print Python's deprecation warnings, which would crowd the cause out of an event.
    environment = {**os.environ, "PYTHONWARNINGS": "ignore"}
    # Each call has its own key, because an agent that hangs must not keep another node from being fenced.
    return await async_commands.run(
        argv, timeout=timeout, check=False, stdin=stdin.encode(), environment=environment, key=object(),
        merge_stderr=True, max_output_bytes=MAX_OUTPUT_BYTES, new_session=True,
    )  # fmt: skip


def _redact(text: bytes, options: dict[str, str]) -> bytes:
    """Return ``text`` with every secret that the agent echoed masked out."""
    # The longest value comes first, because one secret may contain another.
    for name, value in sorted(options.items(), key=lambda option: -len(option[1])):
        if len(value) > 2 and any(keyword in name for keyword in ("passw", "secret", "token", "community")):
            text = text.replace(value.encode(), b"***").replace(value.encode("cp949", "replace"), b"***")
    return text


async def load(agent: str, secret_file: str) -> tuple[str, dict[str, str]]:
    """Return the path of the agent and its secret options. Raise :class:`FenceFailed`, also if a file hangs."""
    try:
        program = await disk_threads.access(agent, find_agent, agent)
        await disk_threads.access(program, os.path.exists, program)  # A device whose agent hangs is not tried.
        return program, await disk_threads.access(secret_file, read_secrets, Path(secret_file)) if secret_file else {}
    except disk_threads.AccessTimeout as e:
        raise FenceFailed(str(e)) from None


def find_agent(agent: str) -> str:
    """Return the path of the agent. Raise :class:`FenceFailed` if it is not installed."""
    if agent.startswith("/"):
        return agent
    for directory in SEARCH_DIRS:
        if (Path(directory) / agent).is_file():
            return f"{directory}/{agent}"
    raise FenceFailed(
        msg(
            "fence_agent.not_installed",
            "{agent} is not installed on this node; run '{command}'",
            command=install_command("fence-agents"),
            agent=agent,
        )
    )


def read_secrets(path: Path) -> dict[str, str]:
    """Return the ``name=value`` options from a file that only root may read. Raise :class:`FenceFailed` on error."""
    try:
        check_private(path)
        lines = decode(str(path), read_regular(path)[:_MAX_SECRET_FILE_BYTES]).splitlines()
    except OSError as e:
        raise FenceFailed(f"{path}: {e.strerror}") from None
    except Refused as e:
        raise FenceFailed(str(e)) from None
    options = {}
    for number, line in enumerate(lines, 1):
        name, equals, value = line.strip().partition("=")
        if name and not name.startswith("#"):
            if not equals or name == "action":
                raise FenceFailed(
                    msg(
                        "fence_agent.invalid_secret_line",
                        "{path}:{line}: expected an option such as password=...; action is not allowed",
                        path=path,
                        line=number,
                    )
                )
            options[name] = value
    return options
