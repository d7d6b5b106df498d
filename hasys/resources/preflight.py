"""Check in advance whether this machine could run a group that is currently elsewhere.

Only certain failures are reported. Anything that an earlier step might provide is ignored: a program on a group's disk,
or whatever a preceding command or service creates. Interfaces are covered by :mod:`hasys.monitors.network_monitor`, and
data replicas by the store's replica record.
"""

from collections.abc import Collection, Iterable, Mapping

from hasys.api.schema.kinds import Resource
from hasys.model.coded_messages import concat, join_texts
from hasys.model.value_class import value_class
from hasys.resources.kind_registration import NodeServices, PreflightContext
from hasys.resources.registry import implementation_of
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.resources.volume.mounts import MountManager
from hasys.v1 import objects_pb2 as pb


@value_class
class Preflight:
    """The preflight checks of one node."""

    node: str
    mounts: MountManager
    systemctl: Systemctl
    services: NodeServices

    async def check_group(self, resources: Mapping[str, Resource], mount_points: Collection[str]) -> str:
        """Return what the group's required resources lack on this node and how to fix it, or "".

        ``mount_points`` are the places where groups mount their disks while they run here.
        """
        problems = []
        for name, resource in sorted(resources.items()):
            check = implementation_of(resource).preflight
            if check and resource.spec.on_start_failure != pb.Continue and not resource.metadata.HasField("deleting"):
                earlier = _find_earlier_steps(resource.spec.after, resources)
                independent = not find_providers(resource.spec.after, resources)
                problem = await check(resource, PreflightContext(self, mount_points, independent, earlier))
                problems += [concat(name, ": ", problem)] if problem else []
        return join_texts("; ", problems)


def find_providers(after: Iterable[str], resources: Mapping[str, Resource]) -> list[str]:
    """Return the names of the earlier steps that may create a file or a device for a resource with this ``after``."""
    return [step.metadata.name for step in _find_earlier_steps(after, resources) if implementation_of(step).may_provide]


def _find_earlier_steps(after: Iterable[str], resources: Mapping[str, Resource]) -> list[Resource]:
    """Return the resources that start before one with this ``after``."""
    seen, pending = set[str](), list(after)
    while pending:
        if (name := pending.pop()) not in seen and name in resources:
            seen.add(name)
            pending += resources[name].spec.after
    return [resources[name] for name in sorted(seen)]
