"""The environment in which an agent runs, and the times that apply to its actions."""

import os
import re
from collections.abc import Mapping
from pathlib import Path

from hasys.api.schema.kinds.ocf_resource import DEFAULT_TIMEOUT_SECONDS, META_PREFIX
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import msg
from hasys.ocf.exit_codes import EXIT_REASON_PREFIX
from hasys.ocf.metadata import AgentError, Metadata
from hasys.v1 import objects_pb2 as pb

DEFAULT_INTERVAL_SECONDS = 10.0
"""The time between monitor actions if neither the spec nor the agent's metadata has one."""
STATE_DIRECTORY = Path("/run/resource-agents")
"""The directory in which agents keep their state files. The cluster manager creates it."""
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_AGENT_NAME = re.compile(r"ocf:(\w[\w.+-]{0,127}):(\w[\w.+-]{0,127})", re.ASCII)


def ocf_root() -> Path:
    """Return the root of the OCF directory hierarchy. The variable ``OCF_ROOT`` overrides the usual location."""
    return Path(os.environ.get("OCF_ROOT") or "/usr/lib/ocf")


def split_agent_name(agent: str) -> tuple[str, str]:
    """Return the provider and the type of ``ocf:PROVIDER:TYPE``. Raise :class:`AgentError` for any other text."""
    if match := _AGENT_NAME.fullmatch(agent):
        return match[1], match[2]
    error = msg("format.ocf_agent", "is not an OCF agent: use ocf:PROVIDER:TYPE, such as ocf:heartbeat:Filesystem")
    raise AgentError(msg("format.mismatch", "{text} {error}", text=repr(agent[:80]), error=error))


def base_environment(agent: str, instance: str) -> dict[str, str]:
    """Return the variables that every action gets. Nothing is inherited from this process."""
    provider, resource_type = split_agent_name(agent)
    return {
        "PATH": SYSTEM_PATH,
        "HOME": "/root",
        "LC_ALL": "C",
        "OCF_ROOT": str(ocf_root()),
        "OCF_RA_VERSION_MAJOR": "1",
        "OCF_RA_VERSION_MINOR": "1",
        "OCF_RESOURCE_INSTANCE": instance,
        "OCF_RESOURCE_PROVIDER": provider,
        "OCF_RESOURCE_TYPE": resource_type,
        "OCF_EXIT_REASON_PREFIX": EXIT_REASON_PREFIX,
    }


def action_environment(
    agent: str,
    instance: str,
    parameters: Mapping[str, str],
    *,
    timeout: float,
    interval: float = 0.0,
    check_level: int | None = None,
    meta: Mapping[str, str] | None = None,
    command_directory: Path | None = None,
) -> dict[str, str]:
    """Return the complete environment of one action.

    Agents derive their own deadlines from ``timeout``, and take a ``monitor`` whose ``interval`` is 0 for a probe.
    ``meta`` has further meta-attributes, without their prefix. The programs in ``command_directory`` replace the
    commands of Pacemaker.
    """
    times = {"timeout": str(round(timeout * 1000)), "interval": str(round(interval * 1000))}
    environment = base_environment(agent, instance)
    environment |= {f"OCF_RESKEY_{name}": value for name, value in parameters.items()}
    environment |= {f"OCF_RESKEY_{META_PREFIX}{name}": value for name, value in {**times, **(meta or {})}.items()}
    if check_level is not None:
        environment["OCF_CHECK_LEVEL"] = str(check_level)
    if command_directory is not None:
        environment |= {"PATH": f"{command_directory}:{SYSTEM_PATH}", "HA_SBIN_DIR": str(command_directory)}
        environment["CIB_file"] = "/dev/null"  # A real command that is called by its path then reaches no cluster.
    return environment


def action_timeout(spec: pb.OcfResourceSpec, metadata: Metadata, action: str, *, role: str = "") -> float:
    """Return the seconds that an action may take: the value in the spec, or else the one in the metadata."""
    if action in spec.timeouts.DESCRIPTOR.fields_by_name and (seconds := duration_field_seconds(spec.timeouts, action)):
        return seconds
    advertised = metadata.action(action, role=role, depth=spec.check_level)
    return (advertised.timeout if advertised else 0.0) or DEFAULT_TIMEOUT_SECONDS


def monitor_interval(spec: pb.OcfResourceSpec, metadata: Metadata, *, role: str = "") -> float:
    """Return the seconds between monitor actions: the value in the spec, or else the one in the metadata."""
    advertised = metadata.action("monitor", role=role, depth=spec.check_level)
    return (
        duration_field_seconds(spec, "check_interval")
        or (advertised.interval if advertised else 0.0)
        or DEFAULT_INTERVAL_SECONDS
    )
