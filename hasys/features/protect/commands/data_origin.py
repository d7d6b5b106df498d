"""Check that the node on which ``hasys protect`` runs is the right one to supply the data that a group gains."""

import os
import shlex
from collections.abc import Mapping, Sequence
from itertools import filterfalse

from hasys.api.schema.kinds import Ref
from hasys.api.schema.node_steps import group_change_steps
from hasys.cli.cluster_connection import run_with_client
from hasys.features.protect.steps.services import path_changes
from hasys.features.protect.workflow.group_change import effects
from hasys.features.protect.workflow.group_change.transition import GroupChange, holder_of
from hasys.model.coded_messages import concat, msg, verbatim
from hasys.model.errors import Refused
from hasys.model.group_change import FileStamp
from hasys.model.protected_paths import is_within
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.node_calls import call_step, reachable_servers


def check_present(paths: Sequence[str], nodes: Sequence[str], local_node: str) -> None:
    """Refuse a path that this node lacks, and name a node that has it."""
    for path in filterfalse(os.path.exists, paths):
        reachable = run_with_client(reachable_servers)
        if other := next((node for node in nodes if node in reachable and _sample(node, path, [])), ""):
            raise Refused(
                msg(
                    "group_change.only_elsewhere",
                    "{path} exists only on {node}; run this command there",
                    path=path,
                    node=other,
                )
            )
        raise Refused(msg("group_change.path_missing", "{path} does not exist on {node}", path=path, node=local_node))


def check_origin(change: GroupChange, stored: Mapping[Ref, pb.Object], named: Sequence[str]) -> list[str]:
    """Return an obstacle for each node that has files in the ``named`` paths which this one lacks.

    Raises :class:`Refused` if the group would move to this node without a reason.
    """
    if not change.involves_nodes:
        return []
    nodes, skipped = layouts.node_names(change.before), layouts.mount_points(change.before)
    gained = effects.gained_paths(change.before, change.after)
    known = {spec.path for spec in layouts.files(change.before).values()}
    gained += (spec.path for spec in layouts.files(change.after).values() if spec.path not in known)
    paths = [path for path in named if any(is_within(path, root) for root in gained)]
    samples = {(n, path): _sample(n, path, skipped) for n in nodes if n != change.holder for path in paths}
    holders = {name: holder_of(stored, name) for name in layouts.group_names(change.before)}
    active = holders[change.group]
    has_reason = (
        change.holder in holders.values()
        or "" in change.jobs
        or layouts.added_units(change.before, change.after)
        or any(set(path_changes.sample_files(path, skipped)) - set(samples[active, path]) for path in paths)
    )
    if not has_reason or change.holder not in nodes:
        raise Refused(
            msg(
                "group_change.run_on_active",
                "run this command on {node}, which has {group}",
                node=active,
                group=change.group,
            )
        )
    # The files of a freshly installed package are newer than the real ones, so their age decides nothing.
    contested = [
        path
        for path in gained
        if active != change.holder and path not in paths and _differs(_sample(active, path, skipped), path, skipped)
    ]
    obstacles = [_describe_contested(change, active, contested)] if contested else []
    return obstacles + [
        _describe_lacking(node, path, change.holder)
        for (node, path), stamps in samples.items()
        if path_changes.count_lacking(path, stamps)
    ]


def _differs(stamps: Sequence[FileStamp], path: str, skipped: list[str]) -> bool:
    return not set(stamps) <= set(path_changes.sample_files(path, skipped))


def _describe_contested(change: GroupChange, active: str, paths: Sequence[str]) -> str:
    return msg(
        "group_change.active_has_data",
        "{other} runs {group} and has its own files in {paths}; run this command there, or add --force to replace "
        "them with those of {node}",
        other=active,
        group=change.group,
        paths=", ".join(paths),
        node=change.holder,
    )


def _sample(node: str, path: str, skipped: list[str]) -> list[FileStamp]:
    return run_with_client(lambda cluster: call_step(cluster, node, group_change_steps.sample_files(path, skipped)))


def _describe_lacking(node: str, path: str, holder: str) -> str:
    address = next(iter(run_with_client(lambda cluster: cluster.get("Node", node)).node.spec.addresses), node)
    host, source = f"[{address}]" if ":" in address else address, f"{path}/" if os.path.isdir(path) else path
    problem = msg(
        "group_change.data_elsewhere",
        "{other} has files in {path} that are missing or older on {node}. Run this command on "
        "{other} if it has all data, add --force to quarantine its files, or first copy them here:",
        other=node,
        path=path,
        node=holder,
    )
    return concat(problem, "\n  ", verbatim(shlex.join(["rsync", "-asub", f"{host}:{source}", source])))
