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
from hasys.cli.session import Cluster
from hasys.files import replace_file
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb

PROGRAMS = Path("/usr/lib/postgresql")
"""Where Debian has the versions of PostgreSQL."""
LOOK = 10
"""Seconds for a question to another server."""
MOST_NODES = 10
"""Of a group: more would have no priority above zero."""
VirtualAddress = ipaddress.IPv4Interface | ipaddress.IPv6Interface


def keep_password(host: object, password: str) -> Path:
    """Where psql looks for it, in the home of who types this."""
    file = Path.home() / ".pgpass"
    mine = str(host).replace(":", "\\:") + ":*:*:postgres:"
    known = file.read_text("utf-8").splitlines() if file.exists() else []
    # An earlier password may still open another database at that address, or a backup of it.
    others = [f"# {line}" if line.startswith(mine) else line for line in known]
    replace_file(file, "\n".join([f"{mine}{password}", *others, ""]).encode())
    return file


def virtual_address(text: str, option: str = "--address") -> VirtualAddress:
    """Raises :class:`Refused`."""
    with suppress(ValueError):
        if "/" in text:
            return ipaddress.ip_interface(text)
    raise Refused(f"{option} {text}: an address with the prefix of its network is needed, as in 192.0.2.120/24")


def newest_programs() -> Path:
    """The folder with ``initdb``. Raises :class:`Refused`."""
    found = [p for p in PROGRAMS.glob("*/bin") if (p / "initdb").exists() and p.parent.name.isdecimal()]
    if not found:
        raise Refused("PostgreSQL is not installed here: apt install postgresql, on every server")
    return max(found, key=lambda p: int(p.parent.name))


async def running_nodes(cluster: Cluster) -> Sequence[str]:
    """Those that run groups, the first site's before all others."""
    home, nodes = (await cluster.status()).cluster.home, [obj.node for obj in (await cluster.list("Node")).objects]
    able = [node for node in nodes if node.spec.role != pb.NodeSpec.Witness]
    return [node.metadata.name for node in sorted(able, key=lambda node: node.spec.site != home)][:MOST_NODES]


async def ask_servers(cluster: Cluster, names: Sequence[str], lacks: Mapping[str, str], limit: int = LOOK) -> None:
    """Each command must succeed on each server in so many seconds; else what that means is refused. Raises
    :class:`Refused`."""
    for name in names:
        for question, lack in lacks.items():
            spec = pb.OperationSpec(type=pb.OperationSpec.Run, node=name, command=shlex.split(question))
            spec.timeout.FromSeconds(limit)
            ended = await run_operation(cluster, spec, limit + LOOK)
            if ended.status.run.exited and ended.status.run.exit_code:
                raise Refused(f"{name}: {lack}")
            if ended.status.state == "Failed":
                raise Refused(f"{name} cannot be asked whether it is ready: {ended.status.message}")


def priorities(nodes: Sequence[str]) -> str:
    """As a manifest has them: the first is preferred."""
    return ", ".join(f"{{name: {name}, priority: {100 - 10 * n}}}" for n, name in enumerate(nodes))


def run(*command: str) -> str:
    """What it printed. Raises :class:`Refused` with its last words."""
    if not shutil.which(command[0]):
        raise Refused(f"{command[0]} is not installed on this machine")
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd="/", stdin=subprocess.DEVNULL)
    if done.returncode:
        raise Refused(f"{command[0]} failed: {' '.join((done.stderr or done.stdout).split())[-500:]}")
    return done.stdout
