"""Check OCF resources against the agents on the nodes of their groups, before the resources are stored.

web/src/form/ocf.ts applies the same rules in the web manager.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import Ref, ref_of
from hasys.api.schema.manifest import Manifests
from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manifests.apply import fetch_stored_objects
from hasys.workflows.node_calls import reachable_servers

if TYPE_CHECKING:
    from hasys.api.client import Client

_CHECKED_FIELDS = ("agent", "parameters", "secret_file", "promotable")


@dataclass(slots=True)
class _NodeReport:
    """The findings of one node."""

    faults: list[Fault] = field(default_factory=list)
    warnings: list[Fault] = field(default_factory=list)
    missing: dict[Ref, str] = field(default_factory=dict)
    """The node's error for each resource whose agent it does not have."""
    unchecked: list[str] = field(default_factory=list)


async def check_ocf_resources(cluster: Client, manifests: Manifests, *, requires_agents: bool = False) -> list[str]:
    """Raise :class:`Refused` if a node's agent rejects a resource of the manifests. Otherwise return warnings.

    A missing agent is an error if no node of the group has it, or with ``requires_agents``. A node that cannot respond
    causes only a warning, so that a group can be repaired while a node is down.
    """
    resources = {ref_of(obj): obj.ocf_resource for obj in manifests.objects if obj.HasField("ocf_resource")}
    if not resources:
        return []
    stored = await fetch_stored_objects(cluster, [Ref("Group", "", ""), *resources])
    nodes, stored_nodes = _nodes_by_group([*stored.values(), *manifests.objects]), _nodes_by_group(stored.values())
    pending: dict[str, dict[Ref, pb.OcfResource]] = {}
    for ref, resource in resources.items():
        is_unchanged = ref in stored and _has_same_settings(stored[ref].ocf_resource.spec, resource.spec)
        for node in nodes.get(ref.group, ()):
            if not is_unchanged or node not in stored_nodes.get(ref.group, ()):
                pending.setdefault(node, {})[ref] = resource
    reachable = await reachable_servers(cluster) if pending else []
    checks = {node: _check_on_node(cluster, node, pending[node]) for node in sorted(pending) if node in reachable}
    reports = dict(zip(checks, await asyncio.gather(*checks.values()), strict=True))
    faults = [fault for report in reports.values() for fault in report.faults]
    warnings = [warning for report in reports.values() for warning in report.warnings]
    for ref in resources:
        missing = [
            Fault(ref, "spec.agent", report.missing[ref]) for report in reports.values() if ref in report.missing
        ]
        is_error = requires_agents or len(missing) == len(nodes.get(ref.group, ()))
        (faults if is_error else warnings).extend(missing)
    if faults:
        raise Refused(join_texts("\n", map(manifests.format_fault, dict.fromkeys(faults))))
    unchecked = [line for report in reports.values() for line in report.unchecked]
    unchecked += [
        msg("ocf_check.node_down", t"the OCF resources were not checked on {node}, which is not ready")
        for node in sorted(pending.keys() - reports.keys())
    ]
    return [*map(manifests.format_fault, dict.fromkeys(warnings)), *unchecked]


def _nodes_by_group(objects: Iterable[pb.Object]) -> dict[str, Sequence[str]]:
    """Return the nodes of each group. If a group occurs twice, the later object counts."""
    groups = (obj.group for obj in objects if obj.HasField("group"))
    return {group.metadata.name: [node.name for node in group.spec.nodes] for group in groups}


def _has_same_settings(stored: pb.OcfResourceSpec, desired: pb.OcfResourceSpec) -> bool:
    return all(getattr(stored, name) == getattr(desired, name) for name in _CHECKED_FIELDS)


async def _check_on_node(cluster: Client, node: str, resources: Mapping[Ref, pb.OcfResource]) -> _NodeReport:
    report = _NodeReport()
    for agent in sorted({resource.spec.agent for resource in resources.values()}):
        users = {ref: resource for ref, resource in resources.items() if resource.spec.agent == agent}
        try:
            response = await cluster.describe_ocf_agent(node, agent, list(users.values()))
        except NotFound as error:
            report.missing |= dict.fromkeys(users, concat(error))
        except HasysError as error:
            report.unchecked.append(msg("ocf_check.unchecked", t"{agent} was not checked on {node}: {error}"))
        else:
            report.faults += map(_to_fault, response.faults)
            report.warnings += map(_to_fault, response.warnings)
    return report


def _to_fault(fault: api.Fault) -> Fault:
    return Fault(Ref.of_key(fault.key), fault.field, get_prose(fault, "message"))
