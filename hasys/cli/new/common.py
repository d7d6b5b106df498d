"""What every new database needs: its address, its password, and servers that are ready for it."""

from __future__ import annotations

import ipaddress
import shlex
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from hasys.cli.operate import run_operation
from hasys.cli.session import ClusterClient
from hasys.files import replace_file
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb

POSTGRES_LIB_DIR = Path("/usr/lib/postgresql")
"""Where Debian has the versions of PostgreSQL."""
CHECK_TIMEOUT_SECONDS = 10
"""Seconds for a question to another server."""
MAX_GROUP_NODES = 10
"""Of a group: more would have no priority above zero."""
VirtualAddress = ipaddress.IPv4Interface | ipaddress.IPv6Interface


def save_password(host: object, password: str) -> Path:
    """Where psql looks for it, in the home of who types this."""
    file = Path.home() / ".pgpass"
    prefix = str(host).replace(":", "\\:") + ":*:*:postgres:"
    existing = file.read_text("utf-8").splitlines() if file.exists() else []
    # An earlier password may still open another database at that address, or a backup of it.
    others = [f"# {line}" if line.startswith(prefix) else line for line in existing]
    replace_file(file, "\n".join([f"{prefix}{password}", *others, ""]).encode())
    return file


def parse_virtual_address(text: str, option: str = "--address") -> VirtualAddress:
    """Raises :class:`Refused`."""
    with suppress(ValueError):
        if "/" in text:
            return ipaddress.ip_interface(text)
    raise Refused(f"{option} {text}: an address with the prefix of its network is needed, as in 192.0.2.120/24")


def newest_postgres_bin() -> Path:
    """The folder with ``initdb``. Raises :class:`Refused`."""
    candidates = [p for p in POSTGRES_LIB_DIR.glob("*/bin") if (p / "initdb").exists() and p.parent.name.isdecimal()]
    if not candidates:
        raise Refused("PostgreSQL is not installed here: apt install postgresql, on every server")
    return max(candidates, key=lambda p: int(p.parent.name))


async def eligible_nodes(cluster: ClusterClient) -> Sequence[str]:
    """Those that run groups, the first site's before all others."""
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
    """Each command must succeed on each server in so many seconds; else what that means is refused. Raises
    :class:`Refused`."""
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
    """As a manifest has them: the first is preferred."""
    return ", ".join(f"{{name: {name}, priority: {100 - 10 * n}}}" for n, name in enumerate(nodes))


def run_command(*command: str) -> str:
    """What it printed. Raises :class:`Refused` with its last words."""
    if not shutil.which(command[0]):
        raise Refused(f"{command[0]} is not installed on this machine")
    result = subprocess.run(command, capture_output=True, text=True, check=False, cwd="/", stdin=subprocess.DEVNULL)
    if result.returncode:
        raise Refused(f"{command[0]} failed: {' '.join((result.stderr or result.stdout).split())[-500:]}")
    return result.stdout
