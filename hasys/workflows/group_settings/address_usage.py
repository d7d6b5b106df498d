"""Find what depends on a virtual IP on the nodes: the sockets that listen on it, and the files that name it."""

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from hasys.model.coded_messages import concat
from hasys.model.errors import Refused
from hasys.workflows.node_calls import run_on_node

if TYPE_CHECKING:
    from hasys.api.client import Client

_SELF_ADJUSTING_PORTS = {("udp", "123"), ("udp", "137"), ("udp", "138")}
"""NTP and NetBIOS servers bind each address that they discover."""
_SEARCH_FILES = """\
{ timeout 15 find "$@" -xdev -maxdepth 6 -path '*/etc/hasys/*/*/data' -prune -o -name .hasys -prune -o \
    -type f -size -256k ! -name '*.log' -exec grep -IilwFs -e "$0" {} + 2>/dev/null
  [ $? != 124 ] || echo ...; } | awk '!seen[$0]++ { if (++n > 20) { print "..."; exit } print }'"""
"""Prints the small text files that contain an address, except hasys's state, and an ellipsis if there may be more."""


async def find_files(cluster: Client, node: str, address: str, directories: Sequence[str]) -> list[str]:
    result = await run_on_node(cluster, node, ["sh", "-c", _SEARCH_FILES, address, "/etc", *directories])
    return result.output.splitlines()


async def find_bound_programs(cluster: Client, nodes: Sequence[str], old: str, new: str) -> list[str]:
    """Return the programs, with their ports, that clients reach at the address ``old`` but not at ``new``."""
    found: set[str] = set()
    for node in nodes:
        result = await run_on_node(cluster, node, ["ss", "-Hlntup"])
        if result.exit_code:
            raise Refused(concat(node, ": ss: ", result.output.strip()))
        found |= parse_bound_programs(result.output, old, new)
    return sorted(found)


def parse_bound_programs(output: str, old: str, new: str) -> set[str]:
    """Evaluate the output of ``ss -Hlntup``."""
    bound, served = {}, set(_SELF_ADJUSTING_PORTS)
    for columns in (line.split(maxsplit=6) for line in output.splitlines()):
        host, _, port = columns[4].rpartition(":") if len(columns) > 5 else ("", "", "")
        host = host.partition("%")[0].strip("[]").removeprefix("::ffff:")
        if host == old:
            program = re.search(r'"([^"]+)"', columns[-1])
            bound[columns[0], port] = f"{program[1] if program else '?'} ({port}/{columns[0]})"
        if host in (new, "*", "::" if ":" in new else "0.0.0.0"):  # noqa: S104  # Nothing is bound here.
            served.add((columns[0], port))
    return {name for key, name in bound.items() if key not in served}
