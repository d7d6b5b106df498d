"""Check the directories that a manifest adds, before they are stored.

A worker opens all directories of its group or none, and loads a new one only when it restarts. A path that it refuses
would therefore go unnoticed until it prevents the next start or failover.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import Ref, ref_of, resource_kind, unwrap_resource, wrap
from hasys.api.schema.kinds.replicated_directory import select_directories
from hasys.api.schema.node_steps import group_change_steps
from hasys.api.schema.string_formats import check_directory
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.service_protection import Findings
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manifests.apply import fetch_stored_objects
from hasys.workflows.node_calls import CallError, call_step, reachable_servers

if TYPE_CHECKING:
    from hasys.api.client import Client


async def check_new_directories(cluster: Client, objects: Sequence[pb.Object]) -> list[str]:
    """Raise :class:`Refused` if a node's worker would refuse a new directory, or clear its files' flags.

    Otherwise return warnings.
    A node that cannot answer causes only a warning, so that a group can be changed while a node is down or older.
    """
    if flagged := await find_cleared_flags(cluster, objects):
        advice = msg("directory_check.flags_advice", "or remove it yourself with 'chattr -ia', and apply again")
        raise Refused(join_texts("\n", [*flagged, advice]))
    paths_by_node = await _find_new_paths(cluster, objects)
    reachable = await reachable_servers(cluster) if paths_by_node else []
    checks = (_check_on_node(cluster, node, paths) for node, paths in paths_by_node.items() if node in reachable)
    findings = sum(await asyncio.gather(*checks), Findings())
    if findings.obstacles:
        raise Refused(join_texts("\n", findings.obstacles))
    return [
        *findings.warnings,
        *(
            msg("directory_check.node_down", t"the new directories were not checked on {node}, which is not ready")
            for node in paths_by_node
            if node not in reachable
        ),
    ]


async def find_cleared_flags(cluster: Client, objects: Sequence[pb.Object]) -> list[str]:
    """Name the files of new directories that would lose the protection of chattr, on the nodes that can tell."""
    wanted = {ref_of(wrap(directory)): directory.spec for directory in select_directories(objects)}
    if not wanted:
        return []
    stored = await fetch_stored_objects(cluster, [Ref("Group", "", ""), *wanted])
    result = stored | {ref_of(obj): obj for obj in objects}
    new = {ref: spec for ref, spec in wanted.items() if ref not in stored and not check_directory(spec.path)}
    reachable = await reachable_servers(cluster) if new else []

    async def ask(node: str, path: str, exclude: list[str]) -> Sequence[str]:
        with suppress(HasysError):
            findings = await call_step(cluster, node, group_change_steps.check_flags(path, exclude))
            return findings.on_node(node).obstacles
        return ()

    calls = (
        ask(node.name, spec.path, list(spec.exclude))
        for ref, spec in new.items()
        for node in result.get(Ref("Group", "", ref.group), pb.Object()).group.spec.nodes
        if node.name in reachable and spec.first_copy in ("", node.name)
    )
    return [line for lines in await asyncio.gather(*calls) for line in lines]


async def _find_new_paths(cluster: Client, objects: Sequence[pb.Object]) -> dict[str, list[str]]:
    """Return the paths that each node gains. A new or stopped group has no service to lose, so it is left out."""
    wanted = {
        ref_of(obj): path
        for obj in objects
        if (resource := unwrap_resource(obj)) is not None
        and (path := resource_kind(resource).replicated_path(resource))
    }
    if not wanted:
        return {}
    stored = await fetch_stored_objects(cluster, [Ref("Group", "", ""), *wanted])
    result = stored | {ref_of(obj): obj for obj in objects}
    paths_by_node: dict[str, list[str]] = {}
    for ref, path in wanted.items():
        group = Ref("Group", "", ref.group)
        is_started = group in stored and not stored[group].group.status.assignment.stopped
        # The store refuses a changed or invalid path, and says in which line it is.
        if is_started and ref not in stored and not check_directory(path):
            for node in result[group].group.spec.nodes:
                paths_by_node.setdefault(node.name, []).append(path)
    return paths_by_node


async def _check_on_node(cluster: Client, node: str, paths: list[str]) -> Findings:
    try:
        findings = await call_step(cluster, node, group_change_steps.check_replicable(paths))
    except HasysError as error:
        warning = msg(
            "directory_check.unchecked",
            "the new directories were not checked on {node}: {error}",
            node=node,
            error=error.reason if isinstance(error, CallError) else error,
        )
        return Findings(warnings=(warning,))
    return findings.on_node(node)
