"""Find the resource agents on this node, and read their metadata. Every function that touches an agent blocks."""

import contextlib
import os
import re
from dataclasses import replace
from difflib import get_close_matches
from functools import lru_cache
from pathlib import Path

from hasys.api.schema.manifest_hints import did_you_mean_suffix
from hasys.model.coded_messages import msg, program_output
from hasys.ocf.environment import base_environment, ocf_root, split_agent_name
from hasys.ocf.exit_codes import exit_reason
from hasys.ocf.metadata import AgentError, Metadata, parse_metadata
from hasys.util import commands
from hasys.util.files import signature
from hasys.util.install_hints import install_command

METADATA_TIMEOUT_SECONDS = 30.0
"""The time that the ``meta-data`` action may take. Agents advertise less, but a node that boots is slow."""
_MAX_SOURCE_BYTES = 1024 * 1024


def list_agents() -> list[str]:
    """Return the sorted names of the installed agents, without the hidden ones."""
    paths = (ocf_root() / "resource.d").glob("[!.]*/[!.]*")
    return sorted(f"ocf:{path.parent.name}:{path.name}" for path in paths if _is_program(path))


def agent_path(agent: str) -> Path:
    """Return where the agent ``ocf:PROVIDER:TYPE`` would be installed, without I/O."""
    provider, resource_type = split_agent_name(agent)
    return ocf_root() / "resource.d" / provider / resource_type


def find_agent(agent: str) -> Path:
    """Return the path of an agent. Raise :class:`AgentError` if it is not installed."""
    path = agent_path(agent)
    if _is_program(path):
        return path
    if os.path.isfile(path):
        raise AgentError(msg("ocf.agent_not_executable", t"{path} is not executable; run chmod 755 on it"))
    raise AgentError(
        msg("ocf.agent_not_installed", t"{agent} is not installed on this node") + _installation_hint(agent)
    )


def load_metadata(agent: str) -> Metadata:
    """Return the metadata of an agent, which is cached until its file changes. Raise :class:`AgentError` on failure."""
    path = find_agent(agent)
    try:
        return _read_metadata(agent, path, signature(path))
    except AgentError as error:
        raise AgentError(
            msg("ocf.agent_unusable", "{agent} cannot be used: {cause}", agent=agent, cause=error.args[0])
        ) from None


@lru_cache(maxsize=512)
def _read_metadata(agent: str, path: Path, version: object) -> Metadata:
    """Run the ``meta-data`` action. ``version`` identifies the content of the file for the cache."""
    try:
        result = commands.run(
            [path, "meta-data"], timeout=METADATA_TIMEOUT_SECONDS, check=False, cwd="/", new_session=True,
            environment=base_environment(agent, split_agent_name(agent)[1]),
        )  # fmt: skip
    except commands.CommandTimeout:
        raise AgentError(
            msg("ocf.metadata_timeout", "meta-data timed out after {seconds:g} s", seconds=METADATA_TIMEOUT_SECONDS)
        ) from None
    except OSError as error:
        raise AgentError(f"{path}: {error.strerror}") from None
    if result.status and b"</resource-agent>" not in result.stdout_bytes:
        reason = exit_reason(result.stderr)
        message = msg("ocf.metadata_failed", t"meta-data exited with status {result.status}")
        raise AgentError(message + (program_output(f" ({reason})") if reason else ""))
    metadata = parse_metadata(result.stdout_bytes)
    return replace(metadata, undeclared=_find_parameters_in_source(path) - {p.name for p in metadata.parameters})


def _find_parameters_in_source(path: Path) -> frozenset[str]:
    """Return the parameters that a script expands. Some agents keep reading one that their metadata no longer lists."""
    with contextlib.suppress(OSError), path.open("rb") as file:
        return frozenset(name.decode() for name in re.findall(rb"\$\{?OCF_RESKEY_(\w+)", file.read(_MAX_SOURCE_BYTES)))
    return frozenset()


def _is_program(path: Path) -> bool:
    return os.path.isfile(path) and os.access(path, os.X_OK)


def _installation_hint(agent: str) -> str:
    """Return a suffix that names a similar agent, or else says how to install the agent."""
    provider, resource_type = split_agent_name(agent)
    installed = list_agents()
    same_type = [name for name in installed if name.lower().endswith(f":{resource_type.lower()}")]
    if provider == "heartbeat" and not same_type and "ocf:heartbeat:Dummy" not in installed:
        return msg("ocf.install_agents", "; run '{command}'", command=install_command("resource-agents"))
    by_type = {name.rpartition(":")[2].lower(): name for name in reversed(installed)}
    similar = same_type or [by_type[name] for name in get_close_matches(resource_type.lower(), by_type, 1, 0.75)]
    if similar:
        return did_you_mean_suffix(similar[0], similar)
    return msg("ocf.install_at", "; install it as {path}", path=agent_path(agent))
