"""Helpers shared by the ``hasys new`` commands: addresses, passwords, and readiness checks on the servers."""

from __future__ import annotations

import ipaddress
import shlex
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from hasys.cli.session import ClusterClient
from hasys.model.errors import Refused
from hasys.util.files import replace_file
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import run_operation

POSTGRES_LIB_DIR = Path("/usr/lib/postgresql")
"""The directory in which Debian installs each version of PostgreSQL."""
CHECK_TIMEOUT_SECONDS = 10
"""The default timeout for a readiness command on another server."""
MAX_GROUP_NODES = 10
"""The maximum number of nodes in a generated group. Further nodes would have no priority above zero."""
VirtualAddress = ipaddress.IPv4Interface | ipaddress.IPv6Interface


def save_password(host: object, password: str) -> Path:
    """Add the password for ``host`` to the current user's ``~/.pgpass``, and return the path of that file."""
    file = Path.home() / ".pgpass"
    prefix = str(host).replace(":", "\\:") + ":*:*:postgres:"
    existing = file.read_text("utf-8").splitlines() if file.exists() else []
    # Keep an earlier password as a comment: another database at that address, or a backup, may still need it.
    others = [f"# {line}" if line.startswith(prefix) else line for line in existing]
    replace_file(file, "\n".join([f"{prefix}{password}", *others, ""]).encode())
    return file


def parse_virtual_address(text: str, option: str = "--address") -> VirtualAddress:
    """Parse an address with a prefix length, given with ``option``. Raises :class:`Refused`."""
    with suppress(ValueError):
        if "/" in text:
            return ipaddress.ip_interface(text)
    raise Refused(f"{option} {text}: an address with the prefix of its network is needed, as in 192.0.2.120/24")


def newest_postgres_bin() -> Path:
    """Return the ``bin`` directory of the newest PostgreSQL that has ``initdb``. Raises :class:`Refused`."""
    candidates = [p for p in POSTGRES_LIB_DIR.glob("*/bin") if (p / "initdb").exists() and p.parent.name.isdecimal()]
    if not candidates:
        raise Refused("PostgreSQL is not installed here: apt install postgresql, on every server")
    return max(candidates, key=lambda p: int(p.parent.name))


async def eligible_nodes(cluster: ClusterClient) -> Sequence[str]:
    """Return the nodes that can run groups, those of the primary site first, up to :data:`MAX_GROUP_NODES`."""
    primary_site, nodes = (
        (await cluster.status()).cluster.home,
        [obj.node for obj in (await cluster.list("Node")).objects],
    )
    eligible = [node for node in nodes if node.spec.role != pb.NodeSpec.Witness]
    return [node.metadata.name for node in sorted(eligible, key=lambda node: node.spec.site != primary_site)][
        :MAX_GROUP_NODES
    ]


async def check_servers(
    cluster: ClusterClient, names: Sequence[str], requirements: Mapping[str, str], timeout: int = CHECK_TIMEOUT_SECONDS
) -> None:
    """Run each command of ``requirements`` on each server, with ``timeout`` in seconds.

    ``requirements`` maps a command to the message with which :class:`Refused` is raised if the command fails.
    """
    for name in names:
        for command, message in requirements.items():
            spec = pb.OperationSpec(type=pb.OperationSpec.Run, node=name, command=shlex.split(command))
            spec.timeout.FromSeconds(timeout)
            operation = await run_operation(cluster, spec, timeout + CHECK_TIMEOUT_SECONDS)
            if operation.status.run.exited and operation.status.run.exit_code:
                raise Refused(f"{name}: {message}")
            if operation.status.state == "Failed":
                raise Refused(f"{name} cannot be asked whether it is ready: {operation.status.message}")


def format_priorities(nodes: Sequence[str]) -> str:
    """Return the nodes as manifest entries in descending priority, so that the first is preferred."""
    return ", ".join(f"{{name: {name}, priority: {100 - 10 * n}}}" for n, name in enumerate(nodes))


def run_command(*command: str) -> str:
    """Run a command and return its output. Raises :class:`Refused` with the end of its error output if it fails."""
    if not shutil.which(command[0]):
        raise Refused(f"{command[0]} is not installed on this machine")
    result = subprocess.run(command, capture_output=True, text=True, check=False, cwd="/", stdin=subprocess.DEVNULL)
    if result.returncode:
        raise Refused(f"{command[0]} failed: {' '.join((result.stderr or result.stdout).split())[-500:]}")
    return result.stdout
