"""Find the programs that a manifest names and that a node does not have.

web/src/form/programs.ts applies the same rules in the web manager.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from hasys.api.schema.kinds import RESOURCES, ref_of, unwrap
from hasys.api.schema.monitor_validation import covers_node
from hasys.api.schema.render import manifest_of
from hasys.model.coded_messages import msg
from hasys.model.protected_paths import is_within
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import reachable_servers

if TYPE_CHECKING:
    from hasys.api.client import Client

SEARCH_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The PATH of the programs that a node starts."""
_COMMAND_FIELDS = ("command", "start", "stop", "status")


async def find_missing_programs(
    cluster: Client, objects: Sequence[pb.Object], base: Sequence[pb.Object] = ()
) -> list[str]:
    """Return a message for each program that is missing on a reachable node of its group.

    Only the groups among ``objects`` are checked, and only the programs that ``base`` does not already run on a node.
    """
    reachable = await reachable_servers(cluster)
    problems = []
    for node, program, candidates in sorted(set(_list_programs(objects)) - set(_list_programs(base))):
        if node in reachable and not any(
            facts.executable for facts in (await cluster.inventory(node, candidates)).paths
        ):
            problems.append(
                msg(
                    "apply_workflow.program_missing",
                    t"{node} has no executable program {program!r}; correct the name, or install the program",
                )
            )
    return problems


def _list_programs(objects: Sequence[pb.Object]) -> Iterator[tuple[str, str, tuple[str, ...]]]:
    """Yield each node with each program that it needs, and the paths at which the program may be."""
    for group in (obj.group for obj in objects if obj.HasField("group")):
        members = [obj for obj in objects if ref_of(obj).group == group.metadata.name]
        data = [
            kind.mount_point(unwrap(obj))
            for obj in members
            if (kind := RESOURCES.get(ref_of(obj).kind)) is not None and kind.mount_point is not None
        ]
        commands = ((obj, *found) for obj in members for found in _find_commands(manifest_of(obj)["spec"]))
        for obj, program, candidates in commands:
            # A program among the group's data appears on a node only when the group starts there.
            if not any(is_within(path, directory) for path in candidates for directory in data):
                nodes = (node.name for node in group.spec.nodes if covers_node(obj.monitor.spec, node.name))
                yield from ((node, program, candidates) for node in nodes)


def _find_commands(spec: Mapping[str, Any]) -> Iterator[tuple[str, tuple[str, ...]]]:
    for name, value in spec.items():
        if name in _COMMAND_FIELDS and isinstance(value, list) and value:
            program, cwd = value[0], spec.get("workingDirectory", "/")
            directories = [""] if "/" in program else spec.get("env", {}).get("PATH", SEARCH_PATH).split(":")
            yield program, tuple(os.path.normpath(os.path.join(cwd, path, program)) for path in directories)
        elif name != "env":
            for nested in value if isinstance(value, list) else [value]:
                if isinstance(nested, Mapping):
                    yield from _find_commands(nested)
